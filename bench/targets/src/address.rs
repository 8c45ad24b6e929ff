//! The address of another store: `redis://127.0.0.1:6379`.

use std::fmt;
use std::str::FromStr;

use crate::endpoint::Endpoint;
use crate::stores::{KINDS, StoreKind};

/// `STORE://[[USER]:PASSWORD@]HOST[:PORT],...[/DATABASE]`, with TLS `STOREs://`. Its texts leave user and password out.
#[derive(Clone)]
pub struct StoreAddress {
    pub(crate) kind: &'static StoreKind,
    pub(crate) endpoint: Endpoint,
}

impl FromStr for StoreAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let schemes = || {
            KINDS
                .iter()
                .map(|kind| format!("{}://", kind.scheme))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let find = |scheme| KINDS.iter().find(|kind| kind.scheme == scheme);
        let sealed = scheme.strip_suffix('s').and_then(find);
        let has_tls = sealed.is_some();
        let kind = sealed.or_else(|| find(scheme));
        let kind = kind.ok_or_else(|| format!("allowed are {} and HOST:PORT", schemes()))?;
        let (login, place) = match rest.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, rest),
        };
        if place.contains('?') {
            return Err(
                "an address has no query; allowed is STORE://USER:PASSWORD@HOST:PORT".into(),
            );
        }
        let (hosts, database) = match place.split_once('/') {
            Some((hosts, database)) => (hosts, Some(database).filter(|name| !name.is_empty())),
            None => (place, None),
        };
        let (user, password) = login.map_or((None, None), |login| match login.split_once(':') {
            Some((user, password)) => (Some(user), Some(password)),
            None => (Some(login), None),
        });
        let decoded = |part: Option<&str>| {
            let part = part.filter(|part| !part.is_empty());
            part.map(percent_decoded).transpose()
        };
        let endpoint = Endpoint {
            has_tls,
            hosts: { hosts.split(',') }
                .map(|host| with_port(host, kind.port))
                .collect::<Result<_, _>>()?,
            user: decoded(user)?,
            password: decoded(password)?,
            database: database.map(str::to_owned),
            reconnects: false,
        };
        Ok(Self { kind, endpoint })
    }
}

/// `host:port`, with the store's own port if there is none.
fn with_port(host: &str, port: u16) -> Result<String, String> {
    let (name, typed) = match host.rsplit_once(':') {
        // The colons of an IPv6 address are in brackets.
        Some((name, typed)) if !typed.ends_with(']') => (name, Some(typed)),
        _ => (host, None),
    };
    let typed = typed.map_or(Ok(port), str::parse);
    match typed {
        Ok(port @ 1..) if !name.is_empty() => Ok(format!("{name}:{port}")),
        // Where the @ is missing, the host is a password.
        _ => Err("a server is no HOST:PORT; allowed are ports from 1 to 65535".into()),
    }
}

fn percent_decoded(text: &str) -> Result<String, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = after;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let code = after
            .get(..2)
            .and_then(|code| std::str::from_utf8(code).ok());
        let code = code.and_then(|code| u8::from_str_radix(code, 16).ok());
        let wrong = "after % in user and password come two digits, 00 to FF";
        bytes.push(code.ok_or(wrong)?);
        rest = &after[2..];
    }
    String::from_utf8(bytes).map_err(|_| "user and password must be text".into())
}

impl fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = if self.endpoint.has_tls { "s" } else { "" };
        write!(
            f,
            "{}{tls}://{}",
            self.kind.scheme,
            self.endpoint.hosts.join(",")
        )?;
        match &self.endpoint.database {
            Some(database) => write!(f, "/{database}"),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for StoreAddress {
    /// Shows no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_defaults_and_shows_no_password() {
        let parsed = |text: &str| text.parse::<StoreAddress>();
        for (typed, shown) in [
            ("redis://kv1", "redis://kv1:6379"),
            ("redis://[::1]/3", "redis://[::1]:6379/3"),
            ("redis://:a%40b@kv1:7/", "redis://kv1:7"),
            ("memcached://kv1", "memcached://kv1:11211"),
            ("rediss://kv1", "rediss://kv1:6379"),
            ("redis://kv1:1,kv2/orders", "redis://kv1:1,kv2:6379/orders"),
        ] {
            let address = parsed(typed).unwrap_or_else(|error| panic!("{typed}: {error}"));
            assert_eq!(format!("{address} {address:?}"), format!("{shown} {shown}"));
        }
        let address = parsed("redis://me:a%40b@kv1").ok();
        let login = address.map(|address| (address.endpoint.user, address.endpoint.password));
        assert_eq!(login, Some((Some("me".into()), Some("a@b".into()))));
        for (typed, words) in [
            ("kv1:6379", "allowed are redis://"),
            ("mongo://kv1", "allowed are redis://"),
            ("redis://kv1:0", "from 1 to 65535"),
            ("redis://", "no HOST:PORT"),
            ("redis://kv1,", "no HOST:PORT"),
            ("redis://kv1/0?password=a", "no query"),
            ("redis://a%4:b@kv1", "two digits"),
        ] {
            let error = parsed(typed).err().unwrap_or_default();
            assert!(error.contains(words), "{typed}: {error}");
        }
    }
}
