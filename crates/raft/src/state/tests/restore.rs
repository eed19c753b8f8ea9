//! Tests restores: an entry replaces the state.

use super::*;
use crate::staged::{IncomingFile, StagedFile};
use holdfast_base::archive::pairs;
use holdfast_base::limits::Limits;
use holdfast_base::records::schema::{self, Kind};

/// Makes the node find the files of restores in the directory where the test has written them.
pub(super) fn install_fetcher(node: &mut Node) {
    let (directory, disk) = (node.path().to_path_buf(), node.runtime.disk.clone());
    node.machine().set_fetcher(Arc::new(move |file: StagedFile| {
        let (path, disk) = (file.path(&directory), disk.clone());
        Box::pin(async move { disk.open(&path, holdfast_base::runtime::disk::FileOptions::READ).await })
    }));
}

pub(super) async fn stage_file(node: &Node, found: &[(&[u8], &[u8])]) -> StagedFile {
    let mut state = Vec::new();
    found.iter().for_each(|(key, value)| pairs::append_record(&mut state, key, value));
    let mut incoming = IncomingFile::begin(&node.runtime.disk, node.path(), 1, 0).await.unwrap();
    incoming.write(&state).await.unwrap();
    incoming.finish().await.unwrap()
}

/// Applies the entries in one stream, as openraft does.
pub(super) async fn apply_as_stream(node: &mut Node, bodies: &[CommandBody]) -> std::io::Result<()> {
    let first = node.log.len() as u64;
    let payloads = bodies.iter().map(|body| EntryPayload::Normal(Command::encode(body)));
    let entries: Vec<Entry> =
        payloads.zip(first..).map(|(payload, index)| Entry { log_id: log_id(index), payload }).collect();
    node.log.extend(entries.iter().cloned());
    let entries = futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
    RaftStateMachine::apply(node.machine(), entries).await
}

#[tokio::test]
async fn a_restore_replaces_everything_but_the_clusters_own_records() {
    let (init, seal) = (schema::key(Kind::Init, b""), schema::key(Kind::SealConfig, b""));
    for (kind, foreign) in [(BOTH[0], false), (BOTH[1], false), (BOTH[1], true)] {
        let mut node = Node::new(kind).await;
        install_fetcher(&mut node);
        node.apply(vec![membership(7)]).await;
        for (key, value) in [(&init[..], b"own"), (&seal[..], b"own"), (&b"\x80gone"[..], b"xyz")] {
            node.put(key, value).await;
        }
        let file =
            stage_file(&node, &[(&init, b"its"), (&seal, b"its"), (b"\x80a", b"1"), (b"\x80b", &[2; 3000])]).await;
        let write = |epoch| {
            let writes = vec![put(b"\x80late", b"1")];
            CommandBody::Batch(Batch { epoch, writes, ..Batch::default() })
        };
        // A command that was proposed before the restore, but applied after it, is a conflict.
        let bodies = [
            write(0),
            CommandBody::Restore { epoch: 0, file, foreign },
            write(0),
            CommandBody::Restore { epoch: 0, file, foreign },
        ];
        apply_as_stream(&mut node, &bodies).await.unwrap();
        let index = node.log.len() as u64 - 3;
        let (before, fingerprint) = (node.all_pairs().await, node.state().fingerprint());
        let found: Vec<(&[u8], &[u8])> = before.iter().map(|(key, found)| (&key[..], &found.value[..])).collect();
        let seal_value: &[u8] = if foreign { b"its" } else { b"own" };
        let expected: [(&[u8], &[u8]); 4] =
            [(&init, b"own"), (&seal, seal_value), (b"\x80a", b"1"), (b"\x80b", &[2; 3000])];
        assert_eq!(found, expected);
        assert!(before.iter().all(|(_, found)| found.revision == index));
        assert_eq!((fingerprint.applied, fingerprint.epoch), (node.log.len() as u64 - 1, 1));
        assert_eq!(node.machine().applied_state().await.unwrap().1.membership().voter_ids().collect::<Vec<_>>(), [7]);
        let current = node.machine().get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id, Some(log_id(index)), "a node without the entry gets its result");
        apply_as_stream(&mut node, &[write(1)]).await.unwrap();
        assert!(node.state().get(b"\x80late").await.unwrap().is_some());
        node.crash().await;
        assert!(node.state().get(b"\x80late").await.unwrap().is_some());
        assert_eq!(node.all_pairs().await.len(), before.len() + 1);
    }
}

#[tokio::test]
async fn an_interrupted_restore_is_repeated() {
    for kind in BOTH {
        let mut node = Node::new(kind).await;
        install_fetcher(&mut node);
        node.put(b"\x80old", b"1").await;
        node.machine().flush().await.unwrap();
        let file = stage_file(&node, &[(b"\x80a", b"1")]).await;
        node.log_fails.store(true, Ordering::Relaxed);
        let restore = CommandBody::Restore { epoch: 0, file, foreign: false };
        assert!(apply_as_stream(&mut node, &[restore]).await.is_err());
        assert!(node.state().fault().is_some());
        node.log_fails.store(false, Ordering::Relaxed);
        node.close();
        node.open().await.unwrap();
        assert!(node.state().get(b"\x80old").await.unwrap().is_some(), "the old state is valid until the switch");
        install_fetcher(&mut node);
        let entry = node.log.last().cloned().unwrap();
        let entries = futures_util::stream::iter([Ok((entry, None))]);
        RaftStateMachine::apply(node.machine(), entries).await.unwrap();
        assert_eq!(node.all_pairs().await.len(), 1);
    }
}

/// The node that sent an archive removes its own copy when it gets no success message, although the entry may be
/// applied at that moment.
#[tokio::test]
async fn a_file_that_is_removed_during_a_restore_is_still_read_completely() {
    let mut node = Node::new(BOTH[0]).await;
    let file = stage_file(&node, &[(b"\x80a", b"1")]).await;
    let (path, disk) = (file.path(node.path()), node.runtime.disk.clone());
    node.machine().set_fetcher(Arc::new(move |_| {
        let (path, disk) = (path.clone(), disk.clone());
        Box::pin(async move {
            let opened = disk.open(&path, holdfast_base::runtime::disk::FileOptions::READ).await?;
            disk.remove(&path).await.map(|()| opened)
        })
    }));
    apply_as_stream(&mut node, &[CommandBody::Restore { epoch: 0, file, foreign: false }]).await.unwrap();
    assert!(node.all_pairs().await.iter().any(|(key, _)| &key[..] == b"\x80a"));
}

/// The limits bound the memory of a restore, and each needless flush makes another file.
#[tokio::test]
async fn a_restore_flushes_whenever_it_reaches_its_limits() {
    // Each read of the file completes one pair of this size.
    const PAIR: usize = 1_000_000;
    static LIMITS: Limits =
        Limits { restore_commit_bytes: PAIR, restore_flush_bytes: 3 * PAIR as u64, ..Limits::PRODUCTION };
    let mut node = Node::new(EngineKind::Rocks).await;
    node.runtime.limits = &LIMITS;
    node.crash().await;
    install_fetcher(&mut node);
    let (keys, value): (Vec<[u8; 2]>, _) = ((0..7).map(|number| [0x80, number]).collect(), vec![1_u8; PAIR - 2]);
    let found: Vec<(&[u8], &[u8])> = keys.iter().map(|key| (&key[..], &value[..])).collect();
    let file = stage_file(&node, &found).await;
    apply_as_stream(&mut node, &[CommandBody::Restore { epoch: 0, file, foreign: false }]).await.unwrap();
    let checkpoint = node.snapshot().await;
    let pairs_in_files = checkpoint.manifest().files.iter().map(|file| file.len / PAIR as u64);
    let mut flushes: Vec<u64> = pairs_in_files.filter(|pairs| *pairs > 0).collect();
    flushes.sort_unstable();
    assert_eq!(flushes, [1, 3, 3]);
}
