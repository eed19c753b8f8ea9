//! Tests damaged bytes, lost files and torn writes.

use std::path::{Path, PathBuf};

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use super::super::frame::{GROUP_HEADER, GroupHeader};
use super::super::{Log, OpenError};
use super::test_disk::{TestDisk, entry, id, run, vote};
use crate::types::{Entry, LogId, Vote};

type LogContents = (Option<Vote>, Option<LogId>, Vec<Entry>);

async fn read_contents(log: &mut Log) -> LogContents {
    let purged = log.get_log_state().await.unwrap().last_purged_log_id;
    (log.read_vote().await.unwrap(), purged, log.try_get_log_entries(..).await.unwrap())
}

/// Builds a log of a few segments that was closed normally.
async fn build_log(world: &TestDisk) -> LogContents {
    let mut log = world.open().await.unwrap();
    log.save_vote(&vote(3)).await.unwrap();
    for index in 0..18 {
        world.append(&mut log, vec![entry(3, index, 40 + 90 * index as usize)]).await;
    }
    log.truncate_after(Some(id(3, 14))).await.unwrap();
    world.append(&mut log, (15..19).map(|index| entry(4, index, 10)).collect()).await;
    log.purge(id(3, 1)).await.unwrap();
    log.save_vote(&vote(5)).await.unwrap();
    let found = read_contents(&mut log).await;
    log.shutdown().await;
    world.kill();
    found
}

/// Returns the groups of a file: the start of each, and the length of its header and frames.
fn groups(bytes: &[u8]) -> Vec<(u64, u64)> {
    let mut groups = Vec::new();
    let mut at = 0;
    while let Some(header) = bytes.get(at..).and_then(GroupHeader::decode) {
        groups.push((at as u64, (GROUP_HEADER + header.body as usize) as u64));
        at += header.group_len() as usize;
    }
    groups
}

fn files(world: &TestDisk) -> Vec<(PathBuf, Vec<(u64, u64)>)> {
    let logs = world.memory.paths().into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "wal"));
    logs.map(|path| (path.clone(), groups(&world.memory.bytes(&path).unwrap()))).collect()
}

#[test]
fn damage_to_any_byte_is_reported_or_harmless() {
    run(async {
        let world = TestDisk::new(11);
        let expected = build_log(&world).await;
        let image = world.memory.image();
        let files = files(&world);
        assert!(files.len() >= 3, "{files:?}");
        let (mut named, mut harmless) = (0, 0);
        for (n, (path, groups)) in files.iter().enumerate() {
            for offset in 0..world.memory.bytes(path).unwrap().len() as u64 {
                let group = groups.iter().position(|(at, len)| (*at..at + len).contains(&offset));
                if group.is_none() && offset % 37 != 0 {
                    continue;
                }
                // The very last group contains only the mark for the group before it.
                let is_end = n + 1 == files.len() && group == Some(groups.len() - 1);
                world.memory.restore(&image);
                world.memory.flip_bits(path, offset, 1 << (offset % 8)).unwrap();
                match world.open().await {
                    Err(OpenError::Corrupt { path: named_path, offset: at, .. }) => {
                        assert_eq!(&named_path, path);
                        let (start, len) = groups[group.expect("no frame was touched")];
                        assert!(start <= at && at <= offset && offset < start + len, "{at} for {offset}");
                        named += 1;
                    }
                    Err(other) => panic!("{} byte {offset}: {other}", path.display()),
                    Ok(mut log) => {
                        assert!(group.is_none() || is_end, "{} byte {offset} went unseen", path.display());
                        assert_eq!(read_contents(&mut log).await, expected);
                        harmless += 1;
                    }
                }
            }
        }
        assert!(named > 1000 && harmless > 100, "{named} {harmless}");
    });
}

#[test]
fn a_lost_file_is_reported() {
    run(async {
        let world = TestDisk::new(12);
        build_log(&world).await;
        let image = world.memory.image();
        let files = files(&world);
        for (path, _) in &files[..files.len() - 1] {
            world.memory.restore(&image);
            world.memory.disk().remove(path).await.unwrap();
            let paths = world.memory.paths();
            let error = world.open().await.expect_err("a file is gone");
            assert!(matches!(error, OpenError::Missing { .. } | OpenError::Corrupt { .. }), "{error}");
            assert_eq!(world.memory.paths(), paths, "a damaged log is left as it is");
        }
    });
}

#[test]
fn a_torn_end_is_cut_and_erased() {
    run(async {
        let world = TestDisk::new(13);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, vec![entry(1, 0, 100)]).await;
        let path = Path::new("/data/raft/log/000000000000.wal").to_path_buf();
        let before = world.memory.bytes(&path).unwrap();
        world.append(&mut log, vec![entry(1, 1, 1500)]).await;
        drop(log);
        world.kill();
        // After the last group no mark says that it was durable, so damage to it looks like a torn write.
        let (start, len) = *groups(&world.memory.bytes(&path).unwrap()).last().unwrap();
        world.memory.flip_bits(&path, start + len - 1, 0xff).unwrap();
        world.faults().bad_offset = Some(start);
        let error = world.open().await.expect_err("the log must not continue before the torn end is erased");
        assert!(matches!(error, OpenError::Io { .. }), "{error}");
        world.faults().bad_offset = None;
        let mut log = world.open().await.unwrap();
        assert_eq!(log.try_get_log_entries(..).await.unwrap(), [entry(1, 0, 100)]);
        assert_eq!(world.memory.bytes(&path).unwrap(), before, "erased");
        world.append(&mut log, vec![entry(2, 1, 20)]).await;
        world.cut_power(0);
        let mut log = world.open().await.unwrap();
        assert_eq!(log.try_get_log_entries(..).await.unwrap(), [entry(1, 0, 100), entry(2, 1, 20)]);
    });
}

/// After a failed sync the kernel may keep data in its cache that no later sync writes to the disk.
#[test]
fn a_start_writes_the_unmarked_end_again() {
    run(async {
        let world = TestDisk::new(16);
        let mut log = world.open().await.unwrap();
        world.append(&mut log, vec![entry(1, 0, 100)]).await;
        world.faults().sync = Some(std::io::ErrorKind::Other);
        let _never_acknowledged = world.submit(&mut log, vec![entry(1, 1, 100)]).await;
        log.sync_to(1).await.expect_err("the sync fails");
        world.kill();
        world.faults().sync = None;
        let (start, len) = *files(&world)[0].1.last().unwrap();
        let (log, writes) = world.open_and_list_writes().await;
        assert_eq!(log.last(), Some(id(1, 1)));
        assert!(writes.iter().any(|write| write.start <= start && start + len <= write.end), "{writes:?}");
    });
}

#[test]
fn an_idle_log_marks_its_end() {
    run(async {
        let world = TestDisk::new(14);
        let mut log = world.open().await.unwrap();
        let path = Path::new("/data/raft/log/000000000000.wal");
        world.append(&mut log, vec![entry(1, 0, 100)]).await;
        // The three groups are the segment's head, the entry and the mark.
        while files(&world)[0].1.len() < 3 {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        world.cut_power(0);
        world.memory.flip_bits(path, 512 + 60, 1).unwrap();
        let error = world.open().await.expect_err("damaged");
        assert!(error.to_string().contains("000000000000.wal: the log is damaged at byte 556"), "{error}");
    });
}

#[test]
fn an_interrupted_first_start_is_repeated() {
    run(async {
        let world = TestDisk::new(15);
        let disk = world.memory.disk();
        let dir = Path::new("/data/raft/log");
        disk.create_dir_all(dir).await.unwrap();
        disk.replace(&dir.join("000000000000.wal"), vec![7; 3000].into()).await.unwrap();
        disk.replace(&dir.join("next.new"), vec![7; 3000].into()).await.unwrap();
        let mut log = world.open().await.unwrap();
        world.append(&mut log, vec![entry(1, 0, 100)]).await;
        drop(log);
        // A later file of a log without its first segments must not be accepted in the same way.
        world.kill();
        disk.rename(&dir.join("000000000000.wal"), &dir.join("000000000001.wal")).await.unwrap();
        world.open().await.expect_err("damaged");
    });
}

#[test]
fn a_start_finishes_an_interrupted_renaming() {
    run(async {
        let world = TestDisk::new(11);
        build_log(&world).await;
        let (image, segments) = (world.memory.image(), files(&world));
        let last = world.open().await.unwrap().last();
        for renamed in 0..segments.len() {
            world.kill();
            world.memory.restore(&image);
            for (path, _) in &segments[renamed..] {
                world.memory.disk().rename(path, &path.with_extension("log")).await.unwrap();
            }
            assert_eq!(world.open().await.unwrap().last(), last);
            assert!(files(&world).iter().map(|(path, _)| path).eq(segments.iter().map(|(path, _)| path)));
        }
    });
}
