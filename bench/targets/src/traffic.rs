//! Counts the bytes on the connections to stores. The driver itself sees only its own protocol, on the pipes to the relays.

use std::cell::Cell;

thread_local! {
    static SENT_BYTES: Cell<u64> = const { Cell::new(0) };
    static RECEIVED_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// The bytes that this thread has sent to stores, without those of TLS.
#[must_use]
pub fn sent_bytes() -> u64 {
    SENT_BYTES.get()
}

/// The bytes that it has received from them.
#[must_use]
pub fn received_bytes() -> u64 {
    RECEIVED_BYTES.get()
}

pub(crate) fn count_sent(bytes: usize) {
    SENT_BYTES.set(sent_bytes() + bytes as u64);
}

pub(crate) fn count_received(bytes: usize) {
    RECEIVED_BYTES.set(received_bytes() + bytes as u64);
}
