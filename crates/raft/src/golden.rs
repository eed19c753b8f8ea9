//! Compares the bytes of everything that this build stores on disk or sends between nodes with `golden.txt`, which
//! has a name and hex digits on each line. Postcard data does not describe its own layout, and openraft promises no
//! format for its types. Without this test an update that changes the bytes would go unnoticed until a node misreads
//! an old log. Never change a line: add a new format beside the old one instead.

use std::fmt::Write as _;

use bytes::Bytes;
use openraft::{EntryPayload, Membership};

use crate::command::{ApplyResult, Batch, Command, CommandBody, KeyCheck, Outcome, RangeCheck, Write};
use crate::sites::{
    DrState, FollowProgress, FollowSteps, HashedPosition, InstallCopy, Mode, ModeChange, ModeTransition, Position,
    ReplicatedStep, SiteWrites, SourceRange,
};
use crate::snapshot::{FileEntry, Manifest};
use crate::staged::StagedFile;
use crate::state::{EngineKind, Hashes, StateMeta};
use crate::types::{Entry, LogId, Member, SnapshotMeta, StoredMembership, Vote};
use holdfast_base::runtime::UnixTime;

const GOLDEN: &str = include_str!("golden.txt");

pub(crate) fn assert_golden(found: &[(&str, Vec<u8>)]) {
    let mut wrong = String::new();
    for (name, bytes) in found {
        let line = format!("{name} {}", hex::encode(bytes));
        if !GOLDEN.lines().any(|known| known == line) {
            let _ = writeln!(wrong, "{line}");
        }
    }
    assert!(wrong.is_empty(), "these are not the bytes of golden.txt:\n{wrong}");
}

pub(crate) fn to_postcard(value: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("it encodes")
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    openraft::LogId { leader_id: term.into(), index }
}

pub(crate) fn vote(term: u64, node: u64, committed: bool) -> Vote {
    openraft::Vote { leader_id: openraft::impls::leader_id_std::LeaderId { term, voted_for: node }, committed }
}

/// Returns a membership in the middle of a change from two voters to two others, with a learner.
pub(crate) fn membership() -> Membership<u64, Member> {
    let member = |label: &str| Member { label: label.into(), address: "h:8201".into(), public_key: [7; 32] };
    let nodes = [(1, member("a")), (300, member("b")), (u64::MAX, member("c"))];
    Membership::new(vec![[1, 300].into(), [300].into()], std::collections::BTreeMap::from(nodes)).expect("a membership")
}

pub(crate) fn entries() -> Vec<Entry> {
    let command = Command::encode(&CommandBody::Noop);
    vec![
        Entry { log_id: log_id(2, 600), payload: EntryPayload::Blank },
        Entry { log_id: log_id(2, 601), payload: EntryPayload::Normal(command) },
        Entry { log_id: log_id(2, 602), payload: EntryPayload::Membership(membership()) },
    ]
}

fn batch() -> Batch {
    let key = Bytes::from_static(b"\x80key");
    Batch {
        epoch: 1,
        term: Some(300),
        checks: vec![KeyCheck { key: key.clone(), revision: 600 }],
        ranges: vec![RangeCheck {
            from: key.clone(),
            to: Bytes::from_static(b"\x81"),
            limit: 9,
            count: 2,
            revision: 7,
        }],
        writes: vec![Write::Put { key: key.clone(), value: Bytes::from_static(b"value") }, Write::Delete { key }],
        sealed: vec![(1, 2)],
    }
}

#[test]
fn commands_and_their_answers() {
    let prefix = Bytes::from_static(b"\x80p");
    let signature = Bytes::from_static(&[9; 64]);
    let command = |body: CommandBody| Command::encode(&body).0.to_vec();
    assert_golden(&[
        ("command-batch", command(CommandBody::Batch(batch()))),
        ("command-group", command(CommandBody::Group(vec![batch(), Batch::default()]))),
        ("command-delete-prefix", command(CommandBody::DeletePrefix { epoch: 1, prefix, limit: 500 })),
        ("command-seal", command(CommandBody::Seal { epoch: 1, id: [3; 16] })),
        ("command-unseal", command(CommandBody::Unseal { epoch: 1, id: [3; 16], signature })),
        ("command-cluster-version", command(CommandBody::ClusterVersion { epoch: 1, version: 2 })),
        (
            "command-restore",
            command(CommandBody::Restore { epoch: 1, file: StagedFile { hash: [6; 32], len: 70_000 }, foreign: true }),
        ),
        ("command-noop", command(CommandBody::Noop)),
        ("applied", to_postcard(&ApplyResult { index: 600, outcome: Outcome::Done { more: true } })),
    ]);
}

#[test]
fn commands_and_record_of_replication() {
    let command = |body: CommandBody| Command::encode(&body).0.to_vec();
    let (at, content) = (Position { reign: 2, term: 3, index: 600 }, Hashes::default().content);
    let writes = vec![Write::Delete { key: Bytes::from_static(b"\x0aa") }];
    let (site, now) = (SiteWrites { before: content, writes: writes.clone() }, UnixTime(7));
    let steps = vec![
        ReplicatedStep::Write { writes: writes.clone(), sealed: vec![(1, 2)] },
        ReplicatedStep::DeletePrefix { prefix: Bytes::from_static(b"\x80p"), limit: 500 },
    ];
    let follow = FollowSteps {
        epoch: 1,
        turn: 5,
        from: Some(at),
        upto: at,
        steps,
        content: Some(content),
        is_final: true,
        current_at: Some(now),
        site: Some(site.clone()),
    };
    let adopt =
        InstallCopy { epoch: 1, turn: 5, file: StagedFile { hash: [6; 32], len: 9 }, at, current_at: now, site };
    let changes = [
        ModeTransition::Enable { set: "s".into() },
        ModeTransition::Promote { reign: 2 },
        ModeTransition::Demote { reign: 2 },
        ModeTransition::Join { set: "s".into(), reign: 2, has_same_root: true },
        ModeTransition::Disable,
    ];
    let mark = HashedPosition { position: at, content };
    let standing = DrState {
        mode: Mode::Secondary,
        set: "s".into(),
        reign: 2,
        turn: 5,
        source: Some(SourceRange { start: mark, fork: Some(at), end: Some(mark) }),
        has_copy: true,
        followed: Some(FollowProgress { position: at, is_final: true, diverged: false, current_at: Some(now) }),
    };
    assert_golden(&[
        (
            "command-turn",
            command(CommandBody::Turn(Box::new(ModeChange {
                epoch: 1,
                turn: 5,
                change: ModeTransition::Disable,
                writes,
            }))),
        ),
        ("turn-changes", to_postcard(&changes)),
        ("command-follow", command(CommandBody::Follow(Box::new(follow)))),
        ("command-adopt", command(CommandBody::Adopt(Box::new(adopt)))),
        ("standing", holdfast_base::records::codec::encode(&standing).to_vec()),
    ]);
}

#[test]
fn state_and_snapshots() {
    let meta = StateMeta {
        applied: Some(log_id(2, 602)),
        membership: StoredMembership::new(Some(log_id(1, 5)), membership()),
        epoch: 1,
        hashes: Hashes::default(),
        log_bytes: 70_000,
    };
    let file = FileEntry { name: "000012.sst".into(), len: 70_000, hash: [5; 32] };
    let manifest = Manifest { engine: EngineKind::Rocks, meta: meta.clone(), files: vec![file] };
    let snapshot = SnapshotMeta { last_log_id: meta.applied, last_membership: meta.membership.clone() };
    assert_golden(&[
        ("state-meta", meta.encode()),
        ("snapshot-manifest", manifest.encode().to_vec()),
        ("snapshot-meta", to_postcard(&snapshot)),
    ]);
}
