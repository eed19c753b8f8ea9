//! A secondary's seal and secrets beside the primary's keys. Both sites have one root key and one keyring, because the
//! ciphertext is copied. The shares are the primary's. A KMS, the cluster key and the members stay the secondary's own.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Replication;
use super::connection::Connection;
use super::messages::{CheckpointInfo, EVIDENCE_VERSION};
use super::records::{self, PendingShares};
use crate::seal::SharesKey;
use crate::seal::auto::{AutoSeal, RecoveryConfig};
use crate::seal::key::SHAMIR;
use crate::unseal::auto_unseal::change::SealRequest;
use crate::unseal::auto_unseal::fetch_key::unwrap_with_any_kms;
use crate::unseal::new_keys::NewKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{Keyring, RootKey};
use holdfast_raft::command::Write;
use holdfast_raft::sites::SiteWrites;
use holdfast_raft::state::Site;

/// The reason why a cluster with shares cannot take the root key of one with a KMS.
pub(super) const NEEDS_KMS: &str = "a KMS unseals the primary, so no shares can unseal its root key: give this cluster a \
                                    KMS too (operator unseal -migrate), then try again";

const OTHER_ROOT_KEY: &str = "the primary has a root key that this secondary cannot get, for example since a snapshot of \
                              another cluster was restored there: call update-primary with a new activation token";

/// The checkpoint that a secondary copies, and the node of the primary that has it.
pub(super) struct CopySource<'a> {
    pub line: &'a Connection,
    /// The primary's cluster version.
    pub version: u32,
    pub opened: &'a CheckpointInfo,
}

/// Returns the records of a primary's seal without the parts that only its KMS protects.
pub(super) fn strip_kms_parts(mut records: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
    let [config_key, shares_key, ..] = schema::seal_keys();
    match find_seal_config(&records) {
        Ok(Some(config)) if config.kind == SHAMIR => records,
        Ok(Some(config)) => {
            records.retain(|(key, _)| *key == shares_key);
            records.push((config_key, codec::encode(&SealConfig { wrapped_root_key: Bytes::new(), ..config })));
            records
        }
        _ => Vec::new(),
    }
}

fn find_seal_config(records: &[(Bytes, Bytes)]) -> Result<Option<SealConfig>> {
    let key = schema::key(Kind::SealConfig, b"");
    Ok(records.iter().find(|(known, _)| *known == key).map(|(_, bytes)| codec::decode(&key, bytes)).transpose()?)
}

/// Returns the records that give a secondary with the seal `own` the shares of its primary. The primary's ciphertext
/// is used as it is. Returns `None` if the secondary needs a KMS for that.
fn merge_primary_shares(own: &SealConfig, theirs: &[(Bytes, Bytes)]) -> Result<Option<BTreeMap<Bytes, Bytes>>> {
    let keys = schema::seal_keys();
    let taken = |wanted: &[Bytes]| -> BTreeMap<Bytes, Bytes> {
        theirs.iter().filter(|(key, _)| wanted.contains(key)).cloned().collect()
    };
    // The same shares have another root key after a migration to a KMS and back.
    let is_new = |config: &SealConfig| {
        config.check_key != own.check_key || config.kind == SHAMIR && own.kind == SHAMIR && config != own
    };
    // If the primary has no shares, the secondary keeps its own: operators need some to make a DR token.
    let config = find_seal_config(theirs)?.filter(|config| config.threshold > 0 && is_new(config));
    let Some(config) = config else { return Ok(Some(BTreeMap::new())) };
    match AutoSeal::from_config(own)? {
        None => Ok((config.kind == SHAMIR).then(|| taken(&keys))),
        Some(auto) => {
            let auto = auto.clear_shares_copy();
            let mut records = taken(&keys[1..2]);
            records.insert(keys[0].clone(), codec::encode(&auto.config(RecoveryConfig::from_config(&config))));
            Ok(Some(records))
        }
    }
}

impl Replication {
    /// Returns the writes that follow a change of the primary's seal, or that catch up on one that had to wait for a
    /// KMS. A sealed node can make them too.
    pub(super) async fn seal_update_writes(&self, theirs: &[(Bytes, Bytes)]) -> Result<Option<SiteWrites>> {
        let site = self.site();
        let waiting = records::pending_shares(&site).map(|PendingShares(records)| records).unwrap_or_default();
        let theirs = if theirs.is_empty() { &waiting } else { theirs };
        if theirs.is_empty() {
            return Ok(None);
        }
        let writes = self.share_update_writes(&site, &self.own_seal().await?, theirs, BTreeMap::new())?;
        Ok((!writes.is_empty()).then_some(SiteWrites { before: site.own, writes }))
    }

    /// Returns the writes of `puts`, and those that give this site the primary's shares or note that it lacks them.
    fn share_update_writes(
        &self,
        site: &Site,
        own: &SealConfig,
        theirs: &[(Bytes, Bytes)],
        mut puts: BTreeMap<Bytes, Bytes>,
    ) -> Result<Vec<Write>> {
        let mut writes = Vec::new();
        match merge_primary_shares(own, theirs)? {
            Some(shares) => {
                // A token that the retired shares have made ends with them.
                let is_retired = |name: &[u8]| !shares.is_empty() && name.starts_with(schema::OPERATION_TOKENS);
                writes = records::delete_matching(site, |name| name == records::NEW_SHARES || is_retired(name));
                puts.extend(shares);
            }
            None if records::pending_shares(site).is_some_and(|known| known.0 == theirs) => {}
            None => {
                tracing::warn!("replication: {}", super::role::RETIRED_SHARES);
                writes.push(records::put(records::NEW_SHARES, &PendingShares(theirs.to_vec())));
            }
        }
        writes.extend(puts.into_iter().map(|(key, value)| Write::Put { key, value }));
        Ok(writes)
    }

    /// Returns the writes that make the records of this site fit a copy of the primary's checkpoint.
    ///
    /// # Errors
    /// If the copy has another keyring, and this node is sealed, lacks its root key, or cannot reach its KMS.
    pub(super) async fn site_writes_for_copy(&self, source: &CopySource<'_>) -> Result<SiteWrites> {
        let (site, mut config, opened) = (self.site(), self.own_seal().await?, source.opened);
        // A primary that has handed over another root key must not get its shares onto the present keyring.
        let needs_other_root = !site.standing.has_copy && site.names().any(|name| name == schema::HANDED_ROOT_KEY);
        let (keyring_key, mut records) = (schema::key(Kind::Keyring, b""), BTreeMap::new());
        let own_keyring = self.raft.state().get(&keyring_key).await?;
        let needs_keys = needs_other_root
            || own_keyring.is_none_or(|own| own.value != opened.keyring)
                && !self.can_copy_sealed(source, &config).await?;
        if needs_keys {
            let held = self.node.require_unsealed().await?.keyring;
            let (keyring, root) = self.open_keyring(source, &held, needs_other_root).await?;
            for (key, stored) in self.raft.state().records_of_site().await? {
                if schema::is_encrypted(&key) {
                    let sealed = keyring.seal(&self.runtime.entropy, &key, &held.open(&key, &stored.value)?);
                    records.insert(key, sealed.into_bytes());
                }
            }
            if !self.has_root_key(&root).await? {
                config = self.rewrap_seal(&root, &keyring, config, opened, &mut records).await?;
                records.insert(schema::key(Kind::SealConfig, b""), codec::encode(&config));
                self.share_fetched_key(&root, &held).await?;
            }
        }
        Ok(SiteWrites { before: site.own, writes: self.share_update_writes(&site, &config, &opened.seal, records)? })
    }

    /// Returns whether this node is sealed, and needs no key for the copy. Its operators may have only the primary's new shares.
    async fn can_copy_sealed(&self, source: &CopySource<'_>, own: &SealConfig) -> Result<bool> {
        let takes_seal = |theirs: SealConfig| theirs.kind == SHAMIR && own.kind == SHAMIR;
        Ok(self.node.cached_secrets().is_none()
            && source.version >= EVIDENCE_VERSION
            && find_seal_config(&source.opened.seal)?.is_some_and(takes_seal)
            && self.primary_has_own_keys(source.line).await?)
    }

    /// Returns the keyring of the checkpoint, and its root key.
    async fn open_keyring(
        &self,
        source: &CopySource<'_>,
        held: &Keyring,
        skips_own: bool,
    ) -> Result<(Keyring, RootKey)> {
        let theirs: plain::Keyring = codec::decode(&schema::key(Kind::Keyring, b""), &source.opened.keyring)?;
        let open = async || {
            let mut roots = self.node.root_keys(held).await?.into_iter().skip(skips_own.into());
            Ok::<_, Error>(roots.find_map(|root| Some((Keyring::decrypt(&root, &theirs).ok()?, root))))
        };
        if let Some(keys) = open().await? {
            return Ok(keys);
        }
        if source.version >= EVIDENCE_VERSION {
            self.fetch_root_key(source.line, held).await?;
        }
        open().await?.ok_or_else(|| Error::invalid(OTHER_ROOT_KEY))
    }

    /// Returns this cluster's seal around another root key. The secrets of a new seal key go to `records`.
    async fn rewrap_seal(
        &self,
        root: &RootKey,
        keyring: &Keyring,
        own: SealConfig,
        opened: &CheckpointInfo,
        records: &mut BTreeMap<Bytes, Bytes>,
    ) -> Result<SealConfig> {
        let (node, entropy, version) = (&self.node, &self.runtime.entropy, self.raft.cluster_version());
        match (AutoSeal::from_config(&own)?, find_seal_config(&opened.seal)?) {
            // Retired shares, of either site, would find the present seal key in any old image of this one.
            (Some(auto), _) if auto.has_shares_copy() => {
                let new = node.prepare_seal(&own, SealRequest::NewKey, Some(root), None).await?;
                let keys = NewKeys { challenge: new.challenge.as_ref(), ..NewKeys::default() };
                records.extend(node.encrypt_secrets(&keys, keyring).map(|(key, value)| (key, value.into_bytes())));
                Ok(new.config)
            }
            (Some(auto), _) => {
                let key =
                    unwrap_with_any_kms(node, &auto).await.map_err(|error| Error::Unavailable(error.to_string()))?;
                Ok(AutoSeal::new(&key, root, auto.copies, entropy).config(RecoveryConfig::from_config(&own)))
            }
            // The primary's seal and its secrets replace this one.
            (None, Some(theirs)) if theirs.kind == SHAMIR => Ok(own),
            // The primary has migrated to a KMS, and this site must follow it until it has one too.
            (None, _) => match node.stored_shares_key(&own).await? {
                Some(people) if self.site().standing.has_copy && version >= SharesKey::AGREEMENT_VERSION => {
                    Ok(people.wrap_root(root, own, entropy))
                }
                _ => Err(Error::invalid(NEEDS_KMS)),
            },
        }
    }

    /// Returns whether this is the root key of the present state.
    pub(super) async fn has_root_key(&self, root: &RootKey) -> Result<bool> {
        let keyring = self.state.read_plain::<plain::Keyring>(Kind::Keyring).await?;
        Ok(keyring.is_some_and(|keyring| Keyring::decrypt(root, &keyring).is_ok()))
    }

    async fn own_seal(&self) -> Result<SealConfig> {
        self.state
            .read_plain(Kind::SealConfig)
            .await?
            .ok_or_else(|| Error::Internal("the seal's record is missing".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::auto::SealKeyCopy;
    use crate::seal::kms::WrappedKey;
    use crate::seal::{SealKey, ShareParams};
    use holdfast_base::runtime::Entropy;

    const PARAMS: ShareParams = ShareParams { shares: 3, threshold: 2 };

    fn kms_seal_config(key: &SealKey, root: &RootKey, entropy: &Entropy) -> SealConfig {
        let wrapped = WrappedKey { key_id: "k".into(), context: String::new(), blob: Bytes::from_static(b"kms") };
        let copies = vec![SealKeyCopy::new("a", "transit", wrapped)];
        AutoSeal::new(key, root, copies, entropy).config(RecoveryConfig::from_key(&SealKey::generate(entropy), PARAMS))
    }

    /// Returns the records that a primary with this seal sends.
    fn replicated_records(config: &SealConfig) -> Vec<(Bytes, Bytes)> {
        let values = [codec::encode(config), "shares".into(), "challenge".into(), "cookie".into()];
        strip_kms_parts(schema::seal_keys().into_iter().zip(values).collect())
    }

    #[test]
    fn a_secondary_with_shares_takes_the_primarys_seal() {
        let entropy = Entropy::seeded_u64(1);
        let root = RootKey::generate(&entropy);
        let [own, theirs] = [(); 2].map(|()| SealKey::generate(&entropy).wrap_root(&root, PARAMS, &entropy));
        assert_eq!(
            merge_primary_shares(&own, &replicated_records(&theirs)).unwrap(),
            Some(replicated_records(&theirs).into_iter().collect())
        );
        assert!(merge_primary_shares(&theirs, &replicated_records(&theirs)).unwrap().unwrap().is_empty());
        let rewrapped = SealConfig { wrapped_root_key: "another root key".into(), ..theirs.clone() };
        assert_eq!(merge_primary_shares(&theirs, &replicated_records(&rewrapped)).unwrap().unwrap().len(), 4);
        let with_kms = kms_seal_config(&SealKey::generate(&entropy), &root, &entropy);
        assert!(
            merge_primary_shares(&own, &replicated_records(&with_kms)).unwrap().is_none(),
            "its old shares must still unseal it"
        );
    }

    #[test]
    fn a_secondary_with_a_kms_keeps_it_and_takes_the_primarys_shares() {
        let entropy = Entropy::seeded_u64(2);
        let (root, key) = (RootKey::generate(&entropy), SealKey::generate(&entropy));
        let (own, theirs) =
            (kms_seal_config(&key, &root, &entropy), kms_seal_config(&SealKey::generate(&entropy), &root, &entropy));
        assert_eq!(replicated_records(&theirs).len(), 2, "the secrets for joining the primary stay there");
        let records: Vec<_> =
            merge_primary_shares(&own, &replicated_records(&theirs)).unwrap().unwrap().into_iter().collect();
        let next = find_seal_config(&records).unwrap().unwrap();
        assert_eq!((RecoveryConfig::from_config(&next), records.len()), (RecoveryConfig::from_config(&theirs), 2));
        assert!(key.unwrap_root(&next).unwrap().key().constant_time_eq(root.key()));
    }
}
