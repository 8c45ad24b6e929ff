//! One operation of a request, as the wire knows it.

use std::num::NonZeroU64;

use batchkv_client::operation_kind::OperationKind;
use batchkv_protocol::{Key, Partitioning};
use batchkv_workload::{KeyFormat, Kind, RecordKey, keys};

use batchkv_report::measurement::counts::Kinds;

/// What a step does, and what it counts as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum StepKind {
    /// A read.
    Get = 0,
    /// An update.
    Update = 1,
    /// An insert.
    Insert = 2,
    /// The second half of a read-modify-write.
    ModifyPut = 3,
    /// A delete.
    Delete = 4,
    /// The first half of a read-modify-write; it counts when the second is answered.
    ModifyGet = 5,
    /// A put of the load.
    Load = 6,
    /// A scan from the record's key on.
    Scan = 7,
    /// An increment of a counter.
    Increment = 8,
    /// The first half of a compare-and-set. It stands for the operation until the second half replaces it.
    VersionedGet = 9,
    /// The second half, in a request of its own.
    ConditionalPut = 10,
    /// A get of a counter's final value.
    CounterGet = 11,
}

impl StepKind {
    /// The plain operation that the step is, or counts as.
    #[inline]
    pub(crate) fn operation(self) -> OperationKind {
        match self {
            Self::Get | Self::ModifyGet | Self::VersionedGet | Self::CounterGet => {
                OperationKind::Get
            }
            Self::Delete => OperationKind::Delete,
            Self::Scan => OperationKind::Scan,
            Self::Update
            | Self::Insert
            | Self::ModifyPut
            | Self::Load
            | Self::Increment
            | Self::ConditionalPut => OperationKind::Put,
        }
    }

    /// Counts an operation of this kind.
    pub(crate) fn count(self, kinds: &mut Kinds) {
        *match self.operation() {
            OperationKind::Put => &mut kinds.puts,
            OperationKind::Delete => &mut kinds.deletes,
            _ => &mut kinds.gets,
        } += 1;
    }
}

/// What completes an operation.
impl From<Kind> for StepKind {
    #[inline]
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Read => Self::Get,
            Kind::Update => Self::Update,
            Kind::Insert => Self::Insert,
            Kind::ReadModifyWrite => Self::ModifyPut,
            Kind::Delete => Self::Delete,
            Kind::Scan => Self::Scan,
            Kind::Increment => Self::Increment,
            Kind::CompareAndSet => Self::VersionedGet,
        }
    }
}

/// One operation on the wire, in sixteen bytes: record (48 bits), partition (12) and kind (4); and the key,
/// so that it is formatted once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Step {
    packed: u64,
    /// Its [word](batchkv_workload::keys::short_word), if it is short.
    key_word: Option<NonZeroU64>,
}

const RECORD_BITS: u32 = 48;
const PARTITION_BITS: u32 = 12;
/// By their numbers; only [`Step::new`] makes steps, so those behind the last never occur. A table, because a
/// match of so many arms becomes a jump that is hard to predict.
const KINDS: [StepKind; 1 << (64 - RECORD_BITS - PARTITION_BITS)] = {
    use StepKind::{
        ConditionalPut, CounterGet, Delete, Get, Increment, Insert, Load, ModifyGet, ModifyPut,
        Scan, Update, VersionedGet,
    };
    let mut kinds = [Load; 16];
    let known = [
        Get,
        Update,
        Insert,
        ModifyGet,
        ModifyPut,
        Delete,
        Load,
        Scan,
        Increment,
        VersionedGet,
        ConditionalPut,
        CounterGet,
    ];
    let mut number = 0;
    while number < known.len() {
        kinds[known[number] as usize] = known[number];
        number += 1;
    }
    kinds
};
const _: () = {
    assert!(batchkv_protocol::limits::PARTITIONS_MAX as u64 <= 1 << PARTITION_BITS);
    assert!(batchkv_workload::spec::RECORDS_MAX < 1 << (RECORD_BITS - 1));
};

impl Step {
    /// A step on `record`, whose key lies in `partition`.
    #[inline(always)]
    pub(crate) fn new(
        kind: StepKind,
        record: u64,
        key_word: Option<NonZeroU64>,
        partition: u32,
    ) -> Self {
        debug_assert!(record < 1 << RECORD_BITS);
        Self {
            packed: record
                | u64::from(partition) << RECORD_BITS
                | (kind as u64) << (RECORD_BITS + PARTITION_BITS),
            key_word,
        }
    }

    /// A step on `record`, in the partition of its key.
    #[inline(always)]
    pub(crate) fn placed(
        kind: StepKind,
        record: u64,
        format: &KeyFormat,
        partitioning: Partitioning,
    ) -> Self {
        let word = format.short_word(record);
        let partition = match word {
            Some(word) => {
                let bytes = word.get().to_le_bytes();
                partitioning.of(Key::padded(&bytes, keys::short_bytes(word)))
            }
            None => partitioning.of(wire_key(&format.key(record))),
        };
        Self::new(kind, record, word, partition)
    }

    /// Another step on the same record.
    pub(crate) fn with_kind(self, kind: StepKind) -> Self {
        Self::new(kind, self.record(), self.key_word, self.partition())
    }

    /// Makes `key` the key of the step's record.
    #[inline(always)]
    pub(crate) fn set_key(self, format: &KeyFormat, key: &mut RecordKey) {
        match self.key_word {
            None => key.set(format, self.record()),
            Some(word) => key.set_short(word),
        }
    }

    /// How long its key is.
    #[inline(always)]
    pub(crate) fn key_bytes(self, format: &KeyFormat) -> usize {
        match self.key_word {
            None => format.key(self.record()).as_bytes().len(),
            Some(word) => keys::short_bytes(word),
        }
    }

    /// The word of its key, if it is a [get](StepKind::Get) of a short one.
    #[inline(always)]
    pub(crate) fn short_get(self) -> Option<NonZeroU64> {
        const { assert!(StepKind::Get as u64 == 0) };
        let is_get = self.packed >> (RECORD_BITS + PARTITION_BITS) == 0;
        self.key_word.filter(|_| is_get)
    }

    /// The same, if it lies in `partition`.
    #[inline(always)]
    pub(crate) fn short_get_in(self, partition: u32) -> Option<NonZeroU64> {
        let is_get_there = self.packed >> RECORD_BITS == u64::from(partition);
        self.key_word.filter(|_| is_get_there)
    }

    #[inline]
    pub(crate) fn record(self) -> u64 {
        self.packed & ((1 << RECORD_BITS) - 1)
    }

    #[inline]
    pub(crate) fn partition(self) -> u32 {
        (self.packed >> RECORD_BITS) as u32 & ((1 << PARTITION_BITS) - 1)
    }

    /// Whether an operation is complete with this step; the first half of a pair is none of its own.
    #[inline]
    pub(crate) fn is_operation(self) -> bool {
        self.kind() != StepKind::ModifyGet
    }

    #[inline]
    pub(crate) fn kind(self) -> StepKind {
        KINDS[(self.packed >> (RECORD_BITS + PARTITION_BITS)) as usize]
    }
}

/// The key as the wire takes it.
#[inline(always)]
pub(crate) fn wire_key(key: &RecordKey) -> Key<'_> {
    match key.short() {
        Some((short, key_bytes)) => Key::padded(short, key_bytes),
        None => key.as_bytes().into(),
    }
}

#[cfg(test)]
mod tests {
    use batchkv_workload::KeyStyle::{Decimal, User};

    use super::*;

    #[test]
    fn a_step_keeps_its_parts() {
        let kinds = [
            StepKind::Get,
            StepKind::Update,
            StepKind::Insert,
            StepKind::ModifyGet,
            StepKind::ModifyPut,
            StepKind::Delete,
            StepKind::Load,
            StepKind::Scan,
            StepKind::Increment,
            StepKind::VersionedGet,
            StepKind::ConditionalPut,
            StepKind::CounterGet,
        ];
        for kind in kinds {
            for (record, partition) in [
                (0, 0),
                (12_345_678, 1),
                (1 << 41, 4095),
                (batchkv_workload::counters::FIRST_RECORD + 9_999_999, 3),
                ((1 << 48) - 1, 17),
            ] {
                for (style, prefix) in
                    [(Decimal, ""), (User, ""), (Decimal, "a:"), (User, "bench:")]
                {
                    let format = &KeyFormat::new(style, prefix.parse().ok());
                    let (key, word) = (format.key(record), format.short_word(record));
                    let step = Step::new(kind, record, word, partition);
                    let parts = (step.kind(), step.record(), step.partition());
                    assert_eq!(parts, (kind, record, partition));
                    assert_eq!(step.key_bytes(format), key.as_bytes().len());
                    let mut again = RecordKey::default();
                    step.set_key(format, &mut again);
                    assert_eq!(again.as_bytes(), key.as_bytes());
                }
            }
        }
    }
}
