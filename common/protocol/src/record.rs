//! What a record is, and what each operation does to it. [`decide`] is the only definition: single servers and replicas call it
//! under the key's lock, and engines apply its [`Effect`].
//!
//! 1. A record whose deadline has passed is absent for every operation.
//! 2. Each change of a value or a deadline gives the record a version that its key never had before.
//! 3. An update that is refused, or whose condition does not hold, changes no value and no deadline.
//!
//! Plain gets, puts and deletes equal [`Update::get`], [`Update::put`] and [`Update::delete`]. They report no version, so
//! engines execute them directly.

use std::time::Duration;

use crate::answer::Refusal;
use crate::limits::{DEADLINE_MILLIS_MAX, NUMBER_BYTES_MAX, VALUE_BYTES_MAX};

/// A record's version and deadline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// 0 = none yet. Outside a cluster a plain put stores none, and the next update assigns one.
    pub version: u64,
    /// The last millisecond of the record's life, since 1970; 0 = none.
    pub deadline: u64,
}

/// What a key has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Record<'a> {
    /// The value.
    pub value: &'a [u8],
    /// Its version and deadline.
    pub meta: Meta,
}

/// An atomic operation on one record.
///
/// ```
/// use batchkv_protocol::record::{Expiry, Update, When};
///
/// let lock = Update::put(b"me").when(When::Absent).expiry(Expiry::In(10_000));
/// assert!(lock.is_write());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct Update<'a> {
    /// The condition for any change.
    pub when: When,
    /// The change of the value.
    pub change: Change<'a>,
    /// The change of the deadline.
    pub expiry: Expiry,
    /// The value that the answer has.
    pub returns: Returns,
}

/// A condition on a record. An absent record has version 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum When {
    /// No condition.
    Always,
    /// There is no record.
    Absent,
    /// There is a record.
    Present,
    /// The record has this version.
    Version(u64),
    /// The record has another version.
    NotVersion(u64),
    /// There is a record with a deadline.
    Expiring,
}

/// A change of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change<'a> {
    /// Keeps the value. An absent record stays absent.
    Keep,
    /// Replaces the value.
    Set(&'a [u8]),
    /// Appends to the value. An absent record counts as empty.
    Append(&'a [u8]),
    /// Adds to the value, which must be a [number](parse_number). An absent record counts as 0.
    Add(i64),
    /// Removes the record.
    Remove,
    /// Stores a record of a backup, unless the key has this version or a later one, or the store may still assign it.
    Restore {
        /// The value.
        value: &'a [u8],
        /// The version that the record had.
        version: u64,
    },
}

/// A change of a deadline. Times are milliseconds, at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// Keeps the deadline, if there is one.
    Keep,
    /// Removes the deadline.
    Never,
    /// Sets this time to live.
    In(u64),
    /// Sets this time to live if the record has no deadline, as the counter of a rate limiter needs it.
    KeepOrIn(u64),
    /// Sets this deadline, since 1970. A deadline in the past removes the record.
    At(u64),
}

/// The value that an answer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Returns {
    /// None.
    Nothing,
    /// The value before the update, even if the condition does not hold.
    Old,
    /// The value after the update, only if the condition holds.
    New,
}

/// What an update has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateStatus {
    /// The condition does not hold.
    Unmet,
    /// There was nothing to change.
    Unchanged,
    /// The record has a new version.
    Stored,
    /// The record was removed, if there was one.
    Deleted,
}

/// The answer to an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateAnswer<'a> {
    /// What the update has done.
    pub status: UpdateStatus,
    /// Whether there was a record before.
    pub existed: bool,
    /// The record's version and deadline afterwards; zeros if there is no record.
    pub meta: Meta,
    /// Milliseconds until that deadline, by the server's clock; 0 without a deadline.
    pub ttl_millis: u64,
    /// The length of the value afterwards.
    pub value_bytes: u32,
    /// The value that the update [asks for](Returns), if there is one.
    pub value: Option<&'a [u8]>,
}

/// What the store must do with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect<'a> {
    /// Nothing.
    Keep,
    /// Store this record.
    Write(Record<'a>),
    /// Remove the record.
    Remove,
}

/// Decides what `update` does to the `stored` record at the time `now`, in milliseconds since 1970. `next_version` is above all
/// versions that the key ever had. A computed value lies in `scratch`.
///
/// Even a read can have an effect: it removes an expired record, and assigns a version to a record without one.
///
/// # Errors
/// Why the update is refused. It then has no effect.
#[inline]
pub fn decide<'a>(
    update: Update<'a>,
    stored: Option<Record<'a>>,
    now: u64,
    next_version: u64,
    scratch: &'a mut Vec<u8>,
) -> Result<(Effect<'a>, UpdateAnswer<'a>), Refusal> {
    let is_alive = |record: &Record<'_>| !record.meta.is_expired(now);
    let old = stored.filter(is_alive);
    let old_deadline = old.map_or(0, |old| old.meta.deadline);
    let deadline = update.expiry.deadline(old_deadline, now)?;
    let kept = old.map(|old| old.with_some_version(next_version));
    let (status, new) = if !update.holds(old, next_version) {
        (UpdateStatus::Unmet, kept)
    } else if update.change == Change::Keep && (old.is_none() || deadline == old_deadline) {
        (UpdateStatus::Unchanged, kept)
    } else {
        let version = match update.change {
            Change::Restore { version, .. } => version,
            _ => next_version,
        };
        let meta = Meta { version, deadline };
        let value = update.change.value(old.map(|old| old.value), scratch)?;
        match value.map(|value| Record { value, meta }).filter(is_alive) {
            Some(new) => (UpdateStatus::Stored, Some(new)),
            None => (UpdateStatus::Deleted, None),
        }
    };

    let effect = match new {
        _ if new.map(|new| new.meta) == stored.map(|stored| stored.meta) => Effect::Keep,
        Some(new) => Effect::Write(new),
        None => Effect::Remove,
    };
    let returned = match update.returns {
        Returns::Nothing => None,
        Returns::Old => old,
        Returns::New => new.filter(|_| status != UpdateStatus::Unmet),
    };
    let after = new.unwrap_or_default();
    let answer = UpdateAnswer {
        status,
        existed: old.is_some(),
        meta: after.meta,
        ttl_millis: after.meta.deadline.saturating_sub(now),
        value_bytes: after.value.len() as u32,
        value: returned.map(|record| record.value),
    };
    Ok((effect, answer))
}

impl Meta {
    /// Whether the deadline has passed at `now`.
    #[inline]
    #[must_use]
    pub fn is_expired(self, now: u64) -> bool {
        self.deadline != 0 && self.deadline < now
    }
}

impl<'a> Record<'a> {
    /// A record without version and deadline.
    #[inline]
    #[must_use]
    pub fn plain(value: &'a [u8]) -> Self {
        let meta = Meta::default();
        Self { value, meta }
    }

    /// The same record, with its value in `buffer`.
    pub fn copy_into(self, buffer: &mut Vec<u8>) -> Record<'_> {
        self.value.clone_into(buffer);
        Record {
            value: buffer,
            meta: self.meta,
        }
    }

    #[inline]
    fn with_some_version(mut self, next_version: u64) -> Self {
        if self.meta.version == 0 {
            self.meta.version = next_version;
        }
        self
    }
}

impl<'a> Update<'a> {
    /// An update without a condition, which keeps the deadline and returns no value.
    pub const fn new(change: Change<'a>) -> Self {
        Self {
            when: When::Always,
            change,
            expiry: Expiry::Keep,
            returns: Returns::Nothing,
        }
    }

    /// Reads the record. With [`When::NotVersion`] it returns the value only if the client's copy is outdated.
    pub const fn get() -> Self {
        Self::new(Change::Keep).returns(Returns::New)
    }

    /// Stores `value` without a deadline.
    pub const fn put(value: &'a [u8]) -> Self {
        Self::new(Change::Set(value)).expiry(Expiry::Never)
    }

    /// Removes the record.
    pub const fn delete() -> Self {
        Self::new(Change::Remove)
    }

    /// Adds `amount`, keeps the deadline, and returns the sum.
    pub const fn increment(amount: i64) -> Self {
        Self::new(Change::Add(amount)).returns(Returns::New)
    }

    /// Appends `bytes`, and keeps the deadline.
    pub const fn append(bytes: &'a [u8]) -> Self {
        Self::new(Change::Append(bytes))
    }

    /// Changes only the deadline.
    pub const fn expire(expiry: Expiry) -> Self {
        Self::new(Change::Keep).expiry(expiry)
    }

    /// Sets the condition.
    pub const fn when(self, when: When) -> Self {
        Self { when, ..self }
    }

    /// Sets the change of the deadline.
    pub const fn expiry(self, expiry: Expiry) -> Self {
        Self { expiry, ..self }
    }

    /// Sets the value that the answer has.
    pub const fn returns(self, returns: Returns) -> Self {
        Self { returns, ..self }
    }

    /// Whether the update can change a value or a deadline. It then needs the role `write`.
    #[inline]
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.change != Change::Keep || self.expiry != Expiry::Keep
    }

    /// Whether the update only reads, or can reveal a value. It then needs the role `read`.
    #[must_use]
    pub fn is_read(&self) -> bool {
        !self.is_write()
            || self.returns != Returns::Nothing
            || matches!(self.change, Change::Add(_))
    }

    /// The most bytes that the update adds to a value; `None` if it stores no value. A full store accepts only the latter.
    #[must_use]
    pub fn added_bytes(&self) -> Option<usize> {
        match self.change {
            Change::Keep | Change::Remove => None,
            Change::Add(_) => Some(NUMBER_BYTES_MAX),
            Change::Set(value) | Change::Append(value) | Change::Restore { value, .. } => {
                Some(value.len())
            }
        }
    }

    #[inline]
    fn holds(&self, old: Option<Record<'_>>, next_version: u64) -> bool {
        let found = old.map_or(0, |old| old.meta.version);
        // No client can know the version of a record that has none yet.
        let has = |version| found == version && (version == 0) == old.is_none();
        let holds = match self.when {
            When::Always => true,
            When::Absent => old.is_none(),
            When::Present => old.is_some(),
            When::Version(version) => has(version),
            When::NotVersion(version) => !has(version),
            When::Expiring => old.is_some_and(|old| old.meta.deadline != 0),
        };
        match self.change {
            Change::Restore { version, .. } => holds && found < version && version < next_version,
            _ => holds,
        }
    }
}

impl<'a> Change<'a> {
    /// The value after the change; `None` if there is no record then.
    #[inline]
    fn value(
        self,
        old: Option<&'a [u8]>,
        scratch: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>, Refusal> {
        scratch.clear();
        match self {
            Self::Keep => return Ok(old),
            Self::Remove => return Ok(None),
            Self::Set(value) | Self::Restore { value, .. } => return Ok(Some(value)),
            Self::Append(suffix) => {
                let old = old.unwrap_or_default();
                let bytes = (old.len() + suffix.len()) as u64;
                if bytes > VALUE_BYTES_MAX as u64 {
                    return Err(Refusal::AppendTooLong { bytes });
                }
                scratch.extend_from_slice(old);
                scratch.extend_from_slice(suffix);
            }
            Self::Add(amount) => {
                let old = old.unwrap_or(b"0");
                let bytes = old.len() as u64;
                let found = parse_number(old).ok_or(Refusal::NotANumber { bytes })?;
                let sum = found.checked_add(amount);
                write_number(sum.ok_or(Refusal::Overflow { found })?, scratch);
            }
        }
        Ok(Some(scratch))
    }
}

impl Expiry {
    /// Sets this time to live, rounded up to milliseconds.
    #[must_use]
    pub fn after(ttl: Duration) -> Self {
        Self::In(u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
    }

    /// The deadline of a record that has the deadline `old` at the time `now`.
    ///
    /// # Errors
    /// When the time is 0, or the deadline would be beyond [`DEADLINE_MILLIS_MAX`].
    #[inline]
    pub fn deadline(self, old: u64, now: u64) -> Result<u64, Refusal> {
        let after = |start: u64, millis: u64| {
            let deadline = start.saturating_add(millis);
            match millis > 0 && deadline <= DEADLINE_MILLIS_MAX {
                true => Ok(deadline),
                false => Err(Refusal::InvalidTime { millis }),
            }
        };
        match self {
            Self::Keep => Ok(old),
            Self::Never => Ok(0),
            Self::KeepOrIn(millis) if old != 0 => after(now, millis).and(Ok(old)),
            Self::In(millis) | Self::KeepOrIn(millis) => after(now, millis),
            Self::At(millis) => after(0, millis),
        }
    }
}

/// The number in a counter's value: a signed 64-bit integer in decimal, without a plus, spaces or leading zeros.
#[inline]
#[must_use]
pub fn parse_number(value: &[u8]) -> Option<i64> {
    let (sign, digits) = match value {
        b"0" => return Some(0),
        [b'1'..=b'9', ..] => (1, value),
        [b'-', b'1'..=b'9', ..] => (-1, &value[1..]),
        _ => return None,
    };
    digits.iter().try_fold(0i64, |number, &digit| {
        let digit = i64::from(char::from(digit).to_digit(10)?);
        number.checked_mul(10)?.checked_add(sign * digit)
    })
}

/// Writes a number into the empty `out`.
#[inline]
fn write_number(number: i64, out: &mut Vec<u8>) {
    let mut rest = number.unsigned_abs();
    while rest > 0 || out.is_empty() {
        out.push(b'0' + (rest % 10) as u8);
        rest /= 10;
    }
    if number < 0 {
        out.push(b'-');
    }
    out.reverse();
}

/// The version from which a store continues after a loss or a restart. `known` is the last version in the remaining data.
///
/// That data cannot tell which versions were assigned later, or by earlier recoveries from the same data. The time can: each
/// recovery continues from it, and no store assigns more than one version per nanosecond. If the clock is behind `known`, it
/// still keeps two recoveries apart.
#[must_use]
pub fn unused_versions(known: u64, unix_nanos: u64) -> u64 {
    /// More versions than a store assigns in its life.
    const SKIPPED: u64 = 1 << 48;
    match unix_nanos > known {
        true => unix_nanos,
        false => known + SKIPPED + unix_nanos % SKIPPED,
    }
}
