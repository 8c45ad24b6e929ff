//! How durable a member's writes are. Servers tell each other, so that a cluster does not become less durable as it grows.

const FIRST_BIT: u32 = DurabilityLevel::FEATURES.trailing_zeros();

/// The failures that a server's acknowledged writes survive, from the least durable level to the most durable one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DurabilityLevel {
    /// The server has no data directory, so its writes end with its process.
    Memory = 1,
    /// Writes survive the end of the process, but a power loss may take the latest ones.
    Unsynced = 2,
    /// Writes also survive a power loss.
    Synced = 3,
}

impl DurabilityLevel {
    /// The level's two bits in the features of a hello or an announcement. Both are 0 if the sender tells no level.
    pub const FEATURES: u64 = 4096 | 8192;

    /// The level as bits of a word of features.
    #[must_use]
    pub fn features(self) -> u64 {
        (self as u64) << FIRST_BIT
    }

    /// The level in a word of features, if its sender has told one.
    #[must_use]
    pub fn of_features(features: u64) -> Option<Self> {
        match (features & Self::FEATURES) >> FIRST_BIT {
            1 => Some(Self::Memory),
            2 => Some(Self::Unsynced),
            3 => Some(Self::Synced),
            _ => None,
        }
    }
}
