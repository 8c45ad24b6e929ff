//! The announcement: a message beside [gossip](crate::gossip), with the features, the free memory and the wall clock of its sender.
//!
//! ```text
//! announcement := 0x80 | features: u64 | memory limit: u64 | free memory: u64 | wall clock: u64 | service report          little-endian
//! ```
//!
//! A receiver ignores bytes after the fields that it knows, so later versions can add fields after the service report.

const FORMAT: u8 = 0x80;
/// The length with the wall clock. The service report follows.
pub(crate) const ANNOUNCEMENT_BYTES: usize = 33;
/// Stands for no memory limit.
const UNLIMITED: u64 = u64::MAX;

/// The sender can apply updates, and proposals with a time.
pub(crate) const FEATURE_UPDATES: u64 = 2;
/// The sender can apply proposals with [limits](crate::ReturnLimits), and knows the flag for them.
pub(crate) const FEATURE_RETURN_LIMITS: u64 = 64;
/// Every member announces the values 1, 2 and 4, because members of 0.1.3 expect them. The value 1 says that the sender admits puts by
/// the free memory of all replicas. The value 4 says that no program without updates can return under its id, or join through it.
pub(crate) const FEATURES: u64 = 1 | FEATURE_UPDATES | 4 | FEATURE_RETURN_LIMITS;
/// No feature, but a state: the sender holds a partition twice while a snapshot replaces it, so its free memory is too low for the moment.
/// A sender with a full disk sets it too, because its free memory does not follow the others' writes.
pub(crate) const HAS_DUPLICATES: u64 = 8;
/// These two bits are states, too: the sender's disk is too full for puts, or too full even for deletes.
pub(crate) const DISK_IS_FULL: u64 = 16;
pub(crate) const LOG_IS_FULL: u64 = 32;
const _: () = assert!(
    (FEATURES | HAS_DUPLICATES | DISK_IS_FULL | LOG_IS_FULL)
        & batchkv_protocol::DurabilityLevel::FEATURES
        == 0
);

/// One server's announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announcement {
    /// A bit for each feature that the sender has.
    pub(crate) features: u64,
    /// `None` if its memory has no limit.
    pub(crate) memory: Option<FreeMemory>,
    /// Its wall clock, in nanoseconds since 1970; `None` if the message ends before it.
    pub(crate) unix_nanos: Option<u64>,
}

/// A server's memory for records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeMemory {
    /// Its limit.
    pub max_bytes: u64,
    /// The bytes that puts may still take.
    pub free_memory_bytes: u64,
}

impl Announcement {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let memory =
            { self.memory }.map_or([UNLIMITED; 2], |it| [it.max_bytes, it.free_memory_bytes]);
        let fields = [self.features, memory[0], memory[1]]
            .into_iter()
            .chain(self.unix_nanos);
        std::iter::once(FORMAT)
            .chain(fields.flat_map(u64::to_le_bytes))
            .collect()
    }

    /// Decodes an [encoded](Self::encode) message; `None` if the bytes are no announcement.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (fields, _) = bytes.strip_prefix(&[FORMAT])?.as_chunks();
        let [features, max_bytes, free_memory_bytes] =
            fields.first_chunk()?.map(u64::from_le_bytes);
        let memory = FreeMemory {
            max_bytes,
            free_memory_bytes,
        };
        Some(Self {
            features,
            memory: (max_bytes != UNLIMITED).then_some(memory),
            unix_nanos: fields.get(3).copied().map(u64::from_le_bytes),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::GossipMessage;

    #[test]
    fn an_announcement_may_grow_and_is_no_gossip() {
        let limited = FreeMemory {
            max_bytes: 9,
            free_memory_bytes: 0,
        };
        for (memory, unix_nanos) in [(None, Some(7)), (Some(limited), None)] {
            let features = FEATURES;
            let sent = Announcement {
                features,
                memory,
                unix_nanos,
            };
            let bytes = sent.encode();
            assert_eq!(Announcement::decode(&bytes), Some(sent));
            assert_eq!(
                Announcement::decode(&[&bytes[..], b"later"].concat()),
                Some(sent)
            );
            assert_eq!(Announcement::decode(&bytes[..24]), None);
            assert!(GossipMessage::decode(&bytes).is_err());
        }
        assert_eq!(
            Announcement::decode(&GossipMessage::default().encode()),
            None
        );
    }
}
