//! Tests of the seal with one node in memory. The node has no background tasks unless a test starts them, so a test
//! chooses the order of the steps.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::*;
use crate::seal::kms::{Kms, KmsError, WrappedKey};
use crate::testing::{self, request};
use crate::unseal::attempts::new_shares::SealReplacement;
use crate::unseal::auto_unseal::change::SealRequest;
use crate::unseal::auto_unseal::fetch_key::unwrap_with_any_kms;
use crate::unseal::auto_unseal::{CheckSchedule, Seal};
use crate::unseal::propose_seal;
use crate::unseal::state::WaitReason;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Offload, Runtime};
use holdfast_config::SealKind;
use holdfast_raft::testing::{setup_at, wait_until};
use holdfast_raft::transport::testing::TestNet;

/// A KMS that does not encrypt, and records the key id of each request to decrypt.
#[derive(Default)]
struct PlainKms {
    requested: Mutex<Vec<String>>,
}

impl Kms for PlainKms {
    fn key_id(&self) -> String {
        "plain".into()
    }

    fn wrap<'a>(&'a self, key: &'a [u8], context: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>> {
        let wrapped = WrappedKey { key_id: self.key_id(), context: context.into(), blob: key.to_vec().into() };
        Box::pin(std::future::ready(Ok(wrapped)))
    }

    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        self.requested.lock().push(wrapped.key_id.clone());
        Box::pin(std::future::ready(Ok(Zeroizing::new(wrapped.blob.to_vec()))))
    }
}

fn seal(name: &str, kms: Arc<PlainKms>) -> Seal {
    Seal {
        name: name.into(),
        kind: SealKind::Static,
        disabled: false,
        kms: Some(kms),
        checks: CheckSchedule::default(),
    }
}

fn shares_as_seal() -> Seal {
    Seal { name: "shamir".into(), kind: SealKind::Shamir, disabled: false, kms: None, checks: CheckSchedule::default() }
}

/// Starts a sealed node, on a network of its own in memory.
async fn start(disk: &MemDisk) -> Node {
    let runtime = Runtime { disk: disk.disk(), offload: Offload::inline(), ..TestNet::default().runtime() };
    testing::start(runtime, setup_at("a", "a")).await
}

/// Returns the key from the only share in the answer of `sys/init`.
async fn key_from_response(node: &Node, made: Response, field: &str) -> SealKey {
    let made: Value = serde_json::from_slice(&made.raw.expect("a bare answer").body).expect("JSON");
    let mut shares = UnsealProgress::new();
    shares.add(made[field][0].as_str().expect("a share"), &node.runtime.entropy).expect("a share");
    shares.combine(&config_of(node).await).expect("it is valid").expect("it is enough")
}

async fn config_of(node: &Node) -> plain::SealConfig {
    node.seal_config().await.expect("readable").expect("a seal")
}

/// Starts the only node of a new cluster with shares. Returns the sealed node and its root key.
async fn start_initialized() -> (Node, RootKey) {
    let node = start(&MemDisk::new()).await;
    let made = node.init(&request(&json!({ "secret_shares": 1, "secret_threshold": 1 }))).await.expect("a cluster");
    let root = key_from_response(&node, made, "keys").await.unwrap_root(&config_of(&node).await).expect("the root key");
    (node, root)
}

/// Starts the only node of a new cluster with the KMS `first`. Returns the active node and its recovery key.
async fn start_active_with_kms() -> (Node, SealKey) {
    activate_with_kms(start(&MemDisk::new()).await).await
}

async fn activate_with_kms(node: Node) -> (Node, SealKey) {
    node.set_seals(vec![(1, seal("first", Arc::default()))]);
    let params = json!({ "recovery_shares": 1, "recovery_threshold": 1 });
    let made = node.init(&request(&params)).await.expect("a cluster");
    let recovery = key_from_response(&node, made, "recovery_keys").await;
    tokio::spawn(node.clone().run_seal_driver());
    tokio::spawn(node.clone().follow_role());
    wait_until("the node is active", || node.is_active()).await;
    (node, recovery)
}

#[tokio::test]
async fn a_seal_that_is_applied_during_an_unseal_keeps_the_node_sealed() {
    let (node, root) = start_initialized().await;
    propose_seal(&node, [1; 16]).await.unwrap();
    // A request checks the keys after the seal record was applied, and before the unseal stores them.
    assert!(matches!(node.require_unsealed().await, Err(Error::Sealed)));
    unseal_with_root_key(&node, &root).await.unwrap();
    assert!(matches!(node.require_unsealed().await, Err(Error::Sealed)));
}

#[tokio::test]
async fn shares_lift_an_earlier_seal_as_soon_as_they_are_complete() {
    let node = start(&MemDisk::new()).await;
    let made = node.init(&request(&json!({ "secret_shares": 1, "secret_threshold": 1 }))).await.unwrap();
    let made: Value = serde_json::from_slice(&made.raw.unwrap().body).unwrap();
    propose_seal(&node, [1; 16]).await.unwrap();
    let (config, share) = (config_of(&node).await, made["keys"][0].as_str().unwrap());
    assert!(node.unsealing.add_share_for(&config, share, node.raft.log_end(), &node.runtime.entropy).unwrap());
    // The driver runs before the request takes its next step.
    assert!(try_unseal(&node).await.unwrap());
}

#[tokio::test]
async fn the_answer_to_an_unseal_waits_only_until_the_leader_is_active() {
    let (node, root) = start_initialized().await;
    unseal_with_root_key(&node, &root).await.unwrap();
    assert!(wait_until_active(&node).now_or_never().is_none(), "the node leads, but is not active yet");
    tokio::spawn(node.clone().follow_role());
    wait_until("the node is active", || node.is_active()).await;
    assert!(wait_until_active(&node).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_share_does_not_wait_for_a_leader_without_a_migration() {
    let node = start(&MemDisk::new()).await;
    let share = request(&json!({ "key": "ab".repeat(32) }));
    let answer = tokio::time::timeout(HEAR_WAIT / 2, node.unseal(&share)).await.expect("an answer at once");
    assert!(answer.is_err_and(|error| error.to_string().contains("not initialized")));
}

#[tokio::test]
async fn without_recovery_keys_only_a_restart_lifts_a_seal() {
    let disk = MemDisk::new();
    let start_with_kms = async || {
        let node = start(&disk).await;
        node.set_seals(vec![(1, seal("kms", Arc::default()))]);
        let driver = tokio::spawn(node.clone().run_seal_driver());
        (node, driver)
    };
    let (node, driver) = start_with_kms().await;
    node.init(&request(&json!({ "recovery_shares": 0, "recovery_threshold": 0 }))).await.unwrap();
    wait_until("the KMS unseals the node", || node.cached_secrets().is_some()).await;

    node.seal_cluster(&request(&json!({}))).await.unwrap();
    let asks_for_restart = || node.seals.sealed_reason().is_some_and(|why| why.contains("restart a node"));
    wait_until("the node asks for a restart", asks_for_restart).await;
    assert!(node.cached_secrets().is_none());
    assert_eq!(*node.unsealing.seal_state.borrow(), SealState::Sealed(WaitReason::Shares));

    driver.abort();
    node.raft.stop().await;
    let (node, _driver) = start_with_kms().await;
    wait_until("the restart lifts the seal", || node.cached_secrets().is_some()).await;
    assert!(node.seal_record().await.unwrap().is_none());
}

#[tokio::test]
async fn a_restart_does_not_lift_a_seal_that_comes_during_its_unseal() {
    let node = start(&MemDisk::new()).await;
    node.set_seals(vec![(1, seal("kms", Arc::default()))]);
    node.init(&request(&json!({ "recovery_shares": 0, "recovery_threshold": 0 }))).await.unwrap();
    let auto = AutoSeal::from_config(&config_of(&node).await).unwrap().unwrap();
    let key = Arc::new(unwrap_with_any_kms(&node, &auto).await.unwrap());
    propose_seal(&node, [1; 16]).await.unwrap();
    node.record_startup_seal().await;
    node.unsealing.hold_key(Arc::clone(&key));

    // The unseal has read the first seal. Then another node lifts it, and an operator seals again.
    assert!(propose_lift(&node, &key, [1; 16]).await.unwrap());
    propose_seal(&node, [2; 16]).await.unwrap();
    assert!(!lift_after_restart(&node, &config_of(&node).await, [1; 16]).await.unwrap());
    assert!(node.unsealing.held_key().is_some(), "the node was allowed to lift the first seal");
    assert!(!try_unseal(&node).await.unwrap());
    assert_eq!(node.seal_record().await.unwrap().map(|record| record.id), Some([2; 16]));
}

/// A node that was emptied receives the cluster's history, and so the seal from before a migration.
#[tokio::test]
async fn pending_shares_outlast_the_records_of_a_former_kms() {
    let node = start(&MemDisk::new()).await;
    node.set_seals(vec![(1, seal("kms", Arc::default()))]);
    let made = node.init(&request(&json!({ "recovery_shares": 1, "recovery_threshold": 1 }))).await.unwrap();
    let shares_key = Arc::new(key_from_response(&node, made, "recovery_keys").await);
    node.set_seals(vec![(1, Seal { disabled: true, ..seal("kms", Arc::default()) })]);
    node.unsealing.hold_key(Arc::clone(&shares_key));
    tokio::spawn(node.clone().run_seal_driver());
    let has_read_records = || *node.unsealing.seal_state.borrow() == SealState::Sealed(WaitReason::Shares);
    wait_until("the driver has read the old seal", has_read_records).await;
    assert!(node.unsealing.held_key().is_some_and(|held| Arc::ptr_eq(&held, &shares_key)));
}

/// A KMS may refuse the key of another seal, or answer only after a timeout.
#[tokio::test]
async fn a_kms_is_asked_for_its_own_copy_first() {
    let node = start(&MemDisk::new()).await;
    let entropy = &node.runtime.entropy;
    let (key, kms) = (SealKey::generate(entropy), Arc::new(PlainKms::default()));
    let mut copies = Vec::new();
    for name in ["east", "own", "west"] {
        let mut copy = seal(name, Arc::default()).wrap_seal_key(&key, "cluster").await.unwrap();
        copy.key_id = name.into();
        copies.push(copy);
    }
    let auto = AutoSeal::new(&key, &RootKey::generate(entropy), copies, entropy);
    node.set_seals(vec![(1, seal("own", Arc::clone(&kms)))]);
    assert_eq!(unwrap_with_any_kms(&node, &auto).await.unwrap().check_key(), key.check_key());
    assert_eq!(*kms.requested.lock(), ["own"]);
}

#[tokio::test]
async fn a_share_for_a_migration_is_refused_if_no_kms_is_configured() {
    let (node, _) = start_initialized().await;
    let answer = node.unseal(&request(&json!({ "key": "ab".repeat(32), "migrate": true }))).await;
    assert!(answer.is_err_and(|error| error.to_string().contains("no seal migration under way")));
}

/// An operator who enters the shares on each node cannot know whether the cluster has already migrated.
#[tokio::test]
async fn a_share_for_a_migration_is_accepted_after_the_migration() {
    let (node, _) = start_active_with_kms().await;
    node.set_seals(vec![(1, seal("first", Arc::default())), (2, shares_as_seal())]);
    node.unseal(&request(&json!({ "key": "ab".repeat(32), "migrate": true }))).await.unwrap();
}

#[tokio::test]
async fn added_seals_get_copies_of_the_seal_key_and_the_first_seal_keeps_its_copy() {
    let (node, recovery) = start_active_with_kms().await;
    let before = config_of(&node).await;
    let (first, second) = (seal("first", Arc::default()), seal("second", Arc::default()));
    node.set_seals(vec![(1, first), (2, second), (3, shares_as_seal())]);
    assert_eq!(node.change_seal(node.active_term().unwrap(), SealRequest::Checked).await.unwrap(), None);

    let auto = AutoSeal::from_config(&config_of(&node).await).unwrap().unwrap();
    let names: Vec<&str> = auto.copies.iter().map(|copy| copy.name.as_str()).collect();
    assert_eq!(names, ["first", "second", "shamir"]);
    assert_eq!(auto.copies[0], AutoSeal::from_config(&before).unwrap().unwrap().copies[0]);
    assert!(auto.open_by_shares(&recovery).is_some());
}

#[tokio::test]
async fn a_cluster_without_a_verifier_stores_one_from_the_next_shares() {
    let node = start(&MemDisk::new()).await;
    let made = node.init(&request(&json!({ "secret_shares": 3, "secret_threshold": 2 }))).await.unwrap();
    let made: Value = serde_json::from_slice(&made.raw.unwrap().body).unwrap();
    tokio::spawn(node.clone().run_seal_driver());
    tokio::spawn(node.clone().follow_role());
    for at in 0..2 {
        node.unseal(&request(&json!({ "key": made["keys"][at] }))).await.unwrap();
    }
    wait_until("the node is active", || node.is_active()).await;
    let (config, unsealed) = (config_of(&node).await, node.require_unsealed().await.unwrap());
    let stored = async || node.stored_shares_key(&config).await.unwrap().unwrap();
    let mut txn = node.state.begin_job(&unsealed, NamespaceId::ROOT, node.active_term().unwrap());
    txn.put(schema::key(Kind::ClusterSecret, schema::SHARES_KEY), &stored().await.encode(7));
    node.state.commit(txn).await.unwrap();
    assert!(stored().await.verifier.is_none() && node.share_verifier(&config).await.unwrap().is_some());

    node.store_learned_verifier(&config).await.unwrap();
    UnsealProgress::verify(made["keys"][2].as_str().unwrap(), &stored().await.verifier.unwrap()).unwrap();
}

/// Checks that neither the keyring nor the root key from before `change` decrypts a later record of these keys.
async fn assert_replaces_all_keys(node: &Node, change: impl Future<Output = ()>) {
    let root_record = async || node.state.read_plain::<plain::RootKey>(Kind::RootKey).await.unwrap().unwrap();
    let old = node.require_unsealed().await.unwrap().keyring;
    let old_root = RootKey::unwrap_under(&old, &root_record().await).unwrap();
    change.await;
    let stored = node.state.read_plain::<plain::Keyring>(Kind::Keyring).await.unwrap().unwrap();
    assert!(Keyring::decrypt(&old_root, &stored).is_err());
    assert!(RootKey::unwrap_under(&old, &root_record().await).is_err());
    assert_eq!(node.require_unsealed().await.unwrap().keyring.active(), old.active() + 1);
}

#[tokio::test]
async fn the_keys_before_a_rekey_decrypt_no_later_key() {
    let node = start(&MemDisk::new()).await;
    let made = node.init(&request(&json!({ "secret_shares": 1, "secret_threshold": 1 }))).await.unwrap();
    let (key, config) = (key_from_response(&node, made, "keys").await, config_of(&node).await);
    unseal_with_root_key(&node, &key.unwrap_root(&config).unwrap()).await.unwrap();
    tokio::spawn(node.clone().follow_role());
    wait_until("the node is active", || node.is_active()).await;
    let params = crate::seal::ShareParams { shares: 1, threshold: 1 };
    let made = crate::seal::rekey(&key, &config, node.next_root_key(), params, &node.runtime.entropy).unwrap();
    let new = SealReplacement { seal: made.seal, replaces: config.check_key, backup: None };
    let term = node.active_term().unwrap();
    assert_replaces_all_keys(&node, async { node.replace_shares(term, &new).await.unwrap() }).await;
}

#[tokio::test]
async fn a_migration_deletes_the_disabled_seal_and_its_keys() {
    let (node, _) = start_active_with_kms().await;
    let disabled = Seal { disabled: true, ..seal("first", Arc::default()) };
    node.set_seals(vec![(1, disabled), (2, seal("second", Arc::default()))]);
    let term = node.active_term().unwrap();
    assert_replaces_all_keys(&node, async { drop(node.change_seal(term, SealRequest::Migration).await.unwrap()) })
        .await;
    let copies = AutoSeal::from_config(&config_of(&node).await).unwrap().unwrap().copies;
    assert_eq!(copies.iter().map(|copy| copy.name.as_str()).collect::<Vec<_>>(), ["second"]);
}

#[tokio::test]
async fn new_shares_beside_a_kms_replace_all_keys() {
    let (node, old) = start_active_with_kms().await;
    node.set_seals(vec![(1, seal("first", Arc::default())), (2, shares_as_seal())]);
    let (term, entropy) = (node.active_term().unwrap(), &node.runtime.entropy);
    node.change_seal(term, SealRequest::Checked).await.unwrap();
    let config = config_of(&node).await;
    let old_seal_key = AutoSeal::from_config(&config).unwrap().unwrap().open_by_shares(&old).unwrap();
    let params = crate::seal::ShareParams { shares: 1, threshold: 1 };
    let made = crate::seal::rekey(&old, &config, node.next_root_key(), params, entropy).unwrap();
    let new = SealReplacement { seal: made.seal, replaces: config.check_key, backup: None };
    assert_replaces_all_keys(&node, async { node.replace_shares(term, &new).await.unwrap() }).await;

    let (config, mut shares) = (config_of(&node).await, UnsealProgress::new());
    shares.add(&hex::encode(made.shares[0].danger_expose()), entropy).unwrap();
    let auto = AutoSeal::from_config(&config).unwrap().unwrap();
    let key = auto.open_by_shares(&shares.combine(&config).unwrap().unwrap()).unwrap();
    assert_eq!(unwrap_with_any_kms(&node, &auto).await.unwrap().check_key(), key.check_key());
    assert!(key.unwrap_root(&config).is_ok() && old_seal_key.unwrap_root(&config).is_err());
}
