//! Tests snapshots that one node sends to another: chunks, interruptions, damage, installation.

use super::*;
use crate::log::tests::test_disk::TestDisk;
use crate::snapshot::{CheckpointReader, IncomingSnapshot, StagingError};
use crate::state::StateSize;
use holdfast_base::runtime::disk::FileOptions;

/// Returns a node with some state in several files.
async fn node_with_data(kind: EngineKind) -> Node {
    let mut node = Node::new(kind).await;
    node.apply(vec![membership(7)]).await;
    for round in 0..3u8 {
        for name in 0..50u8 {
            node.put(&[0x80, name], &vec![name ^ round; 2000]).await;
        }
        node.machine().flush().await.unwrap();
    }
    node
}

/// Sends missing parts in chunks of `chunk` bytes, at most `most` of them. Returns whether everything was sent.
async fn send_chunks(from: &Checkpoint, to: &mut IncomingSnapshot, chunk: usize, most: usize) -> bool {
    let mut sent = 0;
    while let Some((file, offset)) = to.incomplete_files().first().cloned() {
        if sent == most {
            return false;
        }
        let bytes = from.read_chunk(&file, offset, chunk).await.unwrap();
        to.write_chunk(&file, offset, bytes).await.unwrap();
        sent += 1;
    }
    true
}

async fn begin_staging(node: &Node, from: &Checkpoint) -> IncomingSnapshot {
    let manifest = crate::snapshot::Manifest::decode(&from.manifest().encode()).unwrap();
    IncomingSnapshot::begin(&node.runtime, node.path(), manifest).await.unwrap()
}

#[tokio::test]
async fn the_extent_is_counted_once_and_stays_correct() {
    for kind in BOTH {
        let mut node = node_with_data(kind).await;
        let checkpoint = node.snapshot().await;
        assert_eq!(checkpoint.size_counter().total(), None);
        CheckpointReader::open(&node.runtime.offload, checkpoint).await.unwrap().state_size().await.unwrap();
        let writes = vec![put(b"\x80new", &[7; 200]), put(b"\x80new", b"shorter"), put(b"\x80gone", b"soon")];
        node.run(CommandBody::Batch(Batch { writes, ..Batch::default() })).await;
        let writes = vec![Write::Delete { key: Bytes::from_static(b"\x80gone") }];
        node.run(CommandBody::Batch(Batch { writes, ..Batch::default() })).await;
        let mut there = StateSize::default();
        node.all_pairs().await.iter().for_each(|(key, found)| there.insert(key, &found.value));
        assert_eq!(node.snapshot().await.size_counter().total(), Some(there));
    }
}

#[tokio::test]
async fn a_late_checkpoint_does_not_replace_an_installed_snapshot() {
    let (mut leader, mut follower) = (node_with_data(EngineKind::Memory).await, Node::new(EngineKind::Memory).await);
    follower.put(b"\x80gone", b"1").await;
    let mut late = follower.machine().try_create_snapshot_builder(true).await.unwrap();
    let checkpoint = leader.snapshot().await;
    let mut staging = begin_staging(&follower, &checkpoint).await;
    assert!(send_chunks(&checkpoint, &mut staging, 100_000, usize::MAX).await);
    follower.install(staging.finish().await.unwrap()).await.unwrap();
    drop(late.build_snapshot().await.unwrap());
    let newest = follower.machine().get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(newest.meta.last_log_id.unwrap().index, checkpoint.manifest().meta.index());
}

#[tokio::test]
async fn an_interrupted_transfer_resumes_and_installs() {
    for kind in BOTH {
        let (mut leader, mut follower) = (node_with_data(kind).await, Node::new(kind).await);
        follower.put(b"\x80gone", b"1").await;
        let checkpoint = leader.snapshot().await;
        let mut staging = begin_staging(&follower, &checkpoint).await;
        assert!(!send_chunks(&checkpoint, &mut staging, 777, 20).await);
        let left = staging.incomplete_files();
        drop(staging);

        let mut staging = begin_staging(&follower, &checkpoint).await;
        assert_eq!(staging.incomplete_files(), left, "what was received stays");
        assert!(send_chunks(&checkpoint, &mut staging, 100_000, usize::MAX).await);
        follower.install(staging.finish().await.unwrap()).await.unwrap();

        assert_eq!(follower.state().fingerprint(), leader.state().fingerprint());
        assert_eq!(follower.all_pairs().await, leader.all_pairs().await);
        assert_eq!(follower.machine().applied_state().await.unwrap(), leader.machine().applied_state().await.unwrap());
        assert_eq!(follower.state().get(b"\x80gone").await.unwrap(), None);
        let current = follower.machine().get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta, checkpoint.manifest().snapshot_meta());
        assert_eq!(follower.synced.load(Ordering::Relaxed), leader.state().applied());
        // Both nodes continue after a restart.
        follower.log = leader.log.clone();
        for node in [&mut leader, &mut follower] {
            node.put(b"\x80z", b"2").await;
            node.crash().await;
        }
        assert_eq!(follower.state().fingerprint(), leader.state().fingerprint());
        let names = follower.runtime.disk.list(&follower.path().join("state")).await.unwrap();
        assert_eq!(names.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), ["2", "CURRENT"]);
        let staged = follower.runtime.disk.list(&follower.path().join("staging")).await.unwrap();
        assert!(staged.is_empty(), "{staged:?}");
    }
}

#[tokio::test]
async fn a_snapshot_of_the_leader_leaves_a_copy_of_the_replaced_data() {
    use holdfast_base::archive::{ArchivePart, Reader};
    use holdfast_base::records::{codec, plain, schema};
    for kind in BOTH {
        let (mut leader, mut follower) = (node_with_data(kind).await, Node::new(kind).await);
        let created = holdfast_base::runtime::UnixTime(0);
        let init = plain::Init { cluster_id: "c".into(), cluster_name: "n".into(), cluster_keys: Vec::new(), created };
        for node in [&mut leader, &mut follower] {
            node.put(&schema::key(schema::Kind::Init, b""), &codec::encode(&init)).await;
        }
        follower.put(b"\x80only", b"the last copy").await;
        // The second snapshot of the same leader replaces only data of that leader.
        for _ in 0..2 {
            leader.put(b"\x80later", b"1").await;
            let checkpoint = leader.snapshot().await;
            let mut staging = begin_staging(&follower, &checkpoint).await;
            assert!(send_chunks(&checkpoint, &mut staging, 100_000, usize::MAX).await);
            follower.install(staging.finish().await.unwrap()).await.unwrap();
        }
        let mut files = follower.runtime.disk.list(follower.path()).await.unwrap();
        files.retain(|file| file.name.starts_with("replaced"));
        assert_eq!(files.len(), 1);
        let (mut reader, saved) = (Reader::default(), follower.path().join(&files[0].name));
        let parts = reader.push(&follower.runtime.disk.read(&saved).await.unwrap()).unwrap();
        reader.finish().unwrap();
        assert!(
            parts.iter().any(|part| matches!(part, ArchivePart::State(state) if state.ends_with(b"the last copy")))
        );
    }
}

async fn begin_staging_on(disk: &TestDisk, from: &Checkpoint) -> IncomingSnapshot {
    IncomingSnapshot::begin(&disk.start_process(), Path::new("/data"), from.manifest().clone()).await.unwrap()
}

#[tokio::test]
async fn files_of_an_earlier_transfer_survive_a_power_cut_under_their_new_names() {
    let (mut leader, disk) = (node_with_data(EngineKind::Rocks).await, TestDisk::new(1));
    let earlier = leader.snapshot().await;
    assert!(send_chunks(&earlier, &mut begin_staging_on(&disk, &earlier).await, 100_000, usize::MAX).await);
    leader.put(b"\x80later", b"1").await;
    let later = leader.snapshot().await;
    let left = begin_staging_on(&disk, &later).await.incomplete_files();
    assert!(left.len() < later.manifest().files.len(), "no file was reused: {left:?}");

    // The new names reach the disk, and no other write without a sync does.
    for path in disk.memory.paths().iter().filter(|path| disk.memory.bytes(path).is_some()) {
        for directory in path.ancestors().skip(1) {
            disk.memory.disk().sync_dir(directory).await.unwrap();
        }
    }
    disk.memory.power_cut(&mut |_| 0);
    let mut staging = begin_staging_on(&disk, &later).await;
    assert_eq!(staging.incomplete_files(), left);
    assert!(send_chunks(&later, &mut staging, 100_000, usize::MAX).await);
    staging.finish().await.unwrap();
}

#[tokio::test]
async fn a_file_whose_sync_failed_is_sent_again() {
    let (mut leader, disk) = (node_with_data(EngineKind::Rocks).await, TestDisk::new(1));
    let checkpoint = leader.snapshot().await;
    let mut staging = begin_staging_on(&disk, &checkpoint).await;
    let first = staging.incomplete_files()[0].clone();
    assert!(send_chunks(&checkpoint, &mut staging, 100_000, usize::MAX).await);
    disk.faults().sync = Some(std::io::ErrorKind::Other);
    assert!(matches!(staging.finish().await, Err(StagingError::Io { .. })));

    disk.faults().sync = None;
    let mut staging = begin_staging_on(&disk, &checkpoint).await;
    assert_eq!(staging.incomplete_files(), [first]);
    assert!(send_chunks(&checkpoint, &mut staging, 100_000, usize::MAX).await);
    staging.finish().await.unwrap();
}

#[tokio::test]
async fn a_damaged_chunk_is_found_and_sent_again() {
    for kind in BOTH {
        let (mut leader, mut follower) = (node_with_data(kind).await, Node::new(kind).await);
        let checkpoint = leader.snapshot().await;
        let mut staging = begin_staging(&follower, &checkpoint).await;
        let (file, offset) = staging.incomplete_files()[0].clone();
        let mut bytes = checkpoint.read_chunk(&file, offset, 10).await.unwrap().to_vec();
        bytes[3] ^= 1;
        staging.write_chunk(&file, offset, bytes.into()).await.unwrap();
        send_chunks(&checkpoint, &mut staging, usize::MAX, usize::MAX).await;
        match staging.finish().await {
            Err(StagingError::Damaged { file: named }) => assert_eq!(named, file),
            other => panic!("{other:?}"),
        }
        checkpoint.verify().await.unwrap();
        let mut staging = begin_staging(&follower, &checkpoint).await;
        assert_eq!(staging.incomplete_files(), [(file, 0)]);
        send_chunks(&checkpoint, &mut staging, usize::MAX, usize::MAX).await;
        follower.install(staging.finish().await.unwrap()).await.unwrap();
        assert_eq!(follower.state().fingerprint(), leader.state().fingerprint());
    }
}

#[tokio::test]
async fn chunks_that_do_not_fit_are_refused() {
    let (mut leader, follower) = (node_with_data(EngineKind::Memory).await, Node::new(EngineKind::Memory).await);
    let checkpoint = leader.snapshot().await;
    let mut staging = begin_staging(&follower, &checkpoint).await;
    let len = checkpoint.manifest().total_bytes();
    for (file, offset, bytes) in [
        ("other", 0, vec![1]),
        ("../image", 0, vec![1]),
        ("image", 5, vec![1]),
        ("image", 0, vec![0; len as usize + 1]),
    ] {
        assert!(staging.write_chunk(file, offset, bytes.into()).await.is_err(), "{file} {offset}");
    }
    assert!(matches!(staging.finish().await, Err(StagingError::Incomplete { .. })));
    assert!(checkpoint.read_chunk("other", 0, 1).await.is_err());
    assert!(checkpoint.read_chunk("image", len + 1, 1).await.is_err());
    assert!(checkpoint.read_chunk("image", len, 1).await.unwrap().is_empty());
}

#[tokio::test]
async fn another_engines_snapshot_is_refused() {
    let (mut leader, mut follower) = (node_with_data(EngineKind::Memory).await, Node::new(EngineKind::Rocks).await);
    let error = follower.install(leader.snapshot().await).await.unwrap_err().to_string();
    assert!(error.contains("engine memory") && error.contains("rocksdb"), "{error}");
}

#[tokio::test]
async fn an_installation_that_was_cut_short_is_completed_from_the_checkpoint() {
    for kind in BOTH {
        let (mut leader, mut follower) = (node_with_data(kind).await, Node::new(kind).await);
        let checkpoint = leader.snapshot().await;
        let mut staging = begin_staging(&follower, &checkpoint).await;
        send_chunks(&checkpoint, &mut staging, usize::MAX, usize::MAX).await;
        let current = follower.runtime.disk.read(&follower.path().join("state/CURRENT")).await.unwrap();
        follower.install(staging.finish().await.unwrap()).await.unwrap();
        follower.close();
        // The state that a power cut leaves before `CURRENT` is switched: the old generation still exists, and is
        // empty.
        let old = Node::new(kind).await;
        let (disk, from, to) = (&follower.runtime.disk, old.path().join("state/1"), follower.path().join("state/1"));
        disk.remove_all(&to).await.unwrap();
        let mut old = old;
        old.close();
        disk.rename(&from, &to).await.unwrap();
        disk.replace(&follower.path().join("state/CURRENT"), current).await.unwrap();

        follower.open().await.unwrap();
        assert_eq!(follower.state().applied(), 0);
        let own = follower.machine().get_current_snapshot().await.unwrap().unwrap();
        follower.install(own.snapshot).await.unwrap();
        assert_eq!(follower.state().fingerprint(), leader.state().fingerprint());
        follower.close();
        follower.open().await.unwrap();
        assert_eq!(follower.state().fingerprint(), leader.state().fingerprint());
        assert!(follower.machine().get_current_snapshot().await.unwrap().is_some());
    }
}

#[tokio::test]
async fn only_the_newest_checkpoint_and_those_being_sent_are_kept() {
    for kind in BOTH {
        let mut node = node_with_data(kind).await;
        let names = async |node: &Node| {
            let names = node.runtime.disk.list(&node.path().join("snapshots")).await.unwrap();
            names.into_iter().map(|entry| entry.name).collect::<Vec<_>>()
        };
        let sent = node.snapshot().await;
        node.put(b"\x80x", b"1").await;
        assert!(node.state().bytes_since_checkpoint() > 0);
        drop(node.snapshot().await);
        assert_eq!(node.state().bytes_since_checkpoint(), 0);
        assert_eq!(names(&node).await, ["151", "152"]);
        let file = &sent.manifest().files[0];
        assert!(!sent.read_chunk(&file.name, 0, 10).await.unwrap().is_empty());
        drop(sent);
        node.put(b"\x80x", b"2").await;
        drop(node.snapshot().await);
        assert_eq!(names(&node).await, ["153"]);
        // A second checkpoint of the same state costs nothing, and a restart finds it.
        drop(node.snapshot().await);
        node.crash().await;
        let found = node.machine().get_current_snapshot().await.unwrap().unwrap();
        assert_eq!((found.meta.last_log_id.unwrap().index, names(&node).await.len()), (153, 1));
        assert_eq!(node.state().bytes_since_checkpoint(), 0);
    }
}

#[tokio::test]
async fn a_damaged_manifest_only_removes_the_checkpoint() {
    let mut node = node_with_data(EngineKind::Rocks).await;
    node.snapshot().await;
    node.close();
    let path = node.path().join("snapshots/151/manifest");
    let file = node.runtime.disk.open(&path, FileOptions::WRITE).await.unwrap();
    file.set_len(9).await.unwrap();
    node.open().await.unwrap();
    assert!(node.machine().get_current_snapshot().await.unwrap().is_none());
    assert_eq!(node.state().applied(), 151);
}

#[tokio::test]
async fn readers_of_a_replaced_generation_can_finish() {
    for kind in BOTH {
        let (mut leader, mut follower) = (node_with_data(kind).await, Node::new(kind).await);
        follower.put(b"\x80old", b"1").await;
        let everything: Arc<AtomicBool> = Arc::default();
        let heard = Arc::clone(&everything);
        follower.state().on_change(Arc::new(move |key| heard.store(key.is_none(), Ordering::Relaxed)));
        let reader = follower.state().shared.engine();
        follower.install(leader.snapshot().await).await.unwrap();
        assert!(everything.load(Ordering::Relaxed));
        assert!(reader.get(b"\x80old").unwrap().is_some());
        drop(reader);
        leader.put(b"\x80y", b"1").await;
        follower.install(leader.snapshot().await).await.unwrap();
        let names = follower.runtime.disk.list(&follower.path().join("state")).await.unwrap();
        assert_eq!(names.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), ["3", "CURRENT"]);
    }
}

/// A checkpoint waits for a flush that is still running in the background, even if nothing was written since.
#[tokio::test]
async fn a_checkpoint_waits_for_a_flush_in_the_background() {
    let mut node = Node::new(EngineKind::Rocks).await;
    node.options = Options { background_flush: true, flush_bytes: 512 * 1024, ..node.options.clone() };
    node.crash().await;
    for round in 0..6u8 {
        let writes = (0..8).map(|name| put(&[0x80, round, name], &[round; 100_000])).collect();
        let command = Command::encode(&CommandBody::Batch(Batch { writes, ..Batch::default() }));
        let entry = Entry { log_id: log_id(node.log.len() as u64), payload: EntryPayload::Normal(command) };
        node.log.push(entry.clone());
        let stream = futures_util::stream::iter([Ok((entry, None))]);
        RaftStateMachine::apply(node.machine(), stream).await.unwrap();
        let meta = node.snapshot().await.manifest().meta.clone();
        assert_eq!((meta.index(), meta.hashes), (node.state().applied(), node.state().fingerprint().hashes));
    }
    let before = node.state().fingerprint();
    node.crash().await;
    assert_eq!(node.state().fingerprint(), before);
}

#[tokio::test]
async fn a_checkpoint_is_written_in_pages_of_bounded_size() {
    let mut node = Node::new(EngineKind::Memory).await;
    for number in 0..5 {
        node.put(&[0x80, number], &vec![number; 600_000]).await;
    }
    let checkpoint = node.snapshot().await;
    let contents = CheckpointReader::open(&node.runtime.offload, checkpoint).await.unwrap();
    let (mut next, mut pages) = (Some(Vec::new()), Vec::new());
    while let Some(from) = next {
        let page;
        (page, next) = contents.write_page(from, vec![9], |page, _, value| page.extend(value)).await.unwrap();
        pages.push(page.chunks(600_000).map(|value| value[0]).collect::<Vec<_>>());
    }
    assert_eq!(pages, [vec![0, 1], vec![2, 3], vec![4]]);
}
