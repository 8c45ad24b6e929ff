//! The bytes of frames, as several tests need them.

use batchkv_protocol::{Control, SendBuffer, frame};

/// The only frame in `out`, without its length.
pub(crate) fn body(out: &SendBuffer) -> Vec<u8> {
    out.pending()[frame::LENGTH_BYTES..].to_vec()
}

pub(crate) fn frame_of(control: &Control) -> SendBuffer {
    let mut out = SendBuffer::default();
    control.write(&mut out);
    out
}

pub(crate) fn control_body(control: &Control) -> Vec<u8> {
    body(&frame_of(control))
}
