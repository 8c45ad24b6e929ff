//! The slots of a Redis Cluster: <https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/>.

use super::optional::{CLUSTER_SLOTS, ask_optional};
use crate::store::{Fault, StoreStream};

const SLOTS: usize = 16_384;

/// Which server has which slot.
#[derive(Debug)]
pub(super) struct Slots {
    /// The primaries, as `host:port`.
    pub(super) servers: Vec<String>,
    /// The index of the server of each slot.
    owners: Vec<u16>,
}

impl Slots {
    /// The slots of the cluster that a server belongs to; `None` if it is in none.
    pub(super) async fn of(store: &mut StoreStream) -> Result<Option<Self>, Fault> {
        let told = ask_optional(store, CLUSTER_SLOTS, &[]).await?;
        // Elsewhere the command is an error, or there are no slots.
        if told.items().is_empty() {
            return Ok(None);
        }
        let mut slots = Self {
            servers: Vec::new(),
            owners: vec![u16::MAX; SLOTS],
        };
        for range in told.items() {
            let [first, last, primary, ..] = range.items() else {
                return Err(Fault::new("its answer to CLUSTER SLOTS has another form"));
            };
            let [host, port, ..] = primary.items() else {
                return Err(Fault::new("its answer to CLUSTER SLOTS has another form"));
            };
            let host = match host.text() {
                // The server does not know its own address.
                "" => store.host.rsplit_once(':').map_or("", |(host, _)| host),
                host => host,
            };
            let server = format!("{host}:{}", port.number());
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
            None => Ok(Some(slots)),
        }
    }

    pub(super) fn server_of(&self, key: &[u8]) -> usize {
        self.owners[slot(key)].into()
    }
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

    #[test]
    fn slots_are_those_of_the_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(slot(b"foo"), 12_182);
        assert_eq!(slot(b"{foo}.bar"), slot(b"foo"));
        assert_ne!(slot(b"{}foo"), slot(b"foo"));
    }
}
