//! Opens a foreign snapshot: from the shares or the KMS to the root key, and from there to the keyring. Creates the keys
//! of the new cluster, which has the same seal.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::namespaces::{has_own_seal, read_children, storage_prefix};
use super::reader::ForeignSnapshot;
use super::sorted::Table;
use super::{ProgressFn, required};
use holdfast_backend::import::{ForeignRecords, ImportError, ImportResult, Object};
use holdfast_base::secret::Secret;
use holdfast_node::seal::foreign::{SealedBlob, open_barrier_value};
use holdfast_node::seal::init::{AutoInitParams, init_auto_with_key, init_with_key};
use holdfast_node::seal::key::SHAMIR;
use holdfast_node::seal::{InitResult, SealKey, ShareParams, UnsealProgress, shamir};
use holdfast_node::unseal::auto_unseal::Seal;
use holdfast_raft::barrier::cipher::Key;

const ROOT_KEY: &str = "core/hsm/barrier-unseal-keys";
const RECOVERY_KEY: &str = "core/recovery-key";
const KEYRING: &str = "core/keyring";

/// The keys of the old barrier, by term.
pub(super) type ForeignKeyring = BTreeMap<u32, Key>;

/// The seal of the old cluster.
pub struct ForeignSeal {
    /// Type of the seal, as in a configuration.
    pub kind: String,
    /// The unseal shares, or the recovery shares of a KMS; `None` if there are none.
    shares: Option<ShareParams>,
}

impl ForeignSeal {
    pub(super) fn read(records: &Table) -> ImportResult<ForeignSeal> {
        let read = |key| records.get(key)?.map(|bytes| Object::parse(&bytes)).transpose();
        let config = read("core/seal-config")?.ok_or_else(|| ImportError::unusable("its record is missing"))?;
        let kind = Some(config.text("type")?).filter(|kind| !kind.is_empty()).unwrap_or_else(|| SHAMIR.into());
        let counts = if kind == SHAMIR { config } else { read("core/recovery-config")?.unwrap_or_default() };
        let shares = match (counts.integer("secret_shares")?, counts.integer("secret_threshold")?) {
            (0, 0) if kind != SHAMIR => None,
            (shares, threshold) => {
                Some(ShareParams::new(shares, threshold).map_err(holdfast_backend::logical::Error::from)?)
            }
        };
        Ok(ForeignSeal { kind, shares })
    }

    /// Returns the number of shares that open the snapshot; `None` if a KMS opens it.
    pub fn threshold(&self) -> Option<usize> {
        self.shares.filter(|_| self.kind == SHAMIR).map(|params| usize::from(params.threshold))
    }
}

/// A foreign snapshot whose keys are known.
pub struct OpenSnapshot {
    pub(super) snapshot: ForeignSnapshot,
    pub(super) keyring: ForeignKeyring,
    /// The keyrings of the namespaces at or below a seal of their own, by UUID.
    pub(super) namespace_keyrings: BTreeMap<String, ForeignKeyring>,
    /// The old schedule for new terms.
    pub(super) rotation: Object,
    /// The first records of the new cluster.
    pub(super) init: InitResult,
}

impl ForeignSnapshot {
    /// Opens the snapshot with the unseal shares, in hex or base64.
    ///
    /// # Errors
    /// If the shares are too few or wrong, or the snapshot was changed.
    pub fn open_with_shares(self, shares: &[Secret]) -> ImportResult<OpenSnapshot> {
        let params = self.seal.shares.filter(|_| self.seal.kind == SHAMIR);
        let params = params.ok_or_else(|| failed("a KMS opens this snapshot, and shares do not"))?;
        let key = combine_shares(shares, params)?;
        let seal_key = SealKey::from_slice(key.danger_expose()).map_err(|_| wrong_shares())?;
        let root = match self.sealed_record(ROOT_KEY)? {
            Some(blob) => {
                let root = parse_root_key(&blob.open_with_key(&seal_key).ok_or_else(wrong_shares)?)?;
                self.verify_checksums(self.sealed_checksums()?.open_with_key(&seal_key))?;
                root
            }
            // The shares of a cluster from before Vault 1.3 form the root key itself.
            None => Key::from_slice(key.danger_expose()).ok_or_else(wrong_shares)?,
        };
        let (now, entropy) = (self.workspace.now, self.workspace.entropy.clone());
        self.open_keyring(&root, |name| init_with_key(seal_key, params, name, now, &entropy))
    }

    /// Opens the snapshot with the first of the seals that has its type. The same seal encrypts the new seal key.
    ///
    /// # Errors
    /// If no seal has the type, the service fails, or the snapshot was changed.
    pub async fn open_with_kms(self, seals: &[Seal]) -> ImportResult<OpenSnapshot> {
        let kind = self.seal.kind.clone();
        let found =
            seals.iter().find_map(|seal| Some((seal, seal.kms.as_deref().filter(|_| seal.kind.name() == kind)?)));
        let (seal, kms) = found.ok_or_else(|| {
            failed(format!(
                "a seal {kind:?} opens this snapshot, and the configuration has none: give a file with its stanza as -config"
            ))
        })?;
        let open = async |what: &str, blob: SealedBlob| {
            let opened = blob.open_with_kms(seal.kind, kms).await;
            opened.map_err(|error| failed(format!("the seal {kind:?} cannot decrypt {what}: {error}")))
        };
        let root = self.sealed_record(ROOT_KEY)?.ok_or_else(|| failed("the snapshot has no root key"))?;
        let root = parse_root_key(&open("the root key", root).await?)?;
        self.verify_checksums(Some(open("the checksums", self.sealed_checksums()?).await?))?;
        let recovery_key = match self.sealed_record(RECOVERY_KEY)? {
            Some(blob) => {
                let key = SealKey::from_slice(&open("the recovery key", blob).await?);
                Some(key.map_err(|_| failed("the recovery key does not have 32 bytes"))?)
            }
            None => None,
        };
        let (now, entropy) = (self.workspace.now, self.workspace.entropy.clone());
        let (cluster_id, key) = (entropy.uuid(), SealKey::generate(&entropy));
        let copy = seal.wrap_seal_key(&key, &cluster_id).await;
        let copy = copy.map_err(|error| failed(format!("the seal {kind:?} cannot encrypt the new key: {error}")))?;
        let auto =
            AutoInitParams { cluster_id, key, copies: vec![copy], recovery: self.seal.shares, shares_open: false };
        self.open_keyring(&root, |name| init_auto_with_key(auto, recovery_key.as_ref(), name, now, &entropy))
    }

    /// Decrypts the keyring. `init` gets the name of the cluster.
    fn open_keyring(self, root: &Key, init: impl FnOnce(&str) -> InitResult) -> ImportResult<OpenSnapshot> {
        let (keyring, rotation) = self.read_keyring(KEYRING, root)?;
        let namespace_keyrings = BTreeMap::new();
        let records = DecryptedRecords {
            table: &self.records,
            keyring: &keyring,
            of_namespaces: &namespace_keyrings,
            progress: &|_| {},
        };
        let cluster = records.get("core/cluster/local/info")?.unwrap_or_default();
        let name = Object::parse(&cluster).and_then(|cluster| cluster.text("name")).unwrap_or_default();
        Ok(OpenSnapshot { snapshot: self, keyring, namespace_keyrings, rotation, init: init(&name) })
    }

    fn read_keyring(&self, key: &str, root: &Key) -> ImportResult<(ForeignKeyring, Object)> {
        let stored = self.records.get(key)?.ok_or_else(|| failed("the snapshot has no keyring"))?;
        let clear = open_barrier_value(|_| Some(root.clone()), key, &stored);
        let clear = clear
            .ok_or_else(|| failed("the keyring cannot be decrypted: the keys are wrong, or its format is unknown"))?;
        required("the keyring", parse_keyring(&clear))
    }

    fn sealed_record(&self, key: &str) -> ImportResult<Option<SealedBlob>> {
        let parse = |bytes: bytes::Bytes| {
            SealedBlob::parse(&bytes).ok_or_else(|| failed(format!("the record {key:?} has an unknown format")))
        };
        self.records.get(key)?.map(parse).transpose()
    }

    fn sealed_checksums(&self) -> ImportResult<SealedBlob> {
        SealedBlob::parse(&self.sealed_checksums).ok_or_else(changed_file)
    }

    /// Only the sealed checksums prove that no record was removed or replaced by an older one.
    fn verify_checksums(&self, opened: Option<Zeroizing<Vec<u8>>>) -> ImportResult<()> {
        let opened = opened.ok_or_else(changed_file)?;
        let lines = |text: &str| text.lines().map(str::to_string).collect::<BTreeSet<String>>();
        if lines(&String::from_utf8_lossy(&opened)) == lines(&self.checksums) { Ok(()) } else { Err(changed_file()) }
    }
}

impl OpenSnapshot {
    /// Opens the namespaces of OpenBao that have a seal of their own. `shares` has their unseal keys by their paths, such
    /// as `team/`. Without its keys, such a namespace stays behind.
    ///
    /// # Errors
    /// If keys are too few or wrong, or a path is not that of such a namespace.
    pub fn unseal_namespaces(&mut self, mut shares: BTreeMap<String, Vec<Secret>>) -> ImportResult<()> {
        if shares.is_empty() {
            return Ok(());
        }
        // Each namespace waits with the keyring of its parent, unless that is the root's.
        let mut waiting: Vec<(Object, Option<ForeignKeyring>)> =
            read_children(&self.records(), "")?.into_iter().map(|child| (child, None)).collect();
        let mut seen = BTreeSet::new();
        while let Some((old, mut keyring)) = waiting.pop() {
            let (path, uuid) = (old.text("path")?, old.text("uuid")?);
            if !seen.insert(uuid.clone()) {
                continue;
            }
            if has_own_seal(&self.records(), &uuid)? {
                let Some(shares) = shares.remove(&path) else { continue };
                let opened = self.open_namespace(&uuid, keyring.as_ref().unwrap_or(&self.keyring), &shares);
                keyring = Some(opened.map_err(|error| failed(format!("in the namespace {path:?}: {error}")))?);
            }
            self.namespace_keyrings.extend(keyring.clone().map(|keyring| (uuid.clone(), keyring)));
            let children = read_children(&self.records(), &storage_prefix(&uuid))?;
            waiting.extend(children.into_iter().map(|child| (child, keyring.clone())));
        }
        // The path is not shown: after a typing error, it may be a key.
        match shares.is_empty() {
            true => Ok(()),
            false => Err(failed("an unseal key names no namespace with a seal, or the keys of its parent are missing")),
        }
    }

    /// Returns the keyring of a namespace. The keyring of its parent encrypts the settings of its seal.
    fn open_namespace(&self, uuid: &str, parent: &ForeignKeyring, shares: &[Secret]) -> ImportResult<ForeignKeyring> {
        let (prefix, records) = (storage_prefix(uuid), DecryptedRecords { keyring: parent, ..self.records() });
        let config = Object::parse(&records.get(&format!("{prefix}core/seal-config"))?.unwrap_or_default())?;
        if config.text("type")? != SHAMIR {
            return Err(failed("unseal keys do not open its seal: copy it with `migrate from-server`"));
        }
        let params = ShareParams::new(config.integer("secret_shares")?, config.integer("secret_threshold")?);
        let key = combine_shares(shares, params.map_err(holdfast_backend::logical::Error::from)?)?;
        let key = SealKey::from_slice(key.danger_expose()).map_err(|_| wrong_shares())?;
        let root = self.snapshot.sealed_record(&format!("{prefix}{ROOT_KEY}"))?;
        let root = parse_root_key(&root.and_then(|blob| blob.open_with_key(&key)).ok_or_else(wrong_shares)?)?;
        Ok(self.snapshot.read_keyring(&format!("{prefix}{KEYRING}"), &root)?.0)
    }

    fn records(&self) -> DecryptedRecords<'_> {
        let (table, of_namespaces) = (&self.snapshot.records, &self.namespace_keyrings);
        DecryptedRecords { table, keyring: &self.keyring, of_namespaces, progress: &|_| {} }
    }
}

fn combine_shares(texts: &[Secret], params: ShareParams) -> ImportResult<Secret> {
    let mut shares: Vec<Secret> = Vec::new();
    for (number, text) in texts.iter().enumerate() {
        let share = UnsealProgress::decode_share(text.danger_expose_text());
        let share = share.map_err(|_| failed(format!("unseal key {} is neither hex nor base64", number + 1)))?;
        if !shares.iter().any(|known| known.constant_time_eq(&share)) {
            shares.push(Secret::new(share.to_vec()));
        }
    }
    match (shares.as_slice(), usize::from(params.threshold)) {
        (given, needed) if given.len() < needed => {
            Err(failed(format!("this snapshot needs {needed} different unseal keys, and got {}", given.len())))
        }
        ([whole], _) => Ok(whole.clone()),
        (parts, _) => shamir::combine(parts).map_err(|_| wrong_shares()),
    }
}

/// Reads a JSON list with the root key in base64.
fn parse_root_key(clear: &[u8]) -> ImportResult<Key> {
    let key = serde_json::from_slice::<[&str; 1]>(clear).ok().and_then(|[text]| STANDARD.decode(text).ok());
    key.and_then(|key| Key::from_slice(&Zeroizing::new(key)))
        .ok_or_else(|| failed("the root key has an unknown format"))
}

fn parse_keyring(clear: &[u8]) -> ImportResult<(ForeignKeyring, Object)> {
    let (stored, mut keyring) = (Object::parse(clear)?, ForeignKeyring::new());
    for term in stored.objects("Keys")? {
        let key = Key::from_slice(&Zeroizing::new(term.bytes("Value")?));
        keyring
            .insert(term.unsigned("Term")?, key.ok_or_else(|| ImportError::unusable("a key does not have 32 bytes"))?);
    }
    Ok((keyring, stored.object("RotationConfig")?))
}

/// The records behind the old barrier.
pub(super) struct DecryptedRecords<'a> {
    pub table: &'a Table,
    pub keyring: &'a ForeignKeyring,
    /// The keyrings that take its place in some namespaces, by UUID.
    pub of_namespaces: &'a BTreeMap<String, ForeignKeyring>,
    pub progress: ProgressFn<'a>,
}

impl ForeignRecords for DecryptedRecords<'_> {
    fn get(&self, key: &str) -> ImportResult<Option<Vec<u8>>> {
        let Some(stored) = self.table.get(key)? else { return Ok(None) };
        (self.progress)(key.len() + stored.len());
        let uuid = key.strip_prefix("namespaces/").and_then(|rest| rest.split('/').next());
        let keyring = uuid.and_then(|uuid| self.of_namespaces.get(uuid)).unwrap_or(self.keyring);
        match open_barrier_value(|term| keyring.get(&term).cloned(), key, &stored) {
            Some(mut clear) => Ok(Some(std::mem::take(&mut *clear))),
            None => Err(failed(format!(
                "the record {key:?} cannot be decrypted: it is damaged, has an unknown format, or is seal-wrapped by Vault \
                 Enterprise"
            ))),
        }
    }

    fn keys(&self, prefix: &str, after: &str, limit: usize) -> ImportResult<Vec<String>> {
        self.table.keys(prefix, after, limit)
    }
}

fn failed(reason: impl Into<String>) -> ImportError {
    ImportError::Failed(reason.into())
}

fn wrong_shares() -> ImportError {
    failed("the unseal keys do not open this snapshot: a key is mistyped, replaced by a rekey, or of another cluster")
}

fn changed_file() -> ImportError {
    failed("the file was changed after the old server wrote it: its sealed checksums are not those of its content")
}
