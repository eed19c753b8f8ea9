//! Joins lines for one write, and reports the progress of a long write.

use std::io;

use bytes::Bytes;
use tokio::sync::Notify;

/// Bytes that count as progress. With less, a receiver that reads a byte at a time could delay requests forever.
pub(super) const PIECE_BYTES: usize = 64 << 10;

/// A shorter piece is the last one of its write.
pub(super) fn report_piece(piece: &[u8], progress: &Notify) {
    if piece.len() == PIECE_BYTES {
        progress.notify_one();
    }
}

/// A shorter line fits into the buffers of a new connection, so the receiver cannot refuse it.
pub(super) fn is_long(line: &Bytes) -> bool {
    line.len() > PIECE_BYTES
}

pub(super) fn concat_lines(lines: &[Bytes]) -> Bytes {
    match lines {
        [line] => line.clone(),
        lines => lines.concat().into(),
    }
}

/// Returns whether the line caused the error, not the device: datagrams have a maximum length.
pub(super) fn is_too_long(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::MSGSIZE.raw_os_error())
}
