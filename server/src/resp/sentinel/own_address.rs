//! The address that a server names as its own. It must lead the client back here, and be in the server's certificate.
//!
//! The first of these that applies gives it:
//!
//! 1. `--resp-advertise`; with `--resp-external-listen` only for the clients of that port
//! 2. the host of a member's `--advertise`, unless the Redis port listens on another interface
//! 3. the name that the client has sent in its TLS handshake
//! 4. the IP address at which the client has arrived

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};

use batchkv_protocol::availability::RedisAddresses;

use crate::net::listeners::{Listeners, ProtocolKind};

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
    pub(super) own: Endpoint,
    is_external: bool,
    /// The port on which the server has accepted it.
    pub(in crate::resp) local_port: Option<u16>,
}

impl ClientRoute {
    /// Another member's address for this client.
    pub(super) fn address_of(&self, addresses: &RedisAddresses) -> Option<Endpoint> {
        Endpoint::parse(if self.is_external {
            &addresses.external
        } else {
            &addresses.internal
        })
    }
}

/// A server's ports for Redis' clients.
#[derive(Debug, Clone)]
pub(crate) struct RedisPorts {
    native_ip: IpAddr,
    bound: SocketAddr,
    external_port: Option<u16>,
    advertised: Option<Endpoint>,
    member_host: Option<String>,
}

impl RedisPorts {
    /// `None` if there is no such port.
    pub(crate) fn of(listeners: &Listeners) -> io::Result<Option<Self>> {
        let sockets = listeners
            .sockets
            .iter()
            .filter(|(kind, _)| *kind == ProtocolKind::Resp);
        let bound: Vec<_> = sockets
            .map(|(_, socket)| socket.local_addr())
            .collect::<io::Result<_>>()?;
        let (Some(first), Some(last)) = (bound.first(), bound.last()) else {
            return Ok(None);
        };
        let mut advertised = listeners.redis_address.as_deref().and_then(Endpoint::parse);
        if let Some(Endpoint { port: port @ 0, .. }) = &mut advertised {
            *port = last.port();
        }
        let member = listeners
            .member_address
            .as_deref()
            .and_then(Endpoint::parse);
        Ok(Some(Self {
            native_ip: listeners.native().local_addr()?.ip(),
            bound: *first,
            external_port: bound.get(1).map(SocketAddr::port),
            advertised,
            member_host: member.map(|it| it.host),
        }))
    }

    /// `local` is the connection's own address.
    pub(in crate::resp) fn route(&self, local: SocketAddr, tls_name: Option<&str>) -> ClientRoute {
        let is_external = self.external_port.is_none_or(|port| port == local.port());
        let is_beside_native =
            self.bound.ip().is_unspecified() || self.bound.ip() == self.native_ip;
        let name = self
            .member_host
            .as_deref()
            .filter(|_| is_beside_native)
            .or(tls_name);
        let derived = Endpoint {
            host: name.map_or_else(|| local.ip().to_canonical().to_string(), str::to_owned),
            port: local.port(),
        };
        ClientRoute {
            own: self
                .advertised
                .clone()
                .filter(|_| is_external)
                .unwrap_or(derived),
            is_external,
            local_port: Some(local.port()),
        }
    }

    /// The addresses that other members name. Without a better one, clients arrive where those do.
    pub(crate) fn addresses(&self) -> RedisAddresses {
        let is_wildcard = self.bound.ip().is_unspecified();
        let ip = if is_wildcard {
            self.native_ip
        } else {
            self.bound.ip()
        };
        let at = |port| self.route(SocketAddr::new(ip, port), None).own.to_string();
        let port = self.bound.port();
        RedisAddresses::new(at(port), at(self.external_port.unwrap_or(port)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(native_ip: &str, bound: &str, member_host: Option<&str>) -> RedisPorts {
        RedisPorts {
            native_ip: native_ip.parse().unwrap(),
            bound: bound.parse().unwrap(),
            external_port: None,
            advertised: None,
            member_host: member_host.map(str::to_owned),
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
        container.advertised = Endpoint::parse("127.0.0.1:7002");
        assert_eq!(named(&container, "10.0.0.2:6379", None), "127.0.0.1:7002");
        container.external_port = Some(6380);
        assert_eq!(named(&container, "10.0.0.2:6379", None), "kv2:6379");
        assert_eq!(named(&container, "10.0.0.2:6380", None), "127.0.0.1:7002");
        let both = RedisAddresses::new("kv2:6379".into(), "127.0.0.1:7002".into());
        assert_eq!(container.addresses(), both);
    }
}
