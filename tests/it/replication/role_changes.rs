//! Disaster-recovery replication between clusters of one node each, in the test's own process. The scenarios
//! `dr-*` add faults and more nodes.

use std::time::Duration;

use holdfast_backend::logical::{Error, Operation, Response};
use holdfast_base::limits::Limits;
use holdfast_base::records::codec;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Runtime;
use holdfast_config::address::HostPort;
use holdfast_raft::barrier::{Keyring, RootKey};
use holdfast_raft::version::{KNOWN, OLDEST};
use serde_json::{Value, json};

use crate::namespaces::tree::Tree;
use crate::support::local::LocalNode;
use crate::support::mock_server::MockServer;
use crate::support::relay::{Relay, RelayMode};
use crate::support::{poll_until, wait_until};

const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster, and the root token that it accepts at present.
struct Site {
    node: std::sync::Arc<LocalNode>,
    root: String,
    data: tempfile::TempDir,
    /// The only way to the cluster port.
    relay: Relay,
}

impl Site {
    async fn start() -> Site {
        Site::of_version(KNOWN).await
    }

    /// Starts a cluster whose program knows no later cluster version than this.
    async fn of_version(version: u32) -> Site {
        let data = tempfile::tempdir().expect("a directory");
        // Ranges are so small that a copy has many.
        let limits = Limits { replication_range_bytes: 256, replication_ranges_page: 3, ..Limits::PRODUCTION };
        let relay = Relay::start().await;
        let node = LocalNode::start_with(Some(data.path()), &[], limits, |config, tuning| {
            relay.set_target(config.cluster_addr.to_string());
            config.cluster_addr = HostPort::parse("127.0.0.1", Some(relay.port)).expect("an address");
            tuning.knows = version;
        })
        .await;
        Site { root: node.root.clone(), node, data, relay }
    }

    /// Makes this new cluster a secondary, and waits for its copy.
    async fn follow(mut self, primary: &Site, id: &str) -> Site {
        self.dr("secondary/enable", json!({ "token": primary.token_for(id).await })).await.expect("a secondary");
        self.root.clone_from(&primary.root);
        self.until_in_step_with(primary).await;
        self
    }

    /// Drops all connections to this primary, and waits until its secondary has noticed that.
    async fn cut_off(&self, secondary: &Site) {
        self.relay.set_mode(RelayMode::Nothing);
        secondary.until(async |status| status["connection_state"] == "transientfailure").await;
    }

    async fn assert_not_promotable(&self, token: &str, reason: &str) {
        self.until(async |status| status["not_promotable_reason"].to_string().contains(reason)).await;
        assert_eq!(self.status().await["promotable"], false);
        assert_refused(self.operate("promote", json!({}), token).await, reason);
    }

    async fn post(&self, path: &str, data: Value) -> Result<Response, Error> {
        self.node.call(Operation::Update, path, &self.root, data).await
    }

    async fn dr(&self, path: &str, data: Value) -> Result<Response, Error> {
        self.post(&format!("sys/replication/dr/{path}"), data).await
    }

    /// Calls an endpoint of a secondary.
    async fn operate(&self, path: &str, mut data: Value, token: &str) -> Result<Response, Error> {
        data["dr_operation_token"] = json!(token);
        self.node.call(Operation::Update, &format!("sys/replication/dr/secondary/{path}"), token, data).await
    }

    async fn write(&self, name: &str) {
        self.post(&format!("kv/{name}"), json!({ "name": name })).await.expect("a write");
    }

    async fn read(&self, name: &str) -> Result<Response, Error> {
        self.node.call(Operation::Read, &format!("kv/{name}"), &self.root, json!({})).await
    }

    async fn status(&self) -> Value {
        let status = self.node.call(Operation::Read, "sys/replication/dr/status", "", json!({})).await;
        Value::Object(status.expect("a status").data.expect("data"))
    }

    /// Replaces the only share, and returns the last answer.
    async fn rekey(&self, share: &str) -> Value {
        let bare = |answer: Result<Response, Error>| -> Value {
            serde_json::from_slice(&answer.expect("an answer").raw.expect("a bare answer").body).expect("JSON")
        };
        let begun = bare(self.post("sys/rekey/init", json!({ "secret_shares": 1, "secret_threshold": 1 })).await);
        bare(self.post("sys/rekey/update", json!({ "key": share, "nonce": begun["nonce"] })).await)
    }

    async fn token_for(&self, id: &str) -> String {
        let made = self.dr("primary/secondary-token", json!({ "id": id })).await.expect("a token");
        made.wrap_info.expect("it is wrapped").token
    }

    async fn until(&self, holds: impl AsyncFn(&Value) -> bool) {
        let waited = tokio::time::timeout(PATIENCE, async {
            while !holds(&self.status().await).await {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        assert!(waited.await.is_ok(), "{}", self.status().await);
    }

    async fn until_in_step_with(&self, primary: &Site) {
        self.until(async |own| {
            let theirs = primary.status().await;
            own["state"] == "stream-wals"
                && (&own["last_remote_wal"], &own["merkle_root"]) == (&theirs["last_wal"], &theirs["merkle_root"])
        })
        .await;
    }
}

/// Returns a primary with the secret `before`, its secondary, and a batch token for the secondary's endpoints.
async fn sites() -> (Site, Site, String) {
    sites_of_version(KNOWN).await
}

async fn sites_of_version(version: u32) -> (Site, Site, String) {
    let (a, b) = tokio::join!(Site::of_version(version), Site::of_version(version));
    a.post("sys/mounts/kv", json!({ "type": "kv" })).await.expect("a mount");
    a.write("before").await;
    let policy = r#"path "sys/replication/dr/secondary/*" { capabilities = ["update"] }
        path "sys/storage/raft/snapshot" { capabilities = ["read"] }
        path "sys/ha-status" { capabilities = ["read"] }
        path "sys/step-down" { capabilities = ["update", "sudo"] }
        path "sys/seal" { capabilities = ["update", "sudo"] }"#;
    a.post("sys/policies/acl/dr", json!({ "policy": policy })).await.expect("a policy");
    let (token, _) =
        a.node.create_token(&a.root, json!({ "type": "batch", "policies": ["dr"], "no_parent": true })).await;
    a.dr("primary/enable", json!({})).await.expect("a primary");
    let b = b.follow(&a, "b").await;
    (a, b, token)
}

#[track_caller]
fn assert_refused(answer: Result<Response, Error>, text: &str) {
    let error = answer.expect_err("it is refused").to_string();
    assert!(error.contains(text), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_switch_and_back_loses_nothing_and_copies_nothing() {
    let (a, b, token) = sites().await;
    assert_refused(b.read("before").await, "path disabled in replication DR secondary mode");
    assert_refused(b.operate("promote", json!({}), &token).await, "has not been demoted");
    a.post("sys/rotate", json!({})).await.expect("a new key");
    a.write("last").await;
    let demoted = a.dr("primary/demote", json!({})).await.expect("a demotion");
    assert_eq!((&demoted.data.expect("data")["secondaries_in_step"], demoted.warnings.len()), (&json!(true), 1));
    assert_refused(a.read("last").await, "path disabled");
    assert_eq!(b.operate("promote", json!({}), &token).await.expect("a promotion").warnings.len(), 1);
    b.write("at-b").await;
    a.operate("update-primary", json!({ "token": b.token_for("a").await }), &token).await.expect("a new primary");
    a.until_in_step_with(&b).await;
    b.dr("primary/demote", json!({})).await.expect("a demotion");
    a.operate("promote", json!({}), &token).await.expect("a promotion");
    for name in ["before", "last", "at-b"] {
        assert_eq!(a.read(name).await.expect("a secret").data.expect("data")["name"], name);
    }
    assert_eq!((a.status().await["reign"].as_u64(), a.node.epoch()), (Some(3), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_aws_key_stays_until_the_secondary_has_the_new_one() {
    let (a, b, _) = sites().await;
    let keys = |ids: &[&str]| {
        let member = |id: &&str| format!("<member><AccessKeyId>{id}</AccessKeyId><CreateDate/></member>");
        format!(
            "<Response><AccessKeyMetadata>{}</AccessKeyMetadata></Response>",
            ids.iter().map(member).collect::<String>()
        )
    };
    let created = "<Response><AccessKey><AccessKeyId>NEW</AccessKeyId><SecretAccessKey>new</SecretAccessKey></AccessKey></Response>";
    let iam = MockServer::start(&[
        (200, &keys(&["OLD"])),
        (200, created),
        (200, &keys(&["OLD", "NEW"])),
        (200, "<Response/>"),
    ]);
    a.post("sys/auth/aws", json!({ "type": "aws" })).await.expect("a mount");
    let client = json!({ "access_key": "OLD", "secret_key": "old", "iam_endpoint": iam.address });
    a.post("auth/aws/config/client", client).await.expect("the settings");
    a.cut_off(&b).await;
    a.post("auth/aws/config/rotate-root", json!({})).await.expect("a rotation");
    // Nothing may happen in this time, which is longer than the interval of the mount's periodic work.
    tokio::time::sleep(Duration::from_secs(8)).await;
    let requests = iam.requests();
    assert_eq!(requests.len(), 2, "{requests:?}");
    a.relay.set_mode(RelayMode::All);
    let deletion = poll_until("the old key is deleted", 60, || {
        iam.requests().iter().find(|request| request.contains("Action=DeleteAccessKey&AccessKeyId=OLD&")).cloned()
    });
    assert!(deletion.contains("Credential=NEW/"), "{deletion}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_earlier_of_two_primaries_stops_and_follows_again() {
    let (a, b, token) = sites().await;
    // The secondary gets no further writes, and no longer knows which cluster to stop.
    b.operate("update-primary", json!({ "token": "" }), &token).await.expect("no primary");
    a.post("sys/rotate", json!({})).await.expect("a key that only one site has");
    a.write("lost").await;
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    b.post("sys/rotate", json!({})).await.expect("another key with the same number");
    b.write("at-b").await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    a.operate("update-primary", json!({ "token": b.token_for("a").await }), &token).await.expect("a new primary");
    a.until_in_step_with(&b).await;
    let forced = a.operate("promote", json!({ "force": true }), &token).await.expect("a promotion");
    assert!(forced.warnings[1].contains("may be missing"), "{:?}", forced.warnings);
    b.until(async |status| status["mode"] == "secondary" && status["reign"] == 3).await;
    assert!(a.read("at-b").await.is_ok() && matches!(a.read("lost").await, Err(Error::Absent)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failback_lists_and_keeps_the_writes_that_it_undoes() {
    let (a, b, token) = sites().await;
    a.dr("primary/revoke-secondary", json!({ "id": "b" })).await.expect("a revocation");
    b.until(async |status| status["connection_state"] == "transientfailure").await;
    a.write("lost").await;
    b.operate("promote", json!({ "force": true }), &token).await.expect("a promotion");
    a.write("lost-too").await;
    a.dr("primary/demote", json!({})).await.expect("a revoked secondary cannot end the reign");
    a.operate("update-primary", json!({ "token": b.token_for("a").await }), &token).await.expect("a new primary");
    a.until_in_step_with(&b).await;
    let lost = std::fs::read_to_string(a.data.path().join("lost-in-reign-1.txt")).expect("a list");
    assert_eq!(lost.lines().filter_map(|key| key.rsplit('/').next()).collect::<Vec<_>>(), ["lost", "lost-too"]);
    assert!(matches!(b.read("lost").await, Err(Error::Absent)));
    let mut rescue = Site::start().await;
    let kept = std::fs::read(a.data.path().join("lost-in-reign-1.snap")).expect("a snapshot");
    rescue.node.restore_snapshot(kept).await.expect("a restore");
    rescue.node.unseal_with(&a.node.share).await;
    rescue.root.clone_from(&a.root);
    rescue.read("lost-too").await.expect("the snapshot has the write");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_keeps_its_data_when_it_copies_a_rebuilt_primary() {
    let ((a, b, token), (rebuilt, ..)) = (sites().await, sites().await);
    a.write("only-copy").await;
    b.until_in_step_with(&a).await;
    b.operate("update-primary", json!({ "token": rebuilt.token_for("other").await }), &token)
        .await
        .expect("a new primary");
    b.until_in_step_with(&rebuilt).await;
    assert_saved_before_copy(&a, &b).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_keeps_its_data_when_it_copies_a_restored_primary() {
    let (a, b, _) = sites().await;
    let snapshot = a.node.save_snapshot(&a.root).await.expect("a snapshot");
    a.write("only-copy").await;
    b.until_in_step_with(&a).await;
    a.node.restore_snapshot(snapshot).await.expect("a restore");
    b.until_in_step_with(&a).await;
    assert_saved_before_copy(&a, &b).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_waits_for_an_operator_if_its_primary_has_lost_writes() {
    let ((mut a, mut b, token), folder) = (sites().await, tempfile::tempdir().expect("a directory"));
    let (data, image) = (a.data.path().to_path_buf(), folder.path().join("image"));
    a.node = a.node.restart_with(|_| replace(&data, &image)).await;
    for _ in 0..20 {
        a.write("only-copy").await;
    }
    b.until_in_step_with(&a).await;
    let content = b.status().await["merkle_root"].take();
    a.node = a.node.restart_with(|_| replace(&image, &data)).await;
    let is_waiting = async |status: &Value| status["last_error"].to_string().contains("the primary has lost writes");
    b.until(is_waiting).await;

    // The primary uses the same term and indexes again.
    for _ in 0..40 {
        a.write("other").await;
    }
    std::sync::Arc::get_mut(&mut b.node).expect("the only handle").share.clone_from(&a.node.share);
    b.node = b.node.restart_with(|_| {}).await;
    b.until(is_waiting).await;
    let status = b.status().await;
    assert_eq!((&status["merkle_root"], &status["promotable"]), (&content, &json!(true)), "{status}");
    b.operate("update-primary", json!({ "token": a.token_for("again").await }), &token).await.expect("a choice");
    b.until_in_step_with(&a).await;
    assert_saved_before_copy(&a, &b).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_saves_its_data_at_each_rollback_that_only_the_content_shows() {
    let ((mut a, mut b, _), folder) = (sites().await, tempfile::tempdir().expect("a directory"));
    let (data, image) = (a.data.path().to_path_buf(), folder.path().join("image"));
    std::sync::Arc::get_mut(&mut b.node).expect("the only handle").share.clone_from(&a.node.share);
    for round in 0..2 {
        a.node = a.node.restart_with(|_| replace(&data, &image)).await;
        a.write(["first", "only-copy"][round]).await;
        b.until_in_step_with(&a).await;
        a.cut_off(&b).await;
        a.node = a.node.restart_with(|_| replace(&image, &data)).await;
        for _ in 0..40 {
            a.write("other").await;
        }
        // A restart ends the pause between two repairs.
        b.node = b.node.restart_with(|_| {}).await;
        a.relay.set_mode(RelayMode::All);
        b.until_in_step_with(&a).await;
    }
    assert_saved_before_copy(&a, &b).await;
}

fn replace(from: &std::path::Path, to: &std::path::Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().expect("cp").success());
}

/// Checks that the last file that the secondary `b` has saved has the secret `only-copy` of the primary `a`.
async fn assert_saved_before_copy(a: &Site, b: &Site) {
    let files = std::fs::read_dir(b.data.path()).expect("a folder").map(|entry| entry.expect("a file").path());
    let position = |path: &std::path::Path| {
        let numbers = path.file_stem()?.to_str()?.strip_prefix("before-copy-")?.split('-');
        numbers.map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()
    };
    let kept = std::fs::read(files.max_by_key(|path| position(path)).expect("a file")).expect("a snapshot");
    let mut rescue = Site::start().await;
    rescue.node.restore_snapshot(kept).await.expect("a restore");
    rescue.node.unseal_with(&a.node.share).await;
    rescue.root.clone_from(&a.root);
    rescue.read("only-copy").await.expect("the snapshot has the write");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_takes_the_primarys_shares_and_root_key_after_a_rekey() {
    let (a, b, token) = sites().await;
    let old_keys = a.node.core().node.require_unsealed().await.expect("the keys").keyring;
    let made = a.rekey(&a.node.share).await;
    assert!(made["warnings"][0].to_string().contains("keep the old shares"), "{made}");
    b.until_in_step_with(&a).await;
    for site in [&a, &b] {
        let key = schema::key(Kind::RootKey, b"");
        let stored = site.node.core().raft.state().get(&key).await.expect("the state").expect("a root key");
        assert!(RootKey::unwrap_under(&old_keys, &codec::decode(&key, &stored.value).expect("a record")).is_err());
    }
    b.operate("disable", json!({}), &token).await.expect("a cluster of its own");
    b.post("sys/seal", json!({})).await.expect("a seal");
    for old in [&b.node.share, &a.node.share] {
        assert!(b.post("sys/unseal", json!({ "key": old })).await.is_err());
    }
    b.node.unseal_with(made["keys"][0].as_str().expect("a share")).await;
    assert!(b.read("before").await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_keys_of_a_secondary_decrypt_no_stored_root_key_of_its_primary() {
    let (a, b) = tokio::join!(Site::start(), Site::start());
    let first_keys = b.node.core().node.require_unsealed().await.expect("the keys").keyring;
    a.dr("primary/enable", json!({})).await.expect("a primary");
    b.dr("secondary/enable", json!({ "token": a.token_for("b").await })).await.expect("a secondary");
    let stored = b.node.core().raft.state().site().record(schema::HANDED_ROOT_KEY).expect("a record").expect("a key");
    let opened = RootKey::unwrap_under(&first_keys, &stored).expect("the first keys decrypt it");
    let key = schema::key(Kind::Keyring, b"");
    let keyring = a.node.core().raft.state().get(&key).await.expect("the state").expect("a keyring");
    assert!(Keyring::decrypt(&opened, &codec::decode(&key, &keyring.value).expect("a record")).is_err());
    b.until_in_step_with(&a).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_non_voter_does_not_stop_the_first_copy() {
    let ((a, b), data) = (tokio::join!(Site::start(), Site::start()), tempfile::tempdir().expect("a directory"));
    b.node.start_non_voter_on(Runtime::real(), "dead", data.path()).await.stop().await;
    a.dr("primary/enable", json!({})).await.expect("a primary");
    let b = b.follow(&a, "b").await;
    assert_eq!(b.node.core().raft.members().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rekey_before_the_first_copy_does_not_stop_it() {
    let (a, b) = tokio::join!(Site::start(), Site::start());
    a.dr("primary/enable", json!({})).await.expect("a primary");
    let token = a.token_for("b").await;
    // The activation waits for this lock when it has got the root key.
    let first_turn = b.node.core().replication.keys_stay.lock().await;
    let rekey = async {
        a.until(async |status| status["secondaries"][0].is_object()).await;
        a.rekey(&a.node.share).await;
        drop(first_turn);
    };
    tokio::join!(b.dr("secondary/enable", json!({ "token": token })), rekey).0.expect("a secondary");
    b.until_in_step_with(&a).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_primary_stores_no_new_root_key_under_its_old_keys() {
    let (a, b, token) = sites().await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    b.rekey(&a.node.share).await;
    b.write("at-b").await;
    a.operate("update-primary", json!({ "token": b.token_for("a").await }), &token).await.expect("a new primary");
    assert!(!a.node.has_key_with("root-key").await);
    a.until_in_step_with(&b).await;
    b.dr("primary/demote", json!({})).await.expect("a demotion");
    a.operate("promote", json!({}), &token).await.expect("a promotion");
    a.read("at-b").await.expect("a secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_activation_token_admits_one_other_cluster() {
    let (a, b, c) = tokio::join!(Site::start(), Site::start(), Site::start());
    assert_refused(a.dr("primary/secondary-token", json!({ "id": "b" })).await, "not a DR primary");
    a.dr("primary/enable", json!({})).await.expect("a primary");
    let (token, revoked) = (a.token_for("b").await, a.token_for("c").await);
    a.dr("primary/revoke-secondary", json!({ "id": "c" })).await.expect("a revocation");
    assert_refused(a.dr("primary/secondary-token", json!({ "id": "b" })).await, "exists");
    assert_refused(a.dr("secondary/enable", json!({ "token": token })).await, "already a DR primary");
    assert_refused(b.dr("secondary/enable", json!({ "token": token[..40] })).await, "field \"token\"");
    assert_refused(b.dr("secondary/enable", json!({ "token": revoked })).await, "does not know");
    b.dr("secondary/enable", json!({ "token": token })).await.expect("a secondary");
    assert_refused(c.dr("secondary/enable", json!({ "token": token })).await, "another cluster has used");
    assert_eq!(c.status().await, json!({ "mode": "disabled" }));
    a.until(async |status| status["secondaries"][0]["connection_status"] == "connected").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demotion_names_the_secondary_that_lacks_writes() {
    let (a, b, token) = sites().await;
    a.cut_off(&b).await;
    a.write("last").await;
    let demoted = a.dr("primary/demote", json!({})).await.expect("a demotion");
    let data = demoted.data.expect("data");
    assert_eq!((&data["secondaries_in_step"], &data["lagging_secondaries"]), (&json!(false), &json!(["b"])));
    assert!(demoted.warnings[1].contains("may lack its last writes: b"), "{:?}", demoted.warnings);
    a.relay.set_mode(RelayMode::All);
    a.until(async |status| status["secondaries_in_step"] == true).await;
    a.cut_off(&b).await;
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    b.read("last").await.expect("nothing is lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_that_still_receives_is_promoted_only_after_the_demotion() {
    let (a, b, token) = sites().await;
    a.relay.set_mode(RelayMode::Established);
    assert_refused(b.operate("promote", json!({}), &token).await, "still sends");
    a.write("last").await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    b.read("last").await.expect("nothing is lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_out_the_silence_and_warns() {
    let (a, b, token) = sites().await;
    assert!(b.status().await["primaries"][0]["clock_skew_ms"].is_string());
    a.cut_off(&b).await;
    let promoted = b.operate("promote", json!({}), &token).await.expect("a promotion");
    assert!(promoted.warnings[1].contains("seconds may be missing"), "{:?}", promoted.warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overruled_primary_needs_force() {
    let (a, b, token) = sites().await;
    b.operate("promote", json!({ "force": true }), &token).await.expect("a promotion");
    a.until(async |status| status["role"] == "superseded").await;
    b.relay.set_mode(RelayMode::Nothing);
    a.assert_not_promotable(&token, "later reign").await;
    a.operate("update-primary", json!({ "token": "" }), &token).await.expect("no primary");
    a.assert_not_promotable(&token, "later reign").await;
    let forced = a.operate("promote", json!({ "force": true }), &token).await.expect("a promotion");
    assert!(forced.warnings[1].contains("All writes of that reign"), "{:?}", forced.warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secondary_of_an_overruled_primary_asks_for_the_new_one() {
    let (a, b, token) = sites().await;
    let c = Site::start().await.follow(&a, "c").await;
    b.operate("promote", json!({ "force": true }), &token).await.expect("a promotion");
    c.until(async |status| status["last_error"].to_string().contains("update-primary")).await;
    c.until(async |status| status["reign"] == 2 && status["lag_seconds"].as_f64() > Some(2.0)).await;
    a.relay.set_mode(RelayMode::Nothing);
    c.assert_not_promotable(&token, "later reign").await;
    // The turn empties the leader's memory, like a restart.
    c.operate("update-primary", json!({ "token": "" }), &token).await.expect("no primary");
    c.assert_not_promotable(&token, "later reign").await;
    c.operate("update-primary", json!({ "token": b.token_for("c").await }), &token).await.expect("a new primary");
    c.until_in_step_with(&b).await;
    assert_eq!(c.status().await["promotable"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_finds_the_promoted_site_that_cannot_reach_it() {
    let (a, b, token) = sites().await;
    a.cut_off(&b).await;
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    a.until(async |status| status["role"] == "superseded").await;
    b.write("at-b").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_returns_yields_to_the_successor_of_its_successor() {
    let (a, b, token) = sites().await;
    a.cut_off(&b).await;
    // The first site knows only the old address of the second.
    b.relay.set_mode(RelayMode::Nothing);
    let entrance = Relay::start().await;
    entrance.set_target(b.relay.target());
    let promotion = json!({ "primary_cluster_addr": format!("127.0.0.1:{}", entrance.port) });
    b.operate("promote", promotion, &token).await.expect("a promotion");
    let c = Site::start().await.follow(&b, "c").await;
    let demoted = b.dr("primary/demote", json!({})).await.expect("a demotion");
    assert!(demoted.warnings[1].contains("does not follow it"), "{:?}", demoted.warnings);
    c.operate("promote", json!({}), &token).await.expect("a promotion");
    b.operate("update-primary", json!({ "token": c.token_for("b").await }), &token).await.expect("a new primary");
    a.write("unaware").await;
    a.relay.set_mode(RelayMode::All);
    a.until(async |status| status["role"] == "superseded").await;
    c.write("at-c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_warns_if_another_secondary_may_serve() {
    let (a, b, token) = sites().await;
    let c = Site::start().await.follow(&a, "c").await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    a.cut_off(&b).await;
    b.relay.set_mode(RelayMode::Nothing);
    b.operate("update-primary", json!({ "token": "" }), &token).await.expect("no primary");
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    a.relay.set_mode(RelayMode::All);
    let promoted = c.operate("promote", json!({}), &token).await.expect("a promotion");
    assert!(promoted.warnings.concat().contains("another of its secondaries"), "{:?}", promoted.warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_secondary_that_follows_causes_no_warning() {
    let (a, b, token) = sites().await;
    let _c = Site::start().await.follow(&a, "c").await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    let promoted = b.operate("promote", json!({}), &token).await.expect("a promotion");
    assert_eq!(promoted.warnings.len(), 1, "{:?}", promoted.warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_with_a_nearly_full_disk_is_not_promotable() {
    let (a, mut b, token) = sites().await;
    a.cut_off(&b).await;
    std::sync::Arc::get_mut(&mut b.node).expect("nobody else has the node").share.clone_from(&a.node.share);
    b.node = b.node.restart_with(|tuning| tuning.reserve_bytes = u64::MAX / 2).await;
    b.assert_not_promotable(&token, "the disk of its leader is nearly full").await;
    b.node = b.node.restart_with(|_| {}).await;
    b.operate("promote", json!({}), &token).await.expect("a promotion");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_ends_the_batch_tokens_of_a_revoked_secondary() {
    let (a, b, token) = sites().await;
    assert_refused(a.dr("primary/revoke-secondary", json!({ "id": "typo" })).await, "no secondary has this id");
    let revoked = a.dr("primary/revoke-secondary", json!({ "id": "b" })).await.expect("a revocation");
    assert!(revoked.warnings[0].contains("sys/rotate/batch-token-key"), "{:?}", revoked.warnings);
    b.assert_not_promotable(&token, "refuses this secondary").await;
    b.operate("promote", json!({ "force": true }), &token).await.expect("a promotion");
    let batch = json!({ "type": "batch", "policies": ["default"], "no_parent": true });
    let is_valid =
        async |token: &str| a.node.call(Operation::Read, "auth/token/lookup-self", token, json!({})).await.is_ok();
    assert!(is_valid(&b.node.create_token(&b.root, batch.clone()).await.0).await);
    let policy = r#"path "sys/rotate/*" { capabilities = ["update"] }"#;
    a.post("sys/policies/acl/no-sudo", json!({ "policy": policy })).await.expect("a policy");
    let (without_sudo, _) = a.node.create_token(&a.root, json!({ "policies": ["no-sudo"] })).await;
    let denied = a.node.call(Operation::Update, "sys/rotate/batch-token-key", &without_sudo, json!({})).await;
    assert_refused(denied, "permission denied");
    a.post("sys/rotate/batch-token-key", json!({})).await.expect("a new key");
    assert!(!is_valid(&b.node.create_token(&b.root, batch.clone()).await.0).await);
    assert!(is_valid(&a.node.create_token(&a.root, batch).await.0).await);
    a.post("sys/auth/approle", json!({ "type": "approle" })).await.expect("an auth method");
    let role = json!({ "role_id": "r", "token_type": "batch" });
    a.post("auth/approle/role/r", role).await.expect("a role");
    let secret = a.node.write("auth/approle/role/r/secret-id", json!({})).await;
    let login = a.post("auth/approle/login", json!({ "role_id": "r", "secret_id": secret["secret_id"] })).await;
    assert!(is_valid(&login.expect("a login").auth.expect("a token").client_token).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_saves_and_seals_a_secondary() {
    let (_a, b, token) = sites().await;
    assert!(
        b.node.save_snapshot(&b.root).await.is_err()
            && !b.node.save_snapshot(&token).await.expect("a snapshot").is_empty()
    );
    for (operation, path) in
        [(Operation::Read, "sys/ha-status"), (Operation::Update, "sys/step-down"), (Operation::Update, "sys/seal")]
    {
        assert_refused(b.node.call(operation, path, &b.root, json!({})).await, "invalid dr operation token");
        b.node.call(operation, path, &token, json!({})).await.expect(path);
    }
    assert!(!b.node.is_active());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_secondary_never_serves_a_newer_copy() {
    let (mut a, old, token) = sites().await;
    a.node = a.node.upgrade().await;
    let reason = format!("needs version {}", KNOWN + 1);
    for _ in ["with its primary", "without it"] {
        old.assert_not_promotable(&token, &reason).await;
        assert_refused(old.operate("promote", json!({ "force": true }), &token).await, &reason);
        assert_refused(old.operate("disable", json!({}), &token).await, &reason);
        old.operate("update-primary", json!({ "token": "" }), &token).await.expect("no primary");
    }
    let (copy, other) = (old.node.save_snapshot(&token).await.expect("a snapshot"), Site::start().await);
    assert_refused(other.node.restore_snapshot(copy).await, "made by a newer release");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_needs_a_cluster_port() {
    let node = LocalNode::start().await;
    let enabled =
        node.call(Operation::Update, "sys/replication/dr/secondary/enable", &node.root, json!({ "token": "t" }));
    assert_refused(enabled.await, "a secondary needs the storage");
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_and_their_jobs_survive_a_planned_switch() {
    let (a, b, token) = sites().await;
    a.node.call(Operation::Delete, "sys/mounts/kv", &a.root, json!({})).await.expect("a free path");
    let (first, second) = (Tree::create_on(a.node.clone()).await, Tree { node: b.node.clone(), root: b.root.clone() });
    let admin = first.admin("a").await;
    b.until_in_step_with(&a).await;
    let refusal = second.send(&admin, "[a] GET kv/s").await;
    assert!(refusal.1.to_string().contains("path disabled"), "{refusal:?}");
    assert_eq!(second.send(&admin, "[unknown] GET kv/s").await, refusal);
    first.ok(r#"POST sys/remount {"from":"b/kv","to":"a/moved"}"#).await;
    first.ok("DELETE sys/namespaces/b").await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    assert!(b.operate("promote", json!({}), &admin).await.is_err());
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    wait_until("the deletion ends", async || !b.node.has_key_with("namespace/").await).await;
    second.check(&admin, "[a/x] GET kv/s => 200 <a/x>\n[a] GET moved/s => 200 <b>\nGET kv/s => 403").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_serves_a_newer_copy_after_its_upgrade() {
    let (mut a, mut b, token) = sites().await;
    a.node = a.node.upgrade().await;
    a.post("sys/mounts/new", json!({ "type": "kv" })).await.expect("a mount");
    b.assert_not_promotable(&token, &format!("needs version {}", KNOWN + 1)).await;
    // A secondary opens with the shares of its primary.
    std::sync::Arc::get_mut(&mut b.node).expect("nobody else has the node").share.clone_from(&a.node.share);
    b.node = b.node.upgrade().await;
    wait_until("the secondary has the newest version", async || b.node.cluster_version() == KNOWN + 1).await;
    b.until_in_step_with(&a).await;
    a.dr("primary/demote", json!({})).await.expect("a demotion");
    b.operate("promote", json!({}), &token).await.expect("a promotion");
    b.post("new/s", json!({ "a": "b" })).await.expect("a write");
}

#[tokio::test(flavor = "multi_thread")]
async fn sites_report_a_too_old_site_and_replicate_after_its_upgrade() {
    let has_remedy = |error: &Value| error.as_str().is_some_and(|error| error.contains("stop all nodes"));
    for is_primary_first in [true, false] {
        let (mut a, mut b, token) = sites_of_version(OLDEST - 1).await;
        // A secondary opens with the shares of its primary.
        std::sync::Arc::get_mut(&mut b.node).expect("nobody else has the node").share.clone_from(&a.node.share);
        if is_primary_first {
            a.node = a.node.upgrade().await;
            a.until(async |status| has_remedy(&status["secondaries"][0]["last_error"])).await;
        } else {
            b.node = b.node.upgrade().await;
        }
        b.until(async |status| has_remedy(&status["last_error"])).await;
        assert_refused(b.operate("promote", json!({}), &token).await, "may still serve");
        a.post("kv/later", json!({ "a": "b" })).await.expect("a write");
        if is_primary_first {
            b.node = b.node.upgrade().await;
        } else {
            a.node = a.node.upgrade().await;
        }
        b.until_in_step_with(&a).await;
    }
}
