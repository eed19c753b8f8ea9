//! Requests that wait while the keys, the state or the role of their node change. Each test fails without one guard, which
//! often has a mark (`scenarios/marks.txt`).

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use holdfast_backend::logical::Operation::{Delete, List, Read, Update};
use holdfast_backend::logical::snapshot::RECOVER_HEADER;
use holdfast_backend::logical::{Error, Request, Upload};
use holdfast_base::limits::Limits;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::delay::{DelayPoint, DelaySource, install};
use holdfast_raft::observer::current_scope;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::logins::upgrades::revocations;
use crate::support::clock::{end_pause, skipping_runtime};
use crate::support::mock_server::MockServer;
use crate::support::{LocalNode, assert_contains_all, wait_until};

#[derive(Clone, Copy, PartialEq)]
enum Point {
    Delay(DelayPoint),
    Hold(&'static str),
}

struct Breakpoint {
    point: Point,
    /// Number of times that the request passes the point before its pause.
    passes: usize,
    arrivals: Cell<usize>,
    pause: Cell<Option<BoxFuture<'static, ()>>>,
}

tokio::task_local! {
    static BREAKPOINT: Breakpoint;
}

thread_local! {
    /// A hold point, and the pause of the next background job that reaches it.
    static JOB_PAUSE: RefCell<Option<(&'static str, BoxFuture<'static, ()>)>> = const { RefCell::new(None) };
    /// The name of a job's function, and the breakpoint of that job.
    static JOB_BREAKPOINT: RefCell<Option<(&'static str, Breakpoint)>> = const { RefCell::new(None) };
}

struct Breakpoints;

impl DelaySource for Breakpoints {
    fn delay(&self, wait: DelayPoint) -> Option<BoxFuture<'static, ()>> {
        pause_at(Point::Delay(wait))
    }

    fn hold(&self, name: &'static str) -> Option<BoxFuture<'static, ()>> {
        let of_job = JOB_PAUSE.with_borrow_mut(|pause| pause.take_if(|(point, _)| *point == name));
        of_job.map(|(_, pause)| pause).or_else(|| pause_at(Point::Hold(name)))
    }

    fn misses_cache(&self) -> bool {
        BREAKPOINT.try_with(|_| ()).is_ok()
    }
}

fn pause_at(point: Point) -> Option<BoxFuture<'static, ()>> {
    let take_pause = |breakpoint: &Breakpoint| {
        let arrivals = &breakpoint.arrivals;
        let is_hit = breakpoint.point == point && arrivals.replace(arrivals.get() + 1) == breakpoint.passes;
        if is_hit { breakpoint.pause.take() } else { None }
    };
    BREAKPOINT.try_with(take_pause).unwrap_or_else(|_| {
        JOB_BREAKPOINT.with_borrow(|of_job| {
            let (job, breakpoint) = of_job.as_ref()?;
            if current_scope()?.name.contains(job) { take_pause(breakpoint) } else { None }
        })
    })
}

/// The suspended task continues when this is dropped.
type Suspension = oneshot::Receiver<()>;

/// Returns a pause, and a channel that reports its beginning.
fn new_pause() -> (BoxFuture<'static, ()>, oneshot::Receiver<Suspension>) {
    install(Breakpoints);
    let ((report, reports), (mut end, suspension)) = (oneshot::channel(), oneshot::channel());
    let pause = async move {
        drop(report.send(suspension));
        end.closed().await;
    };
    (pause.boxed(), reports)
}

/// Suspends the next background job that reaches this hold point after the call.
fn suspend_job(point: &'static str) -> oneshot::Receiver<Suspension> {
    let (pause, suspension) = new_pause();
    JOB_PAUSE.set(Some((point, pause)));
    suspension
}

/// Suspends a job when its next commit has been applied.
fn suspend_job_after_commit(job: &'static str) -> oneshot::Receiver<Suspension> {
    let ((pause, suspension), point) = (new_pause(), Point::Delay(DelayPoint::Proposal));
    let breakpoint = Breakpoint { point, passes: 1, arrivals: Cell::new(0), pause: Cell::new(Some(pause)) };
    JOB_BREAKPOINT.set(Some((job, breakpoint)));
    suspension
}

/// Lets `request` pass the point `passes` times, and suspends it there the next time until `rival` has run. Returns both
/// results, or `None` if the request ended earlier.
async fn race<A, B>(
    point: Point,
    passes: usize,
    request: impl Future<Output = A>,
    rival: impl Future<Output = B>,
) -> Option<(A, B)> {
    let (pause, suspension) = new_pause();
    let breakpoint = Breakpoint { point, passes, arrivals: Cell::new(0), pause: Cell::new(Some(pause)) };
    let rival = async {
        let _suspension = suspension.await.ok()?;
        Some(rival.await)
    };
    let (first, second) = tokio::join!(Box::pin(BREAKPOINT.scope(breakpoint, request)), Box::pin(rival));
    Some((first, second?))
}

async fn create_secret(node: &LocalNode) {
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "value": "old" })).await;
}

async fn read_secret(node: &LocalNode, token: &str) -> Result<Value, Error> {
    Ok(node.call(Read, "kv/a", token, json!({})).await?.data.expect("data")["value"].clone())
}

#[tokio::test]
async fn a_read_decrypts_a_value_of_a_newer_key() {
    let node = LocalNode::start().await;
    create_secret(&node).await;
    let rotation = async {
        node.write("sys/rotate", json!({})).await;
        node.write("kv/a", json!({ "value": "new" })).await;
    };
    let results = race(Point::Delay(DelayPoint::ReadIndex), 0, read_secret(&node, &node.root), rotation).await;
    assert_eq!(results.expect("a race").0, Ok(json!("new")));
}

#[tokio::test]
async fn a_demotion_refuses_a_waiting_read() {
    let data = tempfile::tempdir().expect("a directory");
    let node = LocalNode::start_in(Some(data.path()), &[], Limits::PRODUCTION).await;
    create_secret(&node).await;
    node.write("sys/replication/dr/primary/enable", json!({})).await;
    let demotion = node.write("sys/replication/dr/primary/demote", json!({}));
    let results = race(Point::Delay(DelayPoint::ReadIndex), 0, read_secret(&node, &node.root), demotion).await;
    let refusal = read_secret(&node, &node.root).await.expect_err("a secondary serves no secret");
    assert_eq!(results.expect("a race").0, Err(refusal));
}

#[tokio::test]
async fn a_token_reads_nothing_from_a_snapshot_that_lacks_it() {
    let data = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    // A request that has used up its repeats no longer checks whether its records have changed.
    let limits = Limits { conflict_retries: 0, ..Limits::PRODUCTION };
    let active = LocalNode::start_in(Some(data[0].path()), &[], limits).await;
    let standby = active.start_non_voter(data[1].path()).await;
    create_secret(&active).await;
    let snapshot = active.save_snapshot(&active.root).await.expect("a snapshot");
    for node in [&active, &standby] {
        for passes in 0.. {
            active.write("kv/a", json!({ "value": "new" })).await;
            let (token, _) = active.create_token(&active.root, json!({})).await;
            let epoch = node.epoch();
            let read = async {
                loop {
                    match read_secret(node, &token).await {
                        // The standby's read index was late.
                        Err(Error::Standby) if node.epoch() == epoch => tokio::task::yield_now().await,
                        answer => return answer,
                    }
                }
            };
            let restore = async {
                active.restore_snapshot(snapshot.clone()).await.expect("a restore");
                wait_until("the standby has restored", async || standby.epoch() == active.epoch()).await;
            };
            let Some((answer, ())) = race(Point::Delay(DelayPoint::Read), passes, read, restore).await else {
                assert!(passes >= 4, "the request waits before and after it reads the token and the secret");
                break;
            };
            assert_ne!(answer, Ok(json!("old")), "after {passes} waits");
        }
    }
}

#[tokio::test]
async fn a_token_decrypts_nothing_with_a_snapshot_that_lacks_it() {
    let data = tempfile::tempdir().expect("a directory");
    let node = LocalNode::start_in(Some(data.path()), &[], Limits::PRODUCTION).await;
    node.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    node.write("transit/keys/a", json!({})).await;
    let encrypted = node.write("transit/encrypt/a", json!({ "plaintext": "b2xk" })).await;
    let body = json!({ "ciphertext": encrypted["ciphertext"] });
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    for passes in 0.. {
        assert_eq!(node.write("transit/decrypt/a", body.clone()).await["plaintext"], "b2xk");
        node.write("transit/keys/a/rotate", json!({})).await;
        node.write("transit/keys/a/config", json!({ "min_decryption_version": 2 })).await;
        let (token, _) = node.create_token(&node.root, json!({})).await;
        let decrypt = node.call(Update, "transit/decrypt/a", &token, body.clone());
        let restore = node.restore_snapshot(snapshot.clone());
        let Some((answer, restored)) = race(Point::Delay(DelayPoint::Read), passes, decrypt, restore).await else {
            assert!(passes >= 4, "the request waits before and after it reads the token and the key");
            break;
        };
        restored.expect("a restore");
        assert!(answer.is_err(), "after {passes} waits");
    }
}

#[tokio::test]
async fn a_token_finds_no_lease_in_a_snapshot_that_lacks_it() {
    let data = tempfile::tempdir().expect("a directory");
    let node = LocalNode::start_in(Some(data.path()), &[], Limits { conflict_retries: 0, ..Limits::PRODUCTION }).await;
    node.mount_one_time_passwords().await;
    let body = json!({ "lease_id": node.create_lease(&node.root).await });
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    for passes in 0.. {
        assert_eq!(node.write("sys/leases/lookup", body.clone()).await["id"], body["lease_id"]);
        node.write("sys/leases/revoke", json!({ "lease_id": body["lease_id"], "sync": true })).await;
        let (token, _) = node.create_token(&node.root, json!({})).await;
        let lookup = node.call(Update, "sys/leases/lookup", &token, body.clone());
        let restore = node.restore_snapshot(snapshot.clone());
        let Some((answer, restored)) = race(Point::Delay(DelayPoint::Read), passes, lookup, restore).await else {
            assert!(passes >= 4, "the request waits before and after it reads the token and the lease");
            break;
        };
        restored.expect("a restore");
        assert!(answer.is_err(), "after {passes} waits");
    }
}

#[tokio::test]
async fn a_restore_ends_a_streamed_list() {
    let data = tempfile::tempdir().expect("a directory");
    let node = LocalNode::start_in(Some(data.path()), &[], Limits { list_page: 1, ..Limits::PRODUCTION }).await;
    create_secret(&node).await;
    for name in ["b", "c", "d", "e", "f", "only-in-snapshot"] {
        node.write(&format!("kv/{name}"), json!({ "value": "old" })).await;
    }
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    node.call(Delete, "kv/only-in-snapshot", &node.root, json!({})).await.expect("a deletion");
    let mut parts = node.call(List, "kv/", &node.root, json!({})).await.expect("a list").rest.expect("a stream");
    node.restore_snapshot(snapshot).await.expect("a restore");
    let mut text = String::new();
    while let Some(part) = parts.recv().await {
        text.push_str(&String::from_utf8_lossy(&part));
    }
    assert!(!text.contains("only-in-snapshot") && text.parse::<Value>().is_err(), "{text}");
}

/// Revokes two tokens at `path`, and restores them between two commits of the job. They must keep all that they had.
async fn restore_during_revocation(job: &'static str, path: &str) {
    /// Each round of the jobs begins here.
    const ROUND: &str = "expired-tokens-listed";
    let data = tempfile::tempdir().expect("a directory");
    // The request leaves all children to the job.
    let node = LocalNode::start_in(Some(data.path()), &[], Limits { orphans: 0, ..Limits::PRODUCTION }).await;
    node.mount_one_time_passwords().await;
    let mut owners = Vec::new();
    for _ in 0..2 {
        let (token, _) = node.create_token(&node.root, json!({})).await;
        node.create_token(&token, json!({})).await;
        node.call(Update, "cubbyhole/a", &token, json!({ "value": "old" })).await.expect("a write");
        let lease = node.call(Update, "ssh/creds/otp", &token, json!({ "ip": "127.0.0.1" })).await;
        owners.push((token, json!({ "otp": lease.expect("a password").data.expect("data")["key"] })));
    }
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    let round = suspend_job(ROUND).await;
    for (token, _) in &owners {
        node.write(path, json!({ "token": token })).await;
    }
    let step = suspend_job_after_commit(job);
    drop(round);
    let step = step.await;
    node.restore_snapshot(snapshot).await.expect("a restore");
    let round = suspend_job(ROUND);
    drop(step);
    drop(round.await);
    for (token, password) in owners {
        let cubbyhole = node.call(Read, "cubbyhole/a", &token, json!({})).await;
        let login = node.call(Update, "ssh/verify", "", password).await;
        assert_eq!((cubbyhole.err(), login.err()), (None, None));
    }
}

#[tokio::test]
async fn a_revocation_spares_the_tokens_that_a_restore_brings_back() {
    restore_during_revocation("finish_revocations", "auth/token/revoke").await;
}

#[tokio::test]
async fn an_orphaning_spares_the_tokens_that_a_restore_brings_back() {
    restore_during_revocation("finish_orphaning", "auth/token/revoke-orphan").await;
}

/// Otherwise a later read at a slower leader could return the older value.
#[tokio::test]
async fn a_standby_that_is_ahead_of_its_read_index_asks_the_leader_again() {
    let VoterPair { nodes: [active, standby], .. } = &VoterPair::start().await;
    create_secret(active).await;
    wait_until("the standby has the mount", async || read_secret(standby, &active.root).await.is_ok()).await;
    for attempt in 0..100 {
        let read = async { (read_secret(standby, &active.root).await, BREAKPOINT.with(|point| point.arrivals.get())) };
        let write = async {
            active.write("kv/a", json!({ "value": attempt })).await;
            let has_value = async || read_secret(standby, &active.root).await == Ok(json!(attempt));
            wait_until("the standby has the value", has_value).await;
        };
        // A request passes this point before and after it gets a read index. If that is late, the standby forwards it.
        if let Some(((Ok(value), arrivals), ())) = race(Point::Delay(DelayPoint::ReadIndex), 1, read, write).await {
            assert_eq!((value, arrivals / 2), (json!(attempt), 2));
            return;
        }
    }
    panic!("the standby has served no read");
}

/// Two voters, of which the first is active.
struct VoterPair {
    nodes: [Arc<LocalNode>; 2],
    _data: [TempDir; 2],
}

impl VoterPair {
    async fn start() -> VoterPair {
        let data = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        // With long timeouts, a busy machine causes no election.
        let first = LocalNode::start_with(Some(data[0].path()), &[], Limits::PRODUCTION, |config, _| {
            config.storage.performance_multiplier = 10
        })
        .await;
        let second = first.start_non_voter(data[1].path()).await;
        let promote = async || {
            first.call(Update, "sys/storage/raft/promote", &first.root, json!({ "server_id": "standby" })).await.is_ok()
        };
        wait_until("the standby votes", promote).await;
        VoterPair { nodes: [first, second], _data: data }
    }
}

async fn hand_over(active: &LocalNode, standby: &LocalNode) {
    let step_down = async || {
        // A transfer fails if the successor is slow.
        drop(active.call(Update, "sys/step-down", &active.root, json!({})).await);
        standby.is_active() && !active.is_active()
    };
    wait_until("the standby is active", step_down).await;
}

#[tokio::test]
async fn a_deposed_leader_forwards_no_request_that_has_used_its_token() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    create_secret(first).await;
    let (token, _) = first.create_token(&first.root, json!({ "num_uses": 2 })).await;
    let write = first.call(Update, "kv/a", &token, json!({ "value": "new" }));
    // The first commit counts the use.
    let (answer, ()) = race(Point::Hold("commit"), 1, write, hand_over(first, second)).await.expect("a race");
    let error = answer.expect_err("the node is deposed");
    assert!(matches!(error, Error::Unavailable(_)), "the next leader would count a second use: {error}");
}

/// The read index of the next leader does not prove that the state was current when the request read it.
#[tokio::test]
async fn a_deposed_leader_forwards_a_request_that_its_old_state_refuses() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    create_secret(first).await;
    let write = first.call(Update, "kv/a", "later", json!({ "value": "new" }));
    let rival = async {
        hand_over(first, second).await;
        second.create_token(&second.root, json!({ "id": "later" })).await;
    };
    let (answer, ()) = race(Point::Delay(DelayPoint::ReadIndex), 0, write, rival).await.expect("a race");
    assert_eq!(answer.err(), Some(Error::Standby));
}

#[tokio::test]
async fn a_restore_fails_if_another_one_overtakes_it() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    create_secret(first).await;
    let old = first.save_snapshot(&first.root).await.expect("a snapshot");
    first.write("kv/a", json!({ "value": "new" })).await;
    let new = first.save_snapshot(&first.root).await.expect("a snapshot");
    let rival = async {
        hand_over(first, second).await;
        second.restore_snapshot(new).await.expect("a restore");
        hand_over(second, first).await;
    };
    let (answer, ()) = race(Point::Hold("restore"), 0, first.restore_snapshot(old), rival).await.expect("a race");
    assert_contains_all(&answer.expect_err("a refusal").to_string(), &["another restore finished first"]);
    assert_eq!(read_secret(first, &first.root).await, Ok(json!("new")));
}

/// Mounts `aws/` with the role `user`, at an IAM that accepts all calls.
async fn mount_aws(node: &LocalNode) -> MockServer {
    let key = "<Response><CreateAccessKeyResult><AccessKey><AccessKeyId>K</AccessKeyId>\
               <SecretAccessKey>s</SecretAccessKey></AccessKey></CreateAccessKeyResult></Response>";
    let iam = MockServer::start(&[(200, key); 100]);
    let root =
        json!({ "access_key": "K", "secret_key": "s", "iam_endpoint": iam.address, "sts_endpoint": iam.address });
    node.write("sys/mounts/aws", json!({ "type": "aws" })).await;
    node.write("aws/config/root", root).await;
    node.write("aws/roles/user", json!({ "credential_type": "iam_user", "policy_arns": "a" })).await;
    iam
}

/// Returns the id of the new user's lease.
async fn create_user(node: &LocalNode, token: &str) -> Result<String, Error> {
    Ok(node.call(Read, "aws/creds/user", token, json!({})).await?.lease.expect("a lease").id)
}

fn count_calls(iam: &MockServer, action: &str) -> usize {
    iam.requests().iter().filter(|request| request.contains(&format!("Action={action}&"))).count()
}

#[tokio::test]
async fn a_conflict_repeats_only_the_commit_of_an_external_change() {
    let node = LocalNode::start().await;
    let iam = mount_aws(&node).await;
    let (token, _) = node.create_token(&node.root, json!({ "ttl": "1h" })).await;
    let renewal = node.write("auth/token/renew", json!({ "token": token }));
    let (lease, _) =
        race(Point::Hold("result-prepared"), 0, create_user(&node, &token), renewal).await.expect("a race");
    assert!(has_lease(&node, &lease.expect("credentials")).await);
    assert_eq!((count_calls(&iam, "CreateUser"), count_calls(&iam, "DeleteUser")), (1, 0));
}

#[tokio::test]
async fn a_user_that_the_next_leader_has_deleted_is_neither_returned_nor_created_again() {
    for leads_again in [false, true] {
        let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
        let iam = mount_aws(first).await;
        let rollback = async {
            hand_over(first, second).await;
            wait_until("the user is deleted", async || count_calls(&iam, "DeleteUser") > 0).await;
            if leads_again {
                hand_over(second, first).await;
            }
        };
        let results = race(Point::Hold("result-prepared"), 0, create_user(first, &first.root), rollback).await;
        let (answer, ()) = results.expect("a race");
        assert!(matches!(answer, Err(Error::Unavailable(_))), "leads again: {leads_again}, {answer:?}");
    }
}

/// Otherwise the other service could keep the expiry of the renewal that was not committed.
#[tokio::test]
async fn a_lease_has_one_renewal_at_a_time() {
    let node = LocalNode::start().await;
    let _iam = mount_aws(&node).await;
    let lease = create_user(&node, &node.root).await.expect("credentials");
    let renew = |ttl: &str| node.write("sys/leases/renew", json!({ "lease_id": lease, "increment": ttl }));
    let mut second = Box::pin(renew("5h"));
    // Nothing may happen in this time, which is longer than all attempts of a request that conflicts.
    let wait = tokio::time::timeout(Duration::from_secs(3), &mut second);
    let (_, waited) = race(Point::Hold("lease-renewal"), 0, renew("1h"), wait).await.expect("a race");
    assert!(waited.is_err(), "the second renewal waits for the first");
    second.await;
    let found = node.call(Update, "sys/leases/lookup", &node.root, json!({ "lease_id": lease })).await;
    assert!(json!(found.expect("a lease").data)["ttl"].as_u64() > Some(4 * 3600));
}

async fn start_with_skipping_clock(data: Option<&Path>) -> (Arc<LocalNode>, Arc<AtomicU64>) {
    let (runtime, skipped) = skipping_runtime();
    (LocalNode::start_on(runtime, data, &[], |_, _| {}).await, skipped)
}

#[tokio::test]
async fn a_mount_copy_yields_its_path_and_its_snapshot_expires() {
    const LOAD: &str = "sys/storage/raft/snapshot-load";
    let (node, skipped) = start_with_skipping_clock(None).await;
    let as_root = |path: &str| Request { token: Some(node.root.as_str().into()), ..Request::internal(path) };
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "v": "old" })).await;
    let archive = node.save_snapshot(&node.root).await.unwrap();
    let upload = Some(Upload::new(futures_util::stream::iter([Ok(archive.into())])));
    let loaded = node.send(&Request { upload, ..as_root(LOAD) }).await.unwrap().data.unwrap();
    let id = loaded["snapshot_id"].as_str().unwrap();
    let (status, headers) = (format!("{LOAD}/{id}"), [(RECOVER_HEADER.to_string(), id.to_string())].into());
    let read = async |path: &str| node.call(Read, path, &node.root, json!({})).await.map(|answer| json!(answer.data));

    node.call(Delete, "sys/mounts/kv", &node.root, json!({})).await.unwrap();
    let copy = suspend_job("mount-copy");
    node.send(&Request { headers, ..as_root("sys/mounts/kv") }).await.unwrap();
    let suspension = copy.await.unwrap();
    let refusal = node.call(Delete, &status, &node.root, json!({})).await.unwrap_err();
    assert_contains_all(&refusal.to_string(), &["a mount is being recovered"]);
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "v": "new" })).await;
    drop(suspension);
    wait_until("the copy ends", async || read(&status).await.unwrap()["mount_recovery"].is_null()).await;
    assert_eq!(read(&status).await.unwrap()["mount_error"], "path is already in use at kv/");
    assert_eq!(read("kv/a").await.unwrap()["v"], "new");

    skipped.store(71 * 3600, Ordering::SeqCst);
    wait_until("the snapshot is still loaded", async || read(&status).await.is_ok()).await;
    skipped.store(72 * 3600, Ordering::SeqCst);
    wait_until("the snapshot expires", async || read(&status).await == Err(Error::Absent)).await;
}

#[tokio::test]
async fn a_renewal_that_began_in_time_keeps_its_lease() {
    let (node, skipped) = start_with_skipping_clock(None).await;
    let iam = mount_aws(&node).await;
    node.write("sys/mounts/aws/tune", json!({ "default_lease_ttl": "1h" })).await;
    let lease = create_user(&node, &node.root).await.expect("credentials");
    let renewal = node.write("sys/leases/renew", json!({ "lease_id": lease, "increment": "10h" }));
    let expiry = async {
        skipped.store(7200, Ordering::SeqCst);
        // The job's first round meets the running renewal. Its second round lists the lease before the renewal ends.
        drop(suspend_job("due-leases-listed").await);
        tokio::time::timeout(Duration::from_secs(60), suspend_job("due-leases-listed")).await.expect("a second round")
    };
    drop(race(Point::Hold("lease-renewal"), 0, renewal, expiry).await.expect("a race"));
    // The job revokes this lease only after that round.
    let other = create_user(&node, &node.root).await.expect("credentials");
    node.write("sys/leases/revoke", json!({ "lease_id": other, "sync": true })).await;
    assert_eq!((has_lease(&node, &lease).await, count_calls(&iam, "DeleteUser")), (true, 1));
}

/// Returns two leases that end after `ttl`: one by its own expiry, and one with its token.
async fn create_ending_leases(node: &LocalNode, namespace: &str, ttl: &str) -> Vec<String> {
    let mut leases = Vec::new();
    for (lease_ttl, token_ttl) in [(ttl, "99h"), ("99h", ttl)] {
        node.write(&format!("{namespace}sys/mounts/ssh/tune"), json!({ "default_lease_ttl": lease_ttl })).await;
        let body = json!({ "policies": ["user"], "ttl": token_ttl });
        let made = node.call(Update, &format!("{namespace}auth/token/create"), &node.root, body).await;
        let token = made.expect("a token").auth.expect("a token").client_token;
        let answer =
            node.call(Update, &format!("{namespace}ssh/creds/otp"), &token, json!({ "ip": "127.0.0.1" })).await;
        leases.push(answer.expect("a password").lease.expect("a lease").id);
    }
    leases
}

#[tokio::test]
async fn a_restore_delays_only_the_expiries_before_it() {
    let data = tempfile::tempdir().expect("a directory");
    let (node, skipped) = start_with_skipping_clock(Some(data.path())).await;
    let count_stored = async |leases: &[String]| {
        let found = futures_util::future::join_all(leases.iter().map(|lease| node.has_key_with(lease))).await;
        found.into_iter().filter(|is_stored| *is_stored).count()
    };
    node.write("sys/namespaces/a", json!({})).await;
    let (mut held, mut later) = (Vec::new(), Vec::new());
    for namespace in ["", "a/"] {
        let role = json!({ "key_type": "otp", "default_user": "app", "cidr_list": "127.0.0.0/8" });
        let policy = json!({ "policy": r#"path "ssh/*" { capabilities = ["update"] }"# });
        node.write(&format!("{namespace}sys/mounts/ssh"), json!({ "type": "ssh" })).await;
        node.write(&format!("{namespace}ssh/roles/otp"), role).await;
        node.write(&format!("{namespace}sys/policies/acl/user"), policy).await;
        held.extend(create_ending_leases(&node, namespace, "1h").await);
    }
    let snapshot = node.save_snapshot(&node.root).await.expect("a snapshot");
    skipped.store(2 * 3600, Ordering::SeqCst);
    node.restore_snapshot(snapshot).await.expect("a restore");
    for namespace in ["", "a/"] {
        later.extend(create_ending_leases(&node, namespace, "4m").await);
    }
    skipped.fetch_add(5 * 60, Ordering::SeqCst);
    wait_until("the later leases end", async || count_stored(&later).await == 0).await;
    assert_eq!(count_stored(&held).await, held.len());
    end_pause(node.core(), &skipped).await;
    wait_until("the held leases end", async || count_stored(&held).await == 0).await;
}

#[tokio::test]
async fn a_restore_delays_the_rollback_of_a_change_that_was_under_way() {
    let (node, skipped) = start_with_skipping_clock(None).await;
    let iam = mount_aws(&node).await;
    let (creation, saving) = (create_user(&node, &node.root), node.save_snapshot(&node.root));
    let (lease, snapshot) = race(Point::Hold("result-prepared"), 0, creation, saving).await.expect("a race");
    lease.expect("credentials");
    node.restore_snapshot(snapshot.expect("a snapshot")).await.expect("a restore");
    // Nothing may happen in three rounds of the job.
    tokio::time::sleep(3 * node.core().runtime.limits.job_pause).await;
    assert_eq!(count_calls(&iam, "DeleteUser"), 0);
    end_pause(node.core(), &skipped).await;
    wait_until("the user is deleted", async || count_calls(&iam, "DeleteUser") > 0).await;
}

#[tokio::test]
async fn large_tokens_end_in_small_steps() {
    let (node, skipped) = start_with_skipping_clock(None).await;
    let count = async || node.core().raft.state().all_keys(&[Kind::Token as u8]).await.expect("keys").len();
    for is_expiry in [true, false] {
        let (parent, _) = node.create_token(&node.root, json!({ "ttl": "9h" })).await;
        let before = count().await;
        for _ in 0..12 {
            node.create_token(&parent, json!({ "ttl": "1h", "meta": { "a": "x".repeat(400_000) } })).await;
        }
        let index = node.applied_index();
        match is_expiry {
            true => drop(skipped.fetch_add(7200, Ordering::SeqCst)),
            false => drop(node.write("auth/token/revoke", json!({ "token": parent })).await),
        }
        wait_until("the tokens are deleted", async || count().await <= before).await;
        assert!(node.applied_index() >= index + 4, "by expiry: {is_expiry}");
    }
}

/// Allows this number of one-time passwords, and returns a token that may create them.
async fn limit_passwords(node: &LocalNode, most: u64) -> String {
    node.mount_one_time_passwords().await;
    node.write("sys/quotas/lease-count/few", json!({ "path": "ssh/", "max_leases": most })).await;
    node.token_with_policy("user", r#"path "ssh/creds/otp" { capabilities = ["update"] }"#).await
}

async fn expect_full_quota(node: &LocalNode, token: &str) {
    let answer = node.call(Update, "ssh/creds/otp", token, json!({ "ip": "127.0.0.1" })).await;
    assert_contains_all(&answer.expect_err("a refusal").to_string(), &["lease count quota exceeded"]);
}

#[tokio::test]
async fn a_quota_counts_the_leases_of_another_leader() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    let token = limit_passwords(first, 2).await;
    first.create_lease(&token).await;
    hand_over(first, second).await;
    second.create_lease(&token).await;
    hand_over(second, first).await;
    expect_full_quota(first, &token).await;
}

#[tokio::test]
async fn a_quota_counts_the_lease_of_a_running_request() {
    let (node, skipped) = start_with_skipping_clock(None).await;
    let token = limit_passwords(&node, 1).await;
    let rival = async {
        // The pause between two counts ends.
        skipped.store(60, Ordering::SeqCst);
        expect_full_quota(&node, &token).await;
    };
    let (lease, ()) = race(Point::Hold("commit"), 0, node.create_lease(&token), rival).await.expect("a race");
    node.write("sys/leases/revoke", json!({ "lease_id": lease, "sync": true })).await;
    skipped.store(120, Ordering::SeqCst);
    node.create_lease(&token).await;
}

#[tokio::test]
async fn simultaneous_revocation_lists_keep_the_maximum() {
    let (node, list) = (LocalNode::start().await, revocations(1));
    node.write("sys/auth/cert", json!({ "type": "cert" })).await;
    for number in 1..100 {
        node.write(&format!("auth/cert/crls/{number}"), list.clone()).await;
    }
    let send = async |verb, name: &str| {
        let body = if verb == Update { list.clone() } else { json!({}) };
        node.call(verb, &format!("auth/cert/crls/{name}"), &node.root, body).await.is_ok()
    };
    for passes in 0.. {
        let Some(stored) = race(Point::Delay(DelayPoint::Read), passes, send(Update, "a"), send(Update, "b")).await
        else {
            assert!(passes >= 4, "the request waits before and after it reads the names and the version");
            break;
        };
        assert_eq!(stored, (false, true), "after {passes} waits");
        assert!(send(Delete, "b").await);
    }
}

async fn has_lease(node: &LocalNode, id: &str) -> bool {
    node.call(Update, "sys/leases/lookup", &node.root, json!({ "lease_id": id })).await.is_ok()
}

#[tokio::test]
async fn a_revocation_by_prefix_does_not_wait_for_later_leases() {
    let node = LocalNode::start().await;
    node.mount_one_time_passwords().await;
    let earlier = node.create_lease(&node.root).await;
    let revocation = node.call(Update, "sys/leases/revoke-prefix/ssh", &node.root, json!({ "sync": true }));
    // The first commit stores the revocation.
    let (answer, later) =
        race(Point::Hold("commit"), 1, revocation, node.create_lease(&node.root)).await.expect("a race");
    assert!(!answer.expect("a revocation").accepted, "the answer says that the revocation goes on");
    assert_eq!((has_lease(&node, &earlier).await, has_lease(&node, &later).await), (false, true));
}

#[tokio::test]
async fn a_revocation_by_prefix_succeeds_if_the_job_overtakes_it() {
    let node = LocalNode::start().await;
    node.mount_one_time_passwords().await;
    let lease = node.create_lease(&node.root).await;
    let revocation = node.call(Update, "sys/leases/revoke-prefix/ssh", &node.root, json!({ "sync": true }));
    let job = wait_until("the job has deleted the lease", async || !node.has_key_with(&lease).await);
    let (answer, ()) = race(Point::Hold("commit"), 1, revocation, job).await.expect("a race");
    assert_eq!(answer.err(), None);
}

#[tokio::test]
async fn all_writers_of_one_secret_get_their_turn() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/kv", json!({ "type": "kv-v2" })).await;
    // Only one of the simultaneous attempts succeeds, so the repeats alone would not be enough.
    let writers = 3 * Limits::PRODUCTION.conflict_retries;
    let write = || node.write("kv/data/a", json!({ "data": {} }));
    futures_util::future::join_all((0..writers).map(|_| write())).await;
    assert_eq!(write().await["version"], writers + 1);
}

#[tokio::test]
async fn a_token_from_before_the_first_copy_cannot_promote_a_secondary() {
    let data = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let primary = LocalNode::start_in(Some(data[0].path()), &[], Limits::PRODUCTION).await;
    let secondary = LocalNode::start_in(Some(data[1].path()), &[], Limits::PRODUCTION).await;
    let policy = r#"path "sys/replication/dr/secondary/*" { capabilities = ["update"] }"#;
    primary.write("sys/policies/acl/dr", json!({ "policy": policy })).await;
    let batch = json!({ "type": "batch", "policies": "dr", "no_parent": true });
    let (valid, _) = primary.create_token(&primary.root, batch.clone()).await;
    let (token, _) = secondary.create_token(&secondary.root, batch).await;
    primary.write("sys/replication/dr/primary/enable", json!({})).await;
    let path = "sys/replication/dr/primary/secondary-token";
    let activation = primary.call(Update, path, &primary.root, json!({ "id": "b" })).await.expect("a token");
    let (copy, epoch) = (suspend_job("copy-prepared"), secondary.epoch());
    let activation = json!({ "token": activation.wrap_info.expect("it is wrapped").token });
    secondary.write("sys/replication/dr/secondary/enable", activation).await;
    let promotion = secondary.call(Update, "sys/replication/dr/secondary/promote", &token, json!({ "force": true }));
    let copy = async {
        drop(copy.await);
        wait_until("the copy is installed", async || secondary.epoch() > epoch).await;
        // This request caches the copied policy, which the old keys could not decrypt.
        let incomplete = secondary.call(Update, "sys/replication/dr/secondary/update-primary", &valid, json!({})).await;
        assert!(matches!(incomplete, Err(Error::Invalid(_))), "{incomplete:?}");
    };
    let (answer, ()) = race(Point::Delay(DelayPoint::ReadIndex), 0, promotion, copy).await.expect("a race");
    assert_contains_all(&answer.expect_err("a refusal").to_string(), &["invalid dr operation token"]);
}

#[tokio::test]
async fn no_write_passes_a_change_of_its_namespace() {
    let node = LocalNode::start().await;
    for name in ["a", "b", "c", "d"] {
        node.write(&format!("sys/namespaces/{name}"), json!({})).await;
    }
    for (write, rival, refusal) in [
        ((Update, "a/cubbyhole/s"), (Update, "sys/namespaces/api-lock/lock/a"), "must be unlocked"),
        ((Update, "b/sys/mounts/kv"), (Delete, "sys/namespaces/b"), "no handler"),
        ((Update, "c/sys/namespaces/x"), (Delete, "sys/namespaces/c"), "no handler"),
        ((Delete, "sys/namespaces/d"), (Update, "d/sys/namespaces/x"), "child namespaces"),
        ((Update, "sys/namespaces/e"), (Update, "sys/mounts/e/kv"), "existing mount"),
        ((Update, "sys/mounts/f/kv"), (Update, "sys/namespaces/f"), "path of a namespace"),
    ] {
        let [write, rival] =
            [write, rival].map(|(verb, path)| node.call(verb, path, &node.root, json!({ "type": "kv" })));
        let (lost, won) = race(Point::Hold("commit"), 0, write, rival).await.expect("a race");
        won.expect("the rival commits first");
        assert_contains_all(&lost.expect_err(refusal).to_string(), &[refusal]);
    }
}

#[tokio::test]
async fn a_request_finds_a_namespace_that_its_read_index_brings() {
    let node = LocalNode::start().await;
    let (read, rival) =
        (node.call(Read, "a/sys/mounts", &node.root, json!({})), node.write("sys/namespaces/a", json!({})));
    let (answer, _) = race(Point::Delay(DelayPoint::ReadIndex), 0, read, rival).await.expect("a race");
    assert_eq!(answer.expect("the mounts").data.expect("data")["sys/"]["type"], "ns_system");
}
