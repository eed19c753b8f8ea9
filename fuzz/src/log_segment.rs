//! The target for segments of the log archive.

use holdfast_backup::log_archive::segment::Segment;
use holdfast_raft::version::KNOWN;

/// The bytes as a whole file, and as the body behind the checksum, which random bytes never pass.
pub fn fuzz_log_segment(data: &[u8]) {
    let shorter = &data[..data.len().saturating_sub(1)];
    if Segment::decode(data, None, KNOWN).is_ok() {
        assert!(Segment::decode(shorter, None, KNOWN).is_err(), "a file without its end is accepted");
    }
    if Segment::decode_body(data, KNOWN).is_ok() {
        assert!(Segment::decode_body(shorter, KNOWN).is_err(), "a body without its end is accepted");
        assert!(Segment::decode_body(&[data, &[0]].concat(), KNOWN).is_err(), "a body with a further byte is accepted");
    }
}
