//! The slots of a Redis Cluster: <https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/>.

use tokio::net::lookup_host;

use super::optional::{CLUSTER_SLOTS, ask_optional};
use super::value::Value;
use crate::store::{Fault, StoreStream};

const SLOTS: usize = 16_384;
const OTHER_FORM: &str = "its answer to CLUSTER SLOTS has another form";

/// Which server has which slot.
#[derive(Debug)]
pub(super) struct Slots {
    /// The primaries, as `host:port`.
    pub(super) servers: Vec<String>,
    /// The index of the server of each slot.
    owners: Vec<u16>,
    /// The primaries and replicas, as `host:port`.
    members: Vec<String>,
    /// The `host:port` that has told the slots.
    source: String,
}

impl Slots {
    /// The slots of the cluster that a server belongs to; `None` if it is in none.
    pub(super) async fn of(store: &mut StoreStream) -> Result<Option<Self>, Fault> {
        let told = ask_optional(store, CLUSTER_SLOTS, &[]).await?;
        // Elsewhere the command is an error, or there are no slots.
        if told.items().is_empty() {
            return Ok(None);
        }
        Self::parse(told.items(), &store.host).map(Some)
    }

    fn parse(ranges: &[Value], source: &str) -> Result<Self, Fault> {
        let mut slots = Self {
            servers: Vec::new(),
            owners: vec![u16::MAX; SLOTS],
            members: Vec::new(),
            source: source.to_owned(),
        };
        for range in ranges {
            let [first, last, primary, replicas @ ..] = range.items() else {
                return Err(Fault::new(OTHER_FORM));
            };
            let server = address(primary, source).ok_or_else(|| Fault::new(OTHER_FORM))?;
            let replicas = replicas.iter().filter_map(|it| address(it, source));
            for member in replicas.chain([server.clone()]) {
                if !slots.members.contains(&member) {
                    slots.members.push(member);
                }
            }
            let known = slots.servers.iter().position(|known| *known == server);
            let index = known.unwrap_or_else(|| {
                slots.servers.push(server);
                slots.servers.len() - 1
            });
            let range = first.number() as usize..=last.number() as usize;
            let owned = slots.owners.get_mut(range);
            owned
                .ok_or_else(|| Fault::new("it has slots above 16383"))?
                .fill(index as u16);
        }
        match slots.owners.iter().position(|owner| *owner == u16::MAX) {
            Some(slot) => Err(Fault::new(format!(
                "its cluster is not complete: no server has slot {slot}"
            ))),
            None => Ok(slots),
        }
    }

    /// The warning that the user's address gets no operations, because it belongs to no member.
    pub(super) async fn bypass_warning(&self) -> Option<String> {
        let given: Vec<_> = lookup_host(&self.source).await.ok()?.collect();
        for member in &self.members {
            // A member whose name is unknown here is not the given address.
            let mut addresses = lookup_host(member).await.into_iter().flatten();
            if addresses.any(|address| given.contains(&address)) {
                return None;
            }
        }
        Some(format!(
            "{} is not in the map of its Redis Cluster, so the operations go around it, directly to {}. If it is a proxy, \
             --target-options minimal measures through it.",
            self.source,
            self.servers.join(", ")
        ))
    }

    pub(super) fn server_of(&self, key: &[u8]) -> usize {
        self.owners[slot(key)].into()
    }
}

/// The `host:port` of a member in the reply of `source`.
fn address(member: &Value, source: &str) -> Option<String> {
    let [host, port, rest @ ..] = member.items() else {
        return None;
    };
    let metadata = rest.get(1).map_or(&[][..], Value::items);
    let (pairs, _) = metadata.as_chunks();
    let ip = pairs.iter().find(|[name, _]| name.text() == "ip");
    let host = match (host.text(), ip) {
        // The member is to be named by its host name, and has none.
        ("?", Some([_, ip])) => ip.text(),
        ("" | "?", _) => source.rsplit_once(':')?.0,
        (host, _) => host,
    };
    Some(format!("{host}:{}", port.number()))
}

/// The slot of a key. Keys with the same part in braces share one.
fn slot(key: &[u8]) -> usize {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|start| {
        let rest = &key[start + 1..];
        let end = rest.iter().position(|byte| *byte == b'}')?;
        (end > 0).then(|| &rest[..end])
    });
    usize::from(crc16(tag.unwrap_or(key))) % SLOTS
}

/// CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    const TABLE: [u16; 256] = {
        let mut table = [0; 256];
        let mut byte = 0;
        while byte < 256 {
            let (mut sum, mut bit) = ((byte as u16) << 8, 0);
            while bit < 8 {
                sum = if sum & 0x8000 == 0 {
                    sum << 1
                } else {
                    sum << 1 ^ 0x1021
                };
                bit += 1;
            }
            table[byte] = sum;
            byte += 1;
        }
        table
    };
    bytes.iter().fold(0, |sum, byte| {
        (sum << 8) ^ TABLE[usize::from((sum >> 8) as u8 ^ byte)]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told_by(source: &str, member: &str) -> Slots {
        let reply = format!("*1\r\n*4\r\n:0\r\n:16383\r\n{member}*2\r\n+127.0.0.1\r\n:7001\r\n");
        let (_, ranges) = Value::parse(reply.as_bytes()).unwrap().unwrap();
        Slots::parse(ranges.items(), source).unwrap()
    }

    #[test]
    fn an_unknown_host_is_the_members_ip_or_the_host_that_was_asked() {
        for (member, server) in [
            ("*2\r\n+kv2\r\n:7000\r\n", "kv2:7000"),
            ("*2\r\n$-1\r\n:7000\r\n", "kv1:7000"),
            ("*2\r\n+?\r\n:7000\r\n", "kv1:7000"),
            (
                "*4\r\n+?\r\n:7000\r\n+id\r\n*2\r\n+ip\r\n+10.0.0.2\r\n",
                "10.0.0.2:7000",
            ),
        ] {
            assert_eq!(told_by("kv1:1", member).servers, [server]);
        }
    }

    #[tokio::test(flavor = "current_thread")]
    async fn only_an_address_outside_the_map_gets_a_warning() {
        for (given, is_outside) in [
            ("127.0.0.1:7000", false),
            ("localhost:7001", false),
            ("127.0.0.1:1999", true),
        ] {
            let slots = told_by(given, "*2\r\n+127.0.0.1\r\n:7000\r\n");
            assert_eq!(
                slots.bypass_warning().await.is_some(),
                is_outside,
                "{given}"
            );
        }
    }

    #[test]
    fn slots_are_those_of_the_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(slot(b"foo"), 12_182);
        assert_eq!(slot(b"{foo}.bar"), slot(b"foo"));
        assert_ne!(slot(b"{}foo"), slot(b"foo"));
    }
}
