//! The lengths that decide how a request or an answer gets its memory, and the division of the budget.
//!
//! | part of the budget | use |
//! |---|---|
//! | 7/16 | buffers: short requests and answers, pending groups, input that is read ahead, the sockets of stalled peers |
//! | 1/32, twice | the lanes of medium requests and of medium answers |
//! | 1/8, twice | the lanes of long requests and of long answers |
//! | 1/4 | the exclusive lane: three copies of a transaction |

use batchkv_protocol::limits::REQUEST_FRAME_BYTES;

/// A request or an answer up to this length never waits for memory.
pub(crate) const SHORT_BYTES_MAX: usize = 20 << 10;
/// Values up to about 256 KiB have lanes of their own, so peers that stall in the longest values do not delay them.
pub(super) const MEDIUM_BYTES_MAX: usize = 260 << 10;
/// A request takes this many times its length: in its buffer, and in the copies that are logged or forwarded.
pub(super) const REQUEST_COPIES: usize = 3;

pub(super) const BUFFER_SIXTEENTHS: u64 = 7;
pub(super) const MEDIUM_LANE_PART: usize = 32;
pub(super) const LONG_LANE_PART: usize = 8;
#[cfg(feature = "resp")]
pub(super) const TRANSACTION_PART: usize = 12;
/// One connection may hold one part in this many of a lane or of the buffers. A single claim on a lane may be longer.
pub(crate) const SHARE_PART: usize = 4;

const _: () = assert!(REQUEST_FRAME_BYTES < SHORT_BYTES_MAX);
