//! Finds that a peer has departed: it has closed its connection around an [interruption](batchkv_protocol::interruptions) of this member.
//!
//! At other times the end of the input is no departure, because a peer may close only its own side and then read the answers.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Instant;

use batchkv_protocol::interruptions::Interruptions;
use nix::libc::POLLRDHUP;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::net::TcpStream;

/// One for each connection of a member.
pub(crate) struct DepartureCheck {
    interruptions: Arc<Interruptions>,
    /// The socket was open after all interruptions before this time.
    checked_until: Instant,
}

impl DepartureCheck {
    pub(crate) fn new(interruptions: Arc<Interruptions>) -> Self {
        Self {
            interruptions,
            checked_until: Instant::now(),
        }
    }

    /// Whether the member is isolated now, and has not stood still.
    pub(crate) fn is_only_isolated(&self) -> bool {
        self.interruptions.is_isolated()
            && !self
                .interruptions
                .has_backlog(self.checked_until, Instant::now())
    }

    /// This costs a system call only after an interruption.
    #[inline]
    pub(crate) fn has_departed(&mut self, socket: &TcpStream) -> bool {
        let now = Instant::now();
        let since = std::mem::replace(&mut self.checked_until, now);
        self.interruptions.has_any(since, now) && is_input_closed(socket)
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
