//! Whether a server makes its clients log in. Servers tell each other, because every member of a cluster serves all of its records.

const NO_USERS: u64 = 16_384;
const REQUIRED: u64 = 32_768;

/// Whether a server's clients need a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LoginPolicy {
    /// The server has no users, so every client has all rights.
    NoUsers,
    /// The server has users, but also accepts clients without a token (`--tls-mode optional`).
    /// A server that sends no policy counts as having this one.
    #[default]
    Optional,
    /// Every client must log in.
    Required,
}

impl LoginPolicy {
    /// The policy's two bits in the features of a hello.
    pub const FEATURES: u64 = NO_USERS | REQUIRED;

    /// The policy as bits of a word of features.
    #[must_use]
    pub fn features(self) -> u64 {
        match self {
            Self::NoUsers => NO_USERS,
            Self::Optional => 0,
            Self::Required => REQUIRED,
        }
    }

    /// The policy in a word of features.
    #[must_use]
    pub fn of_features(features: u64) -> Self {
        match features & Self::FEATURES {
            NO_USERS => Self::NoUsers,
            REQUIRED => Self::Required,
            _ => Self::Optional,
        }
    }
}
