//! Splits messages into frames and reassembles them, without I/O.
//!
//! ```text
//! frame := length u32 | to u64 | lane u8 | rest u32 | bytes        integers are little-endian
//! ```
//!
//! `length` counts the bytes after it; `rest` is the number of bytes of the message after this frame. Frames of one lane are
//! the parts of one message until `rest` is 0. Frames of other lanes may come between them.
//!
//! A frame for another node id than the receiver's ends the connection. The address of a dead node may belong to another node
//! by now.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::limits::{FRAME_BYTES, LANE_BYTES_MAX, MESSAGE_BYTES_MAX, SMALL_LANE_BYTES_MAX};
use crate::transport::{Lane, SendError};

/// Length of a frame's header, without the `length` field.
const HEAD: usize = 8 + 1 + 4;
/// Overhead counted for each message, so that the number of small messages is limited, too.
const MESSAGE_OVERHEAD: usize = 64;
const LANES: [Lane; 3] = [Lane::Urgent, Lane::Entries, Lane::Snapshot];

/// Why the bytes of a connection are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a frame of {0} bytes, where {HEAD} to {max} are allowed", max = FRAME_BYTES + HEAD)]
    Length(u32),
    #[error("a frame for node {0} arrived at another node")]
    Target(u64),
    #[error("a frame of unknown lane {0}")]
    Lane(u8),
    #[error("a message is too long, or its frames are inconsistent")]
    Message,
}

/// Messages that wait for one connection, in bounded lanes.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    lanes: [LaneQueue; 3],
    /// The next lane among those that are not urgent.
    lane_offset: usize,
}

#[derive(Debug, Default)]
struct LaneQueue {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// Number of bytes of the first message that were sent.
    sent: usize,
}

impl Outbox {
    /// Adds a message, unless its lane is full.
    pub(crate) fn push(&mut self, lane: Lane, message: Bytes) -> Result<(), SendError> {
        let max = match lane {
            Lane::Entries => LANE_BYTES_MAX,
            Lane::Urgent | Lane::Snapshot => SMALL_LANE_BYTES_MAX,
        };
        let waiting = &mut self.lanes[lane as usize];
        let bytes = waiting.bytes + message.len() + MESSAGE_OVERHEAD;
        if bytes > max || message.len() > MESSAGE_BYTES_MAX {
            return Err(SendError);
        }
        waiting.bytes = bytes;
        waiting.messages.push_back(message);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.iter().all(|lane| lane.messages.is_empty())
    }

    /// Drops all waiting messages.
    pub(crate) fn clear(&mut self) {
        self.lanes = Default::default();
    }

    /// Prepares for a new connection: partly sent messages are sent again from their beginning.
    pub(crate) fn restart(&mut self) {
        for lane in &mut self.lanes {
            lane.sent = 0;
        }
    }

    /// Writes the next frames for node `to`, about [`FRAME_BYTES`] at most. Urgent ones are first; the other lanes alternate.
    pub(crate) fn fill(&mut self, to: u64, out: &mut BytesMut) {
        while out.len() + HEAD < FRAME_BYTES
            && let Some(lane) = self.next_lane()
        {
            let spare_bytes = FRAME_BYTES - out.len() - HEAD;
            self.lanes[lane].write(to, lane, spare_bytes, out);
        }
    }

    fn next_lane(&mut self) -> Option<usize> {
        let filled = |lane: &usize| !self.lanes[*lane].messages.is_empty();
        if filled(&0) {
            return Some(0);
        }
        self.lane_offset = 1 - self.lane_offset;
        [1 + self.lane_offset, 2 - self.lane_offset]
            .into_iter()
            .find(filled)
    }
}

impl LaneQueue {
    fn write(&mut self, to: u64, lane: usize, spare_bytes: usize, out: &mut BytesMut) {
        let Some(message) = self.messages.front() else {
            return;
        };
        let end = message.len().min(self.sent + spare_bytes);
        let piece = &message[self.sent..end];
        out.put_u32_le((HEAD + piece.len()) as u32);
        out.put_u64_le(to);
        out.put_u8(lane as u8);
        out.put_u32_le((message.len() - end) as u32);
        out.put_slice(piece);
        self.sent = end;
        if end == message.len() {
            self.bytes -= end + MESSAGE_OVERHEAD;
            self.sent = 0;
            self.messages.pop_front();
        }
    }
}

/// Reassembles the messages of one connection from frames.
#[derive(Debug)]
pub(crate) struct Inbox {
    node: u64,
    partial: [Option<(BytesMut, usize)>; 3],
}

impl Inbox {
    /// Creates an inbox that only accepts frames for `node`.
    pub(crate) fn new(node: u64) -> Self {
        Self {
            node,
            partial: [None, None, None],
        }
    }

    /// Returns the next complete message in `bytes`; `None` if more bytes are needed. Each message has its own memory,
    /// because parts of it may be kept for long.
    pub(crate) fn next(&mut self, bytes: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        while let Some((lane, rest, piece)) = self.frame(bytes)? {
            if let Some(message) = self.add(lane, rest, &piece)? {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    fn frame(&self, bytes: &mut BytesMut) -> Result<Option<(Lane, usize, BytesMut)>, FrameError> {
        let Some(mut head) = bytes.get(..4) else {
            return Ok(None);
        };
        let length = head.get_u32_le();
        if !(HEAD..=FRAME_BYTES + HEAD).contains(&(length as usize)) {
            return Err(FrameError::Length(length));
        }
        if bytes.len() < 4 + length as usize {
            return Ok(None);
        }
        bytes.advance(4);
        let mut frame = bytes.split_to(length as usize);
        let to = frame.get_u64_le();
        if to != self.node {
            return Err(FrameError::Target(to));
        }
        let lane = frame.get_u8();
        let lane = *LANES.get(usize::from(lane)).ok_or(FrameError::Lane(lane))?;
        Ok(Some((lane, frame.get_u32_le() as usize, frame)))
    }

    fn add(&mut self, lane: Lane, rest: usize, piece: &[u8]) -> Result<Option<Bytes>, FrameError> {
        let slot = &mut self.partial[lane as usize];
        let (mut message, missing) = match slot.take() {
            Some(begun) => begun,
            None if piece.len() + rest > MESSAGE_BYTES_MAX => return Err(FrameError::Message),
            None => {
                let whole = piece.len() + rest;
                (BytesMut::with_capacity(whole), whole)
            }
        };
        if piece.len() + rest != missing {
            return Err(FrameError::Message);
        }
        message.put_slice(piece);
        if rest == 0 {
            return Ok(Some(message.freeze()));
        }
        *slot = Some((message, rest));
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::{FrameError, HEAD, Inbox, Outbox};
    use crate::limits::{FRAME_BYTES, LANE_BYTES_MAX, MESSAGE_BYTES_MAX};
    use crate::transport::Lane;
    use bytes::{Buf, Bytes, BytesMut};
    use proptest::prelude::*;

    fn all(outbox: &mut Outbox, to: u64) -> Vec<u8> {
        let mut stream = Vec::new();
        while !outbox.is_empty() {
            let mut batch = BytesMut::new();
            outbox.fill(to, &mut batch);
            assert!(batch.len() <= FRAME_BYTES + 4 * 8 + HEAD, "{}", batch.len());
            stream.extend_from_slice(&batch);
        }
        stream
    }

    fn read(inbox: &mut Inbox, stream: &[u8], step: usize) -> Result<Vec<Bytes>, FrameError> {
        let (mut bytes, mut messages) = (BytesMut::new(), Vec::new());
        for part in stream.chunks(step.max(1)) {
            bytes.extend_from_slice(part);
            while let Some(message) = inbox.next(&mut bytes)? {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    fn lane() -> impl Strategy<Value = Lane> {
        prop::sample::select(vec![Lane::Urgent, Lane::Entries, Lane::Snapshot])
    }

    proptest! {
        #[test]
        fn frames_are_reassembled_in_the_order_of_their_lane(
            messages in prop::collection::vec((lane(), 0_usize..200_000), 1..12),
            step in 1_usize..100_000,
        ) {
            let mut outbox = Outbox::default();
            let mut sent = [Vec::new(), Vec::new(), Vec::new()];
            for (number, (lane, bytes)) in messages.into_iter().enumerate() {
                let message = Bytes::from(vec![number as u8; bytes]);
                if outbox.push(lane, message.clone()).is_ok() {
                    sent[lane as usize].push(message);
                }
            }
            let stream = all(&mut outbox, 5);
            let mut got = read(&mut Inbox::new(5), &stream, step).expect("just written");
            let count: usize = sent.iter().map(Vec::len).sum();
            prop_assert_eq!(got.len(), count);
            for lane in sent {
                for message in lane {
                    let place = got.iter().position(|it| *it == message);
                    prop_assert!(place.is_some());
                    got.remove(place.expect("just seen"));
                }
            }
        }

        #[test]
        fn noise_is_refused_or_waits_for_more_and_never_panics(
            noise in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            let _either = read(&mut Inbox::new(5), &noise, 7);
        }

        #[test]
        fn a_cut_stream_yields_only_whole_messages(end in any::<prop::sample::Index>()) {
            let mut outbox = Outbox::default();
            let message = Bytes::from(vec![7; 150_000]);
            outbox.push(Lane::Entries, message.clone()).expect("the message fits");
            outbox.push(Lane::Entries, message.clone()).expect("the message fits");
            let stream = all(&mut outbox, 5);
            let got = read(&mut Inbox::new(5), &stream[..end.index(stream.len())], 999).expect("a prefix");
            prop_assert!(got.len() < 2);
            prop_assert!(got.iter().all(|it| *it == message));
        }
    }

    #[test]
    fn an_urgent_message_waits_for_one_frame_at_most() {
        let mut outbox = Outbox::default();
        outbox
            .push(Lane::Entries, Bytes::from(vec![1; 1 << 20]))
            .expect("the message fits");
        let mut batch = BytesMut::new();
        outbox.fill(5, &mut batch);
        outbox
            .push(Lane::Urgent, Bytes::from_static(b"beat"))
            .expect("the message fits");
        let mut next = BytesMut::new();
        outbox.fill(5, &mut next);
        assert_eq!(next[4 + HEAD..4 + HEAD + 4], *b"beat");
    }

    #[test]
    fn entries_and_chunks_take_turns() {
        let mut outbox = Outbox::default();
        outbox
            .push(Lane::Entries, Bytes::from(vec![1; 1 << 20]))
            .expect("the message fits");
        outbox
            .push(Lane::Snapshot, Bytes::from(vec![2; 60_000]))
            .expect("the message fits");
        let mut lanes = Vec::new();
        for _ in 0..3 {
            let mut batch = BytesMut::new();
            outbox.fill(5, &mut batch);
            batch.advance(4 + 8);
            lanes.push(batch.get_u8());
        }
        assert!(lanes.contains(&1) && lanes.contains(&2), "{lanes:?}");
    }

    #[test]
    fn a_lane_is_bounded_and_does_not_delay_others() {
        let mut outbox = Outbox::default();
        let megabyte = Bytes::from(vec![0; 1 << 20]);
        let taken = (0..100).filter(|_| outbox.push(Lane::Entries, megabyte.clone()).is_ok());
        assert_eq!(taken.count(), (LANE_BYTES_MAX >> 20) - 1);
        assert!(
            outbox
                .push(Lane::Urgent, Bytes::from_static(b"beat"))
                .is_ok()
        );
    }

    #[test]
    fn a_half_sent_message_begins_again_on_a_new_connection() {
        let mut outbox = Outbox::default();
        let message = Bytes::from(vec![3; 200_000]);
        outbox
            .push(Lane::Entries, message.clone())
            .expect("the message fits");
        outbox.fill(5, &mut BytesMut::new());
        outbox.restart();
        let stream = all(&mut outbox, 5);
        assert_eq!(read(&mut Inbox::new(5), &stream, 4_096), Ok(vec![message]));
    }

    #[test]
    fn frames_that_break_the_rules_are_named() {
        let frame = |length: u32, to: u64, lane: u8, rest: u32, bytes: &[u8]| {
            let mut frame = length.to_le_bytes().to_vec();
            frame.extend(to.to_le_bytes());
            frame.push(lane);
            frame.extend(rest.to_le_bytes());
            frame.extend(bytes);
            frame
        };
        let refused = |stream: &[u8]| read(&mut Inbox::new(5), stream, 1 << 20).err();
        let head = HEAD as u32;
        assert_eq!(
            refused(&frame(3, 5, 0, 0, b"")),
            Some(FrameError::Length(3))
        );
        assert_eq!(
            refused(&frame(u32::MAX, 5, 0, 0, b"")),
            Some(FrameError::Length(u32::MAX))
        );
        assert_eq!(
            refused(&frame(head, 6, 0, 0, b"")),
            Some(FrameError::Target(6))
        );
        assert_eq!(
            refused(&frame(head, 5, 3, 0, b"")),
            Some(FrameError::Lane(3))
        );
        let long = MESSAGE_BYTES_MAX as u32 + 1;
        assert_eq!(
            refused(&frame(head, 5, 0, long, b"")),
            Some(FrameError::Message)
        );
        let mut misfit = frame(head + 1, 5, 0, 9, b"x");
        misfit.extend(frame(head + 1, 5, 0, 3, b"x"));
        assert_eq!(refused(&misfit), Some(FrameError::Message));
    }
}
