//! A connection's token and rights. A reload of the users closes the connection if the token has lost any of these rights.

use crate::rights::Rights;

/// The beginning of each token, by which programs that search for leaked secrets can find it.
pub(crate) const TOKEN_PREFIX: &str = "bkv_";

/// The SHA-256 of a token.
pub(crate) type TokenHash = [u8; 32];

/// A token, and the rights that it gave at the time of the login.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TokenGrant {
    pub(crate) token_hash: TokenHash,
    pub(crate) rights: Rights,
}
