//! The file formats of segments and checkpoints. All integers are little-endian, all checksums CRC-32C.
//!
//! ```text
//! segment := header | record .. record | zeros                        journal-FIRST.log
//! header  := "batchkvj" | version: u32 | store: [u8; 16] | first: u64 | crc of the bytes before: u32
//! record  := length: u32 | crc of what follows: u32 | sequence: u64 | durable: u64 | body: length bytes
//!
//! checkpoint := header | block .. block | end                            image-SEQUENCE.img
//! header  := "batchkvi" | version: u32 | store: [u8; 16] | sequence: u64 | crc of the bytes before: u32
//! block   := length: u32, at least 1 | crc of what follows: u32 | number: u64 | 0: u64 | body
//! end     := 0: u32 | crc of what follows: u32 | number of blocks: u64 | bytes of their bodies: u64
//! ```
//!
//! `first` is the sequence number of the segment's first record. Sequence numbers increase by one, also from one segment to
//! the next. `durable` is the highest sequence number that the writer knew to be synced when it wrote the record.
//!
//! A record without a body is a *mark*. It has the sequence number of the previous record and reports a sync. Without it,
//! damage to the last synced records could be mistaken for a torn write. The checksum covers the length as if it came after
//! the sequence number and `durable`.
//!
//! FIRST and SEQUENCE are written with 20 digits, so that names sort like numbers.

use crate::durability::MEMBER;

/// Highest version of both formats. A single server writes it, so that programs without deadlines refuse its directory.
pub(crate) const VERSION: u32 = 2;
/// The same layout. A member writes it: the format of the member's identity makes older programs refuse its directory.
const FIRST_VERSION: u32 = 1;
/// Bytes of a header.
pub(crate) const HEADER_BYTES: usize = 40;
/// Bytes of a record or block in addition to its body.
pub(crate) const FRAMING_BYTES: usize = 24;
/// Longest body, in bytes.
pub(crate) const BODY_BYTES_MAX: usize = 64 << 20;

/// The lock file, locked by the process that uses the directory.
pub(crate) const LOCK: &str = "LOCK";
/// Marks a copy as incomplete: no store starts from a directory with this file.
pub(crate) const UNFINISHED_COPY: &str = "copy.unfinished";
/// The name of an unfinished checkpoint.
pub(crate) const UNFINISHED_CHECKPOINT: &str = "image.new";
/// The name of a segment whose header is not on disk yet.
pub(crate) const UNFINISHED_SEGMENT: &str = "segment.new";
/// The name of the preallocated next segment.
pub(crate) const SPARE_SEGMENT: &str = "segment.spare";

/// The kind of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Segment,
    Checkpoint,
}

impl FileKind {
    fn magic(self) -> &'static [u8; 8] {
        match self {
            Self::Segment => b"batchkvj",
            Self::Checkpoint => b"batchkvi",
        }
    }

    fn affixes(self) -> (&'static str, &'static str) {
        match self {
            Self::Segment => ("journal-", ".log"),
            Self::Checkpoint => ("image-", ".img"),
        }
    }

    /// Returns the name of the file with this number.
    pub(crate) fn name(self, number: u64) -> String {
        let (prefix, suffix) = self.affixes();
        format!("{prefix}{number:020}{suffix}")
    }

    /// Returns the number in a name, if the name is one of this kind.
    pub(crate) fn number(self, name: &str) -> Option<u64> {
        let (prefix, suffix) = self.affixes();
        let digits = name.strip_prefix(prefix)?.strip_suffix(suffix)?;
        let number = digits.parse().ok()?;
        (self.name(number) == name).then_some(number)
    }
}

/// The header at the beginning of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: FileKind,
    pub(crate) store: [u8; 16],
    /// The sequence number of the segment's first record, or of the last record that the checkpoint includes.
    pub(crate) sequence: u64,
}

/// Why a header cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoHeader {
    Damaged,
    Version(u32),
}

impl Header {
    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(self.kind.magic());
        let version = if self.store.ends_with(&MEMBER) {
            FIRST_VERSION
        } else {
            VERSION
        };
        bytes[8..12].copy_from_slice(&version.to_le_bytes());
        bytes[12..28].copy_from_slice(&self.store);
        bytes[28..36].copy_from_slice(&self.sequence.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..36]);
        bytes[36..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(kind: FileKind, bytes: &[u8]) -> Result<Self, NoHeader> {
        let bytes = bytes.get(..HEADER_BYTES).ok_or(NoHeader::Damaged)?;
        if bytes[..8] != *kind.magic() || crc32c::crc32c(&bytes[..36]) != u32_at(bytes, 36) {
            return Err(NoHeader::Damaged);
        }
        match u32_at(bytes, 8) {
            FIRST_VERSION | VERSION => Ok(Self {
                kind,
                store: bytes[12..28].try_into().map_err(|_| NoHeader::Damaged)?,
                sequence: u64_at(bytes, 28),
            }),
            other => Err(NoHeader::Version(other)),
        }
    }
}

/// A record or a block: two numbers and a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FramedRecord<'a> {
    pub(crate) numbers: [u64; 2],
    pub(crate) body: &'a [u8],
}

impl<'a> FramedRecord<'a> {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; FRAMING_BYTES]);
        out.extend_from_slice(self.body);
        FramedRecord::seal(&mut out[start..], self.numbers);
    }

    /// Completes a record: fills in the space that was left before the body.
    pub(crate) fn seal(framed: &mut [u8], numbers: [u64; 2]) {
        let length = (framed.len() - FRAMING_BYTES) as u32;
        framed[..4].copy_from_slice(&length.to_le_bytes());
        framed[8..16].copy_from_slice(&numbers[0].to_le_bytes());
        framed[16..24].copy_from_slice(&numbers[1].to_le_bytes());
        let crc = checksum(framed);
        framed[4..8].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads the record at the beginning of `bytes`; `None` if it is not complete and valid.
    pub(crate) fn read(bytes: &'a [u8]) -> Option<Self> {
        if bytes.len() < FRAMING_BYTES {
            return None;
        }
        let length = u32_at(bytes, 0) as usize;
        if length > BODY_BYTES_MAX {
            return None;
        }
        let bytes = bytes.get(..FRAMING_BYTES + length)?;
        (checksum(bytes) == u32_at(bytes, 4)).then(|| Self {
            numbers: [u64_at(bytes, 8), u64_at(bytes, 16)],
            body: &bytes[FRAMING_BYTES..],
        })
    }

    /// Returns its length on disk.
    pub(crate) fn bytes(&self) -> usize {
        FRAMING_BYTES + self.body.len()
    }
}

/// Computes the checksum of a whole record or block, without the checksum field itself.
fn checksum(framed: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&framed[8..FRAMING_BYTES]);
    let crc = crc32c::crc32c_append(crc, &framed[..4]);
    crc32c::crc32c_append(crc, &framed[FRAMING_BYTES..])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(word)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(word)
}

/// Returns the length of `bytes` without the zeros at their end. Segments are reserved with zeros, of which most are never used.
pub(crate) fn length_without_zeros(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    // Whole pieces are compared at once.
    let mut pieces = bytes.rchunks(ZEROS.len());
    let zeros = pieces.position(|piece| *piece != ZEROS[..piece.len()]);
    let rest = zeros.map_or(0, |pieces| bytes.len() - pieces * ZEROS.len());
    let last = bytes[..rest].iter().rposition(|&byte| byte != 0);
    last.map_or(0, |last| last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_are_read_as_they_are_written_and_no_others() {
        assert_eq!(
            FileKind::Segment.name(7),
            "journal-00000000000000000007.log"
        );
        assert_eq!(
            FileKind::Segment.number(&FileKind::Segment.name(u64::MAX)),
            Some(u64::MAX)
        );
        for other in [
            "journal-7.log",
            "image-00000000000000000007.img",
            "journal-+0000000000000000007.log",
            "",
        ] {
            assert_eq!(FileKind::Segment.number(other), None, "{other}");
        }
    }

    #[test]
    fn a_header_of_another_version_is_told_from_a_damaged_one() {
        let header = Header {
            kind: FileKind::Checkpoint,
            store: [3; 16],
            sequence: 9,
        };
        let mut bytes = header.encode();
        assert_eq!(Header::decode(FileKind::Checkpoint, &bytes), Ok(header));
        assert_eq!(
            Header::decode(FileKind::Segment, &bytes),
            Err(NoHeader::Damaged)
        );
        bytes[8..12].copy_from_slice(&3_u32.to_le_bytes());
        assert_eq!(
            Header::decode(FileKind::Checkpoint, &bytes),
            Err(NoHeader::Damaged)
        );
        let crc = crc32c::crc32c(&bytes[..36]);
        bytes[36..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(
            Header::decode(FileKind::Checkpoint, &bytes),
            Err(NoHeader::Version(3))
        );
    }

    proptest! {
        #[test]
        fn zeros_at_the_end_do_not_count(
            used in prop::collection::vec(any::<u8>(), 0..20),
            zeros in 0..10_000_usize,
        ) {
            let mut bytes = used.clone();
            bytes.resize(used.len() + zeros, 0);
            let last = used.iter().rposition(|&byte| byte != 0);
            prop_assert_eq!(length_without_zeros(&bytes), last.map_or(0, |last| last + 1));
        }

        #[test]
        fn a_record_is_read_as_it_was_written_and_no_flip_of_a_bit_goes_unseen(
            numbers: [u64; 2],
            body in prop::collection::vec(any::<u8>(), 0..40),
            bit in any::<prop::sample::Index>(),
        ) {
            let framed = FramedRecord { numbers, body: &body };
            let mut bytes = Vec::new();
            framed.write(&mut bytes);
            prop_assert_eq!(FramedRecord::read(&bytes), Some(framed));
            prop_assert_eq!(bytes.len(), framed.bytes());
            prop_assert_eq!(FramedRecord::read(&bytes[..bytes.len() - 1]), None);
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes.extend_from_slice(&[0; 64]);
            prop_assert_eq!(FramedRecord::read(&bytes), None);
        }
    }
}
