//! The ways into this crate's private parsers for `fuzz/`. Each function panics if it finds a fault.

use bytes::{Bytes, BytesMut};

use crate::journal::Record;
use crate::transport::tcp::frames::Inbox;
use crate::transport::tcp::handshake::NodeHello;
use crate::wire;

/// Reads a hello or frames. The messages do not depend on how the bytes arrive.
pub fn connection(bytes: &[u8]) {
    if let Ok(hello) = NodeHello::read(bytes, 0, 0) {
        assert_eq!(hello.write(), bytes);
    }
    assert_eq!(messages(bytes, 3), messages(bytes, usize::MAX));
}

/// The messages before the first malformed frame.
fn messages(bytes: &[u8], piece_bytes: usize) -> Vec<Bytes> {
    let mut inbox = Inbox::new(0);
    let mut held = BytesMut::new();
    let mut found = Vec::new();
    for piece in bytes.chunks(piece_bytes) {
        held.extend_from_slice(piece);
        while let Some(next) = inbox.next(&mut held).transpose() {
            match next {
                Ok(message) => found.push(message),
                Err(_malformed) => return found,
            }
        }
    }
    found
}

/// A message that can be read keeps its content when it is written and read again.
pub fn message(bytes: &[u8]) {
    let rewrite = |bytes| wire::read(bytes).map(|(envelope, body)| wire::write(envelope, &body));
    if let Ok(written) = rewrite(Bytes::copy_from_slice(bytes)) {
        assert_eq!(rewrite(written.clone()), Ok(written));
    }
}

/// As [`message`], for a record of a member's log.
pub fn journal_record(bytes: &[u8]) {
    let rewrite = |bytes: &[u8]| {
        Record::read(Bytes::copy_from_slice(bytes)).map(|(group, record)| {
            let mut written = Vec::new();
            record.write(group, &mut written);
            written
        })
    };
    if let Ok(written) = rewrite(bytes) {
        assert_eq!(rewrite(&written), Ok(written));
    }
}
