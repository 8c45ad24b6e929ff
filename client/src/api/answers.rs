//! The outcomes of a batch's operations.

mod relay;

use crate::api::readable_bytes::ReadableBytes;
use crate::api::value_buffer::ValueBuffer;
use crate::error::ConnectionError;
use crate::wire::operation_kind::OperationKind;
use batchkv_protocol::partition_map::Ownership;
use batchkv_protocol::record::{UpdateAnswer, UpdateStatus};
use batchkv_protocol::{Answer, AnswerFrame, Freshness, Records, Refusal};
use std::fmt;
use std::hint::black_box;
use std::ops::BitXor;
use std::sync::Arc;

/// A CPU's prefetcher follows the values of a few requests at a time. With more, a program that reads them in the order of the
/// batch would wait for the memory of each value alone.
const PREFETCHED_REQUESTS_MAX: usize = 4;
/// Outcomes of a request that an iterator reads ahead at a time, and the most bytes of their values.
const READ_AHEAD: usize = 64;
const READ_AHEAD_BYTES_MAX: usize = 16 << 10;
const CACHE_LINE_BYTES: usize = 64;

/// The outcome of one operation. Its debug output shows text as text:
///
/// ```
/// use batchkv_client::Outcome;
///
/// assert_eq!(format!("{:?}", Outcome::Value(b"apple")), r#"Value("apple")"#);
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// The get returned this value.
    Value(&'a [u8]),
    /// The get found no record.
    Missing,
    /// A [get with its version](crate::Batch::get_with_version) returned this record, or an update this value.
    Versioned {
        /// The value.
        value: &'a [u8],
        /// The record's version.
        version: u64,
    },
    /// The put took effect.
    Stored,
    /// The [conditional put](crate::Batch::put_if) took effect, or an update that returns no value.
    StoredAs {
        /// The record's new version.
        version: u64,
    },
    /// The delete took effect, or there was no record.
    Deleted {
        /// Whether there was a record to delete.
        existed: bool,
    },
    /// The records that the scan found.
    Records(Records<'a>),
    /// The operation was certainly not applied, for this reason.
    Refused(Refusal),
    /// The operation was certainly not applied: the server says that another server owns the key's partition.
    WrongOwner(Ownership),
    /// The connection was lost before an answer came, or a cluster gave no final answer by the deadline. The operation takes
    /// effect once or not at all.
    Unknown,
    /// The operation was not sent, because there was no connection, or an earlier request of the batch has an unknown outcome.
    /// It was certainly not applied.
    NotSent,
}

impl<'a> From<UpdateAnswer<'a>> for Outcome<'a> {
    fn from(answer: UpdateAnswer<'a>) -> Self {
        let (version, existed) = (answer.meta.version, answer.existed);
        match (answer.status, answer.value) {
            (UpdateStatus::Unmet, _) => Self::Refused(Refusal::VersionMismatch { found: version }),
            (UpdateStatus::Deleted, _) => Self::Deleted { existed },
            (_, Some(value)) => Self::Versioned { value, version },
            (UpdateStatus::Unchanged, None) if !existed => Self::Missing,
            (_, None) => Self::StoredAs { version },
        }
    }
}

impl fmt::Debug for Outcome<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Value(value) => f.debug_tuple("Value").field(&ReadableBytes(value)).finish(),
            Self::Missing => f.write_str("Missing"),
            Self::Versioned { value, version } => f
                .debug_struct("Versioned")
                .field("value", &ReadableBytes(value))
                .field("version", &version)
                .finish(),
            Self::Stored => f.write_str("Stored"),
            Self::StoredAs { version } => f
                .debug_struct("StoredAs")
                .field("version", &version)
                .finish(),
            Self::Deleted { existed } => f
                .debug_struct("Deleted")
                .field("existed", &existed)
                .finish(),
            Self::Records(records) => f
                .debug_map()
                .entries(
                    records
                        .iter()
                        .map(|(key, value)| (ReadableBytes(key), ReadableBytes(value))),
                )
                .finish(),
            Self::Refused(reason) => f.debug_tuple("Refused").field(&reason).finish(),
            Self::WrongOwner(known) => f.debug_tuple("WrongOwner").field(&known).finish(),
            Self::Unknown => f.write_str("Unknown"),
            Self::NotSent => f.write_str("NotSent"),
        }
    }
}

/// The outcomes of a batch, in the order of the batch.
///
/// ```no_run
/// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::BatchError> {
/// use batchkv_client::{Batch, Outcome};
///
/// let mut batch = Batch::new();
/// batch.put(b"fruit", b"apple")?.get(b"fruit")?;
/// let answers = client.execute(batch).await;
/// assert_eq!(answers.get(0), Some(Outcome::Stored));
/// for outcome in answers.iter() {
///     println!("{outcome:?}");
/// }
/// if let Some(cause) = answers.lost() {
///     println!("some answers are missing: {cause}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Default)]
pub struct Answers {
    /// Where each operation's outcome is stored.
    slots: Vec<AnswerSlot>,
    replies: Vec<RequestOutcomes>,
}

/// The number of an operation's request, and its index in that request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AnswerSlot {
    pub(crate) reply: u32,
    pub(crate) index: u32,
}

impl fmt::Debug for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// The outcomes of one request, in send order.
#[derive(Debug, Default)]
pub(crate) struct RequestOutcomes {
    /// Number of operations.
    operations: usize,
    /// One for each operation. Empty until the first answer comes, because many requests may wait to be sent.
    kept: Vec<OwnedOutcome>,
    /// Values as received, with some bytes between them.
    values: ValueBuffer,
    /// Each reason for refusals, several times if others came between.
    refusals: Vec<Refusal>,
    lost: Option<Arc<ConnectionError>>,
    /// How fresh the answers are, if the server reported it.
    pub(crate) freshness: Option<Freshness>,
}

/// An outcome without borrowed data; a value's bytes are in `values`. It is small, because a batch has one for each operation.
#[derive(Debug, Clone, Copy)]
enum OwnedOutcome {
    Value {
        at: usize,
        bytes: u32,
    },
    /// A value, followed by its version, which `bytes` does not count.
    Versioned {
        at: usize,
        bytes: u32,
    },
    Missing,
    Stored,
    StoredAs(u64),
    Deleted {
        existed: bool,
    },
    Records {
        at: usize,
        bytes: u32,
    },
    Updated {
        at: usize,
        bytes: u32,
    },
    /// The place of the reason in `refusals`.
    Refused(u32),
    WrongOwner {
        owner: u32,
        epoch: u64,
    },
    Unknown,
    NotSent,
}

const _: () = assert!(size_of::<OwnedOutcome>() == 16);

impl Answers {
    pub(crate) fn new(slots: Vec<AnswerSlot>, replies: Vec<RequestOutcomes>) -> Self {
        Self { slots, replies }
    }

    pub(crate) fn with_operations(operations: usize) -> Self {
        Self {
            slots: vec![AnswerSlot::default(); operations],
            replies: Vec::new(),
        }
    }

    /// Adds the outcomes of a request that held these operations of the batch, in send order.
    pub(crate) fn add(&mut self, operations: impl Iterator<Item = u32>, reply: RequestOutcomes) {
        let number = self.replies.len() as u32;
        for (index, operation) in (0..).zip(operations) {
            let reply = number;
            self.slots[operation as usize] = AnswerSlot { reply, index };
        }
        self.replies.push(reply);
    }

    /// Number of operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether the batch was empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The outcome of operation `index` of the batch, or `None` when it has no such operation.
    #[inline]
    #[must_use]
    pub fn get(&self, index: usize) -> Option<Outcome<'_>> {
        let slot = self.slots.get(index)?;
        Some(self.replies[slot.reply as usize].outcome(slot.index as usize))
    }

    /// The whole answer to the [update](crate::Batch::update) at `index`, even if its condition does not hold. `None` if it has no
    /// answer; [`get`](Self::get) then says why.
    #[must_use]
    pub fn update(&self, index: usize) -> Option<UpdateAnswer<'_>> {
        let slot = self.slots.get(index)?;
        let reply = &self.replies[slot.reply as usize];
        match *reply.kept.get(slot.index as usize)? {
            OwnedOutcome::Updated { at, bytes } => {
                UpdateAnswer::decode(reply.value(at, bytes)).ok()
            }
            _ => None,
        }
    }

    /// The operations that reached a server which does not own their partition, each with the owner that the server named.
    pub(crate) fn wrong_owners(&self) -> impl Iterator<Item = (u32, Ownership)> {
        let outcomes = (0..).zip(self.iter());
        outcomes.filter_map(|(index, outcome)| match outcome {
            Outcome::WrongOwner(known) => Some((index, known)),
            _ => None,
        })
    }

    /// All outcomes, in the order of the batch.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Outcome<'_>> {
        let is_scattered = self.replies.len() > PREFETCHED_REQUESTS_MAX;
        self.slots.iter().map(move |slot| {
            let (reply, index) = (&self.replies[slot.reply as usize], slot.index as usize);
            if is_scattered && index % READ_AHEAD == 0 {
                reply.read_ahead(index);
            }
            reply.outcome(index)
        })
    }

    /// How fresh the outcome of operation `index` is. Servers report it only for [`Reads::Any`](crate::Reads::Any).
    #[must_use]
    pub fn freshness(&self, index: usize) -> Option<Freshness> {
        let slot = self.slots.get(index)?;
        self.replies[slot.reply as usize].freshness
    }

    /// Why operation `index` has no answer.
    pub(crate) fn cause(&self, index: usize) -> Option<&Arc<ConnectionError>> {
        self.replies[self.slots.get(index)?.reply as usize].lost()
    }

    /// Why some outcomes are [`Unknown`](Outcome::Unknown) or [`NotSent`](Outcome::NotSent): the first lost connection.
    /// `None` when every operation was answered.
    #[must_use]
    pub fn lost(&self) -> Option<&Arc<ConnectionError>> {
        self.replies.iter().find_map(RequestOutcomes::lost)
    }

    /// Whether an operation was refused for this reason, even if it has a later outcome by now.
    pub(crate) fn has_refusal(&self, reason: Refusal) -> bool {
        self.replies.iter().any(|reply| reply.has_refusal(reason))
    }

    /// Replaces the outcomes at `indexes` by those of `later`.
    pub(crate) fn replace(&mut self, indexes: &[usize], later: Self) {
        for (&index, mut slot) in indexes.iter().zip(later.slots) {
            slot.reply += self.replies.len() as u32;
            self.slots[index] = slot;
        }
        self.replies.extend(later.replies);
    }
}

impl RequestOutcomes {
    /// The outcomes of a request with this many operations, none of them sent yet.
    pub(crate) fn with_operations(operations: usize) -> Self {
        Self {
            operations,
            ..Self::default()
        }
    }

    /// Why answers are missing; `None` when all have come.
    pub(crate) fn lost(&self) -> Option<&Arc<ConnectionError>> {
        self.lost.as_ref()
    }

    /// Adds refused operations between the request's own. `are_refused` has an item for each operation of both kinds.
    pub(crate) fn insert_refused(
        &mut self,
        are_refused: impl Iterator<Item = bool>,
        reason: Refusal,
    ) {
        let refused = OwnedOutcome::Refused(self.refusals.len() as u32);
        self.refusals.push(reason);
        let mut own = std::mem::take(&mut self.kept).into_iter();
        let outcome = |is_refused| match is_refused {
            true => refused,
            false => own.next().unwrap_or(OwnedOutcome::NotSent),
        };
        self.kept = are_refused.map(outcome).collect();
        self.operations = self.kept.len();
    }

    #[inline]
    fn kept_from(&mut self, index: usize) -> &mut [OwnedOutcome] {
        if self.kept.is_empty() {
            self.kept = vec![OwnedOutcome::NotSent; self.operations];
        }
        &mut self.kept[index..]
    }

    /// The outcomes of a request for which there was no connection.
    pub(crate) fn not_sent(operations: usize, cause: Arc<ConnectionError>) -> Self {
        Self {
            lost: Some(cause),
            ..Self::with_operations(operations)
        }
    }

    pub(crate) fn refused(operations: usize, reason: Refusal) -> Self {
        Self {
            kept: vec![OwnedOutcome::Refused(0); operations],
            refusals: vec![reason],
            ..Self::with_operations(operations)
        }
    }

    pub(crate) fn has_refusal(&self, reason: Refusal) -> bool {
        self.refusals.contains(&reason)
    }

    #[inline]
    pub(crate) fn take(&mut self, index: usize, answer: Answer<'_>) {
        let kept = match answer {
            Answer::Value(value) | Answer::Keys(value) => return self.take_value(index, value),
            Answer::Missing => OwnedOutcome::Missing,
            Answer::Stored => OwnedOutcome::Stored,
            Answer::StoredAs { version } => OwnedOutcome::StoredAs(version),
            Answer::Deleted { existed } => OwnedOutcome::Deleted { existed },
            Answer::Records(records) => {
                let (at, records) = (self.values.len(), records.as_bytes());
                self.values.extend_from_slice(records);
                let bytes = records.len() as u32;
                OwnedOutcome::Records { at, bytes }
            }
            Answer::Updated(answer) => {
                let (at, bytes) = (self.values.len(), answer.len() as u32);
                self.values.extend_from_slice(answer);
                OwnedOutcome::Updated { at, bytes }
            }
            Answer::Refused(reason) => {
                if self.refusals.last() != Some(&reason) {
                    self.refusals.push(reason);
                }
                OwnedOutcome::Refused(self.refusals.len() as u32 - 1)
            }
            Answer::WrongOwner(Ownership { owner, epoch }) => {
                OwnedOutcome::WrongOwner { owner, epoch }
            }
            // No operation gets this answer.
            Answer::Opened { .. } => return,
        };
        self.kept_from(index)[0] = kept;
    }

    /// Takes the next values in `frame` for the gets at the start of `operations`, of which the first has this `index`. Returns
    /// their number.
    #[inline]
    pub(crate) fn take_values(
        &mut self,
        index: usize,
        operations: impl Iterator<Item = OperationKind>,
        frame: &mut AnswerFrame<'_>,
    ) -> usize {
        let start = self.values.len();
        let mut pending = self.kept_from(index).iter_mut().zip(operations);
        let mut taken = 0;
        let values = frame.take_value_run(|value| match pending.next() {
            Some((kept, OperationKind::Get)) => {
                *kept = OwnedOutcome::Value {
                    at: start + value.start,
                    bytes: value.len() as u32,
                };
                taken += 1;
                true
            }
            _ => false,
        });
        if taken > 0 {
            self.reserve(index, values.len().div_ceil(taken));
            self.values.extend_from_slice(values);
        }
        taken
    }

    fn take_value(&mut self, index: usize, value: &[u8]) {
        self.reserve(index, value.len());
        let (at, bytes) = (self.values.len(), value.len() as u32);
        self.values.extend_from_slice(value);
        self.kept_from(index)[0] = OwnedOutcome::Value { at, bytes };
    }

    /// Reserves capacity for all values when the first one comes, for operation `index`: values often have similar lengths.
    #[inline]
    fn reserve(&mut self, index: usize, value_bytes: usize) {
        if self.values.is_empty() {
            self.values = ValueBuffer::with_capacity(value_bytes * (self.operations - index));
        }
    }

    /// Marks an update whose answer the cluster has forgotten. It may have taken effect.
    pub(crate) fn forget(&mut self, index: usize) {
        self.kept_from(index)[0] = OwnedOutcome::Unknown;
    }

    /// Stores a value with its version, which is 8 bytes as received.
    pub(crate) fn take_version(&mut self, index: usize, value: &[u8], version: &[u8]) {
        let at = self.values.len();
        self.values.extend_from_slice(value);
        self.values.extend_from_slice(version);
        let bytes = value.len() as u32;
        self.kept_from(index)[0] = OwnedOutcome::Versioned { at, bytes };
    }

    /// Ends the request although answers are missing. The first `sent` operations may have reached the server.
    pub(crate) fn lose(&mut self, sent: usize, cause: Arc<ConnectionError>) {
        for kept in &mut self.kept_from(0)[..sent] {
            if matches!(kept, OwnedOutcome::NotSent) {
                *kept = OwnedOutcome::Unknown;
            }
        }
        self.lost = Some(cause);
    }

    #[inline]
    fn outcome(&self, index: usize) -> Outcome<'_> {
        match self.kept.get(index) {
            Some(&OwnedOutcome::Value { at, bytes }) => Outcome::Value(self.value(at, bytes)),
            other => self.rarer_outcome(other.copied().unwrap_or(OwnedOutcome::NotSent)),
        }
    }

    #[inline]
    fn value(&self, at: usize, bytes: u32) -> &[u8] {
        &self.values[at..at + bytes as usize]
    }

    /// Brings the outcomes from `index` on into the CPU's cache, and the start of their values.
    #[inline(never)]
    fn read_ahead(&self, index: usize) {
        let kept = self.kept.iter().skip(index).take(READ_AHEAD);
        let places = kept.filter_map(|kept| match *kept {
            OwnedOutcome::Value { at, bytes } => Some((at, at + bytes as usize)),
            _ => None,
        });
        if let Some((start, end)) = places.reduce(|(start, _), (_, end)| (start, end)) {
            // Groups may be answered in any order, so `end` may come first.
            let bytes = self.values.get(start..end).unwrap_or_default();
            let bytes = bytes.iter().take(READ_AHEAD_BYTES_MAX);
            black_box(bytes.step_by(CACHE_LINE_BYTES).fold(0, BitXor::bitxor));
        }
    }

    /// A separate function, so that values are returned in registers.
    fn rarer_outcome(&self, kept: OwnedOutcome) -> Outcome<'_> {
        match kept {
            OwnedOutcome::Value { at, bytes } => Outcome::Value(self.value(at, bytes)),
            OwnedOutcome::Versioned { at, bytes } => {
                let (value, rest) = self.values[at..].split_at(bytes as usize);
                let version = rest.first_chunk().copied().unwrap_or_default();
                Outcome::Versioned {
                    value,
                    version: u64::from_le_bytes(version),
                }
            }
            OwnedOutcome::Missing => Outcome::Missing,
            OwnedOutcome::Stored => Outcome::Stored,
            OwnedOutcome::StoredAs(version) => Outcome::StoredAs { version },
            OwnedOutcome::Deleted { existed } => Outcome::Deleted { existed },
            OwnedOutcome::Records { at, bytes } => {
                let records = Records::parse(self.value(at, bytes));
                Outcome::Records(records.expect("records were kept there"))
            }
            OwnedOutcome::Updated { at, bytes } => UpdateAnswer::decode(self.value(at, bytes))
                .expect("an answer was kept there")
                .into(),
            OwnedOutcome::Refused(reason) => Outcome::Refused(self.refusals[reason as usize]),
            OwnedOutcome::WrongOwner { owner, epoch } => {
                Outcome::WrongOwner(Ownership { owner, epoch })
            }
            OwnedOutcome::Unknown => Outcome::Unknown,
            OwnedOutcome::NotSent => Outcome::NotSent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_arrive_in_any_order() {
        let values = ["apple", "pear", "plum"].map(str::as_bytes);
        let requests = PREFETCHED_REQUESTS_MAX + 1;
        let mut answers = Answers::with_operations(3 * requests);
        for request in 0..requests as u32 {
            let mut outcomes = RequestOutcomes::with_operations(3);
            for index in [2, 1, 0] {
                outcomes.take(index, Answer::Value(values[index]));
            }
            answers.add(3 * request..3 * request + 3, outcomes);
        }
        let expected = values.map(Outcome::Value).repeat(requests);
        assert!(answers.iter().eq(expected));
    }
}
