//! The target for snapshots of Vault and OpenBao.

use holdfast_backend::import::Object;
use holdfast_backend::token::Salt;
use holdfast_base::archive::{Meta, Writer};
use holdfast_base::runtime::UnixTime;
use holdfast_migration::SnapshotReader;
use holdfast_node::seal::foreign::SealedBlob;
use holdfast_node::token_store::imported::ImportedKeys;

/// The bytes as a whole file, and as the records in a file with right checksums, which random bytes never have.
pub fn fuzz_foreign_snapshot(data: &[u8]) {
    let mut writer = Writer::begin(&Meta { size: data.len() as u64, ..Meta::default() }, UnixTime(0));
    writer.write_state(data);
    let sums = writer.end_state();
    for file in [data, &writer.finish(&sums, b"")] {
        assert_eq!(read(file, usize::MAX), read(file, 7), "the result depends on the size of the pieces");
    }
}

/// Returns the keys of a valid file.
fn read(file: &[u8], piece: usize) -> Option<Vec<String>> {
    let (mut reader, mut keys) = (SnapshotReader::default(), Vec::new());
    for bytes in file.chunks(piece) {
        let read = reader.push(bytes, &mut |key, value| {
            assert!(keys.last().is_none_or(|last: &String| last.as_str() < key), "the keys are not in order");
            keys.push(key.to_string());
            read_value(value);
            Ok(())
        });
        read.ok()?;
    }
    reader.finish().ok().map(|_| keys)
}

/// Reads a value in each form that it may have.
fn read_value(value: &[u8]) {
    let _ = SealedBlob::parse(value);
    if let Ok(object) = Object::parse(value) {
        let _ = object.token_params();
        for name in object.0.keys() {
            let _ = (object.time(name), object.duration(name), object.big_integer(name), object.cidrs(name));
        }
    }
    let (imported, batch_until) = (UnixTime(0), UnixTime(0));
    let keys = ImportedKeys { signing_key: "key".into(), batch_keys: vec![(1, [0; 32])], imported, batch_until };
    let token = String::from_utf8_lossy(value);
    assert!(keys.inner_id(&token).is_none() && keys.open_batch(&Salt([0; 32]), &token).is_none(), "a forged token");
}
