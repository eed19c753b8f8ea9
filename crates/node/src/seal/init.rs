//! Creates the first records of a cluster, which are committed as one batch.

use std::sync::Arc;

use bytes::Bytes;
use ed25519_dalek::{Signer, SigningKey};
use zeroize::Zeroizing;

use super::auto::{AutoSeal, RecoveryConfig, SealKeyCopy};
use super::{SealKey, ShareParams, SharesKey, shamir};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_raft::barrier::cipher::Key;
use holdfast_raft::barrier::{BarrierTxn, Keyring, RootKey};

/// The result of an init. The caller starts a transaction with [`Init::keyring`], calls [`Init::write`], adds the first
/// mounts, policies and the root token, and commits.
pub struct InitResult {
    /// The shares of the seal key. They are shown once and never stored.
    pub shares: Vec<Secret>,
    /// Encrypts the rest of the batch, and unseals this node after the commit.
    pub keyring: Arc<Keyring>,
    pub record: plain::Init,
    /// Signs the first node's grant.
    pub cluster_key: ClusterKey,
    plain: Vec<(Bytes, Bytes)>,
    secret: Vec<(Bytes, Zeroizing<Vec<u8>>)>,
}

/// The parts of a cluster whose seal key is already encrypted by services.
pub struct AutoInitParams {
    /// Associated data of the copies.
    pub cluster_id: String,
    pub key: SealKey,
    /// The copies that the services encrypted.
    pub copies: Vec<SealKeyCopy>,
    /// Number and threshold of the recovery shares; `None` for no shares.
    pub recovery: Option<ShareParams>,
    /// Whether the shares are one of several seals, and unseal the cluster too.
    pub shares_open: bool,
}

/// Creates the cluster's id and keys. An empty `name` is replaced by a generated one.
pub fn init(params: ShareParams, name: &str, now: UnixTime, entropy: &Entropy) -> InitResult {
    build_init_result(name, now, entropy, None, |root| {
        let seal_key = SealKey::generate(entropy);
        let config = seal_key.wrap_root(root, params, entropy);
        let shares = split_seal_key(&seal_key, params, entropy);
        let people = Some(seal_key.shares_key_for(&shares));
        (shares, config, seal_key, people)
    })
}

/// Like [`init`], for a cluster that services unseal. The shares are recovery shares.
pub fn init_auto(auto: AutoInitParams, name: &str, now: UnixTime, entropy: &Entropy) -> InitResult {
    let AutoInitParams { cluster_id, key, mut copies, recovery, shares_open } = auto;
    build_init_result(name, now, entropy, Some(cluster_id), |root| {
        let (recovery, shares, people) = match recovery {
            None => (RecoveryConfig::none(&key), Vec::new(), None),
            Some(params) => {
                let people = SealKey::generate(entropy);
                if shares_open {
                    copies.push(SealKeyCopy::by_shares(
                        &key,
                        &people.shares_key(),
                        SharesKey::AGREEMENT_VERSION,
                        entropy,
                    ));
                }
                let shares = split_seal_key(&people, params, entropy);
                let shares_key = people.shares_key_for(&shares);
                (RecoveryConfig::from_key(&people, params), shares, Some(shares_key))
            }
        };
        let config = AutoSeal::new(&key, root, copies, entropy).config(recovery);
        (shares, config, key, people)
    })
}

/// Like [`init`], for a cluster that takes over the shares of another one: they form `key`.
pub fn init_with_key(key: SealKey, params: ShareParams, name: &str, now: UnixTime, entropy: &Entropy) -> InitResult {
    build_init_result(name, now, entropy, None, |root| {
        let (config, people) = (key.wrap_root(root, params, entropy), key.shares_key());
        (Vec::new(), config, key, Some(people))
    })
}

/// Like [`init_auto`], for a cluster that takes over the recovery shares of another one: they form `recovery_key`.
pub fn init_auto_with_key(
    auto: AutoInitParams,
    recovery_key: Option<&SealKey>,
    name: &str,
    now: UnixTime,
    entropy: &Entropy,
) -> InitResult {
    let AutoInitParams { cluster_id, key, copies, recovery, .. } = auto;
    build_init_result(name, now, entropy, Some(cluster_id), |root| {
        let recovery = match recovery_key.zip(recovery) {
            Some((people, params)) => RecoveryConfig::from_key(people, params),
            None => RecoveryConfig::none(&key),
        };
        let config = AutoSeal::new(&key, root, copies, entropy).config(recovery);
        (Vec::new(), config, key, recovery_key.map(SealKey::shares_key))
    })
}

fn build_init_result(
    name: &str,
    now: UnixTime,
    entropy: &Entropy,
    cluster_id: Option<String>,
    seal: impl FnOnce(&RootKey) -> (Vec<Secret>, plain::SealConfig, SealKey, Option<SharesKey>),
) -> InitResult {
    let cluster_key = ClusterKey::generate(entropy);
    let cluster_id = cluster_id.unwrap_or_else(|| entropy.uuid());
    let cluster_name = match name {
        "" => format!("vault-cluster-{}", hex::encode(entropy.bytes::<4>())),
        name => name.to_string(),
    };
    let record = plain::Init { cluster_id, cluster_name, cluster_keys: vec![cluster_key.public()], created: now };

    let root = RootKey::generate(entropy);
    let keyring = Keyring::generate(entropy, now);
    let (shares, config, seal_key, people) = seal(&root);
    let plain = vec![
        (schema::key(Kind::Init, b""), codec::encode(&record)),
        (schema::key(Kind::SealConfig, b""), codec::encode(&config)),
        (schema::key(Kind::Keyring, b""), codec::encode(&keyring.encrypt(&root, entropy))),
        (schema::key(Kind::RootKey, b""), codec::encode(&root.wrap_under(&keyring, entropy))),
    ];
    let mut secret = vec![
        (schema::key(Kind::ClusterSecret, schema::CLUSTER_KEY), cluster_key.encode()),
        (schema::key(Kind::ClusterSecret, schema::CHALLENGE_KEY), encode(seal_key.challenge_key().danger_expose())),
    ];
    // A new cluster begins with the newest version.
    let people = people.map(|people| people.encode(SharesKey::VERIFIER_VERSION));
    secret.extend(people.map(|people| (schema::key(Kind::ClusterSecret, schema::SHARES_KEY), people)));
    InitResult { shares, keyring: Arc::new(keyring), record, cluster_key, plain, secret }
}

impl InitResult {
    /// Returns the records with their keys. The values of encrypted kinds are not encrypted yet.
    pub fn records(&self) -> impl Iterator<Item = (&Bytes, &[u8])> {
        let secret = self.secret.iter().map(|(key, value)| (key, value.as_slice()));
        self.plain.iter().map(|(key, value)| (key, &value[..])).chain(secret)
    }

    /// Writes the records. The commit fails if the cluster exists already.
    pub fn write(&self, txn: &mut BarrierTxn) {
        txn.expect_revision(&schema::key(Kind::Init, b""), 0);
        for (key, value) in &self.plain {
            txn.raw_txn().put_plain(key.clone(), value.clone());
        }
        for (key, value) in &self.secret {
            txn.put(key.clone(), value);
        }
    }
}

/// Returns the shares in hex and in base64, in the same order: `keys` and `keys_base64` of an answer.
pub fn encode_shares(shares: &[Secret]) -> (Vec<String>, Vec<String>) {
    use base64::Engine;
    let base64 = base64::engine::general_purpose::STANDARD;
    let shares = || shares.iter().map(Secret::danger_expose);
    (shares().map(hex::encode).collect(), shares().map(|share| base64.encode(share)).collect())
}

/// The cluster's Ed25519 key, which signs grants. The public half is in the init record, the private half is
/// encrypted by the barrier. It has no `Debug`, and is wiped when dropped.
pub struct ClusterKey(SigningKey);

impl ClusterKey {
    pub fn generate(entropy: &Entropy) -> ClusterKey {
        ClusterKey(SigningKey::from_bytes(Key::generate(entropy).danger_expose()))
    }

    /// Reads the value of `Kind::ClusterSecret` and [`schema::CLUSTER_KEY`]. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<ClusterKey> {
        decode(bytes).map(|seed| ClusterKey(SigningKey::from_bytes(seed.danger_expose())))
    }

    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        encode(self.0.as_bytes())
    }

    pub fn public(&self) -> [u8; 32] {
        self.0.verifying_key().to_bytes()
    }

    /// Returns the private key.
    pub(crate) fn signing_key(&self) -> &SigningKey {
        &self.0
    }

    /// Signs a message with Ed25519. The same message always has the same signature.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }
}

/// Splits a seal key; a single share is the key itself.
pub(super) fn split_seal_key(key: &SealKey, params: ShareParams, entropy: &Entropy) -> Vec<Secret> {
    match params.threshold {
        ..=1 => vec![Secret::new(key.danger_expose().to_vec())],
        threshold => shamir::split(key.danger_expose(), params.shares, threshold, entropy)
            .expect("parameters of a seal are checked when they are made"),
    }
}

/// Returns the stored form of a 32-byte key: a format byte and the key.
pub fn encode(key: &[u8; 32]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new([[FORMAT].as_slice(), key].concat())
}

/// Reverses [`encode`]. Returns `None` if the bytes are malformed.
pub fn decode(bytes: &[u8]) -> Option<Key> {
    match bytes.split_first() {
        Some((&FORMAT, key)) => Key::from_slice(key),
        _ => None,
    }
}

const FORMAT: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::UnsealProgress;
    use holdfast_base::records::plain::SealConfig;

    const NOW: UnixTime = UnixTime(1_700_000_000_000_000_000);

    fn record<T: codec::Record>(init: &InitResult, kind: Kind) -> T {
        let key = schema::key(kind, b"");
        let (_, bytes) = init.plain.iter().find(|(found, _)| *found == key).unwrap();
        codec::decode(&key, bytes).unwrap()
    }

    #[test]
    fn the_shares_decrypt_all_records() {
        let init = init(ShareParams { shares: 5, threshold: 3 }, "", NOW, &Entropy::seeded_u64(1));
        let config: SealConfig = record(&init, Kind::SealConfig);
        let (hex, base64) = encode_shares(&init.shares);
        assert_eq!((hex.len(), base64.len()), (5, 5));

        let mut progress = UnsealProgress::new();
        for share in [&hex[1], &base64[4], &hex[0]] {
            progress.add(share, &Entropy::seeded_u64(2)).unwrap();
        }
        let seal_key = progress.combine(&config).unwrap().unwrap();
        let root = seal_key.unwrap_root(&config).unwrap();
        let keyring = Keyring::decrypt(&root, &record(&init, Kind::Keyring)).unwrap();
        let sealed = init.keyring.seal(&Entropy::seeded_u64(3), b"k", b"v");
        assert_eq!(keyring.open(b"k", &sealed.into_bytes()).unwrap().as_slice(), b"v");
        let rewrapped = RootKey::unwrap_under(&keyring, &record(&init, Kind::RootKey)).unwrap();
        assert!(rewrapped.key().constant_time_eq(root.key()));

        let cluster_key = ClusterKey::decode(&init.secret[0].1).unwrap();
        assert_eq!(init.record.cluster_keys, [cluster_key.public()]);
        assert_eq!(decode(&init.secret[1].1).unwrap().danger_expose(), seal_key.challenge_key().danger_expose());
    }

    #[test]
    fn the_same_seed_gives_the_same_cluster_and_a_generated_name() {
        let make = |seed, name| init(ShareParams { shares: 1, threshold: 1 }, name, NOW, &Entropy::seeded_u64(seed));
        let (a, b) = (make(1, ""), make(1, ""));
        assert_eq!(a.plain, b.plain);
        assert_eq!(encode_shares(&a.shares), encode_shares(&b.shares));
        assert!(a.record.cluster_name.starts_with("vault-cluster-"));
        assert_eq!(make(1, "prod").record.cluster_name, "prod");
        assert_ne!(a.record.cluster_id, make(2, "").record.cluster_id);
        assert!(a.plain.iter().all(|(key, _)| !schema::is_encrypted(key)));
        assert!(a.secret.iter().all(|(key, _)| schema::is_encrypted(key)));
    }
}
