//! The checker of a record with a single writer: its value, its version and its deadline. It does not use the servers' `decide`.
//!
//! 1. The record expires at its deadline by the true time, within the skew of the clocks.
//! 2. A record that was seen expired stays absent.
//! 3. Each change gets a version above all earlier ones of the key.

use std::ops::RangeInclusive;

use batchkv_client::{Change, Expiry, Returns, Update, UpdateAnswer, UpdateStatus, When};
use batchkv_protocol::record::Meta;
use batchkv_simulation::{below, clock};

/// The times that the cluster may have had while it executed an operation.
pub(crate) type Times = RangeInclusive<u64>;

#[derive(Debug, Default, Clone)]
pub(crate) struct RecordModel {
    /// Always a decimal number.
    value: Option<Vec<u8>>,
    meta: Meta,
    newest_version: u64,
}

impl RecordModel {
    /// A random update that the server must not refuse.
    pub(crate) fn draw(&self) -> Update<'static> {
        let is_short = self.value.as_ref().is_none_or(|it| it.len() < 12);
        let change = match below(8) {
            0 | 1 => Change::Keep,
            2 | 3 => Change::Add(1 + below(9) as i64),
            4 if is_short => Change::Append(b"7"),
            5 => Change::Remove,
            _ => Change::Set(b"42"),
        };
        let millis = 1 + below([60, 300, 3000][below(3) as usize]);
        let expiry = match below(8) {
            0 => Expiry::Never,
            1 => Expiry::At(clock::true_millis() + millis),
            2 => Expiry::KeepOrIn(millis),
            3..6 => Expiry::In(millis),
            _ => Expiry::Keep,
        };
        let version = self.newest_version.saturating_sub(below(2));
        let when = match below(10) {
            0 => When::Absent,
            1 => When::Present,
            2 => When::Version(version),
            3 => When::NotVersion(version),
            _ => When::Always,
        };
        Update::new(change)
            .when(when)
            .expiry(expiry)
            .returns(Returns::Old)
    }

    /// Checks the value that an operation has found.
    pub(crate) fn read(&mut self, found: Option<&[u8]>, times: &Times) -> Result<(), &'static str> {
        let is_past = |now: &u64| (1..*now).contains(&self.meta.deadline);
        match (self.value.as_deref(), found) {
            (None, Some(_)) => Err("an expired or deleted record is back"),
            (Some(_), None) if !is_past(times.end()) => Err("a record is gone before its deadline"),
            (Some(_), Some(_)) if is_past(times.start()) => {
                Err("a record has outlived its deadline")
            }
            (known, Some(_)) => require(known == found, "the value is wrong"),
            (_, None) => {
                (self.value, self.meta) = Default::default();
                Ok(())
            }
        }
    }

    /// Checks the answer to an update that returns the old value.
    pub(crate) fn update(
        &mut self,
        update: Update<'_>,
        answer: UpdateAnswer<'_>,
        times: &Times,
    ) -> Result<(), &'static str> {
        self.read(answer.value, times)?;
        let holds = match update.when {
            When::Absent => self.value.is_none(),
            When::Present => self.value.is_some(),
            When::Version(version) => version == self.meta.version,
            When::NotVersion(version) => version != self.meta.version,
            _ => true,
        };
        require(
            holds != (answer.status == UpdateStatus::Unmet),
            "the condition was misjudged",
        )?;
        if !holds {
            return require(
                answer.meta == self.meta,
                "an unmet update has changed the record",
            );
        }
        let deadlines = match (update.expiry, self.meta.deadline) {
            (Expiry::In(ttl), _) | (Expiry::KeepOrIn(ttl), 0) => {
                times.start() + ttl..=times.end() + ttl
            }
            (Expiry::Never, _) => 0..=0,
            (Expiry::At(deadline), _) | (_, deadline) => deadline..=deadline,
        };
        let may_be_past = matches!(update.expiry, Expiry::At(at) if at < *times.end());
        let is_past = may_be_past && answer.status == UpdateStatus::Deleted;
        self.value = self.value_after(update.change).filter(|_| !is_past);
        let old = std::mem::replace(&mut self.meta, answer.meta);
        if self.value.is_none() {
            return require(
                answer.meta == Meta::default(),
                "an absent record has a version",
            );
        }
        require(
            deadlines.contains(&answer.meta.deadline),
            "the deadline is wrong",
        )?;
        if update.change == Change::Keep && old.deadline == answer.meta.deadline {
            return require(old == answer.meta, "a read has changed the version");
        }
        let newest = std::mem::replace(&mut self.newest_version, answer.meta.version);
        require(answer.meta.version > newest, "a version is used again")
    }

    fn value_after(&self, change: Change<'_>) -> Option<Vec<u8>> {
        let old = self.value.as_deref();
        match change {
            Change::Set(value) => Some(value.to_vec()),
            Change::Append(suffix) => Some([old.unwrap_or_default(), suffix].concat()),
            Change::Add(amount) => {
                Some((old.map_or(0, decimal) + amount as u64).to_string().into())
            }
            Change::Remove => None,
            _ => self.value.clone(),
        }
    }
}

pub(crate) fn decimal(value: &[u8]) -> u64 {
    String::from_utf8_lossy(value).parse().unwrap()
}

fn require(holds: bool, fault: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(fault)
}
