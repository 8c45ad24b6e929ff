//! Tells a library in Sentinel mode from other clients, if both send `SENTINEL MASTERS` to the Redis port.
//!
//! redis-py finds its primary by that command. It keeps the connection open and idle, and opens others for its data.
//! StackExchange.Redis sends it in every handshake, and goes on with other commands. `redis-cli` closes the connection.

use std::sync::Arc;

/// Counts a server's open connections whose last command was `SENTINEL MASTERS`.
#[derive(Default)]
pub(in crate::resp) struct Discoveries(Arc<()>);

impl Discoveries {
    pub(in crate::resp) fn is_any_open(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// Whether a connection is one of them. `frames` is the session's count after that command.
pub(in crate::resp) enum Discovery {
    No,
    /// Other commands may have arrived with it.
    Perhaps {
        frames: u64,
    },
    Yes {
        frames: u64,
        _counted: Arc<()>,
    },
}

impl Discovery {
    /// All commands so far are answered. Returns whether the connection has become a discovery now.
    #[inline]
    pub(in crate::resp) fn pause(&mut self, frames_now: u64, all: &Discoveries) -> bool {
        match *self {
            Self::Perhaps { frames } if frames == frames_now => {
                *self = Self::Yes {
                    frames,
                    _counted: Arc::clone(&all.0),
                };
                return true;
            }
            Self::Yes { frames, .. } if frames == frames_now => {}
            _ => *self = Self::No,
        }
        false
    }
}
