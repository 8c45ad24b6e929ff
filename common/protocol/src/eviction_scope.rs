//! The records that a full server deletes. A joining server sends its policy, because its evictions would delete records on all replicas.

const EXPIRING: u64 = 65_536;
const ANY: u64 = 131_072;
const _: () = assert!(
    (EXPIRING | ANY) & (crate::DurabilityLevel::FEATURES | crate::LoginPolicy::FEATURES) == 0
);

/// A server's `--when-full`, from the policy that keeps the most records to the one that keeps the fewest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EvictionScope {
    /// The server refuses puts instead. A server that sends no scope counts as having this one.
    #[default]
    Nothing,
    /// The server evicts records that have an expiry time.
    Expiring,
    /// The server evicts any record.
    Any,
}

impl EvictionScope {
    /// The scope as bits in the features of a hello.
    #[must_use]
    pub fn features(self) -> u64 {
        match self {
            Self::Nothing => 0,
            Self::Expiring => EXPIRING,
            Self::Any => ANY,
        }
    }

    /// The scope in the features of a hello.
    #[must_use]
    pub fn of_features(features: u64) -> Self {
        match features & (EXPIRING | ANY) {
            0 => Self::Nothing,
            EXPIRING => Self::Expiring,
            _ => Self::Any,
        }
    }
}
