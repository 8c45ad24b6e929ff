//! Values that can be verified: they are incompressible and different for every key and every write. Their checksum detects a
//! damaged, exchanged or truncated value.
//!
//! ```text
//! value (16 bytes or more, little-endian):
//!   run: u16 | writer: u16 | sequence: u48 | checksum: u48 | payload
//! short value (1 to 15 bytes):
//!   payload | checksum, cut to half the value (rounded up), at most 6 bytes
//! ```
//!
//! A short value has no stamp, so its writer is unknown, and stale short values are not detected.
//!
//! The checksum covers the key, the value's length, the header before it and the payload. It is not cryptographic: it detects
//! accidents, except one in 2^48. Let `fold(a, b)` be the xor of the halves of the 128-bit product. Two lanes start from the
//! key's hash and the header. They alternately take 16 bytes each (`lane = fold(lane ^ word 0, constant ^ word 1)`), so that two
//! multiplications run at a time. In the end they are folded into one.
//!
//! The payload consists of 16-byte blocks i = 1, 2, ... Each has both halves of the product s (s xor constant) with s = seed +
//! constant * i (after wyrand). The seed follows from key and stamp.

use std::hint::select_unpredictable;

use thiserror::Error;

use crate::hash::{self, GOLDEN, fold};

/// The header's length in bytes. Shorter values have none.
pub(crate) const HEADER_BYTES: usize = 16;
/// The checksum in the header.
const CHECKSUM_BYTES: usize = 6;
/// The part of the header that the checksum covers.
const STAMP_BYTES: usize = HEADER_BYTES - CHECKSUM_BYTES;
/// The payload's length in a value of 128 bytes.
const USUAL_PAYLOAD_BYTES: usize = 128 - HEADER_BYTES;
/// Sequences have 48 bits.
const SEQUENCE_MASK: u64 = (1 << 48) - 1;

/// Constants of the checksum's lanes and of the payload: random words with 32 bits set.
const LANE_A: u64 = 0xA076_1D64_78BD_642F;
const LANE_B: u64 = 0xE703_7ED1_A0B4_28DB;
const START_A: u64 = 0x8EBC_6AF0_9C88_C6E3;
const START_B: u64 = 0x5899_65CC_7537_4CC3;
const PAYLOAD: u64 = 0x1D8E_4E27_C47D_124F;

/// The writer of a value, and the number of the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The run, which distinguishes this run's values from those of other runs.
    pub run: u16,
    /// The writing worker ([`crate::WorkerPosition::writer`]).
    pub writer: u16,
    /// 0 = written by the load; a worker's own writes count from 1. Below 2^48.
    pub sequence: u64,
}

/// Makes the stamps of one worker.
#[derive(Clone, Debug)]
pub struct Writer {
    last: Stamp,
}

impl Writer {
    /// A worker that has not written yet.
    pub fn new(run: u16, writer: u16) -> Self {
        Self {
            last: Stamp {
                run,
                writer,
                sequence: 0,
            },
        }
    }

    /// The stamp of every record that this worker loads.
    pub fn loaded(&self) -> Stamp {
        Stamp {
            sequence: 0,
            ..self.last
        }
    }

    /// The sequence of the worker's next write.
    pub fn next_sequence(&self) -> u64 {
        self.last.sequence + 1
    }

    /// The stamp of the worker's next write, to any record.
    #[inline]
    pub fn next_stamp(&mut self) -> Stamp {
        self.last.sequence += 1;
        self.last
    }
}

/// The fault in a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ValueFault {
    /// The value is empty, which no workload writes.
    #[error("the value is empty")]
    Empty,
    /// The value is damaged, truncated, or belongs to another key.
    #[error("the value's checksum does not fit its key and contents")]
    Checksum,
}

/// Fills `value` (1 byte or more) with the content of the write `stamp` to the key with the hash `key_hash`
/// ([`keys::hash`](crate::keys::hash)).
#[inline(always)]
pub fn write(key_hash: u64, stamp: Stamp, value: &mut [u8]) {
    // As in `checksum`, the most common length has its own branch.
    match <&mut [u8; HEADER_BYTES + USUAL_PAYLOAD_BYTES]>::try_from(&mut *value) {
        Ok(usual) => write_any(key_hash, stamp, usual),
        Err(_) => write_any(key_hash, stamp, value),
    }
}

#[inline(always)]
fn write_any(key_hash: u64, stamp: Stamp, value: &mut [u8]) {
    let marks = u64::from(stamp.run) | u64::from(stamp.writer) << 16;
    let seed = fold(key_hash ^ marks, stamp.sequence ^ PAYLOAD);
    let value_bytes = value.len();
    if let Some((header, payload)) = value.split_first_chunk_mut::<HEADER_BYTES>() {
        fill(seed, payload);
        let sum = checksum(key_hash, marks, stamp.sequence, value_bytes, payload);
        let packed = u128::from(marks)
            | u128::from(stamp.sequence & SEQUENCE_MASK) << 32
            | u128::from(sum) << (8 * STAMP_BYTES);
        *header = packed.to_le_bytes();
    } else {
        let (payload, mark) = value.split_at_mut(short_payload_bytes(value_bytes));
        fill(seed, payload);
        let sum = checksum(key_hash, 0, 0, value_bytes, payload);
        mark.copy_from_slice(&sum.to_le_bytes()[..mark.len()]);
    }
}

/// Checks a value that was read under the key with the hash `key_hash`
/// ([`keys::hash`](crate::keys::hash)). Values of 16 bytes or more give their stamp.
///
/// # Errors
/// When no writer of this crate wrote it under that key.
#[inline(always)]
pub fn check(key_hash: u64, value: &[u8]) -> Result<Option<Stamp>, ValueFault> {
    if let Some((header, payload)) = value.split_first_chunk::<HEADER_BYTES>() {
        let packed = u128::from_le_bytes(*header);
        let marks = packed as u32;
        let sequence = (packed >> 32) as u64 & SEQUENCE_MASK;
        let sum = checksum(key_hash, u64::from(marks), sequence, value.len(), payload);
        if sum != (packed >> (8 * STAMP_BYTES)) as u64 {
            return Err(ValueFault::Checksum);
        }
        Ok(Some(Stamp {
            run: marks as u16,
            writer: (marks >> 16) as u16,
            sequence,
        }))
    } else if value.is_empty() {
        Err(ValueFault::Empty)
    } else {
        let (payload, mark) = value.split_at(short_payload_bytes(value.len()));
        let sum = checksum(key_hash, 0, 0, value.len(), payload);
        if mark != &sum.to_le_bytes()[..mark.len()] {
            return Err(ValueFault::Checksum);
        }
        Ok(None)
    }
}

/// The number of payload bytes in a short value.
fn short_payload_bytes(value_bytes: usize) -> usize {
    value_bytes - value_bytes.div_ceil(2).min(CHECKSUM_BYTES)
}

/// Writes the payload that `seed` defines.
#[inline(always)]
fn fill(seed: u64, payload: &mut [u8]) {
    let mut counter = seed;
    let mut block = || {
        counter = counter.wrapping_add(GOLDEN);
        let product = u128::from(counter) * u128::from(counter ^ PAYLOAD);
        let (low, high) = (product as u64, (product >> 64) as u64);
        let second = high.wrapping_add(low.rotate_left(32));
        (u128::from(low ^ high) | u128::from(second) << 64).to_le_bytes()
    };
    let (blocks, rest) = payload.as_chunks_mut::<16>();
    for place in blocks {
        *place = block();
    }
    if !rest.is_empty() {
        rest.copy_from_slice(&block()[..rest.len()]);
    }
}

/// The checksum, 48 bits.
#[inline(always)]
fn checksum(key_hash: u64, marks: u64, sequence: u64, value_bytes: usize, payload: &[u8]) -> u64 {
    // The compiler's code for a known length takes a fifth less time, so the most common length has its own branch.
    match <&[u8; USUAL_PAYLOAD_BYTES]>::try_from(payload) {
        Ok(usual) => fold_all(key_hash, marks, sequence, value_bytes, usual),
        Err(_) => fold_all(key_hash, marks, sequence, value_bytes, payload),
    }
}

#[inline(always)]
fn fold_all(key_hash: u64, marks: u64, sequence: u64, value_bytes: usize, payload: &[u8]) -> u64 {
    let mut lane_a = fold(key_hash ^ START_A, marks ^ LANE_B);
    let mut lane_b = fold(key_hash ^ START_B, sequence ^ LANE_A);
    let (pairs, rest) = payload.as_chunks::<32>();
    for pair in pairs {
        let (words, _) = pair.as_chunks::<8>();
        let word = |i: usize| u64::from_le_bytes(words[i]);
        lane_a = fold(lane_a ^ word(0), word(1) ^ LANE_A);
        lane_b = fold(lane_b ^ word(2), word(3) ^ LANE_B);
    }
    // Lane A takes up to 16 of the remaining bytes, and lane B the others. No branch, because lengths may be mixed.
    let b_bytes = rest.len().saturating_sub(16);
    let (low, high) = hash::short_end(&payload[..payload.len() - b_bytes], rest.len() - b_bytes);
    lane_a = fold(lane_a ^ low, high ^ LANE_A);
    let (low, high) = hash::short_end(payload, b_bytes);
    lane_b = select_unpredictable(b_bytes > 0, fold(lane_b ^ low, high ^ LANE_B), lane_b);
    fold(lane_a ^ value_bytes as u64, lane_b ^ GOLDEN) & SEQUENCE_MASK
}
