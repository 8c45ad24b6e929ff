//! The kinds of operations, and the share of each.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

use crate::error::SpecError;

/// The kind of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Kind {
    /// Gets a record's value.
    #[default]
    Read = 0,
    /// Overwrites a record's whole value (this store has no fields).
    Update = 1,
    /// Puts a record that did not exist.
    Insert = 2,
    /// Gets a record's value, then overwrites it; one operation, not atomic.
    ReadModifyWrite = 3,
    /// Removes a record.
    Delete = 4,
    /// Reads records in the order of their keys, from a record's key on; see [`scans`](crate::scans).
    Scan = 5,
    /// Adds 1 to a [counter](crate::counters).
    Increment = 6,
    /// Gets a record's value and version, then overwrites it if it still has that version; one operation.
    CompareAndSet = 7,
}

impl Kind {
    /// All kinds; the index of a kind is `kind as usize`.
    pub const ALL: [Self; 8] = [
        Self::Read,
        Self::Update,
        Self::Insert,
        Self::ReadModifyWrite,
        Self::Delete,
        Self::Scan,
        Self::Increment,
        Self::CompareAndSet,
    ];

    /// The kind's name in a mix.
    pub fn name(self) -> &'static str {
        [
            "read", "update", "insert", "rmw", "delete", "scan", "incr", "cas",
        ][self as usize]
    }
}

/// The share of each kind of operation.
///
/// As text: `read=0.9,update=0.05,insert=0.05`; kinds that are not named have share 0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Mix {
    shares: [f64; Kind::ALL.len()],
}

/// The number of kinds that one mix can have.
const KINDS_MAX: usize = 5;

/// The executed operations do not have the proportions of the mix.
#[derive(Clone, Copy, Debug, PartialEq, Error)]
#[error("{} operations are {:.4} % of all instead of {:.4} %", kind.name(), observed * 100.0, wanted * 100.0)]
pub struct WrongMix {
    /// The kind with the largest deviation.
    pub kind: Kind,
    /// Its share, 0 to 1.
    observed: f64,
    /// The share in the mix.
    wanted: f64,
}

impl Mix {
    /// The mix with these shares by `kind as usize`. Each is 0 to 1, and their sum is 1 (within 1e-9). Later kinds have 0.
    ///
    /// # Errors
    /// When a share or the sum is not allowed, or more than five are above 0.
    pub fn new<const N: usize>(shares: [f64; N]) -> Result<Self, SpecError> {
        let shares = Kind::ALL.map(|kind| shares.get(kind as usize).copied().unwrap_or(0.0));
        let sum: f64 = shares.iter().sum();
        if !shares.iter().all(|share| (0.0..=1.0).contains(share)) || (sum - 1.0).abs() > 1e-9 {
            let text = Self { shares }.to_string();
            return Err(SpecError::Mix(text, "the shares do not add up to 1"));
        }
        if shares.iter().filter(|&&share| share > 0.0).count() > KINDS_MAX {
            let text = Self { shares }.to_string();
            return Err(SpecError::Mix(text, "at most five kinds can be asked for"));
        }
        Ok(Self { shares })
    }

    /// The share of a kind, 0 to 1.
    pub fn share(&self, kind: Kind) -> f64 {
        self.shares[kind as usize]
    }

    /// Checks whether operations, counted by `kind as usize`, have the proportions of this mix. A share may be off by the
    /// largest of three limits: 0.1 percentage points, six standard deviations, and the part that `under_way` operations have.
    /// That many, all of one kind, may be missing at one end of the time in which they were counted. No operations are no
    /// error.
    ///
    /// # Errors
    /// The kind with the largest deviation, if it exceeds the limit.
    pub fn check(&self, counts: &[u64], under_way: u64) -> Result<(), WrongMix> {
        let total = counts.iter().sum::<u64>() as f64;
        let least = (under_way as f64 / total.max(1.0)).max(0.001);
        let worst = Kind::ALL
            .into_iter()
            .map(|kind| {
                let wanted = self.share(kind);
                let count = counts.get(kind as usize).copied().unwrap_or(0);
                let observed = count as f64 / total.max(1.0);
                let allowed = (6.0 * (wanted * (1.0 - wanted) / total.max(1.0)).sqrt()).max(least);
                let excess = (observed - wanted).abs() / allowed;
                (
                    excess,
                    WrongMix {
                        kind,
                        observed,
                        wanted,
                    },
                )
            })
            .max_by(|a, b| a.0.total_cmp(&b.0));
        match worst {
            Some((excess, wrong)) if excess > 1.0 && total > 0.0 => Err(wrong),
            _ => Ok(()),
        }
    }

    /// The kinds that are sampled. Those after the first five take the places of kinds with share 0.
    pub(crate) fn drawn(&self) -> [Kind; KINDS_MAX] {
        let [mut drawn @ .., _, _, _] = Kind::ALL;
        let later = Kind::ALL[KINDS_MAX..]
            .iter()
            .filter(|kind| self.share(**kind) > 0.0);
        let unasked = drawn.iter_mut().filter(|kind| self.share(**kind) == 0.0);
        unasked.zip(later).for_each(|(place, kind)| *place = *kind);
        drawn
    }

    /// The cumulated shares of all [sampled](Self::drawn) kinds except the last, as fractions of 2^63. A random number below
    /// 2^63 selects the kind whose index is the number of thresholds that it reaches.
    pub(crate) fn thresholds(&self) -> [u64; KINDS_MAX - 1] {
        let shares = self.drawn().map(|kind| self.share(kind));
        let mut thresholds = [1 << 63; KINDS_MAX - 1];
        let mut sum = 0.0;
        for (i, threshold) in thresholds.iter_mut().enumerate() {
            sum += shares[i];
            // Rounding must not leave a probability for a kind whose share is 0.
            if shares[i + 1..].iter().any(|&share| share > 0.0) {
                *threshold = (sum * (1_u64 << 63) as f64) as u64;
            }
        }
        thresholds
    }
}

impl FromStr for Mix {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        let wrong = |reason| SpecError::Mix(text.into(), reason);
        let mut shares = [None; Kind::ALL.len()];
        for part in text.split(',') {
            let (name, share) = part
                .split_once('=')
                .ok_or_else(|| wrong("a part is not KIND=SHARE"))?;
            let kind = Kind::ALL
                .into_iter()
                .find(|kind| kind.name() == name.trim())
                .ok_or_else(|| wrong("a kind is unknown"))?;
            let share = share.trim().parse::<f64>().ok();
            let share = share.filter(|share| (0.0..=1.0).contains(share));
            let share = share.ok_or_else(|| wrong("a share is not a number from 0 to 1"))?;
            if shares[kind as usize].replace(share).is_some() {
                return Err(wrong("a kind is named twice"));
            }
        }
        Self::new(shares.map(|share| share.unwrap_or(0.0))).map_err(|error| match error {
            SpecError::Mix(_, reason) => wrong(reason),
            other => other,
        })
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut comma = "";
        for kind in Kind::ALL {
            if self.share(kind) != 0.0 {
                write!(f, "{comma}{}={}", kind.name(), self.share(kind))?;
                comma = ",";
            }
        }
        Ok(())
    }
}
