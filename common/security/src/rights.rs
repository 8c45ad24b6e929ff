//! What a peer may do.

use std::fmt;

/// A set of roles.
///
/// ```
/// use batchkv_security::Rights;
///
/// let rights: Rights = "read,write".parse().unwrap();
/// assert!(rights.include(Rights::WRITE) && !rights.include(Rights::ADMIN));
/// assert_eq!(rights.to_string(), "read,write");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rights(u8);

const ROLES: [(&str, Rights); 4] = [
    ("read", Rights::READ),
    ("write", Rights::WRITE),
    ("admin", Rights::ADMIN),
    ("metrics", Rights::METRICS),
];

impl Rights {
    /// Nothing: the peer must log in first.
    pub const NONE: Self = Self(0);
    /// Gets and scans.
    pub const READ: Self = Self(1);
    /// Puts and deletes.
    pub const WRITE: Self = Self(2);
    /// Requests of operators and joining servers.
    pub const ADMIN: Self = Self(4);
    /// Only the metrics, which every other role may read as well.
    pub(crate) const METRICS: Self = Self(8);
    /// Everything.
    pub const ALL: Self = Self(7);

    /// Whether all rights of `other` are among these.
    #[must_use]
    #[inline]
    pub fn include(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// These rights and those of `other`.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// These rights without [`METRICS`](Self::METRICS).
    pub(crate) const fn on_store(self) -> Self {
        Self(self.0 & Self::ALL.0)
    }
}

impl std::str::FromStr for Rights {
    type Err = String;

    /// Parses roles that are separated by commas.
    fn from_str(text: &str) -> Result<Self, String> {
        text.split(',').try_fold(Self::NONE, |rights, name| {
            let role = ROLES.iter().find(|(role, _)| *role == name);
            let (_, role) = role.ok_or_else(|| {
                format!("there is no role '{name}': name read, write, admin or metrics, separated by commas")
            })?;
            Ok(rights.and(*role))
        })
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = ROLES.iter().filter(|(_, role)| self.include(*role));
        let roles: Vec<&str> = roles.map(|(name, _)| *name).collect();
        f.write_str(&roles.join(","))
    }
}
