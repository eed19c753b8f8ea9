//! `migrate from-snapshot` with bad input: each failure has a clear error, and leaves no file.

use holdfast_base::archive::{ArchivePart, Meta, Reader, Writer, pairs};
use holdfast_base::runtime::UnixTime;

use super::examples::{Example, arguments, from_snapshot};
use crate::support::assert_contains_all;

/// Runs the command on these bytes. Returns its errors, after a check that it has failed and has left no file.
#[track_caller]
fn refusal(before: &str, keys: &[String], snapshot: &[u8]) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("old.snap");
    std::fs::write(&file, snapshot).expect("a file");
    let (code, _, errors) = from_snapshot(folder.path(), before, &arguments(keys, &["-output=new.snap"], &file));
    assert_eq!(code, Some(1), "{errors}");
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 1, "{errors}");
    errors
}

fn example(name: &str) -> (Vec<String>, Vec<u8>) {
    let example = Example::load(name);
    (example.keys("unseal_keys"), std::fs::read(example.file).expect("a file"))
}

/// Returns a snapshot with another content and with right checksums. Only the sealed checksums are the old ones.
fn rewrite(snapshot: &[u8], change: impl FnOnce(&mut Meta, &mut Vec<u8>)) -> Vec<u8> {
    let (mut reader, mut meta, mut state) = (Reader::default(), Meta::default(), Vec::new());
    for part in reader.push(snapshot).expect("an archive") {
        match part {
            ArchivePart::Meta(found) => meta = *found,
            ArchivePart::State(bytes) => state.extend_from_slice(&bytes),
        }
    }
    change(&mut meta, &mut state);
    let mut writer = Writer::begin(&Meta { size: state.len() as u64, ..meta }, UnixTime(0));
    writer.write_state(&state);
    let sums = writer.end_state();
    writer.finish(&sums, &reader.finish().expect("a whole archive").1).into()
}

#[test]
fn wrong_keys() {
    let (keys, snapshot) = example("openbao-shamir");
    let with = |second: &str| refusal("", &[keys[0].clone(), second.into()], &snapshot);
    assert_contains_all(&refusal("", &[], &snapshot), &["needs 2 different unseal keys, and got 0"]);
    assert_contains_all(&with(&keys[0]), &["needs 2 different unseal keys, and got 1"]);
    assert_contains_all(&with(&"ab".repeat(33)), &["the unseal keys do not open this snapshot"]);
    assert_contains_all(&with("abcd"), &["the unseal keys do not open this snapshot"]);
    assert_contains_all(&with("no key!"), &["unseal key 2 is neither hex nor base64"]);
    assert_contains_all(&refusal("", &keys, &example("openbao-static").1), &["a seal \"static\" opens", "-config"]);
}

#[test]
fn damaged_and_unknown_files() {
    let (keys, snapshot) = example("openbao-shamir");
    let mut flipped = snapshot.clone();
    flipped[snapshot.len() / 2] ^= 1;
    let appended = |key: &'static str| rewrite(&snapshot, |_, state| pairs::append_record(state, key.as_bytes(), b""));
    for (bytes, expected) in [
        (Vec::new(), "the file is damaged"),
        (b"no snapshot at all".to_vec(), "is not a snapshot"),
        (snapshot[..snapshot.len() - 500].to_vec(), "cut off"),
        (flipped, "the file is damaged"),
        (appended("a"), "its keys are not in order"),
        (appended("z"), "the file was changed after the old server wrote it"),
        (rewrite(&snapshot, |_, state| state.clear()), "the seal cannot be imported"),
        (rewrite(&snapshot, |meta, _| meta.version = 2), "format version 2"),
        (rewrite(&snapshot, |meta, _| meta.holdfast = Some(Default::default())), "restore it as it is"),
    ] {
        assert_contains_all(&refusal("", &keys, &bytes), &[expected]);
    }
}

/// The kernel refuses writes beyond a size in blocks of 512 bytes, as a full disk does.
#[test]
fn a_full_disk() {
    let (keys, snapshot) = example("openbao-shamir");
    assert_contains_all(&refusal("trap '' XFSZ; ulimit -f 1", &keys, &snapshot), &["cannot write", ".tmp"]);
}

#[test]
fn a_dry_run_checks_the_configuration_and_writes_nothing() {
    let (example, folder) = (Example::load("openbao-namespaces"), tempfile::tempdir().expect("a folder"));
    let run = |flags: &[&str]| {
        from_snapshot(folder.path(), "", &arguments(&example.keys("unseal_keys"), flags, &example.file))
    };
    let config = "storage \"consul\" {}\nlistener \"tcp\" { tls_disable = true }\nplugin_auto_download = true";
    std::fs::write(folder.path().join("old.hcl"), config).expect("a file");
    let (code, report, errors) = run(&["-dry-run", "-output=new.snap", "-config=old.hcl"]);
    assert_eq!(code, Some(0), "{errors}");
    assert_contains_all(&report, &["closed/: it has a seal of its own", "a server does not start with it: old.hcl:1"]);
    assert_contains_all(&report, &["add service_registration", "has no effect: plugins are not downloaded"]);
    assert_contains_all(&run(&[]).2, &["-output=FILE"]);
    assert_contains_all(&run(&["-output=old.hcl"]).2, &["old.hcl exists"]);
    assert_contains_all(&run(&["-dry-run", "-config=missing.hcl"]).2, &["missing.hcl"]);
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 1);
}
