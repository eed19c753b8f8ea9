//! Receives a snapshot, checks it, and replaces the cluster's state by it. `raft/restore.rs` distributes the file to the
//! members, and `raft/state_machine/restore.rs` switches their states.

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use serde_json::{Value, json};

use crate::archive::pairs::{self, Pairs};
use crate::archive::{ArchiveError, FORMAT, Meta, Part, Reader, WITH_TEXT_KEYS};
use crate::core::Core;
use crate::core::snapshots::save::SUMS_CONTEXT;
use crate::logical::{Error, Result};
use crate::raft::restore::{Incoming, Staged};
use crate::raft::{ProposeError, version};
use crate::records::{key_text, schema};
use crate::state::Unsealed;

/// A received snapshot. Its state is in a file on this node's disk.
pub(crate) struct Received {
    meta: Meta,
    pub(crate) file: Staged,
    sums: String,
    sealed: Bytes,
}

impl Received {
    /// Returns whether the keys of this cluster have encrypted the snapshot.
    pub(crate) fn is_of(&self, unsealed: &Unsealed) -> bool {
        let opened = unsealed.keyring.open(SUMS_CONTEXT, &self.sealed);
        opened.is_ok_and(|opened| *opened == *self.sums.as_bytes())
    }

    /// Discards the snapshot if its records may need a later version than the cluster has.
    ///
    /// # Errors
    /// 503 in that case: a member with an older release would misread the records.
    pub(crate) async fn expect_version(&self, core: &Core) -> Result<()> {
        let needed = self.meta.holdfast.as_ref().map_or(0, |own| own.cluster_version);
        let version = core.raft.cluster_version();
        if needed <= version {
            return Ok(());
        }
        core.raft.discard(&self.file).await;
        let remedy = match needed > core.raft.knows() {
            true => "upgrade its nodes".into(),
            false => core.raft.what_raises_to(needed),
        };
        Err(Error::Unavailable(format!(
            "this snapshot needs version {needed} of the cluster, which has {version}: {remedy}"
        )))
    }

    pub(crate) fn told(&self, seals: bool, changes: Value) -> Value {
        let cluster_id = self.meta.holdfast.as_ref().map(|own| own.cluster_id.as_str());
        let Meta { id, index, .. } = &self.meta;
        json!({ "id": id, "index": index, "cluster_id": cluster_id, "seals": seals, "changes": changes })
    }
}

/// Checks the state while it is received, so that no node starts to restore an invalid snapshot. Converts the keys to
/// their stored form, in which the nodes restore them.
pub(crate) struct Check {
    pairs: Pairs,
    has_text_keys: bool,
    /// Last key that was checked.
    last: Vec<u8>,
    keys: u64,
    expected: u64,
    has_seal: bool,
}

impl Check {
    pub(crate) fn new(meta: &Meta) -> Result<Check> {
        let Some(own) = &meta.holdfast else {
            return Err(Error::invalid(
                "this snapshot is from another server, and Holdfast cannot read it: copy the secrets over the API \
                 while the other server runs",
            ));
        };
        if own.format > FORMAT || own.cluster_version > version::KNOWN {
            return Err(Error::invalid(format!(
                "this snapshot was made by a newer release (format {}, cluster version {}); this one reads up to {FORMAT} and {}",
                own.format,
                own.cluster_version,
                version::KNOWN
            )));
        }
        Ok(Check {
            pairs: Pairs::default(),
            has_text_keys: own.format >= WITH_TEXT_KEYS,
            last: Vec::new(),
            keys: 0,
            expected: own.keys,
            has_seal: false,
        })
    }

    /// Takes the next bytes of the archive's state. Returns the complete records in them.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> std::result::Result<Vec<u8>, ArchiveError> {
        self.pairs.push(bytes);
        let mut records = Vec::with_capacity(bytes.len());
        while let Some((key, value)) = self.pairs.next_pair()? {
            let key = match self.has_text_keys {
                true => key_text::parse(&key).ok_or_else(|| ArchiveError::State("a malformed key".into()))?,
                false => key.to_vec(),
            };
            if key[..] <= self.last[..] {
                return Err(ArchiveError::State("its keys are not in order".into()));
            }
            self.has_seal |= key[..] == [schema::Kind::SealConfig as u8];
            self.keys += 1;
            // A restore leaves the mode of replication alone. Members with an older release would not know that.
            if key.first() != Some(&(schema::Kind::Replication as u8)) {
                pairs::put(&mut records, &key, &value);
            }
            self.last = key;
        }
        Ok(records)
    }

    pub(crate) fn finish(self) -> std::result::Result<(), ArchiveError> {
        let what = if self.keys != self.expected {
            format!("{} of {} keys found", self.keys, self.expected)
        } else if !self.pairs.is_empty() {
            "the last record is cut off".into()
        } else if !self.has_seal {
            "the record of the seal is missing".into()
        } else {
            return Ok(());
        };
        Err(ArchiveError::State(what))
    }
}

pub(crate) fn refused(error: ArchiveError) -> Error {
    Error::invalid(error.to_string())
}

/// Replaces the cluster's state by a received snapshot. `foreign` means that the snapshot has other unseal keys.
pub(crate) async fn restore_archive(core: &Core, file: Staged, foreign: bool) -> Result<()> {
    tracing::warn!(bytes = file.len, foreign, "restoring a snapshot: it replaces the state of the cluster");
    let restored = core.raft.restore(file, foreign).await;
    if matches!(restored, Err(ProposeError::Refused(_) | ProposeError::NotLeader)) {
        core.raft.discard(&file).await;
    }
    restored?;
    // If the snapshot has other unseal keys, this node must be sealed before the client gets the response.
    if let Err(error) = core.node.refresh_keys().await {
        tracing::warn!(%error, "could not check the unseal keys after a restore; the next request checks them again");
    }
    Ok(())
}

/// Writes the state of a snapshot to disk, and checks it at the same time.
///
/// # Errors
/// 400 if the snapshot is invalid, or from a newer release.
pub(crate) async fn receive_archive(
    core: &Core,
    mut upload: impl Stream<Item = Result<Bytes>> + Unpin,
) -> Result<Received> {
    let mut reader = Reader::default();
    let mut check: Option<Check> = None;
    let mut incoming: Option<Incoming> = None;
    let mut known = Meta::default();
    let received = async {
        while let Some(piece) = upload.next().await {
            let piece = piece?;
            for part in reader.push(&piece).map_err(refused)? {
                match part {
                    Part::Meta(meta) => {
                        check = Some(Check::new(&meta)?);
                        let name = core.runtime.entropy.next_u64();
                        let begun = Incoming::begin(core.raft.disk(), core.raft.data_dir(), name, meta.size).await;
                        incoming = Some(begun.map_err(|error| Error::Unavailable(error.to_string()))?);
                        known = *meta;
                    }
                    Part::State(bytes) => {
                        let (Some(check), Some(incoming)) = (&mut check, &mut incoming) else {
                            return Err(refused(ArchiveError::Layout("state.bin before meta.json".into())));
                        };
                        incoming.write(&check.take(&bytes).map_err(refused)?).await?;
                    }
                }
            }
        }
        let (sums, sealed) = reader.finish().map_err(refused)?;
        check.take().ok_or_else(|| refused(ArchiveError::Cut))?.finish().map_err(refused)?;
        Ok((sums, sealed))
    };
    let received = received.await;
    match (received, incoming) {
        (Ok((sums, sealed)), Some(incoming)) => {
            Ok(Received { meta: known, file: incoming.finish().await?, sums, sealed })
        }
        (Ok(_), None) => Err(refused(ArchiveError::Cut)),
        (Err(error), incoming) => {
            if let Some(incoming) = incoming {
                incoming.discard().await;
            }
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Own;
    use crate::records::schema::Kind;

    /// Checks a state with one key of each kind and then `tail`. Its `meta.json` announces `keys` keys.
    fn check(kinds: &[Kind], tail: &[u8], keys: u64) -> std::result::Result<(), ArchiveError> {
        let mut state = Vec::new();
        for kind in kinds {
            let mut text = Vec::new();
            key_text::put(&mut text, &schema::key(*kind, b""));
            pairs::put(&mut state, &text, b"value");
        }
        state.extend_from_slice(tail);
        let meta = Meta { holdfast: Some(Own { format: FORMAT, keys, ..Own::default() }), ..Meta::default() };
        let mut check = Check::new(&meta).expect("a known format");
        check.take(&state)?;
        check.finish()
    }

    #[test]
    fn an_incomplete_state_is_refused() {
        let complete = [Kind::Init, Kind::SealConfig, Kind::Keyring];
        assert_eq!(check(&complete, b"", 3), Ok(()));
        assert!(check(&complete, b"", 4).is_err(), "a key is missing");
        assert!(check(&complete, &[9], 3).is_err(), "the last record is cut off");
        assert!(check(&[Kind::Init, Kind::Keyring], b"", 2).is_err(), "a state without a seal cannot be unsealed");
    }
}
