//! The address that a server names as its own. It must lead the client back here, and be in the server's certificate.
//!
//! The first of these that applies gives it:
//!
//! 1. `--resp-advertise`; with `--resp-external-listen` only for the clients of that port
//! 2. the host of a member's `--advertise`, unless the Redis port listens on another interface
//! 3. the name that the client has sent in its TLS handshake
//! 4. the IP address at which the client has arrived
//!
//! The sentinel port follows the same rules with its own flags.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use batchkv_protocol::availability::RedisAddresses;

/// A host and a port. An IPv6 address has no brackets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Endpoint {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        Some(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

/// The way by which a client has come.
#[derive(Debug, Default)]
pub(in crate::resp) struct ClientRoute {
    /// This server's Redis port.
    pub(super) own: Endpoint,
    /// Its sentinel port, if the client has come there.
    own_sentinel: Option<Endpoint>,
    is_external: bool,
    /// The port on which the server has accepted it.
    pub(in crate::resp) local_port: Option<u16>,
}

impl ClientRoute {
    pub(in crate::resp) fn is_at_sentinel(&self) -> bool {
        self.own_sentinel.is_some()
    }

    /// Another member's Redis port. `None` if this client could not tell it from this server's.
    pub(super) fn primary_at(&self, member: &RedisAddresses) -> Option<Endpoint> {
        self.choose(&member.internal, &member.external)
            .filter(|it| *it != self.own)
    }

    /// Likewise its port of the kind at which the client has arrived.
    pub(super) fn sentinel_at(&self, member: &RedisAddresses) -> Option<Endpoint> {
        let Some(own) = &self.own_sentinel else {
            return self.primary_at(member);
        };
        let (internal, external) = member.sentinel.as_ref()?;
        self.choose(internal, external).filter(|it| it != own)
    }

    fn choose(&self, internal: &str, external: &str) -> Option<Endpoint> {
        Endpoint::parse(if self.is_external { external } else { internal })
    }
}

/// A server's ports for Redis' clients. Their numbers differ.
#[derive(Debug, Clone)]
pub(crate) struct RedisPorts {
    pub(crate) data: PortPair,
    pub(crate) sentinel: Option<PortPair>,
}

impl RedisPorts {
    /// `local` is the connection's own address.
    pub(in crate::resp) fn route(&self, local: SocketAddr, tls_name: Option<&str>) -> ClientRoute {
        let sentinel = self.sentinel.as_ref().filter(|it| it.has(local.port()));
        let is_external = match sentinel {
            Some(ports) => ports.advertised.is_some() && ports.external.port() == local.port(),
            None => self.data.external.port() == local.port(),
        };
        let name = |ports: &PortPair| ports.name(is_external, local.ip(), tls_name);
        ClientRoute {
            own: name(&self.data),
            own_sentinel: sentinel.map(name),
            is_external,
            local_port: Some(local.port()),
        }
    }

    /// The addresses that other members name.
    pub(in crate::resp) fn addresses(&self) -> RedisAddresses {
        let (internal, external) = self.data.names();
        let mut addresses = RedisAddresses::new(internal, external);
        addresses.sentinel = self.sentinel.as_ref().map(PortPair::names);
        addresses
    }
}

/// The listener for clients in the members' network, and the one for clients of a published port. One listener may be both.
#[derive(Debug, Clone)]
pub(crate) struct PortPair {
    internal: SocketAddr,
    external: SocketAddr,
    advertised: Option<Endpoint>,
    native_ip: IpAddr,
    /// The host of `--advertise`, if it leads to these listeners.
    member_host: Option<String>,
}

impl PortPair {
    /// `None` if nothing is bound. `member` is the member's `--advertise`.
    pub(crate) fn new(
        bound: &[SocketAddr],
        advertised: Option<&str>,
        native_ip: IpAddr,
        member: Option<&str>,
    ) -> Option<Self> {
        let internal = *bound.first()?;
        let external = bound.get(1).copied().unwrap_or(internal);
        let mut advertised = advertised.and_then(Endpoint::parse);
        if let Some(Endpoint { port: port @ 0, .. }) = &mut advertised {
            *port = external.port();
        }
        let is_beside_native = internal.ip().is_unspecified() || internal.ip() == native_ip;
        let member = member
            .filter(|_| is_beside_native)
            .and_then(Endpoint::parse);
        Some(Self {
            internal,
            external,
            advertised,
            native_ip,
            member_host: member.map(|it| it.host),
        })
    }

    fn has(&self, port: u16) -> bool {
        port == self.internal.port() || port == self.external.port()
    }

    /// The address for a client that has reached this machine at `arrival`.
    fn name(&self, is_external: bool, arrival: IpAddr, tls_name: Option<&str>) -> Endpoint {
        let bound = if is_external {
            self.external
        } else {
            self.internal
        };
        if let Some(advertised) = &self.advertised
            && bound == self.external
        {
            return advertised.clone();
        }
        let ip = if bound.ip().is_unspecified() {
            arrival
        } else {
            bound.ip()
        };
        let name = self.member_host.as_deref().or(tls_name);
        Endpoint {
            host: name.map_or_else(|| ip.to_canonical().to_string(), str::to_owned),
            port: bound.port(),
        }
    }

    /// The internal and the external address. Without a better one, clients arrive where the other members do.
    fn names(&self) -> (String, String) {
        let name = |is_external| self.name(is_external, self.native_ip, None).to_string();
        (name(false), name(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(native_ip: &str, bound: &str, member_host: Option<&str>) -> RedisPorts {
        let member = member_host.map(|host| format!("{host}:8080"));
        let data = PortPair::new(
            &[bound.parse().unwrap()],
            None,
            native_ip.parse().unwrap(),
            member.as_deref(),
        );
        RedisPorts {
            data: data.unwrap(),
            sentinel: None,
        }
    }

    fn named(ports: &RedisPorts, local: &str, tls_name: Option<&str>) -> String {
        ports
            .route(local.parse().unwrap(), tls_name)
            .own
            .to_string()
    }

    #[test]
    fn a_wildcard_is_never_named() {
        let pod = ports("::", "[::]:6379", Some("kv1"));
        assert_eq!(named(&pod, "10.0.0.1:6379", Some("service")), "kv1:6379");
        assert_eq!(pod.addresses().internal, "kv1:6379");
        let two_networks = ports("10.0.0.1", "[::]:6379", None);
        assert_eq!(
            named(&two_networks, "[::ffff:192.168.0.1]:6379", None),
            "192.168.0.1:6379"
        );
        assert_eq!(named(&two_networks, "[fd00::1]:6379", None), "fd00::1:6379");
        assert_eq!(
            named(&two_networks, "10.0.0.1:6379", Some("kv1")),
            "kv1:6379"
        );
        assert_eq!(two_networks.addresses().external, "10.0.0.1:6379");
        let sidecar = ports("0.0.0.0", "127.0.0.1:6379", Some("kv1"));
        assert_eq!(named(&sidecar, "127.0.0.1:6379", None), "127.0.0.1:6379");
    }

    #[test]
    fn a_published_port_has_its_own_address() {
        let mut container = ports("0.0.0.0", "0.0.0.0:6379", Some("kv2"));
        container.data.advertised = Endpoint::parse("127.0.0.1:7002");
        assert_eq!(named(&container, "10.0.0.2:6379", None), "127.0.0.1:7002");
        container.data.external.set_port(6380);
        assert_eq!(named(&container, "10.0.0.2:6379", None), "kv2:6379");
        assert_eq!(named(&container, "10.0.0.2:6380", None), "127.0.0.1:7002");
        let both = RedisAddresses::new("kv2:6379".into(), "127.0.0.1:7002".into());
        assert_eq!(container.addresses(), both);
    }

    #[test]
    fn a_sentinel_port_names_the_ports_of_its_own_side() {
        let container = |id: u16| {
            let pair = |port: u16, published: u16| {
                let bound = [port, port + 1].map(|port| SocketAddr::from(([0; 4], port)));
                let advertised = format!("localhost:{}", published + id);
                PortPair::new(
                    &bound,
                    Some(&advertised),
                    bound[0].ip(),
                    Some(&format!("kv{id}:8080")),
                )
            };
            RedisPorts {
                data: pair(6379, 7000).unwrap(),
                sentinel: pair(26379, 27000),
            }
        };
        let mut other = container(2).addresses();
        let route = |port| container(1).route(SocketAddr::from(([10, 0, 0, 1], port)), None);
        for (port, expected) in [
            (6379, "kv1:6379 kv2:6379 kv2:6379"),
            (6380, "localhost:7001 localhost:7002 localhost:7002"),
            (26379, "kv1:6379 kv2:6379 kv2:26379"),
            (26380, "localhost:7001 localhost:7002 localhost:27002"),
        ] {
            let route = route(port);
            let primary = route.primary_at(&other).unwrap();
            let sentinel = route.sentinel_at(&other).unwrap();
            assert_eq!(format!("{} {primary} {sentinel}", route.own), expected);
        }
        other.sentinel = None;
        assert_eq!(route(26379).sentinel_at(&other), None);
    }
}
