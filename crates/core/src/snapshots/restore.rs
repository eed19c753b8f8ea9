//! Receives a snapshot, checks it, and replaces the cluster's state by it. `crates/raft/src/restore.rs` distributes the file to the
//! members, and `crates/raft/src/state_machine/restore.rs` switches their states.

use std::io;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use serde_json::{Value, json};

use crate::Core;
use crate::snapshots::save::SUMS_CONTEXT;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::pairs::{self, PairReader};
use holdfast_base::archive::{ArchiveError, ArchivePart, FORMAT, Meta, Reader, WITH_TEXT_KEYS, data_time};
use holdfast_base::records::{key_text, schema};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::clock::format_with_age;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::restore::{IncomingFile, StagedFile, restore_with_report};
use holdfast_raft::undo::UndoReport;
use holdfast_raft::{ProposeError, version};

/// A received snapshot. Its state is in a file on this node's disk.
pub(crate) struct ReceivedSnapshot {
    meta: Meta,
    pub(crate) file: StagedFile,
    /// Time of the data.
    time: Option<UnixTime>,
    sums: String,
    sealed: Bytes,
}

impl ReceivedSnapshot {
    /// Gives a completely written file its final name.
    pub(super) async fn finish(
        incoming: IncomingFile,
        (meta, time): (Meta, Option<UnixTime>),
        sums: String,
        sealed: Bytes,
    ) -> io::Result<ReceivedSnapshot> {
        Ok(ReceivedSnapshot { meta, file: incoming.finish().await?, time, sums, sealed })
    }

    /// Removes the file unless another restore may need it.
    pub(crate) async fn discard(&self, core: &Core) {
        core.raft.discard(&self.file).await;
    }

    /// Returns whether the keys of this cluster have encrypted the snapshot.
    pub(crate) fn is_from_this_cluster(&self, unsealed: &UnsealedKeys) -> bool {
        are_own_sums(unsealed, &self.sums, &self.sealed)
    }

    /// Discards the snapshot if its records may need a later version than the cluster has.
    ///
    /// # Errors
    /// 503 in that case: a member with an older release would misread the records.
    pub(crate) async fn check_version(&self, core: &Core) -> Result<()> {
        let needed = self.meta.holdfast.as_ref().map_or(0, |own| own.cluster_version);
        let version = core.raft.cluster_version();
        if needed <= version {
            return Ok(());
        }
        self.discard(core).await;
        let remedy = match needed > core.raft.supported_version() {
            true => "upgrade its nodes".into(),
            false => core.raft.upgrade_instructions(needed),
        };
        Err(Error::Unavailable(format!(
            "this snapshot needs version {needed} of the cluster, which has {version}: {remedy}"
        )))
    }

    pub(crate) fn to_json(&self, seals: bool) -> Value {
        let (Meta { id, index, .. }, time) = (&self.meta, self.time.map(UnixTime::rfc3339));
        json!({ "id": id, "index": index, "cluster_id": self.cluster_id(), "time": time, "seals": seals })
    }

    fn cluster_id(&self) -> &str {
        self.meta.holdfast.as_ref().map_or("", |own| own.cluster_id.as_str())
    }
}

/// Returns whether `sealed` are the checksums `sums`, encrypted by the keys of this cluster.
pub(super) fn are_own_sums(unsealed: &UnsealedKeys, sums: &str, sealed: &[u8]) -> bool {
    unsealed.keyring.open(SUMS_CONTEXT, sealed).is_ok_and(|opened| *opened == *sums.as_bytes())
}

/// Checks the state while it is received, so that no node starts to restore an invalid snapshot. Converts the keys to
/// their stored form, in which the nodes restore them.
pub(crate) struct StateValidator {
    pairs: PairReader,
    has_text_keys: bool,
    /// Last key that was checked.
    last: Vec<u8>,
    keys: u64,
    expected: u64,
    has_seal: bool,
}

impl StateValidator {
    pub(crate) fn new(meta: &Meta) -> Result<StateValidator> {
        let Some(own) = &meta.holdfast else {
            return Err(Error::invalid(
                "this snapshot is from another server, such as Vault or OpenBao: convert it with `holdfast migrate \
                 from-snapshot`, and restore the result",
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
        Ok(StateValidator {
            pairs: PairReader::default(),
            has_text_keys: own.format >= WITH_TEXT_KEYS,
            last: Vec::new(),
            keys: 0,
            expected: own.keys,
            has_seal: false,
        })
    }

    /// Takes the next bytes of the archive's state. Returns the complete records in them.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> std::result::Result<Vec<u8>, ArchiveError> {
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
                pairs::append_record(&mut records, &key, &value);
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

pub(crate) fn invalid_archive(error: ArchiveError) -> Error {
    Error::invalid(error.to_string())
}

/// Replaces the cluster's state by a received snapshot. `foreign` means that the snapshot has other unseal keys.
pub(crate) async fn restore_archive(
    core: &Core,
    received: &ReceivedSnapshot,
    foreign: bool,
) -> Result<Option<UndoReport>> {
    let (file, cluster) = (received.file, received.cluster_id());
    let time = received.time.map_or("an unknown time".into(), |time| format_with_age(time, core.runtime.clock.now()));
    tracing::warn!(
        bytes = file.len,
        foreign,
        "restoring a snapshot: it replaces the state of the cluster by the data of the cluster {cluster:?} at {time}"
    );
    let restored = restore_with_report(&core.raft, file, foreign).await;
    if matches!(restored, Err(ProposeError::Refused(_) | ProposeError::NotLeader)) {
        received.discard(core).await;
    }
    let report = restored?;
    // If the snapshot has other unseal keys, this node must be sealed before the client gets the response.
    if let Err(error) = core.node.refresh_keys().await {
        tracing::warn!(%error, "could not check the unseal keys after a restore; the next request checks them again");
    }
    Ok(report)
}

/// Writes the state of a snapshot to disk, and checks it at the same time.
///
/// # Errors
/// 400 if the snapshot is invalid, or from a newer release.
pub(crate) async fn receive_archive(
    core: &Core,
    mut upload: impl Stream<Item = Result<Bytes>> + Unpin,
) -> Result<ReceivedSnapshot> {
    let mut reader = Reader::default();
    let mut check: Option<StateValidator> = None;
    let mut incoming: Option<IncomingFile> = None;
    let mut known = Meta::default();
    let received = async {
        while let Some(piece) = upload.next().await {
            let piece = piece?;
            for part in reader.push(&piece).map_err(invalid_archive)? {
                match part {
                    ArchivePart::Meta(meta) => {
                        check = Some(StateValidator::new(&meta)?);
                        let name = core.runtime.entropy.next_u64();
                        let begun = IncomingFile::begin(core.raft.disk(), core.raft.data_dir(), name, meta.size).await;
                        incoming = Some(begun.map_err(|error| Error::Unavailable(error.to_string()))?);
                        known = *meta;
                    }
                    ArchivePart::State(bytes) => {
                        let (Some(check), Some(incoming)) = (&mut check, &mut incoming) else {
                            return Err(invalid_archive(ArchiveError::Layout("state.bin before meta.json".into())));
                        };
                        incoming.write(&check.feed(&bytes).map_err(invalid_archive)?).await?;
                    }
                }
            }
        }
        let time = data_time(&reader);
        let (sums, sealed) = reader.finish().map_err(invalid_archive)?;
        check.take().ok_or_else(|| invalid_archive(ArchiveError::Cut))?.finish().map_err(invalid_archive)?;
        Ok((time, sums, sealed))
    };
    let received = received.await;
    match (received, incoming) {
        (Ok((time, sums, sealed)), Some(incoming)) => {
            Ok(ReceivedSnapshot::finish(incoming, (known, time), sums, sealed).await?)
        }
        (Ok(_), None) => Err(invalid_archive(ArchiveError::Cut)),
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
    use crate::snapshots::testing::{initialized_core, save_snapshot};
    use holdfast_base::archive::HoldfastMeta;
    use holdfast_base::records::schema::Kind;

    #[tokio::test]
    async fn a_discarded_upload_leaves_the_file_of_a_restore() {
        let (core, unsealed) = initialized_core().await;
        let archive = save_snapshot(&core, &unsealed).await;
        let upload = || receive_archive(&core, futures_util::stream::iter([Ok(archive.clone())]));
        let count_files = async || core.raft.disk().list(&core.raft.data_dir().join("restore")).await.unwrap().len();
        upload().await.unwrap().discard(&core).await;
        assert_eq!(count_files().await, 0);

        let earlier = upload().await.unwrap();
        restore_archive(&core, &upload().await.unwrap(), false).await.unwrap();
        earlier.discard(&core).await;
        assert_eq!(count_files().await, 1, "a dry run began before the restore");

        upload().await.unwrap().discard(&core).await;
        assert_eq!(count_files().await, 1, "a dry run followed the restore");
        core.raft.stop().await;
    }

    /// Checks a state with one key of each kind and then `tail`. Its `meta.json` announces `keys` keys.
    fn validate_state(kinds: &[Kind], tail: &[u8], keys: u64) -> std::result::Result<(), ArchiveError> {
        let mut state = Vec::new();
        for kind in kinds {
            let mut text = Vec::new();
            key_text::append_text(&mut text, &schema::key(*kind, b""));
            pairs::append_record(&mut state, &text, b"value");
        }
        state.extend_from_slice(tail);
        let meta = Meta {
            holdfast: Some(HoldfastMeta { format: FORMAT, keys, ..HoldfastMeta::default() }),
            ..Meta::default()
        };
        let mut check = StateValidator::new(&meta).expect("a known format");
        check.feed(&state)?;
        check.finish()
    }

    #[test]
    fn an_incomplete_state_is_refused() {
        let complete = [Kind::Init, Kind::SealConfig, Kind::Keyring];
        assert_eq!(validate_state(&complete, b"", 3), Ok(()));
        assert!(validate_state(&complete, b"", 4).is_err(), "a key is missing");
        assert!(validate_state(&complete, &[9], 3).is_err(), "the last record is cut off");
        assert!(
            validate_state(&[Kind::Init, Kind::Keyring], b"", 2).is_err(),
            "a state without a seal cannot be unsealed"
        );
    }
}
