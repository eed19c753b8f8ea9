//! Tests replication without a network: random commands on one state machine, and its steps on another.

use super::restore::{apply_as_stream, install_fetcher, stage_file};
use super::*;
use crate::command::KeyCheck;
use crate::log_steps::StepBatch;
use crate::sites::{
    FollowSteps, InstallCopy, Mode, ModeChange, ModeTransition, Position, REFUSAL, ReplicatedStep, SiteWrites,
};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::{Entropy, UnixTime};

impl Node {
    async fn change_mode(&mut self, change: ModeTransition) -> Outcome {
        let site = self.state().site();
        let turn = ModeChange { epoch: site.epoch, turn: site.standing.turn, change, writes: Vec::new() };
        self.run(CommandBody::Turn(Box::new(turn))).await
    }

    /// Returns the command that brings this secondary at most `entries` further in the log of `primary`.
    fn next_steps_from(&self, primary: &Node, entries: u64) -> FollowSteps {
        let (site, theirs) = (self.state().site(), primary.state().site());
        let (start, head) = (theirs.standing.source.unwrap().start.position, theirs.head().unwrap());
        let after = site.standing.position().unwrap_or(start);
        let upto = head.position.index.min(after.index + entries);
        let voids = primary.state().no_op_indexes(after.index, upto).unwrap();
        let StepBatch { steps, upto, .. } =
            StepBatch::from_entries(after, &primary.log[after.index as usize + 1..=upto as usize], &voids);
        FollowSteps {
            epoch: site.epoch,
            turn: site.standing.turn,
            from: site.standing.position(),
            upto,
            steps,
            content: (upto == head.position).then_some(head.content),
            is_final: false,
            current_at: None,
            site: None,
        }
    }

    async fn follow(&mut self, follow: &FollowSteps) -> Outcome {
        self.run(CommandBody::Follow(Box::new(follow.clone()))).await
    }

    async fn shared_records(&self) -> Vec<(Bytes, Bytes)> {
        let all = self.all_pairs().await.into_iter();
        all.filter(|(key, _)| !schema::is_site_local(key)).map(|(key, found)| (key, found.value)).collect()
    }

    fn is_diverged(&self) -> bool {
        self.state().site().standing.followed.is_some_and(|followed| followed.diverged)
    }
}

/// Returns a primary and its secondary. They have different records of their own, and different log indexes.
async fn start_sites(kind: EngineKind) -> (Node, Node) {
    let (mut primary, mut secondary) = (Node::new(kind).await, Node::new(kind).await);
    primary.put(&schema::key(Kind::Init, b""), b"a").await;
    assert_eq!(primary.change_mode(ModeTransition::Enable { set: "set".into() }).await, DONE);
    secondary.put(&schema::key(Kind::Init, b""), b"b").await;
    secondary.put(&schema::key(Kind::ClusterSecret, schema::CLUSTER_KEY), b"b").await;
    // Both have no shared records yet, so a former primary of the set needs no copy.
    for change in [ModeTransition::Enable { set: "set".into() }, ModeTransition::Demote { reign: 1 }, join(true)] {
        assert_eq!(secondary.change_mode(change).await, DONE);
    }
    (primary, secondary)
}

fn join(has_same_root: bool) -> ModeTransition {
    ModeTransition::Join { set: "set".into(), reign: 1, has_same_root }
}

fn any_key(entropy: &Entropy) -> Bytes {
    let rest = [b'a' + entropy.random_below(3) as u8, entropy.random_below(4) as u8];
    match entropy.random_below(12) {
        0 => schema::key(Kind::SealConfig, b""),
        1 => schema::key(Kind::ClusterSecret, schema::COOKIE_KEY),
        2 => schema::key(Kind::ClusterSecret, schema::TOKEN_SALT),
        3 => schema::key(Kind::Setting, schema::AUTOPILOT.as_bytes()),
        4 => schema::key(Kind::Pending, &[schema::REMOVALS, &rest].concat()),
        5 => schema::key(Kind::Pending, &rest),
        _ => schema::key(Kind::Data, &rest),
    }
}

/// Returns a command, which may mix both kinds of records, and may be a conflict.
fn any_command(entropy: &Entropy) -> CommandBody {
    if entropy.random_below(8) == 0 {
        let prefix = schema::key(Kind::Data, &[b'a' + entropy.random_below(3) as u8]);
        return CommandBody::DeletePrefix {
            epoch: entropy.random_below(5) / 4,
            prefix,
            limit: 1 + entropy.random_below(3) as u32,
        };
    }
    match entropy.random_below(3) {
        0 => CommandBody::Group((0..2 + entropy.random_below(3)).map(|_| any_batch(entropy)).collect()),
        _ => CommandBody::Batch(any_batch(entropy)),
    }
}

fn any_batch(entropy: &Entropy) -> Batch {
    let write = |_| match entropy.random_below(4) {
        0 => Write::Delete { key: any_key(entropy) },
        _ => put(&any_key(entropy), &entropy.bytes::<3>()),
    };
    Batch {
        checks: (0..entropy.random_below(2)).map(|_| KeyCheck { key: any_key(entropy), revision: 0 }).collect(),
        writes: (0..=entropy.random_below(3)).map(write).collect(),
        sealed: (0..entropy.random_below(2)).map(|_| (1 + entropy.random_below(2) as u32, 2)).collect(),
        ..Batch::default()
    }
}

/// Returns whether the secondary has the primary's shared records whenever it has reached the head. It gets each
/// command twice, runs commands of its own, and loses power now and then.
async fn secondary_matches_primary(kind: EngineKind, seed: u64) -> bool {
    let (entropy, (mut primary, mut secondary)) = (Entropy::seeded_u64(seed), start_sites(kind).await);
    for round in 0..40 {
        let commands =
            (0..=entropy.random_below(5)).map(|_| EntryPayload::Normal(Command::encode(&any_command(&entropy))));
        primary.apply(commands.collect()).await;
        while secondary.state().site().standing.position() != primary.state().site().head().map(|head| head.position) {
            let follow = secondary.next_steps_from(&primary, 1 + entropy.random_below(4));
            if secondary.follow(&follow).await != DONE {
                return false;
            }
            secondary.follow(&follow).await;
            secondary.run(any_command(&entropy)).await;
        }
        if round % 16 == 15 {
            secondary.machine().flush().await.unwrap();
            secondary.crash().await;
        }
        let is_equal = secondary.shared_records().await == primary.shared_records().await;
        assert_eq!(secondary.state().site().content == primary.state().site().content, is_equal, "seed {seed}");
        if !is_equal || secondary.is_diverged() {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn steps_give_the_secondary_the_primarys_content() {
    for seed in 0..12 {
        assert!(secondary_matches_primary(BOTH[usize::from(seed > 0)], seed).await, "seed {seed}");
    }
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn the_planted_bugs_of_steps_are_seen() {
    use holdfast_base::runtime::failpoint::activate_in_thread;
    let plants: [fn(); 5] = [
        || activate_in_thread("ships-void-batches"),
        || activate_in_thread("ships-void-entries"),
        || activate_in_thread("follow-twice"),
        || activate_in_thread("sends-site-keys"),
        || activate_in_thread("secondary-runs-jobs"),
    ];
    for (number, plant) in plants.iter().enumerate() {
        plant();
        assert!(!secondary_matches_primary(EngineKind::Memory, 1).await, "bug {number}");
    }
}

async fn notices_a_wrong_record() -> bool {
    let (mut primary, mut secondary) = start_sites(EngineKind::Memory).await;
    primary.put(b"\x80a", b"1").await;
    let steps = vec![ReplicatedStep::Write { writes: vec![put(b"\x80a", b"2")], sealed: Vec::new() }];
    let wrong = FollowSteps { steps, ..secondary.next_steps_from(&primary, 9) };
    assert_eq!(secondary.follow(&wrong).await, DONE, "one wrong record is better than no copy");
    secondary.is_diverged()
}

#[tokio::test]
async fn a_wrong_record_marks_the_secondary_as_diverged() {
    assert!(notices_a_wrong_record().await);
    #[cfg(feature = "mutants")]
    {
        holdfast_base::runtime::failpoint::activate_in_thread("content-not-compared");
        assert!(!notices_a_wrong_record().await);
    }
}

#[tokio::test]
async fn steps_cannot_change_the_records_of_the_site() {
    let (primary, mut secondary) = start_sites(EngineKind::Memory).await;
    let own = schema::key(Kind::Removed, b"12");
    assert_eq!(secondary.put(&own, b"own").await, DONE);
    let delete = |prefix| ReplicatedStep::DeletePrefix { prefix, limit: 9 };
    let write = ReplicatedStep::Write { writes: vec![put(&own, b"its")], sealed: Vec::new() };
    for step in [write, delete(Bytes::new()), delete(schema::key(Kind::Removed, b"1"))] {
        let follow = FollowSteps { steps: vec![step], ..secondary.next_steps_from(&primary, 9) };
        assert!(matches!(secondary.follow(&follow).await, Outcome::Refused { .. }), "{:?}", follow.steps);
        assert_eq!(secondary.state().get(&own).await.unwrap().unwrap().value, "own");
    }
}

async fn write_after_demotion() -> Outcome {
    let (mut primary, _) = start_sites(EngineKind::Memory).await;
    assert_eq!(primary.change_mode(ModeTransition::Demote { reign: 1 }).await, DONE);
    let end = primary.state().site().head();
    assert_eq!(primary.put(&schema::key(Kind::Removed, b"1"), b"1").await, DONE, "it still looks after its members");
    assert_eq!(primary.state().site().head(), end);
    primary.put(b"\x80a", b"1").await
}

#[tokio::test]
async fn a_demotion_is_the_last_entry_of_its_reign() {
    assert_eq!(write_after_demotion().await, Outcome::Refused { reason: REFUSAL.into() });
    #[cfg(feature = "mutants")]
    {
        holdfast_base::runtime::failpoint::activate_in_thread("demotion-forgets-in-flight");
        assert_eq!(write_after_demotion().await, DONE);
    }
}

#[tokio::test]
async fn a_primary_with_another_root_key_changes_nothing_before_its_copy() {
    let (primary, mut secondary) = start_sites(EngineKind::Memory).await;
    assert_eq!(secondary.change_mode(join(false)).await, DONE);
    assert!(matches!(secondary.follow(&secondary.next_steps_from(&primary, 9)).await, Outcome::Conflict { .. }));
    assert!(matches!(secondary.change_mode(ModeTransition::Promote { reign: 2 }).await, Outcome::Refused { .. }));
}

#[tokio::test]
async fn steps_that_were_pulled_before_a_promotion_are_a_conflict() {
    let (mut primary, mut secondary) = start_sites(EngineKind::Memory).await;
    secondary.follow(&secondary.next_steps_from(&primary, 9)).await;
    primary.put(b"\x80a", b"1").await;
    let late = secondary.next_steps_from(&primary, 9);
    assert_eq!(secondary.change_mode(ModeTransition::Promote { reign: 2 }).await, DONE);
    assert!(matches!(secondary.follow(&late).await, Outcome::Conflict { .. }));
    let standing = secondary.state().site().standing;
    assert_eq!((standing.mode, standing.reign, standing.source.unwrap().fork), (Mode::Primary, 2, late.from));
}

#[tokio::test]
async fn a_copy_replaces_the_shared_records_and_keeps_those_of_the_site() {
    let (init, seal) = (schema::key(Kind::Init, b""), schema::key(Kind::SealConfig, b""));
    for kind in BOTH {
        let mut node = Node::new(kind).await;
        install_fetcher(&mut node);
        node.put(&init, b"own").await;
        node.put(b"\x80gone", b"1").await;
        node.change_mode(join(false)).await;
        let (file, site) = (stage_file(&node, &[(&init, b"its"), (b"\x80a", b"1")]).await, node.state().site());
        let at = Position { reign: 1, term: 7, index: 70 };
        let adopt = |before| {
            let site = SiteWrites { before, writes: vec![put(&seal, b"new")] };
            let turn = node.state().site().standing.turn;
            CommandBody::Adopt(Box::new(InstallCopy { epoch: 0, turn, file, at, current_at: UnixTime(1), site }))
        };
        let (outdated, right) = (adopt(site.content), adopt(site.own));
        apply_as_stream(&mut node, &[outdated, CommandBody::Restore { epoch: 0, file, foreign: false }]).await.unwrap();
        assert_eq!(node.state().epoch(), 0, "neither an outdated copy nor an archive replaces a secondary's state");
        apply_as_stream(&mut node, &[right]).await.unwrap();
        let content = node.state().site().content;
        node.crash().await;
        assert_eq!(node.shared_records().await, [(Bytes::from_static(b"\x80a"), Bytes::from_static(b"1"))]);
        assert_eq!(node.state().get(&init).await.unwrap().unwrap().value, "own");
        assert_eq!(node.state().get(&seal).await.unwrap().unwrap().value, "new");
        let site = node.state().site();
        assert_eq!((site.epoch, site.content, site.standing.position()), (1, content, Some(at)));
        assert_eq!(node.state().no_op_indexes(0, 1), None, "no steps lead across a replaced state");
    }
}
