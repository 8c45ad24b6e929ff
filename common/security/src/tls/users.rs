//! The users of a server, and their tokens.
//!
//! ```text
//! # a comment
//! alice 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 read,write
//! ```
//!
//! Each line has a name, the SHA-256 of a token in hexadecimal digits, and roles. Tokens are long and random, so a fast hash
//! protects them.

use std::fmt::Write as _;
use std::path::Path;

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use subtle::ConstantTimeEq as _;

use crate::Rights;
use crate::file_error::{FileError, TRUSTED, read};
use crate::login::{TOKEN_PREFIX, TokenGrant, TokenHash};
use crate::text_file::decode_lossy;

const TOKEN_RANDOM_BYTES: usize = 32;
/// Longest name of a user, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The users in a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Users(Vec<User>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct User {
    name: String,
    hash: TokenHash,
    rights: Rights,
}

impl Users {
    /// Reads a file of users.
    ///
    /// # Errors
    /// When the file cannot be read, others may change it, or a line is malformed. The error names the line.
    pub fn load(path: &Path) -> Result<Self, FileError> {
        let text = decode_lossy(&read(path, TRUSTED)?);
        let text = text.map_err(|fault| FileError::new(path, fault.to_string()))?;
        Self::parse(&text).map_err(|reason| FileError::new(path, reason))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut users: Vec<User> = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let user = User::parse(line).map_err(|reason| format!("line {number}: {reason}"))?;
            if users.iter().any(|other| other.name == user.name) {
                return Err(format!(
                    "line {number}: there are two users '{}'",
                    user.name
                ));
            }
            users.push(user);
        }
        Ok(Self(users))
    }

    /// Whether there is a user of this name.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|user| user.name == name)
    }

    /// Each user's name and roles, in the order of the file.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Rights)> {
        self.0.iter().map(|user| (user.name.as_str(), user.rights))
    }

    /// Whether the token of an earlier login still has all the rights that it gave.
    pub(crate) fn still_grants(&self, login: TokenGrant) -> bool {
        let mut users = self.0.iter();
        users.any(|user| user.hash == login.token_hash && user.rights.include(login.rights))
    }

    /// The login of the user with this token, and this name if one is given. It takes the same time whatever the token is.
    pub(crate) fn log_in(&self, name: Option<&[u8]>, token: &[u8]) -> Option<TokenGrant> {
        let hash = hash(token);
        let mut rights = None;
        for user in &self.0 {
            let is_user = bool::from(user.hash.ct_eq(&hash));
            if is_user && name.is_none_or(|name| name == user.name.as_bytes()) {
                rights = Some(user.rights);
            }
        }
        rights.map(|rights| TokenGrant {
            token_hash: hash,
            rights,
        })
    }
}

impl User {
    fn parse(line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [name, digits, roles] = words[..] else {
            return Err(format!(
                "{} words, where a name, a hash and roles belong; `batchkv-admin user add` writes such a line",
                words.len()
            ));
        };
        let hash = hash_of_digits(digits);
        Ok(Self {
            name: self::name(name)?,
            hash: hash.ok_or("the second word is no SHA-256, which has 64 hexadecimal digits")?,
            rights: roles.parse()?,
        })
    }
}

/// Parses the name of a user.
///
/// # Errors
/// When the name is too long, or has characters that a file of users cannot have.
pub fn name(name: &str) -> Result<String, String> {
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || "-_.@".contains(character);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        true => Ok(name.to_owned()),
        false => Err(format!(
            "'{name}' is no name of a user: allowed are 1 to {NAME_BYTES_MAX} letters, digits and -_.@"
        )),
    }
}

/// A new token for a user, and the user's line in the file.
///
/// # Errors
/// When the system has no random numbers.
pub fn new_user(name: &str, rights: Rights) -> Result<(String, String), String> {
    let mut random = [0; TOKEN_RANDOM_BYTES];
    let filled = SystemRandom::new().fill(&mut random);
    filled.map_err(|_| "the system has no random numbers".to_owned())?;
    let token = format!("{TOKEN_PREFIX}{}", hexadecimal(&random));
    let hash = hexadecimal(&hash(token.as_bytes()));
    Ok((token, format!("{name} {hash} {rights}\n")))
}

fn hash(token: &[u8]) -> TokenHash {
    let digest = digest(&SHA256, token);
    let mut hash = [0; SHA256_OUTPUT_LEN];
    hash.copy_from_slice(digest.as_ref());
    hash
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn hash_of_digits(digits: &str) -> Option<TokenHash> {
    let mut hash = [0; SHA256_OUTPUT_LEN];
    if digits.len() != 2 * hash.len() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    for (index, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&digits[2 * index..][..2], 16).ok()?;
    }
    Some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Users {
        fn rights(&self, name: Option<&[u8]>, token: &[u8]) -> Option<Rights> {
            Some(self.log_in(name, token)?.rights)
        }
    }

    #[test]
    fn a_user_has_its_rights_by_its_token_alone() {
        let (token, alice) = new_user("alice", Rights::READ).unwrap();
        let (other, bob) = new_user("bob", Rights::ALL).unwrap();
        let users = Users::parse(&format!("# people\n\n{alice}{bob}")).unwrap();
        assert_eq!(users.rights(None, token.as_bytes()), Some(Rights::READ));
        assert_eq!(users.rights(None, other.as_bytes()), Some(Rights::ALL));
        assert_eq!(users.rights(Some(b"bob"), token.as_bytes()), None);
        assert_eq!(users.rights(None, b""), None);
        assert!(!alice.contains(&token[4..]));
    }

    #[test]
    fn the_hash_is_sha_256() {
        let line = "a 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 write";
        let users = Users::parse(line).unwrap();
        assert_eq!(users.rights(None, b"test"), Some(Rights::WRITE));
    }

    #[test]
    fn a_broken_line_is_named() {
        let hash = "0".repeat(64);
        for (line, named) in [
            ("alice", "1 words"),
            ("alice abc read", "64 hexadecimal"),
            (&format!("alice {hash} reads"), "no role 'reads'"),
            (&format!("al/ice {hash} read"), "letters"),
            (&format!("a {hash} read\na {hash} read"), "two users 'a'"),
        ] {
            let error = Users::parse(&format!("#\n{line}")).unwrap_err();
            assert!(
                error.contains(named) && error.starts_with("line "),
                "{error}"
            );
        }
    }
}
