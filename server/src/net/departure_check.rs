//! Finds that a peer has departed: it has closed its connection around an [interruption](batchkv_protocol::interruptions) of this member.
//!
//! At other times the end of the input is no departure, because a peer may close only its own side and then read the answers.
//!
//! The close may be hidden in two ways:
//!
//! 1. The peer's FIN is queued after input that its kernel could not deliver yet. So the server reads on for a moment before it executes
//!    the first input after an interruption.
//! 2. The cut also separates the member from the peer. So an isolated member probes the peers that wait for it.

use std::mem::replace;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_protocol::interruptions::{CLOSE_ARRIVAL_TIME, CallerState, Interruptions};
use nix::libc::POLLRDHUP;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::net::TcpStream;

use super::keepalive::FastKeepalive;

/// Linux retransmits the last input of a closed socket for about 100 s. So an older interruption cannot have delayed new input.
const RETRANSMISSION_TIME: Duration = Duration::from_mins(2);

/// One for each connection of a member.
pub(crate) struct DepartureCheck {
    interruptions: Arc<Interruptions>,
    /// The time of the last check, or of the accept.
    checked_at: Instant,
    /// Until this time the peer's close may still be under way.
    uncertain_until: Option<Instant>,
    /// The time of the first check of the current wait.
    waiting_since: Option<Instant>,
    fast_keepalive: Option<FastKeepalive>,
    /// An HTTP connection outlives the write that finds the departure, and its pipelined writes must be dropped, too.
    has_departed: bool,
}

impl DepartureCheck {
    pub(crate) fn new(interruptions: Arc<Interruptions>) -> Self {
        let now = Instant::now();
        // The connection may have waited for the accept during a standstill.
        let has_waited = interruptions.has_backlog(now, now);
        Self {
            interruptions,
            checked_at: now,
            uncertain_until: has_waited.then(|| now + CLOSE_ARRIVAL_TIME),
            waiting_since: None,
            fast_keepalive: None,
            has_departed: false,
        }
    }

    /// Judges by the interruptions since the last check. Call it only while there are requests, because those may have been delayed.
    /// It costs a system call only after an interruption.
    #[inline]
    pub(crate) fn check(&mut self, socket: &TcpStream) -> CallerState {
        if self.has_departed {
            return CallerState::Departed;
        }
        let now = Instant::now();
        let oldest = now.checked_sub(RETRANSMISSION_TIME);
        let checked_at = replace(&mut self.checked_at, now);
        let since = oldest.map_or(checked_at, |oldest| oldest.max(checked_at));
        if self.uncertain_until.is_none() && !self.interruptions.may_have_delayed(since, now) {
            return CallerState::Connected;
        }
        if is_input_closed(socket) {
            self.has_departed = true;
            return CallerState::Departed;
        }
        if self.interruptions.was_interrupted(since, now) {
            self.uncertain_until = Some(now + CLOSE_ARRIVAL_TIME);
        }
        self.uncertain_until.take_if(|until| *until <= now);
        self.uncertain_until
            .map_or(CallerState::Connected, |_| CallerState::Uncertain)
    }

    /// As [`check`](Self::check), for a peer that waits for answers. If it is unreachable during an isolation, it soon counts as departed.
    /// Call [`end_wait`](Self::end_wait) when the answers are ready.
    pub(crate) fn check_waiting(&mut self, socket: &TcpStream) -> CallerState {
        let since = *self.waiting_since.get_or_insert_with(Instant::now);
        if self.interruptions.had_silent_leader(since) && is_input_closed(socket) {
            self.has_departed = true;
            return CallerState::Departed;
        }
        if !self.interruptions.is_isolated() {
            self.stop_fast_keepalive(socket);
        } else if self.fast_keepalive.is_none() {
            self.fast_keepalive = Some(FastKeepalive::start(socket));
        }
        self.check(socket)
    }

    /// Restores the usual timeouts, because the short ones would close the connection of a peer that reads slowly.
    #[inline]
    pub(crate) fn end_wait(&mut self, socket: &TcpStream) {
        self.waiting_since = None;
        self.stop_fast_keepalive(socket);
    }

    #[inline]
    fn stop_fast_keepalive(&mut self, socket: &TcpStream) {
        if let Some(keepalive) = self.fast_keepalive.take() {
            keepalive.stop(socket);
        }
    }
}

/// Whether the peer has closed or reset its side, even if input is still unread.
#[cold]
fn is_input_closed(socket: &TcpStream) -> bool {
    let closed = PollFlags::from_bits_retain(POLLRDHUP);
    poll(
        &mut [PollFd::new(socket.as_fd(), closed)],
        PollTimeout::ZERO,
    ) == Ok(1)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_departure_also_drops_the_later_requests_of_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (socket, _) = listener.accept().await.unwrap();
        let interruptions = Arc::new(Interruptions::default());
        let mut departure = DepartureCheck::new(Arc::clone(&interruptions));
        drop(peer);
        socket.readable().await.unwrap();
        assert_eq!(departure.check(&socket), CallerState::Connected);

        interruptions.record_heartbeat(Instant::now(), true);
        for _ in 0..3 {
            assert_eq!(departure.check_waiting(&socket), CallerState::Departed);
            departure.end_wait(&socket);
        }
    }
}
