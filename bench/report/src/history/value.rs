//! Identifies a recorded value.

use std::fmt;

use batchkv_workload::Stamp;

/// The number of bits in a writer's sequence.
const SEQUENCE_BITS: u32 = 48;

/// Identifies a write of the run: the writer in the upper bits, 48 bits of sequence in the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueId(pub u64);

impl ValueId {
    pub fn new(writer: u16, sequence: u64) -> Self {
        Self(u64::from(writer) << SEQUENCE_BITS | sequence)
    }

    pub fn writer(self) -> u16 {
        (self.0 >> SEQUENCE_BITS) as u16
    }

    pub fn sequence(self) -> u64 {
        self.0 & ((1 << SEQUENCE_BITS) - 1)
    }
}

impl From<Stamp> for ValueId {
    fn from(stamp: Stamp) -> Self {
        Self::new(stamp.writer, stamp.sequence)
    }
}

impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sequence() {
            0 => f.write_str("the loaded value"),
            sequence => write!(f, "write {sequence} of writer {}", self.writer()),
        }
    }
}
