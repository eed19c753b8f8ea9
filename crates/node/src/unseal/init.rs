//! Creates a new cluster on this node: its keys, its shares and its first records.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::Node;
use crate::mounts::table::{Mount, MountClass};
use crate::relatives::founder::FoundingGuard;
use crate::seal::auto::SealKeyCopy;
use crate::seal::init::{AutoInitParams, encode_shares};
use crate::seal::kms::RetryClass;
use crate::seal::pgp::{PgpError, Recipient, Recipients};
use crate::seal::{self, SealKey, ShareParams};
use crate::state::reference_cursor::{self, ReferenceCursor};
use crate::token_store;
use crate::unseal::response_without_envelope;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::policy::builtin;
use holdfast_backend::token::{self, Salt};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::Entropy;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::runtime::{Pool, UnixTime};
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::barrier::Txn;

/// Time limit for the first election, in which this node is the only voter.
pub(crate) const INIT_WAIT: Duration = Duration::from_secs(10);

/// Lock for the check of PGP keys. Any client can send keys that take seconds to check, so they are checked one at a
/// time: other work needs the same threads.
#[derive(Default)]
pub(crate) struct PgpCheckLock(TaskLock);

/// Returns the record of a new root token.
pub fn root_token_entry(accessor: String, now: UnixTime) -> token::Entry {
    token::Entry {
        accessor,
        policies: vec!["root".into()],
        path: "auth/token/root".into(),
        display_name: "root".into(),
        created: now,
        namespace: schema::NAMESPACE_ROOT,
        ..token::Entry::default()
    }
}

impl Node {
    /// Serves `PUT sys/init`.
    pub async fn init(&self, request: &Request) -> Result<Response> {
        let seals = self.seals.enabled();
        // `None`: a KMS unseals the cluster, and there are no recovery shares.
        let params = match seals.first() {
            Some(seal) => ShareParams::parse_recovery(&request.data, seal.kind.name())?,
            None => Some(ShareParams::parse(&request.data)?),
        };
        if self.seal_config().await?.is_some() || self.raft.identity().cluster().is_some() {
            return Err(Error::invalid("Vault is already initialized"));
        }
        self.self_init.allow_manual_init()?;
        // This check comes first, so that a failed init leaves nothing behind.
        self.raft.can_write()?;
        let pgp_keys = request.list(if seals.is_empty() { "pgp_keys" } else { "recovery_pgp_keys" })?;
        let holders = match params {
            Some(params) => self.pgp_recipients(pgp_keys, params).await,
            None => Ok(Recipients::default()),
        };
        let holders = holders.map_err(|error| Error::invalid(format!("invalid seal configuration: {error}")))?;
        let root_holder = self.pgp_recipient(request.text("root_token_pgp_key")?).await?;
        // The KMS is asked before the cluster is created. If the KMS refuses, there is no incomplete cluster.
        let copies = initial_key_copies(self, &seals).await?;
        let _founding = FoundingGuard::for_init(self).await?;
        // Shares that were entered to join another cluster do not belong to this one.
        self.unsealing.drop_shares();
        self.raft.initialize(&self.raft.transport().advertised_address()).await.map_err(Error::Unavailable)?;
        self.wait_for_leadership().await?;
        let (name, now, entropy) = (&self.settings.cluster_name, self.runtime.clock.now(), &self.runtime.entropy);
        let made = match (copies, params) {
            (Some((cluster_id, key, copies)), recovery) => {
                let shares_open = self.seals.has_shares();
                let auto = AutoInitParams { cluster_id, key, copies, recovery, shares_open };
                seal::init::init_auto(auto, name, now, entropy)
            }
            (None, Some(params)) => seal::init(params, name, now, entropy),
            (None, None) => return Err(Error::Internal("a cluster without shares and without a KMS".into())),
        };
        let (keys, keys_base64) = encode_shares(&holders.encrypt_shares(&made.shares, &self.runtime.entropy)?);
        holdfast_base::runtime::delay::hold_point("init").await;
        let root_token = commit_init(self, &made, root_holder.as_ref()).await?;
        // The shares exist only in this response, so they are returned even if the disk fails. The unseal writes the
        // identity again.
        if let Err(error) = self.join_own_cluster(&made.record, &made.cluster_key).await {
            tracing::warn!(%error, "could not write the identity of this node, will retry at the unseal");
        }
        tracing::warn!(
            cluster_id = made.record.cluster_id,
            "founded a new, empty cluster; if these nodes had data before, restore a snapshot"
        );
        tracing::info!("security barrier initialized, vault is sealed");
        if seals.is_empty() {
            return Ok(response_without_envelope(
                json!({ "keys": keys, "keys_base64": keys_base64, "root_token": root_token }),
            ));
        }
        self.seals.wake();
        let none: [&str; 0] = [];
        let mut answer = json!({ "keys": none, "keys_base64": none, "root_token": root_token });
        if !keys.is_empty() {
            answer["recovery_keys"] = json!(keys);
            answer["recovery_keys_base64"] = json!(keys_base64);
        }
        Ok(response_without_envelope(answer))
    }

    pub async fn wait_for_leadership(&self) -> Result<()> {
        let mut changes = self.raft.watch_leadership();
        let lead = async {
            while self.raft.leader_term().is_none() {
                changes.changed().await;
            }
        };
        let waited = tokio::time::timeout(INIT_WAIT, lead).await;
        waited.map_err(|_| Error::Unavailable("this node did not become leader of its own cluster in time".into()))
    }

    /// Reads and checks the PGP keys for the shares, one request at a time.
    pub async fn pgp_recipients(&self, keys: Option<Vec<String>>, params: ShareParams) -> Result<Recipients, PgpError> {
        let Some(keys) = keys.filter(|keys| !keys.is_empty()) else { return Ok(Recipients::default()) };
        let _one_at_a_time = self.pgp_checks.0.lock().await;
        let (now, entropy) = (self.runtime.clock.now(), self.runtime.entropy.clone());
        self.runtime.offload.run(Pool::Compute, move || Recipients::read(&keys, params.shares, now, &entropy)).await
    }

    /// Reads a PGP key, if there is one.
    pub async fn pgp_recipient(&self, key: Option<String>) -> Result<Option<Recipient>, PgpError> {
        let Some(key) = key.filter(|key| !key.is_empty()) else { return Ok(None) };
        let _one_at_a_time = self.pgp_checks.0.lock().await;
        let (now, entropy) = (self.runtime.clock.now(), self.runtime.entropy.clone());
        self.runtime.offload.run(Pool::Compute, move || Recipient::read(&key, now, &entropy)).await.map(Some)
    }
}

/// Creates the id of the new cluster and its seal key, with a copy encrypted by each seal in the configuration.
pub(crate) async fn initial_key_copies(
    node: &Node,
    seals: &[crate::unseal::auto_unseal::Seal],
) -> Result<Option<(String, SealKey, Vec<SealKeyCopy>)>> {
    if seals.is_empty() {
        return Ok(None);
    }
    let (cluster_id, key) = (node.runtime.entropy.uuid(), SealKey::generate(&node.runtime.entropy));
    let mut copies = Vec::new();
    for seal in seals {
        let copy = seal.wrap_seal_key(&key, &cluster_id).await;
        copies.push(copy.map_err(|error| {
            let text = format!("the cluster was not initialized, because seal {:?} does not work: {error}", seal.name);
            // Clients repeat the request automatically after a 503.
            match error.remedy {
                RetryClass::Wait => Error::Unavailable(text),
                RetryClass::Person | RetryClass::Configuration => Error::invalid(text),
            }
        })?);
    }
    Ok(Some((cluster_id, key, copies)))
}

/// Commits all first records of the cluster at once. Returns the root token, encrypted if it has a holder.
pub(crate) async fn commit_init(
    node: &Node,
    made: &seal::InitResult,
    root_holder: Option<&Recipient>,
) -> Result<String> {
    let (txn, root_token) = first_records(node, made);
    let shown = match root_holder {
        Some(holder) => STANDARD.encode(holder.encrypt(root_token.as_bytes(), &node.runtime.entropy)?),
        None => root_token,
    };
    commit_first_records(node, txn).await.map(|()| shown)
}

/// Returns a transaction with all first records of the cluster, and the root token.
pub(crate) fn first_records(node: &Node, made: &seal::InitResult) -> (BarrierTxn, String) {
    let entropy = &node.runtime.entropy;
    let now = node.runtime.clock.now();
    let txn = Txn::new(node.raft.state().clone());
    let mut txn = BarrierTxn::new(txn, Arc::clone(&made.keyring), entropy.clone());
    made.write(&mut txn);
    // There are no other nodes yet, so the cluster starts with the newest version that this node knows.
    let version = plain::ClusterVersion(node.raft.supported_version());
    txn.raw_txn().put_plain(schema::key(Kind::ClusterVersion, b""), codec::encode(&version));
    let salt = Salt(entropy.bytes());
    txn.put(schema::key(Kind::ClusterSecret, schema::TOKEN_SALT), &seal::init::encode(&salt.0));
    txn.put(schema::key(Kind::ClusterSecret, schema::COOKIE_KEY), &seal::init::encode(&entropy.bytes()));
    txn.put(
        crate::state::policies::key("default"),
        &crate::state::policies::StoredPolicy::new("default", builtin::DEFAULT_TEXT, now).encode(),
    );
    for mount in initial_mounts(node) {
        txn.put(mount.key(), &mount.encode());
    }
    let root_token = token::id::new_service_id(entropy);
    let entry = root_token_entry(token::id::new_accessor(entropy), now);
    token_store::create(&mut txn, &salt, &salt.hash(&root_token), &entry);
    if version.0 >= token_store::path_index::CLUSTER_VERSION {
        token_store::path_index::mark_complete(&mut txn);
    }
    if version.0 >= reference_cursor::CLUSTER_VERSION {
        ReferenceCursor::complete().store(&mut txn);
    }
    (txn, root_token)
}

pub(crate) async fn commit_first_records(node: &Node, txn: BarrierTxn) -> Result<()> {
    match node.state.commit(txn).await {
        Err(Error::Conflict) => {
            mark("initialized-twice");
            Err(Error::invalid("Vault is already initialized"))
        }
        committed => committed,
    }
}

pub(crate) fn initial_mounts(node: &Node) -> Vec<Mount> {
    builtin_mounts(&node.runtime.entropy, NamespaceId::ROOT)
}

/// Returns new records for the mounts that every namespace has.
pub fn builtin_mounts(entropy: &Entropy, namespace: NamespaceId) -> Vec<Mount> {
    let prefix = if namespace.is_root() { "" } else { "ns_" };
    let mount = |class, path: &str, kind: &str, description: &str| Mount {
        uuid: entropy.bytes(),
        class,
        path: path.into(),
        kind: kind.into(),
        description: description.into(),
        accessor: match class {
            MountClass::Secret => format!("{prefix}{kind}_{}", hex::encode(entropy.bytes::<4>())),
            MountClass::Auth => format!("auth_{prefix}{kind}_{}", hex::encode(entropy.bytes::<4>())),
        },
        local: kind == "cubbyhole",
        seal_wrap: kind == "system",
        namespace: namespace.number(),
        ..Mount::default()
    };
    vec![
        mount(MountClass::Secret, "cubbyhole/", "cubbyhole", "per-token private secret storage"),
        mount(MountClass::Secret, "identity/", "identity", "identity store"),
        mount(MountClass::Secret, "sys/", "system", "system endpoints used for control, policy and debugging"),
        mount(MountClass::Auth, "auth/token/", "token", "token based credentials"),
    ]
}
