//! Proposals: the bytes that a partition's Raft group replicates.
//!
//! A proposal holds the writes of a group, opens a session, sets a consistency marker, or raises the partition's
//! versions.
//!
//! The proposer copies the writes out of a group and keeps its gets pending, with their positions. Once the proposal is
//! applied on this server, the [outcomes](crate::WriteOutcome) of the writes are known and the gets are executed. These
//! gets are linearizable, because everything before the group is applied. A get of a key that the same group writes
//! later cannot be executed afterwards. So the first such get is replicated too, unless a write of the key precedes it.
//! The outcome of that get or write answers all gets of the key up to the next write.
//!
//! # Encoding
//!
//! ```text
//! proposal := format 1 | 0                                          opens a session
//!           | format 1 | 1 | sequence | number of writes | write .. writes of a group
//!           | format 1 | 2                                          consistency marker
//!           | format 1 | 3 version                                  later writes get versions above this one
//!           | format 1 | 4 time | the fields of kind 1               writes at the leader's time, or only that time
//!           | format 1 | 5 each total | the fields of kind 4         the same, with limits on the bytes of returned values
//! sequence := 0 | 1 session number floor
//! write    := 0 key value            put
//!           | 1 key                  delete
//!           | 2 key value version    put, if the key's version is this one; 0 = absent
//!           | 3 key                  get
//!           | 4 key value version    put with this version, unless the key has it or a later one
//!           | 5 key update           update
//! ```
//!
//! Integers are variable-length, as in client frames. Keys and values are their length, then their bytes. Bytes after
//! the last write are refused.

use crate::codec::{self, Malformed, RESERVE_BYTES_MAX, within};
use crate::limits::{KEY_BYTES_MAX, OPERATIONS_PER_GROUP_MAX, PROPOSAL_BYTES_MAX, VALUE_BYTES_MAX};
use crate::return_limits::ReturnLimits;
use ahash::HashMap;
use batchkv_protocol::record::{Change, Expiry, Update, When};
use batchkv_protocol::{Key, Operation, Sequence};
use wincode::{SchemaRead, SchemaWrite};

const FORMAT: u8 = 1;
const WRITES_TAG: u8 = 1;
const TIMED_WRITES_TAG: u8 = 4;
const LIMITED_WRITES_TAG: u8 = 5;

const _: () = assert!(OPERATIONS_PER_GROUP_MAX * size_of::<Write<'_>>() <= RESERVE_BYTES_MAX);

/// A proposal to a partition's group; it borrows keys and values.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Proposal<'a> {
    /// Opens a session, whose name is the log position of this proposal.
    OpenSession,
    /// The writes of a group.
    Writes {
        /// Identifies the group, if its client may resend it.
        sequence: Option<Sequence>,
        /// The writes, in the group's order.
        writes: Vec<Write<'a>>,
    },
    /// Changes no record. Each replica stores its digest at this entry, so that replicas can be compared while clients
    /// write.
    ConsistencyMarker,
    /// All later writes get versions above this one.
    RaiseVersions {
        /// The version.
        version: u64,
    },
    /// As [`Writes`](Self::Writes), but it first advances the partition's time, and may have no writes.
    TimedWrites {
        /// The leader's time, in milliseconds since 1970.
        time: u64,
        /// Identifies the group, if its client may resend it.
        sequence: Option<Sequence>,
        /// The writes, in the group's order.
        writes: Vec<Write<'a>>,
    },
    /// As [`TimedWrites`](Self::TimedWrites), but it refuses each write whose value exceeds the limits, and later writes of that key.
    LimitedWrites {
        /// The limits on returned values.
        limits: ReturnLimits,
        /// The leader's time, in milliseconds since 1970.
        time: u64,
        /// Identifies the group, if its client may resend it.
        sequence: Option<Sequence>,
        /// The writes, in the group's order.
        writes: Vec<Write<'a>>,
    },
}

/// One write, or a get that cannot be executed afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Write<'a> {
    /// Store the value under the key.
    Put {
        /// The key.
        key: &'a [u8],
        /// The whole value.
        value: &'a [u8],
    },
    /// Remove the key.
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Store the value if the key's version is the one named.
    PutIf {
        /// The key.
        key: &'a [u8],
        /// The whole value.
        value: &'a [u8],
        /// The version that the record must have; 0 = the key must be absent.
        version: u64,
    },
    /// Read the key's value before a later write of the group changes it.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Store the value with the version that it had before it was lost, unless the key has that version or a later one.
    Restore {
        /// The key.
        key: &'a [u8],
        /// The whole value.
        value: &'a [u8],
        /// The original version; no new write gets it.
        version: u64,
    },
    /// Execute an update.
    Update {
        /// The key.
        key: &'a [u8],
        /// The [encoded](Update::encode) update.
        update: &'a [u8],
    },
}

impl<'a> Write<'a> {
    /// Converts an operation that may write; `None` for a get or a listing.
    fn of(operation: &Operation<'a>) -> Option<Self> {
        let key = operation.key().bytes();
        match *operation {
            Operation::Put { value, .. } => Some(Self::Put { key, value }),
            Operation::Delete { .. } => Some(Self::Delete { key }),
            Operation::Update { update, .. } => Some(Self::Update { key, update }),
            Operation::Get { .. } | Operation::List { .. } => None,
        }
    }

    /// The key.
    #[inline]
    #[must_use]
    pub fn key(&self) -> &'a [u8] {
        match self {
            Self::Put { key, .. }
            | Self::Delete { key }
            | Self::PutIf { key, .. }
            | Self::Get { key }
            | Self::Update { key, .. }
            | Self::Restore { key, .. } => key,
        }
    }

    /// The value, if it is a put of any kind.
    #[inline]
    pub(crate) fn value(&self) -> Option<&'a [u8]> {
        match self {
            Self::Put { value, .. } | Self::PutIf { value, .. } | Self::Restore { value, .. } => {
                Some(value)
            }
            Self::Delete { .. } | Self::Get { .. } | Self::Update { .. } => None,
        }
    }

    /// Whether engines execute it directly.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        matches!(
            self,
            Self::Put { .. } | Self::Delete { .. } | Self::Get { .. }
        )
    }

    /// The same operation as an update.
    pub(crate) fn to_update(self) -> Result<Update<'a>, Malformed> {
        Ok(match self {
            Self::Put { value, .. } => Update::put(value),
            Self::Delete { .. } => Update::delete(),
            Self::Get { .. } => Update::get(),
            Self::PutIf { value, version, .. } => Update::put(value).when(When::Version(version)),
            Self::Restore { value, version, .. } => {
                Update::new(Change::Restore { value, version }).expiry(Expiry::Never)
            }
            Self::Update { update, .. } => {
                Update::decode(update).map_err(|error| Malformed::Content {
                    what: "update",
                    reason: error.to_string(),
                })?
            }
        })
    }

    fn check(&self) -> Result<(), Malformed> {
        within("key length", self.key().len(), 1, KEY_BYTES_MAX)?;
        let value_bytes = self.value().map_or(0, <[u8]>::len);
        within("value length", value_bytes, 0, VALUE_BYTES_MAX)
    }
}

impl<'a> Proposal<'a> {
    /// Encodes the proposal.
    ///
    /// # Errors
    /// When the proposal has no write or too many, or is longer than [`PROPOSAL_BYTES_MAX`]; when a key or a value is
    /// too long, or a key is empty.
    pub fn encode(&self) -> Result<Vec<u8>, Malformed> {
        self.check()?;
        let bytes = codec::encode(FORMAT, self);
        check_length(&bytes)?;
        Ok(bytes)
    }

    /// Decodes an [encoded](Self::encode) proposal.
    ///
    /// # Errors
    /// When the bytes have another format, are truncated, corrupt or followed by others, or exceed a limit.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        check_length(bytes)?;
        let proposal: Self = codec::decode("proposal", FORMAT, bytes)?;
        proposal.check()?;
        Ok(proposal)
    }

    fn check(&self) -> Result<(), Malformed> {
        let (writes, min) = match self {
            Self::Writes { writes, .. } | Self::LimitedWrites { writes, .. } => (writes, 1),
            Self::TimedWrites { writes, .. } => (writes, 0),
            _ => return Ok(()),
        };
        within(
            "number of writes",
            writes.len(),
            min,
            OPERATIONS_PER_GROUP_MAX,
        )?;
        writes.iter().try_for_each(Write::check)
    }
}

/// Whether these bytes begin as a proposal of writes, with or without a time.
pub(crate) fn is_of_writes(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [
            FORMAT,
            WRITES_TAG | TIMED_WRITES_TAG | LIMITED_WRITES_TAG,
            ..
        ]
    )
}

fn check_length(bytes: &[u8]) -> Result<(), Malformed> {
    within("length of a proposal", bytes.len(), 0, PROPOSAL_BYTES_MAX)
}

/// The operations of a group that must be proposed, and the gets that their outcomes answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteSet<'a> {
    /// The writes, in the group's order.
    pub writes: Vec<Write<'a>>,
    /// The position of each write in its group, rising.
    pub positions: Vec<u16>,
    /// Gets that need no execution: an earlier write or get of the same key in `writes` answers them, and a later write
    /// changes the key. Each has its position, rising, and the index in `writes` that answers it.
    pub answered_gets: Vec<(u16, u16)>,
}

impl<'a> WriteSet<'a> {
    /// Selects the operations of a group, of at most [`OPERATIONS_PER_GROUP_MAX`], that must be proposed: none if the
    /// group only reads. The result depends only on the group. If puts are `conditional`, a put does not determine the
    /// value after it, so every get that a later write changes is proposed too.
    #[must_use]
    pub fn of(operations: &[Operation<'a>], conditional: bool) -> Self {
        let writes: Option<Vec<_>> = operations.iter().map(Write::of).collect();
        if let Some(writes) = writes {
            return Self {
                positions: (0..writes.len() as u16).collect(),
                writes,
                answered_gets: Vec::new(),
            };
        }
        let mut written = WrittenKeys::written(operations);
        let mut set = Self::default();
        for (position, operation) in (0..).zip(operations) {
            let known = written.find(operation.key());
            let Some(known) = known.filter(|known| position <= known.last) else {
                continue;
            };
            let write = match (Write::of(operation), known.answering_write) {
                (Some(write), _) => write,
                (None, _) if !operation.is_plain() => continue,
                (None, Some(answering_write)) if !conditional => {
                    set.answered_gets.push((position, answering_write));
                    continue;
                }
                (None, _) => Write::Get {
                    key: operation.key().bytes(),
                },
            };
            known.answering_write = write.is_plain().then_some(set.writes.len() as u16);
            set.writes.push(write);
            set.positions.push(position);
        }
        set
    }
}

/// The keys that a group writes. They are few, and `filter` rules out most other keys with a look at one word.
struct WrittenKeys<'a> {
    keys: HashMap<&'a [u8], WrittenKey>,
    /// One bit for each key's first bytes.
    filter: [u64; 16],
}

/// State of a written key.
struct WrittenKey {
    /// Position of its last write.
    last: u16,
    /// Index in the set's writes of the operation that determines the current value.
    answering_write: Option<u16>,
}

impl<'a> WrittenKeys<'a> {
    fn written(operations: &[Operation<'a>]) -> Self {
        let mut written = Self {
            keys: HashMap::default(),
            filter: [0; 16],
        };
        for (last, operation) in (0..).zip(operations) {
            if !matches!(operation, Operation::Get { .. } | Operation::List { .. }) {
                let (word, bit) = Self::bit(operation.key());
                written.filter[word] |= bit;
                let known = WrittenKey {
                    last,
                    answering_write: None,
                };
                written.keys.insert(operation.key().bytes(), known);
            }
        }
        written
    }

    #[inline]
    fn find(&mut self, key: Key<'a>) -> Option<&mut WrittenKey> {
        let (word, bit) = Self::bit(key);
        match self.filter[word] & bit {
            0 => None,
            _ => self.keys.get_mut(key.bytes()),
        }
    }

    /// The top bits of a product with the golden ratio's fraction depend on all bits of the word.
    #[inline]
    fn bit(key: Key<'_>) -> (usize, u64) {
        let mixed = key.word().wrapping_mul(0x9E37_79B9_7F4A_7C15);
        ((mixed >> 60) as usize, 1 << (mixed >> 54 & 63))
    }
}
