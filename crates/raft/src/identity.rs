//! The identity of a data directory. An *incarnation* is a random number that is bound to the directory by a key. Every
//! start raises a counter on disk before any other node learns of the start, so that a copied or rolled-back directory
//! is recognised (protocol.md, section 1).
//!
//! It is stored in two files: `identity` (incarnation, public key, start counter, cluster, grant, label) and the
//! private key, by default `node-key`. Archives and support bundles never contain the private key.
//!
//! The format number of the file `identity` is the version of the cluster that a program must support to start with
//! this directory. The program reads this file first, and every release refuses an unknown format before it changes
//! or misreads other files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::conditions::REJOIN;
use crate::grant::{Grant, PublicKey, SignatureBytes};
use crate::node_file::{self, NodeFileError};
use crate::types::Incarnation;
use crate::version::{self, FIRST};
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::RwLock;

/// The identity of a data directory in this process. Cheap to clone.
#[derive(Clone)]
pub struct Identity(Arc<IdentityInner>);

struct IdentityInner {
    runtime: Runtime,
    directory: PathBuf,
    key_path: PathBuf,
    nonce: u64,
    facts: RwLock<IdentityData>,
    /// This lock is held while the files are written, so that two changes do not mix.
    writing: TaskLock,
    is_known_outdated: AtomicBool,
    /// Whether the file `outdated` may have a [`SUSPECTED`] mark.
    is_suspected: AtomicBool,
}

#[derive(Clone)]
struct IdentityData {
    format: u8,
    stored: StoredIdentity,
    key: SigningKey,
}

/// The cluster that a node belongs to, as stored in its identity file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: String,
    /// Public halves of the cluster key, newest first.
    pub keys: Vec<PublicKey>,
    pub grant: Grant,
}

impl Identity {
    /// Loads the identity of `directory` and raises the start counter durably. Creates an identity if the directory
    /// has none. `key_path` is the path of the private key (`node_key_path`), by default `node-key` in the directory.
    /// `label` is the operator's `node_id`, and `knows` the latest cluster version that this node supports. From now on,
    /// programs that are too old for this one refuse the directory.
    ///
    /// # Errors
    /// I/O errors; a damaged identity; a private key that is missing or belongs to another incarnation.
    pub async fn open(
        runtime: &Runtime,
        directory: &Path,
        key_path: Option<&Path>,
        label: &str,
        knows: u32,
    ) -> Result<Identity, IdentityError> {
        let key_path = key_path.map_or_else(|| directory.join(KEY_FILE), Path::to_path_buf);
        let path = directory.join(IDENTITY_FILE);
        let mut facts = match runtime.disk.read_if_exists(&path).await.map_err(|error| io_error(&path, error))? {
            Some(bytes) => load_identity(runtime, &path, &bytes, &key_path, label, knows).await?,
            None => {
                runtime.disk.create_dir_all(directory).await.map_err(|error| io_error(directory, error))?;
                if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                    runtime.disk.sync_dir(parent).await.map_err(|error| io_error(parent, error))?;
                }
                generate_identity(runtime, &key_path, label).await?
            }
        };
        facts.format = facts.format.max(to_format(version::oldest_for(knows)));
        let identity = Identity(Arc::new(IdentityInner {
            runtime: runtime.clone(),
            directory: directory.to_path_buf(),
            key_path,
            nonce: runtime.entropy.next_u64(),
            facts: RwLock::new(facts),
            writing: TaskLock::default(),
            is_known_outdated: AtomicBool::new(false),
            is_suspected: AtomicBool::new(false),
        }));
        let mark = identity.outdated_mark().await?;
        identity.0.is_suspected.store(mark.as_deref() == Some(SUSPECTED), Ordering::Relaxed);
        let counts = mark.is_none();
        plant!("refusal-forgotten", let counts = true);
        identity.update_stored(|stored| stored.counter += u64::from(counts)).await?;
        Ok(identity)
    }

    /// Durably stops the start counter of this incarnation, which a member has refused as a copy or as rolled back.
    /// Otherwise restarts would raise the counter until the members admit the node, although it lacks entries.
    pub(crate) async fn mark_outdated(&self) -> Result<(), IdentityError> {
        self.0.is_known_outdated.store(true, Ordering::Relaxed);
        self.write_outdated_mark(&[]).await
    }

    /// Stops the start counter only until [`Identity::clear_suspicion`], because the refusal may have come from a clone.
    pub(crate) async fn suspect_outdated(&self) -> Result<(), IdentityError> {
        self.0.is_suspected.store(true, Ordering::Relaxed);
        self.write_outdated_mark(SUSPECTED).await
    }

    pub(crate) async fn clear_suspicion(&self) -> Result<(), IdentityError> {
        if !self.0.is_suspected.load(Ordering::Relaxed) {
            return Ok(());
        }
        let _writing = self.0.writing.lock().await;
        if self.outdated_mark().await?.as_deref() == Some(SUSPECTED) {
            let (disk, path) = (&self.0.runtime.disk, self.0.directory.join(OUTDATED_FILE));
            disk.remove(&path).await.map_err(|error| io_error(&path, error))?;
            disk.sync_dir(&self.0.directory).await.map_err(|error| io_error(&path, error))?;
        }
        self.0.is_suspected.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn write_outdated_mark(&self, mark: &[u8]) -> Result<(), IdentityError> {
        let _writing = self.0.writing.lock().await;
        if self.outdated_mark().await?.is_some_and(|stored| stored.is_empty() || stored == mark) {
            return Ok(());
        }
        let (path, bytes) =
            (self.0.directory.join(OUTDATED_FILE), [&self.incarnation().to_be_bytes()[..], mark].concat());
        self.0.runtime.disk.replace(&path, bytes.into()).await.map_err(|error| io_error(&path, error))
    }

    /// Returns the bytes after this node's incarnation in the file `outdated`.
    async fn outdated_mark(&self) -> Result<Option<Vec<u8>>, IdentityError> {
        let path = self.0.directory.join(OUTDATED_FILE);
        let bytes = self.0.runtime.disk.read_if_exists(&path).await.map_err(|error| io_error(&path, error))?;
        Ok(bytes.and_then(|bytes| bytes.strip_prefix(&self.incarnation().to_be_bytes()[..]).map(<[u8]>::to_vec)))
    }

    /// Returns the incarnation of this directory, which is its node id in Raft.
    pub fn incarnation(&self) -> Incarnation {
        self.read(|facts| facts.stored.incarnation)
    }

    pub fn public_key(&self) -> PublicKey {
        self.read(|facts| facts.stored.public_key)
    }

    /// Returns the operator's `node_id`.
    pub fn label(&self) -> String {
        self.read(|facts| facts.stored.label.clone())
    }

    /// Returns how often this directory was started, including this time.
    pub fn start_count(&self) -> u64 {
        self.read(|facts| facts.stored.counter)
    }

    /// Returns the random number of this process. Another process with the same directory has another nonce.
    pub fn nonce(&self) -> u64 {
        self.0.nonce
    }

    /// Returns the cluster, or `None` until the node joins one.
    pub fn cluster(&self) -> Option<Cluster> {
        self.read(|facts| facts.stored.cluster.clone())
    }

    pub fn directory(&self) -> &Path {
        &self.0.directory
    }

    pub fn sign(&self, message: &[u8]) -> SignatureBytes {
        self.read(|facts| SignatureBytes::sign(&facts.key, message))
    }

    /// Returns the seed of the node's private key, for TLS.
    pub(crate) fn seed(&self) -> Zeroizing<[u8; 32]> {
        self.read(|facts| Zeroizing::new(facts.key.to_bytes()))
    }

    /// Makes the node a durable member of a cluster: after `init` with its own grant, after a join with the grant of
    /// the active node. The node accepts AppendEntries only after this has returned.
    ///
    /// # Errors
    /// If the grant is for another node, if none of the keys has signed it, or if the node is a member of another
    /// cluster; I/O errors.
    pub async fn join_cluster(&self, cluster: Cluster) -> Result<(), IdentityError> {
        let fits = self.read(|facts| {
            let (stored, grant) = (&facts.stored, &cluster.grant);
            grant.cluster_id == cluster.id
                && grant.incarnation == stored.incarnation
                && grant.public_key == stored.public_key
                && stored.cluster.as_ref().is_none_or(|present| present.id == cluster.id)
        });
        if !fits || !cluster.grant.verify(&cluster.keys) {
            return Err(IdentityError::Grant);
        }
        self.update_stored(|stored| stored.cluster = Some(cluster)).await
    }

    /// Durably prevents programs that do not support `version` of the cluster from using this directory.
    pub(crate) async fn require_cluster_version(&self, version: u32) -> Result<(), IdentityError> {
        let _writing = self.0.writing.lock().await;
        let format = to_format(version);
        let (present, stored) = self.read(|facts| (facts.format, facts.stored.clone()));
        if present >= format {
            return Ok(());
        }
        self.write(format, &stored).await?;
        self.0.facts.write().format = format;
        Ok(())
    }

    /// Resets a directory without an init record: it gets a new incarnation and a new key, and belongs to no cluster.
    /// The caller must first stop the transport and empty log and state.
    pub async fn reset(&self) -> Result<(), IdentityError> {
        let _writing = self.0.writing.lock().await;
        // The identity is removed first, so that the next start creates a new one if this process stops here.
        let (disk, path) = (&self.0.runtime.disk, self.0.directory.join(IDENTITY_FILE));
        disk.remove(&path).await.map_err(|error| io_error(&path, error))?;
        disk.sync_dir(&self.0.directory).await.map_err(|error| io_error(&path, error))?;
        let mut facts = generate_identity(&self.0.runtime, &self.0.key_path, &self.label()).await?;
        facts.stored.counter = 1;
        // Keep the format: other files, in newer formats, may stay in the directory.
        facts.format = self.read(|before| before.format);
        self.write(facts.format, &facts.stored).await?;
        *self.0.facts.write() = facts;
        Ok(())
    }

    fn read<T>(&self, read: impl FnOnce(&IdentityData) -> T) -> T {
        read(&self.0.facts.read())
    }

    /// Changes the stored values: on disk first, then in memory.
    async fn update_stored(&self, change: impl FnOnce(&mut StoredIdentity)) -> Result<(), IdentityError> {
        let _writing = self.0.writing.lock().await;
        let (format, mut stored) = self.read(|facts| (facts.format, facts.stored.clone()));
        change(&mut stored);
        self.write(format, &stored).await?;
        self.0.facts.write().stored = stored;
        Ok(())
    }

    async fn write(&self, format: u8, stored: &StoredIdentity) -> Result<(), IdentityError> {
        let path = self.0.directory.join(IDENTITY_FILE);
        let bytes = node_file::encode_as(format, IDENTITY_MAGIC, stored);
        self.0.runtime.disk.replace(&path, bytes).await.map_err(|error| io_error(&path, error))
    }

    /// Returns whether a member has reported this process's data directory as an old copy.
    pub fn is_known_outdated(&self) -> bool {
        self.0.is_known_outdated.load(Ordering::Relaxed)
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({:016x})", self.incarnation())
    }
}

/// The reason why the identity of a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
    /// The cluster's version is newer than this build supports.
    #[error(
        "{path}: this data belongs to a cluster at version {version}; this program supports only version {knows}: \
         start the release that last used this data, or a newer one"
    )]
    Newer { path: String, version: u8, knows: u8 },
    /// A file is damaged or of another kind.
    #[error("{path}: {error}; restore it, or {REJOIN}")]
    File { path: String, error: NodeFileError },
    #[error("{path}: the private key of this data directory is missing; restore it, or {REJOIN}")]
    KeyMissing { path: String },
    #[error("{path}: this private key belongs to another data directory (two nodes with one `node_key_path`?)")]
    KeyForeign { path: String },
    /// The grant is for another node or cluster.
    #[error("the grant is for another node or another cluster")]
    Grant,
}

/// Reads the private key of a data directory and changes nothing, so its server may be running.
///
/// # Errors
/// Like [`Identity::open`], and if the directory has no identity.
pub async fn read_node_key(
    runtime: &Runtime,
    directory: &Path,
    key_path: Option<&Path>,
) -> Result<SigningKey, IdentityError> {
    let key_path = key_path.map_or_else(|| directory.join(KEY_FILE), Path::to_path_buf);
    let path = directory.join(IDENTITY_FILE);
    let bytes = runtime.disk.read(&path).await.map_err(|error| io_error(&path, error))?;
    Ok(load_identity(runtime, &path, &bytes, &key_path, "", version::KNOWN).await?.key)
}

async fn load_identity(
    runtime: &Runtime,
    path: &Path,
    bytes: &[u8],
    key_path: &Path,
    label: &str,
    knows: u32,
) -> Result<IdentityData, IdentityError> {
    let decoded = node_file::decode_upto(to_format(knows), IDENTITY_MAGIC, bytes);
    let (format, mut stored): (u8, StoredIdentity) = decoded.map_err(|error| file_error(path, error))?;
    let key = runtime.disk.read_if_exists(key_path).await.map_err(|error| io_error(key_path, error))?;
    let key = Zeroizing::new(key.ok_or_else(|| IdentityError::KeyMissing { path: format_path(key_path) })?.to_vec());
    let key: StoredKey = node_file::decode(KEY_MAGIC, &key).map_err(|error| file_error(key_path, error))?;
    let seed = Zeroizing::new(key.seed);
    let signing = SigningKey::from_bytes(&seed);
    if key.incarnation != stored.incarnation || signing.verifying_key().to_bytes() != stored.public_key {
        return Err(IdentityError::KeyForeign { path: format_path(key_path) });
    }
    stored.label = label.to_string();
    Ok(IdentityData { format, stored, key: signing })
}

/// Creates an incarnation and its key. When this returns, the key is durable, but the identity is not. An existing
/// key at the path belonged to a directory that was emptied; the new incarnation does not reuse that key.
async fn generate_identity(runtime: &Runtime, key_path: &Path, label: &str) -> Result<IdentityData, IdentityError> {
    let (incarnation, seed, counter) = (runtime.entropy.next_u64().max(1), Zeroizing::new(runtime.entropy.bytes()), 0);
    plant!("emptied-directory-keeps-incarnation", let (incarnation, seed, counter) = {
        let seed = Zeroizing::new(*blake3::hash(label.as_bytes()).as_bytes());
        let incarnation = u64::from_le_bytes(std::array::from_fn(|at| seed[at])).max(1);
        (incarnation, seed, u64::try_from(runtime.clock.now().seconds()).unwrap_or(0))
    });
    let key = SigningKey::from_bytes(&seed);
    let bytes = node_file::encode(KEY_MAGIC, &StoredKey { incarnation, seed: *seed });
    runtime.disk.replace(key_path, bytes).await.map_err(|error| io_error(key_path, error))?;
    let public_key = key.verifying_key().to_bytes();
    let stored = StoredIdentity { incarnation, public_key, counter, label: label.to_string(), cluster: None };
    Ok(IdentityData { format: FIRST as u8, stored, key })
}

#[derive(Clone, Serialize, Deserialize)]
struct StoredIdentity {
    incarnation: Incarnation,
    public_key: PublicKey,
    counter: u64,
    label: String,
    cluster: Option<Cluster>,
}

#[derive(Serialize, Deserialize)]
struct StoredKey {
    incarnation: Incarnation,
    seed: [u8; 32],
}

fn to_format(version: u32) -> u8 {
    u8::try_from(version).unwrap_or(u8::MAX)
}

fn format_path(path: &Path) -> String {
    path.display().to_string()
}

fn io_error(path: &Path, error: io::Error) -> IdentityError {
    IdentityError::Io { path: format_path(path), error }
}

fn file_error(path: &Path, error: NodeFileError) -> IdentityError {
    match error {
        NodeFileError::Format { format, newest } => {
            IdentityError::Newer { path: format_path(path), version: format, knows: newest }
        }
        error => IdentityError::File { path: format_path(path), error },
    }
}

pub const IDENTITY_FILE: &str = "identity";
/// File name of the private key in a data directory, unless `node_key_path` is set.
pub const KEY_FILE: &str = "node-key";
/// The file names the refused incarnation, so it has no effect after a recovery, which creates a new one.
const OUTDATED_FILE: &str = "outdated";
/// Follows the incarnation in that file after a refusal from an address at which no member was known.
const SUSPECTED: &[u8] = b"?";
const IDENTITY_MAGIC: &[u8; 4] = b"HFID";
const KEY_MAGIC: &[u8; 4] = b"HFNK";

#[cfg(test)]
mod tests;
