//! One operation of a request, as the wire knows it.

use batchkv_client::internal::operation_kind::OperationKind;
use batchkv_protocol::Key;
use batchkv_workload::{FormattedKey, Kind};

use batchkv_report::measurement::counts::Kinds;

/// What a step does, and what it counts as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum StepKind {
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
    /// A get that only asks whether an earlier run has left the record.
    LeftoverGet = 12,
    /// A get that only asks whether a benchmark wrote the value.
    SurveyGet = 13,
}

impl StepKind {
    /// The plain operation that the step is, or counts as.
    #[inline]
    pub(super) fn operation(self) -> OperationKind {
        match self {
            Self::Get
            | Self::ModifyGet
            | Self::VersionedGet
            | Self::CounterGet
            | Self::LeftoverGet
            | Self::SurveyGet => OperationKind::Get,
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

    /// The kind of the workload's operation that the step belongs to.
    #[inline]
    pub(super) fn part_of(self) -> Kind {
        match self {
            Self::Get | Self::CounterGet | Self::LeftoverGet | Self::SurveyGet => Kind::Read,
            Self::Update | Self::Load => Kind::Update,
            Self::Insert => Kind::Insert,
            Self::ModifyGet | Self::ModifyPut => Kind::ReadModifyWrite,
            Self::Delete => Kind::Delete,
            Self::Scan => Kind::Scan,
            Self::Increment => Kind::Increment,
            Self::VersionedGet | Self::ConditionalPut => Kind::CompareAndSet,
        }
    }

    /// Whether it is a get whose value has no stamp of this run.
    #[inline]
    pub(super) fn is_unstamped(self) -> bool {
        self == Self::CounterGet || self.is_unverified()
    }

    /// Whether it is a get that may find any value.
    #[inline]
    pub(super) fn is_unverified(self) -> bool {
        matches!(self, Self::LeftoverGet | Self::SurveyGet)
    }

    /// Counts an operation of this kind.
    pub(super) fn count(self, kinds: &mut Kinds) {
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

/// One operation on the wire, in eight bytes. From the highest bit down: record (48 bits), partition (12) and kind (4).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Step {
    packed: u64,
}

const RECORD_BITS: u32 = 48;
const PARTITION_BITS: u32 = 12;
const KIND_BITS: u32 = 64 - RECORD_BITS - PARTITION_BITS;
/// By their numbers; only [`Step::new`] makes steps, so those behind the last never occur. A table, because a
/// match of so many arms becomes a jump that is hard to predict.
const KINDS: [StepKind; 1 << KIND_BITS] = {
    use StepKind::{
        ConditionalPut, CounterGet, Delete, Get, Increment, Insert, LeftoverGet, Load, ModifyGet,
        ModifyPut, Scan, SurveyGet, Update, VersionedGet,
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
        LeftoverGet,
        SurveyGet,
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
    pub(super) fn new(kind: StepKind, record: u64, partition: u32) -> Self {
        debug_assert!(record < 1 << RECORD_BITS);
        Self {
            packed: record << (PARTITION_BITS + KIND_BITS)
                | u64::from(partition) << KIND_BITS
                | kind as u64,
        }
    }

    /// Another step on the same record.
    pub(super) fn with_kind(self, kind: StepKind) -> Self {
        Self::new(kind, self.record(), self.partition())
    }

    /// Whether it has this kind. It is faster than [`kind`](Self::kind).
    #[inline(always)]
    pub(super) fn is(self, kind: StepKind) -> bool {
        self.packed % (1 << KIND_BITS) == kind as u64
    }

    #[inline]
    pub(super) fn record(self) -> u64 {
        self.packed >> (PARTITION_BITS + KIND_BITS)
    }

    #[inline]
    pub(super) fn partition(self) -> u32 {
        (self.packed >> KIND_BITS) as u32 & ((1 << PARTITION_BITS) - 1)
    }

    /// Whether an operation is complete with this step; the first half of a pair is none of its own.
    #[inline]
    pub(super) fn is_operation(self) -> bool {
        self.kind() != StepKind::ModifyGet
    }

    #[inline]
    pub(super) fn kind(self) -> StepKind {
        KINDS[self.packed as usize % KINDS.len()]
    }
}

/// The key as the wire takes it.
#[inline(always)]
pub(super) fn wire_key(key: &FormattedKey) -> Key<'_> {
    match key.short() {
        Some((short, key_bytes)) => Key::padded(short, key_bytes),
        None => key.as_bytes().into(),
    }
}

#[cfg(test)]
mod tests {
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
            StepKind::LeftoverGet,
            StepKind::SurveyGet,
        ];
        for kind in kinds {
            for (record, partition) in [
                (0, 0),
                (12_345_678, 1),
                (1 << 41, 4095),
                (batchkv_workload::counters::FIRST_RECORD + 9_999_999, 3),
                ((1 << 48) - 1, 17),
            ] {
                let step = Step::new(kind, record, partition);
                let parts = (step.kind(), step.record(), step.partition());
                assert_eq!(parts, (kind, record, partition));
                assert!(
                    kinds
                        .iter()
                        .all(|other| step.is(*other) == (*other == kind))
                );
            }
        }
    }
}
