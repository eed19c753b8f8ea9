//! Compares the bytes that nodes send each other with known ones; see `crates/raft/src/golden.rs`.

use bytes::Bytes;
use ed25519_dalek::SigningKey;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};

use super::ConnectionPurpose;
use super::admission::{ConditionsReport, Hello, HelloReply, Introduction, PROTOCOL, encode};
use super::snapshot::{BeginReply, BeginRequest, ChunkRequest, FinishRequest, MissingRange};
use crate::address_book::StartInfo;
use crate::conditions::{Conditions, NodeCondition};
use crate::golden::{assert_golden, entries, log_id, membership, to_postcard, vote};
use crate::grant::Grant;
use crate::transport::wire::{AppendReply, Ballot};
use crate::types::{SnapshotMeta, StoredMembership, TypeConfig};

#[test]
fn messages_of_openraft() {
    let append = AppendEntriesRequest::<TypeConfig> {
        vote: vote(2, u64::MAX, true),
        prev_log_id: Some(log_id(1, 599)),
        entries: entries(),
        leader_commit: Some(log_id(2, 600)),
    };
    let heartbeat = AppendEntriesRequest::<TypeConfig> { prev_log_id: None, entries: Vec::new(), ..append.clone() };
    let answer = |answer: AppendReply| to_postcard(&answer);
    let ask = Ballot { vote: vote(3, 1, false), last_log_id: Some(log_id(2, 600)), overrides_lease: true };
    let transferred: TransferLeaderResponse<TypeConfig> = Ok(());
    assert_golden(&[
        ("append", to_postcard(&append)),
        ("heartbeat", to_postcard(&heartbeat)),
        ("append-success", answer(AppendReply::Success)),
        ("append-partial", answer(AppendReply::PartialSuccess(Some(log_id(2, 601))))),
        ("append-conflict", answer(AppendReply::Conflict)),
        ("append-higher-vote", answer(AppendReply::HigherVote(vote(9, 3, true)))),
        ("vote", to_postcard(&ask)),
        ("vote-answer", to_postcard(&VoteResponse::<TypeConfig>::new(vote(3, 1, false), Some(log_id(2, 600)), true))),
        ("transfer", to_postcard(&TransferLeaderRequest::<TypeConfig>::new(vote(3, 1, true), 2, Some(log_id(2, 600))))),
        ("transfer-answer", to_postcard(&transferred)),
        ("snapshot-answer", to_postcard(&SnapshotResponse::<TypeConfig>::new(vote(3, 1, true)))),
    ]);
}

#[test]
fn messages_of_snapshots() {
    let (vote, transfer) = (vote(3, 1, true), [4; 16]);
    let last_membership = StoredMembership::new(Some(log_id(1, 5)), membership());
    let meta = SnapshotMeta { last_log_id: Some(log_id(2, 600)), last_membership };
    let gap = MissingRange { file: "000012.sst".into(), from: 300, to: 70_000 };
    let bytes = Bytes::from_static(b"bytes");
    assert_golden(&[
        ("snapshot-begin", to_postcard(&BeginRequest { vote, manifest: Bytes::from_static(b"manifest") })),
        ("snapshot-missing", to_postcard(&BeginReply::Missing(vec![gap]))),
        ("snapshot-higher-vote", to_postcard(&BeginReply::HigherVote(vote))),
        ("snapshot-chunk", to_postcard(&ChunkRequest { transfer, file: "000012.sst".into(), offset: 300, bytes })),
        ("snapshot-finish", to_postcard(&FinishRequest { transfer, vote, meta })),
    ]);
}

#[test]
fn hellos() {
    let unfit = Conditions::of([NodeCondition::Sealed, NodeCondition::Faulted]);
    let introduction = Introduction {
        incarnation: 300,
        start: StartInfo { counter: 2, nonce: 400, term: 3 },
        last_log: Some(log_id(2, 600)),
        report: ConditionsReport { counter: 2, sequence: 1, unfit },
        card: None,
        book: Vec::new(),
    };
    let hello = Hello {
        protocol: PROTOCOL,
        purpose: ConnectionPurpose::Join,
        label: "a".into(),
        introduction: introduction.clone(),
    };
    assert_golden(&[
        ("hello", encode(&hello)),
        ("hello-admitted", encode(&HelloReply::Admitted(Box::new(introduction)))),
        ("hello-retry", encode(&HelloReply::Retry("r".into()))),
        ("hello-refused", encode(&HelloReply::Refused("r".into()))),
        ("hello-log-lost", encode(&HelloReply::LogLost("r".into()))),
        ("grant", encode(&Grant::sign(&SigningKey::from_bytes(&[1; 32]), "c", 300, [2; 32], "a"))),
    ]);
}
