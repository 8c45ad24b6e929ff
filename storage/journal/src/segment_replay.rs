//! Replays the records of one segment, and tells a torn end from damage.

use crate::checkpoint::check_header;
use crate::directory::File;
use crate::error::{Damage, OpenError};
use crate::format::{FileKind, HEADER_BYTES, Header};
use crate::replay::{RecoveryReport, Replay};
use crate::segment_reader::SegmentReader;
use std::collections::VecDeque;
use std::io;

/// Of the unproven records that end in one stretch of this length, only the last is remembered.
const PROOF_BYTES: u64 = 512;

/// The end of a segment's records.
pub(crate) struct LogEnd {
    pub(crate) offset: u64,
    /// The offset up to which a later record proves that all bytes were synced.
    pub(crate) synced: u64,
    /// The sequence number of the last record.
    pub(crate) last: u64,
}

/// A segment with a valid header.
pub(crate) struct SegmentReplay<'a, F> {
    name: &'a str,
    reader: SegmentReader<'a, F>,
    first: u64,
    /// The first record of the next segment, if there is one.
    next: Option<u64>,
}

impl<'a, F: File> SegmentReplay<'a, F> {
    pub(crate) fn new(
        name: &'a str,
        file: &'a F,
        store: [u8; 16],
        first: u64,
        next: Option<u64>,
    ) -> Result<Self, OpenError> {
        let system = |cause| OpenError::system(name, cause);
        let mut reader = SegmentReader::new(file).map_err(system)?;
        let head = reader.bytes(0, HEADER_BYTES).map_err(system)?;
        check_header(
            name,
            Header::decode(FileKind::Segment, head),
            (store, first),
        )?;
        Ok(Self {
            name,
            reader,
            first,
            next,
        })
    }

    /// Passes the complete records after `checkpoint` to `replay`. It stops at the first record of the next segment: during the
    /// change of segments both got all records.
    pub(crate) fn replay(
        &mut self,
        checkpoint: u64,
        recovered: &mut RecoveryReport,
        replay: &mut dyn Replay,
    ) -> Result<LogEnd, OpenError> {
        let system = |cause| OpenError::system(self.name, cause);
        let mut end = LogEnd {
            offset: HEADER_BYTES as u64,
            synced: HEADER_BYTES as u64,
            last: self.first - 1,
        };
        // Records that no later record proves to be synced yet, with the offsets of their ends.
        let mut unproven = VecDeque::<(u64, u64)>::new();
        while let Some(record) = self.reader.record(end.offset).map_err(system)? {
            let [sequence, durable] = record.numbers;
            let is_mark = record.body.is_empty();
            let is_in_next = !is_mark && self.next == Some(sequence);
            if sequence != end.last + u64::from(!is_mark) || is_in_next {
                break;
            }
            end.offset += record.bytes() as u64;
            end.last = sequence;
            while let Some(&(_, offset)) = unproven.front().filter(|(number, _)| *number <= durable)
            {
                end.synced = offset;
                unproven.pop_front();
            }
            if is_mark {
                continue;
            }
            let stretch = end.offset / PROOF_BYTES;
            if unproven
                .back()
                .is_some_and(|(_, offset)| offset / PROOF_BYTES == stretch)
            {
                unproven.pop_back();
            }
            unproven.push_back((sequence, end.offset));
            if sequence > checkpoint {
                let refused = |reason| OpenError::Refused {
                    file: self.name.to_owned(),
                    reason,
                };
                replay.record(sequence, record.body).map_err(refused)?;
                recovered.records += 1;
                recovered.record_bytes += record.bytes() as u64;
            }
        }
        replay.progress(self.reader.file_bytes());
        Ok(end)
    }

    /// Returns the number of bytes from `end` to the last byte that is not zero, unless they show damage.
    ///
    /// Records must reach up to the next segment. A mark after them may be torn, because marks are not always synced. In the
    /// last segment, only a record that later bytes prove to have been synced counts as damaged.
    pub(crate) fn check_rest(&mut self, end: &LogEnd) -> Result<u64, OpenError> {
        let name = self.name;
        let system = |cause| OpenError::system(name, cause);
        let garbage_end = self.reader.end_without_zeros(end.offset).map_err(system)?;
        let is_damaged = match self.next {
            Some(next) => garbage_end > end.offset && end.last + 1 < next,
            None => self.is_synced_after(end, garbage_end).map_err(system)?,
        };
        if is_damaged {
            Err(Damage {
                file: name.to_owned(),
                offset: end.offset,
                what: "a record that was synced is damaged",
            })?;
        }
        Ok(garbage_end - end.offset)
    }

    /// Whether a record or mark after the end proves that the record expected there was synced.
    fn is_synced_after(&mut self, end: &LogEnd, garbage_end: u64) -> io::Result<bool> {
        // Nearly all offsets are ruled out by their sequence number, before a checksum is computed.
        let is_near = |number: u64| number.wrapping_sub(end.last) <= u64::from(u32::MAX);
        for offset in end.offset..garbage_end {
            let head = self.reader.bytes(offset, 16)?;
            let sequence = head.get(8..).and_then(|bytes| bytes.first_chunk());
            if sequence.is_some_and(|&bytes| is_near(u64::from_le_bytes(bytes)))
                && let Some(record) = self.reader.record(offset)?
                && record.numbers[1] > end.last
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
