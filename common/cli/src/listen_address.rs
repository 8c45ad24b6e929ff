//! Checks addresses on a command line. An address to listen on must not be reachable by strangers, unless the user allows that.
//! The addresses of other servers are checked here as well.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use nix::ifaddrs::getifaddrs;

/// Parses an address to listen on.
///
/// # Errors
/// When the text is no address, or when the address can be reached from outside the private network and `allow_public` is not
/// set.
pub fn address(text: &str, allow_public: bool) -> Result<SocketAddr, String> {
    let cure = "name a loopback or private address, or add --allow-public";
    address_unless_public(text, (!allow_public).then_some(cure))
}

/// Parses an address to listen on. An address that can be reached from outside the private network is an error if there is a
/// `cure` for it, which ends the message. `:PORT` is the wildcard of the family in which the machine has addresses.
///
/// # Errors
/// That, and when the text is no address.
pub fn address_unless_public(text: &str, cure: Option<&str>) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix(':').map(str::parse) {
        Some(Ok(port)) => SocketAddr::new(wildcard_for(&machine_addresses()), port),
        _ => { text.to_socket_addrs() }
            .map_err(|error| format!("{error}; give HOST:PORT"))?
            .next()
            .ok_or_else(|| "the name has no address".to_owned())?,
    };
    let Some(cure) = cure else {
        return Ok(address);
    };
    let public = match address.ip() {
        ip if ip.is_unspecified() => public_among(ip, &machine_addresses()),
        ip => is_public(ip).then_some(ip),
    };
    match public {
        None => Ok(address),
        Some(ip) if ip.is_unspecified() => Err(format!(
            "{ip} may be reached from outside the private network, because the system lists no address of this machine \
             (a sandbox must allow AF_NETLINK); {cure}"
        )),
        Some(ip) => Err(format!(
            "{ip} may be reached from outside the private network; {cure}"
        )),
    }
}

/// The wildcard for a machine with these addresses. That of IPv6 accepts both families, but some kernels lack it, and it would make
/// a machine public whose IPv4 addresses are private.
fn wildcard_for(machine: &[IpAddr]) -> IpAddr {
    let routed = || machine.iter().filter(|ip| !is_unrouted(**ip));
    let has_ipv4 = routed().any(IpAddr::is_ipv4);
    let is_public_too = routed().any(|ip| ip.is_ipv6() && is_public(*ip));
    match routed().any(IpAddr::is_ipv6) && !(has_ipv4 && is_public_too) {
        true => Ipv6Addr::UNSPECIFIED.into(),
        false => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Checks `HOST:PORT` of another server, or of this one as other servers know it. The name is resolved whenever it is used,
/// because it may have no address yet.
///
/// # Errors
/// When the text has another form.
pub fn host_and_port(text: &str) -> Result<(&str, u16), String> {
    let malformed = || "give HOST:PORT, as in kv1:8080 or [::1]:8080".to_owned();
    let (host, port) = text.rsplit_once(':').ok_or_else(malformed)?;
    let port = port.parse().map_err(|_| malformed())?;
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    let is_host = !host.is_empty() && !host.contains(char::is_whitespace);
    match is_host && (is_bracketed || !host.contains(':')) {
        true => Ok((host, port)),
        false => Err(malformed()),
    }
}

/// One of the machine's addresses that strangers can reach through `wildcard`, if there is one. The IPv6 wildcard accepts
/// connections of both families. If the machine's addresses are unknown, returns the wildcard itself.
fn public_among(wildcard: IpAddr, machine: &[IpAddr]) -> Option<IpAddr> {
    let mut reached = machine
        .iter()
        .filter(|ip| wildcard.is_ipv6() || ip.is_ipv4());
    match machine.is_empty() {
        true => Some(wildcard),
        false => reached.find(|ip| is_public(**ip)).copied(),
    }
}

/// The addresses of this machine, or of this container; empty if the system does not provide them.
fn machine_addresses() -> Vec<IpAddr> {
    let interfaces = getifaddrs().into_iter().flatten();
    let address = interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    });
    address.collect()
}

/// Whether an address is loopback or link-local.
fn is_unrouted(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

/// Whether the internet routes an address. Virtual machines and pods get addresses from all the ranges that it does not route.
fn is_public(ip: IpAddr) -> bool {
    let is_internal = match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // Shared (RFC 6598), protocol assignments (RFC 6890), benchmarks (RFC 2544), reserved (RFC 1112).
            let is_special = matches!(
                ip.octets(),
                [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18..=19, ..] | [240..=255, ..]
            );
            ip.is_private() || ip.is_documentation() || is_special
        }
        IpAddr::V6(ip) => {
            let is_site_local = matches!(ip.segments(), [0xfec0..=0xfeff, ..]);
            ip.is_unique_local() || is_site_local
        }
    };
    !(is_internal || is_unrouted(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_is_as_public_as_what_the_machine_has() {
        let among = |wildcard: &str, machine: &[&str]| {
            let machine: Vec<IpAddr> = machine.iter().map(|it| it.parse().unwrap()).collect();
            public_among(wildcard.parse().unwrap(), &machine).map(|ip| ip.to_string())
        };
        let private = [
            "127.0.0.1",
            "10.0.0.7",
            "192.0.2.2",
            "100.127.0.1",
            "192.0.0.2",
            "198.19.0.1",
            "240.0.0.1",
            "fec0::1",
            "::1",
            "fe80::1",
        ];
        assert_eq!(among("0.0.0.0", &private), None);
        assert_eq!(among("::", &private), None);
        let public = ["127.0.0.1", "8.8.8.8"];
        assert_eq!(among("0.0.0.0", &public).as_deref(), Some("8.8.8.8"));
        assert_eq!(among("::", &public).as_deref(), Some("8.8.8.8"));
        let public_v6 = ["10.0.0.7", "2600::1"];
        assert_eq!(among("0.0.0.0", &public_v6), None);
        assert_eq!(among("::", &public_v6).as_deref(), Some("2600::1"));
        assert_eq!(among("0.0.0.0", &[]).as_deref(), Some("0.0.0.0"));
    }

    #[test]
    fn a_port_alone_listens_in_the_family_of_the_machine() {
        for (machine, wildcard) in [
            ("", "0.0.0.0"),
            ("127.0.0.1 ::1 fe80::1 10.0.0.7", "0.0.0.0"),
            ("127.0.0.1 ::1 fd00::7", "::"),
            ("169.254.172.2 2600::1", "::"),
            ("10.0.0.7 fd00::7", "::"),
            ("10.0.0.7 2600::1", "0.0.0.0"),
        ] {
            let addresses = machine.split_whitespace().map(|it| it.parse().unwrap());
            let chosen = wildcard_for(&addresses.collect::<Vec<_>>());
            assert_eq!(chosen.to_string(), wildcard, "{machine}");
        }
        let any = address(":7", true).unwrap();
        assert!(any.ip().is_unspecified() && any.port() == 7, "{any}");
        assert!(address(":70000", true).unwrap_err().contains("HOST:PORT"));
    }

    #[test]
    fn names_need_no_address_yet_and_a_port() {
        assert_eq!(host_and_port("kv1:8080"), Ok(("kv1", 8080)));
        assert_eq!(host_and_port("[::1]:1"), Ok(("[::1]", 1)));
        for wrong in [
            "kv1",
            "kv1:",
            "kv1:http",
            ":1",
            "::1:1",
            "kv1:70000",
            "k v:1",
        ] {
            let error = host_and_port(wrong).unwrap_err();
            assert!(error.contains("HOST:PORT"), "{wrong}: {error}");
        }
    }
}
