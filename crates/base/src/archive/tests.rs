use super::pairs::PairReader;
use super::*;
use crate::runtime::UnixTime;

fn state() -> Vec<u8> {
    let mut state = Vec::new();
    for at in 0..2000u32 {
        let value = vec![at as u8; at as usize % 300];
        let before = state.len();
        pairs::append_record(&mut state, &at.to_be_bytes(), &value);
        assert_eq!(state.len() - before, pairs::record_length(4, value.len()));
    }
    state
}

fn archive(state: &[u8]) -> Vec<u8> {
    let meta = Meta { index: 7, size: state.len() as u64, holdfast: Some(HoldfastMeta::default()), ..Meta::default() };
    let mut writer = Writer::begin(&meta, UnixTime(0));
    let mut bytes = Vec::new();
    for piece in state.chunks(1000) {
        writer.write_state(piece);
        bytes.extend_from_slice(&writer.take_output());
    }
    let sums = writer.end_state();
    bytes.extend_from_slice(&writer.finish(&sums, b"sealed"));
    bytes
}

fn read(bytes: &[u8], pieces: usize) -> Result<(Meta, Vec<u8>, Bytes), ArchiveError> {
    let (mut reader, mut meta, mut state) = (Reader::default(), Meta::default(), Vec::new());
    for piece in bytes.chunks(pieces) {
        for part in reader.push(piece)? {
            match part {
                ArchivePart::Meta(found) => meta = *found,
                ArchivePart::State(bytes) => state.extend_from_slice(&bytes),
            }
        }
    }
    reader.finish().map(|(_, sealed)| (meta, state, sealed))
}

use bytes::Bytes;

#[test]
fn an_archive_can_be_read_in_any_pieces() {
    let state = state();
    let bytes = archive(&state);
    for pieces in [1, 511, 100_000, bytes.len()] {
        let (meta, found, sealed) = read(&bytes, pieces).expect("an archive");
        assert_eq!((meta.index, meta.size, sealed.as_ref()), (7, state.len() as u64, b"sealed".as_slice()));
        assert!(found == state);
    }
    let mut pairs = PairReader::default();
    let mut count = 0u32;
    for piece in state.chunks(77) {
        pairs.push(piece);
        while let Some((key, value)) = pairs.next_pair().expect("a record") {
            assert_eq!((key.as_ref(), value.len()), (count.to_be_bytes().as_slice(), count as usize % 300));
            count += 1;
        }
    }
    assert!(pairs.is_empty() && count == 2000);
}

#[test]
fn cut_or_changed_archives_are_refused() {
    let bytes = archive(&state());
    for cut in [0, 10, 600, bytes.len() / 2, bytes.len() - 1500, bytes.len() - 9] {
        assert!(read(&bytes[..cut], 4096).is_err(), "cut at {cut} of {}", bytes.len());
    }
    for at in (0..bytes.len()).step_by(997).filter(|at| *at > 10) {
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        assert!(read(&changed, 4096).is_err(), "changed at {at}");
    }
    let mut changed = bytes.clone();
    changed[bytes.len() / 2] ^= 0x10;
    assert_eq!(read(&changed, 4096), Err(ArchiveError::Checksum(STATE.into())));
    assert_eq!(read(b"no archive", 99), Err(ArchiveError::Gzip("invalid gzip header".into())));
}

proptest::proptest! {
    #[test]
    fn no_bytes_panic(bytes: Vec<u8>) {
        let _ = read(&bytes, 100);
        let mut pairs = PairReader::default();
        pairs.push(&bytes);
        while let Ok(Some(_)) = pairs.next_pair() {}
    }
}
