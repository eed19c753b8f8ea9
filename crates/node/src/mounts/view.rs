//! A mount's view of a transaction: all keys are relative to the mount's prefix.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::lease::{MountId, store};
use crate::namespace::Namespace;
use crate::state::{SharedState, reference_cursor};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{MountTxn, passwords};
use holdfast_base::records::codec;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::BarrierTxn;

/// The most keys that a commit can check in one range.
const CHECKED_NAMES_MAX: u32 = 65_536;

/// Implements [`MountTxn`] on top of a [`BarrierTxn`].
pub struct MountView<'a> {
    txn: &'a mut BarrierTxn,
    mount: MountId,
    prefix: Vec<u8>,
    state: Option<&'a SharedState>,
    accepts_data_text: bool,
    tenant_ttl_max: Option<Duration>,
    alias_lookup: Option<AliasLookup>,
}

/// Takes the accessor of a mount and the name of an alias.
type AliasLookup = for<'a> fn(&'a mut BarrierTxn, &'a str, &'a str) -> BoxFuture<'a, Result<bool>>;

/// Sets [`MountTxn::tenant_ttl_max`].
pub fn within_tenant<'a>(view: MountView<'a>, namespace: &Namespace) -> MountView<'a> {
    let tenant_ttl_max = namespace.tenant().map(|tenant| tenant.top.max_lease_ttl).filter(|most| !most.is_zero());
    MountView { tenant_ttl_max, ..view }
}

impl<'a> MountView<'a> {
    /// Returns the view for the mount with this UUID.
    pub fn new(txn: &'a mut BarrierTxn, namespace: u32, mount: &[u8; 16]) -> MountView<'a> {
        MountView {
            txn,
            mount: *mount,
            prefix: schema::mount_prefix(namespace, mount),
            state: None,
            accepts_data_text: false,
            tenant_ttl_max: None,
            alias_lookup: None,
        }
    }

    /// Returns a view of the records of the transaction's namespace that belong to no mount, for a
    /// [`ReferenceIndex`](holdfast_backend::reference_index::ReferenceIndex). Each key begins with its kind.
    pub fn of_namespace(txn: &'a mut BarrierTxn) -> MountView<'a> {
        MountView { prefix: Vec::new(), ..MountView::new(txn, 0, &[0; 16]) }
    }

    /// Puts `folder` in front of all keys.
    #[must_use]
    pub fn with_folder(mut self, folder: &str) -> MountView<'a> {
        self.prefix.extend_from_slice(folder.as_bytes());
        self
    }

    /// Enables [`MountTxn::confirm_reads`].
    #[must_use]
    pub fn with_confirmation(self, state: &'a SharedState) -> MountView<'a> {
        MountView { state: Some(state), ..self }
    }

    pub(crate) fn with_alias_lookup(self, lookup: AliasLookup) -> MountView<'a> {
        MountView { alias_lookup: Some(lookup), ..self }
    }

    /// Sets [`MountTxn::accepts_data_text`].
    #[must_use]
    pub fn with_data_text(self, accepts_data_text: bool) -> MountView<'a> {
        MountView { accepts_data_text, ..self }
    }

    /// Returns all names in a folder. The commit fails if another request adds or removes a name meanwhile.
    pub async fn list_checked(&mut self, folder: &str) -> Result<Vec<String>> {
        let from = self.key(folder);
        // Only a scan joins the read set, and only a list has the writes of this transaction.
        self.txn.scan_keys(&from, &schema::prefix_end(&from), CHECKED_NAMES_MAX).await?;
        self.list(folder, "", usize::MAX).await
    }

    /// Reads many keys at once, for later calls of [`MountTxn::get`].
    pub async fn prefetch(&mut self, keys: &[String]) -> Result<()> {
        let keys = keys.iter().map(|key| self.key(key)).collect();
        Ok(self.txn.prefetch(keys).await?)
    }

    fn key(&self, key: &str) -> Bytes {
        [self.prefix.as_slice(), key.as_bytes()].concat().into()
    }
}

impl MountTxn for MountView<'_> {
    fn get<'a>(&'a mut self, key: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        let key = self.key(key);
        Box::pin(async move {
            let found = self.txn.get(&key).await?;
            Ok(found)
        })
    }

    fn peek<'a>(&'a mut self, key: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        let key = self.key(key);
        Box::pin(async move { Ok(self.txn.get_untracked(&key).await?) })
    }

    fn put(&mut self, key: &str, value: &[u8]) {
        self.txn.put(self.key(key), value);
    }

    fn delete(&mut self, key: &str) {
        self.txn.delete(self.key(key));
    }

    fn list<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<String>>> {
        let prefix = self.key(prefix);
        Box::pin(async move { Ok(self.txn.list(&prefix, after, limit).await?) })
    }

    fn has_entity_alias<'a>(&'a mut self, accessor: &'a str, name: &'a str) -> BoxFuture<'a, Result<bool>> {
        match self.alias_lookup {
            Some(lookup) => lookup(self.txn, accessor, name),
            None => Box::pin(std::future::ready(Ok(false))),
        }
    }

    fn password_policy<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move {
            let key = passwords::policy_key(name);
            let Some(stored) = self.txn.get(&key).await? else { return Ok(None) };
            Ok(Some(codec::decode::<passwords::StoredPolicy>(&key, &stored)?.text))
        })
    }

    fn records<'a>(
        &'a mut self,
        folder: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<(String, Bytes)>>> {
        let (folder, from) = (self.key(folder), self.key(&format!("{folder}{after}\0")));
        Box::pin(async move {
            let records = self.txn.scan_with_writes(&from, &schema::prefix_end(&folder), limit).await?;
            let name = |key: &[u8]| String::from_utf8_lossy(&key[folder.len()..]).into_owned();
            Ok(records.into_iter().map(|(key, value)| (name(&key), value)).collect())
        })
    }

    fn scan<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<String>>> {
        let (prefix, from) = (self.key(prefix), self.key(&format!("{prefix}{after}\0")));
        Box::pin(async move {
            let keys = self.txn.raw_txn().state().keys(&from, &schema::prefix_end(&prefix), limit).await?;
            Ok(keys.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()).collect())
        })
    }

    fn scan_checked<'a>(
        &'a mut self,
        prefix: &'a str,
        after: &'a str,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        let (prefix, from) = (self.key(prefix), self.key(&format!("{prefix}{after}\0")));
        Box::pin(async move {
            let keys = self.txn.scan_keys(&from, &schema::prefix_end(&prefix), limit).await?;
            Ok(keys.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()).collect())
        })
    }

    fn has_complete_indexes(&mut self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(reference_cursor::is_complete(self.txn))
    }

    fn put_ahead(&mut self, key: &str, value: &[u8]) {
        self.txn.put_in_prior_commit(self.key(key), value);
    }

    fn confirm_reads(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let state = self.state.ok_or_else(|| Error::Internal("only an intent can confirm its reads".into()))?;
            state.confirm_reads(self.txn).await
        })
    }

    fn has_intent_or_lease<'a>(
        &'a mut self,
        matches: &'a (dyn Fn(&Value) -> bool + Sync),
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let intents = schema::key(Kind::Intent, &self.mount);
            let first = self.txn.raw_txn().state().keys(&intents, &schema::prefix_end(&intents), 1).await?;
            Ok(!first.is_empty() || store::any_secret(self.txn, &self.mount, matches).await?)
        })
    }

    fn need_version(&mut self, version: u32) {
        self.txn.raw_txn().require_cluster_version(version);
    }

    fn accepts_data_text(&self) -> bool {
        self.accepts_data_text
    }

    fn tenant_ttl_max(&self) -> Option<Duration> {
        self.tenant_ttl_max
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::ready;

    use super::*;
    use crate::seal::{self, ShareParams};
    use holdfast_base::runtime::{Entropy, Runtime, UnixTime};
    use holdfast_raft::barrier::Txn;
    use holdfast_raft::barrier::{BarrierError, Keyring};
    use holdfast_raft::command::{Batch, Command, CommandBody, Outcome};
    use holdfast_raft::state::{EngineKind, State};
    use holdfast_raft::state_machine::{Options, StateMachine};
    use holdfast_raft::types::{Entry, LogId, Payload};

    /// State to which the test applies its transactions, and the keys to encrypt it.
    struct Node {
        machine: StateMachine,
        state: State,
        index: u64,
        keyring: Arc<Keyring>,
        entropy: Entropy,
        _directory: tempfile::TempDir,
    }

    impl Node {
        async fn new() -> Node {
            let directory = tempfile::tempdir().unwrap();
            let options = Options { background_flush: false, ..Options::new(EngineKind::Memory, 1) };
            let log_sync = Arc::new(|_| Box::pin(ready(Ok(()))) as BoxFuture<'static, std::io::Result<()>>);
            let opened = StateMachine::open(&Runtime::real(), directory.path(), options, log_sync).await.unwrap();
            let entropy = Entropy::seeded_u64(1);
            let keyring = Arc::new(Keyring::generate(&entropy, UnixTime(0)));
            let (machine, state) = opened;
            let mut node = Node { machine, state, index: 0, keyring, entropy, _directory: directory };
            node.append(openraft::EntryPayload::Blank).await; // entry 0, where a real log has its first membership
            node
        }

        fn txn(&self) -> BarrierTxn {
            BarrierTxn::new(Txn::new(self.state.clone()), Arc::clone(&self.keyring), self.entropy.clone())
        }

        async fn commit(&mut self, txn: BarrierTxn) -> Outcome {
            self.apply(txn.into_batch()).await
        }

        async fn apply(&mut self, batch: Batch) -> Outcome {
            self.append(openraft::EntryPayload::Normal(Command::encode(&CommandBody::Batch(batch)))).await
        }

        async fn append(&mut self, payload: Payload) -> Outcome {
            let leader = openraft::vote::leader_id_std::CommittedLeaderId::new(1);
            let entry = Entry { log_id: LogId::new(leader, self.index), payload };
            self.index += 1;
            self.machine.apply_entries(vec![entry]).await.unwrap().remove(0).outcome
        }
    }

    const MOUNT: [u8; 16] = [7; 16];
    const DONE: Outcome = Outcome::Done { more: false };

    fn view(txn: &mut BarrierTxn) -> MountView<'_> {
        MountView::new(txn, schema::NAMESPACE_ROOT, &MOUNT)
    }

    #[tokio::test]
    async fn reads_see_own_writes_and_what_was_committed() {
        let mut node = Node::new().await;
        let mut txn = node.txn();
        let mut mount = view(&mut txn);
        assert_eq!(mount.get("a").await.unwrap(), None);
        for key in ["a", "b/x", "b/y", "c"] {
            mount.put(key, key.as_bytes());
        }
        mount.delete("c");
        assert_eq!(mount.get("a").await.unwrap().unwrap(), "a");
        assert_eq!(mount.get("c").await.unwrap(), None);
        assert_eq!(mount.list("", "", 9).await.unwrap(), ["a", "b/"]);
        let batch = txn.into_batch();
        assert_eq!(batch.sealed, [(1, 3)]);
        assert_eq!(node.apply(batch).await, DONE);

        let mut txn = node.txn();
        let mut mount = view(&mut txn);
        assert_eq!(mount.get("b/x").await.unwrap().unwrap(), "b/x");
        mount.put("d", b"new");
        mount.delete("b/x");
        assert_eq!(mount.list("", "", 9).await.unwrap(), ["a", "b/", "d"]);
        assert_eq!(mount.list("", "a", 1).await.unwrap(), ["b/"]);
        assert_eq!(mount.list("b/", "", 9).await.unwrap(), ["y"]);
        mount.delete("b/y");
        assert_eq!(mount.list("", "", 9).await.unwrap(), ["a", "d"]);
        let mut other = MountView::new(&mut txn, schema::NAMESPACE_ROOT, &[8; 16]);
        assert_eq!(other.get("a").await.unwrap(), None);
        assert!(other.list("", "", 9).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn what_is_stored_is_ciphertext_bound_to_its_key() {
        let mut node = Node::new().await;
        let mut txn = node.txn();
        view(&mut txn).put("a", b"the plain text");
        node.commit(txn).await;
        let pairs = node.state.scan(&[schema::SEALED_FROM], &[0xff], 9).await.unwrap();
        let (key, stored) = &pairs[0];
        assert!(!stored.value.windows(5).any(|window| window == b"plain"));

        let mut moved = Batch { epoch: node.state.epoch(), ..Batch::default() };
        let other: Bytes = [&key[..key.len() - 1], b"b"].concat().into();
        moved.writes.push(holdfast_raft::command::Write::Put { key: other.clone(), value: stored.value.clone() });
        assert_eq!(node.apply(moved).await, DONE);
        assert!(matches!(node.txn().get(&other).await, Err(BarrierError::Tampered)));
    }

    #[tokio::test]
    async fn a_write_over_a_stale_read_is_a_conflict() {
        let mut node = Node::new().await;
        let (mut first, mut second) = (node.txn(), node.txn());
        for txn in [&mut first, &mut second] {
            view(txn).get("a").await.unwrap();
            view(txn).put("a", b"1");
        }
        assert_eq!(node.commit(first).await, DONE);
        assert!(matches!(node.commit(second).await, Outcome::Conflict { .. }));
    }

    #[tokio::test]
    async fn records_of_a_folder_do_not_join_the_read_set() {
        let mut node = Node::new().await;
        let mut txn = node.txn();
        for key in ["a", "b/x", "b/y", "b/z", "c"] {
            view(&mut txn).put(key, key.as_bytes());
        }
        node.commit(txn).await;
        let mut txn = node.txn();
        assert_eq!(view(&mut txn).records("b/", "", 1).await.unwrap(), [("x".to_string(), Bytes::from("b/x"))]);
        let rest = view(&mut txn).records("b/", "x", 9).await.unwrap();
        assert_eq!(rest.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["y", "z"]);
        view(&mut txn).delete("b/x");
        view(&mut txn).put("b/yy", b"");
        let changed = view(&mut txn).records("b/", "", 2).await.unwrap();
        assert_eq!(changed.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["y", "yy"]);
        let batch = txn.into_batch();
        assert!(batch.checks.is_empty() && batch.ranges.is_empty());
    }

    #[tokio::test]
    async fn a_write_ahead_has_the_conditions_of_its_transaction() {
        let mut node = Node::new().await;
        let mut txn = node.txn();
        view(&mut txn).get("a").await.unwrap();
        view(&mut txn).put_ahead("part/1", b"1");
        view(&mut txn).put_ahead("part/2", b"2");
        assert_eq!(node.apply(txn.take_prior_batch().unwrap()).await, DONE);
        let mut other = node.txn();
        assert_eq!(view(&mut other).list("part/", "", 9).await.unwrap().len(), 1);
        view(&mut other).put("a", b"1");
        assert_eq!(node.commit(other).await, DONE);
        assert!(matches!(node.apply(txn.take_prior_batch().unwrap()).await, Outcome::Conflict { .. }));
        assert!(txn.take_prior_batch().is_none());
    }

    #[tokio::test]
    async fn a_cluster_is_initialised_once() {
        let mut node = Node::new().await;
        for expected in [true, false] {
            let made = seal::init(ShareParams { shares: 5, threshold: 3 }, "", UnixTime(0), &node.entropy);
            node.keyring = Arc::clone(&made.keyring);
            let mut txn = node.txn();
            made.write(&mut txn);
            view(&mut txn).put("root token", b"x");
            assert_eq!(node.commit(txn).await == DONE, expected);
        }
        let key = schema::key(schema::Kind::Init, b"");
        let init = node.state.get(&key).await.unwrap().unwrap();
        let init: holdfast_base::records::plain::Init =
            holdfast_base::records::codec::decode(&key, &init.value).unwrap();
        assert!(init.cluster_name.starts_with("vault-cluster-"));
    }
}
