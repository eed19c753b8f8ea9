//! Receives a snapshot and checks it. `restore/` makes it the cluster's state.

use bytes::Bytes;
use futures_util::{Stream, StreamExt};

use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::SUMS_CONTEXT;
use holdfast_base::archive::pairs::{self, PairReader};
use holdfast_base::archive::{ArchiveError, ArchivePart, FORMAT, Meta, Reader, WITH_TEXT_KEYS};
use holdfast_base::records::{codec, key_text, schema};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_node::history::{self, BackupOrigin, History};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::staged::{IncomingFile, StagedFile};

/// Bytes of a snapshot that are read at once in search of its first records.
const HEAD_PIECE_BYTES: usize = 4096;

/// A received snapshot. Its records, without the history, are in an unfinished file on this node's disk.
pub(crate) struct ReceivedSnapshot {
    pub(crate) meta: Meta,
    pub(crate) origin: BackupOrigin,
    pub(super) incoming: IncomingFile,
    pub(super) sums: String,
    pub(super) sealed: Bytes,
}

impl ReceivedSnapshot {
    /// Completes the file. The history comes last, because a restore needs no order.
    pub(crate) async fn stage(mut self, history: Option<&History>) -> Result<StagedFile> {
        let mut record = Vec::new();
        if let Some(history) = history {
            pairs::append_record(&mut record, &history::key(), &codec::encode(history));
        }
        self.incoming.write(&record).await?;
        Ok(self.incoming.finish().await?)
    }

    pub(crate) async fn discard(self) {
        self.incoming.discard().await;
    }

    /// Returns whether the keys of this cluster have encrypted the snapshot.
    pub(crate) fn has_own_keys(&self, unsealed: &UnsealedKeys) -> bool {
        are_own_sums(unsealed, &self.sums, &self.sealed)
    }
}

/// # Errors
/// 503 if the records of a snapshot may need a later version than the cluster has: an older member would misread them.
pub(crate) fn check_version(core: &Core, meta: &Meta) -> Result<()> {
    let needed = meta.holdfast.as_ref().map_or(0, |own| own.cluster_version);
    let version = core.raft.cluster_version();
    if needed <= version {
        return Ok(());
    }
    let remedy = core.raft.upgrade_instructions(needed);
    Err(Error::Unavailable(format!(
        "this snapshot needs version {needed} of the cluster, which has {version}: {remedy}"
    )))
}

/// Returns the cluster and the age of a backup, for a message.
pub(crate) fn describe_origin(origin: &BackupOrigin, now: UnixTime) -> String {
    let time = origin.time.map_or("an unknown time".into(), |time| time.format_with_age(now));
    format!("the data of the cluster {:?} at {time}", origin.cluster_id)
}

/// Returns the refusal of a backup that is not [related](history::is_related).
pub(crate) fn unrelated_error(core: &Core, origin: &BackupOrigin) -> Error {
    Error::invalid(format!(
        "the snapshot has {}, which is a clone or a rehearsal of this cluster: use force if you mean it",
        describe_origin(origin, core.runtime.clock.now())
    ))
}

/// Builds the origin of a snapshot from its records `Kind::Init` and `Kind::History`.
pub(super) fn decode_origin(
    meta: &Meta,
    time: Option<UnixTime>,
    [init, history]: [Option<Bytes>; 2],
) -> Result<BackupOrigin> {
    let unreadable = |error: codec::UnreadableRecord| invalid_archive(ArchiveError::State(error.to_string()));
    Ok(BackupOrigin {
        cluster_id: meta.holdfast.as_ref().map(|own| own.cluster_id.clone()).unwrap_or_default(),
        term: meta.term,
        index: meta.index,
        time,
        init: init.and_then(|init| codec::decode(b"", &init).ok()),
        history: history.map(|history| codec::decode(&history::key(), &history)).transpose().map_err(unreadable)?,
    })
}

/// Reads `meta.json` and the origin from the start of a snapshot, without checking the rest or its cluster version.
pub(super) async fn read_head(mut archive: impl Stream<Item = Result<Bytes>> + Unpin) -> Result<(Meta, BackupOrigin)> {
    let (mut reader, mut begun) = (Reader::default(), None::<(StateValidator, Meta)>);
    while let Some(downloaded) = archive.next().await {
        for piece in downloaded?.chunks(HEAD_PIECE_BYTES) {
            for part in reader.push(piece).map_err(invalid_archive)? {
                match (part, &mut begun) {
                    (ArchivePart::Meta(meta), _) => begun = Some((StateValidator::new(&meta, u32::MAX)?, *meta)),
                    (ArchivePart::State(bytes), Some((validator, _))) => {
                        drop(validator.feed(&bytes).map_err(invalid_archive)?)
                    }
                    (ArchivePart::State(_), None) => {}
                }
            }
            if let Some((validator, meta)) =
                begun.take_if(|(validator, _)| validator.last[..] >= [schema::Kind::History as u8][..])
            {
                return decode_origin(&meta, reader.data_time(), validator.origin_records).map(|origin| (meta, origin));
            }
        }
    }
    Err(invalid_archive(ArchiveError::Cut))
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
    /// The arguments of [`decode_origin`].
    origin_records: [Option<Bytes>; 2],
    /// Whether the output has the history. A restore writes a new one.
    pub(super) keeps_history: bool,
}

impl StateValidator {
    /// `knows` is the latest cluster version that the reader supports.
    pub(crate) fn new(meta: &Meta, knows: u32) -> Result<StateValidator> {
        let Some(own) = &meta.holdfast else {
            return Err(Error::invalid(
                "this snapshot is from another server, such as Vault or OpenBao: convert it with `holdfast migrate \
                 from-snapshot`, and restore the result",
            ));
        };
        if own.format > FORMAT || own.cluster_version > knows {
            return Err(Error::invalid(format!(
                "this snapshot was made by a newer release (format {}, cluster version {}); this one reads up to {FORMAT} and {knows}",
                own.format, own.cluster_version
            )));
        }
        Ok(StateValidator {
            pairs: PairReader::default(),
            has_text_keys: own.format >= WITH_TEXT_KEYS,
            last: Vec::new(),
            keys: 0,
            expected: own.keys,
            has_seal: false,
            origin_records: [None, None],
            keeps_history: false,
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
            let origin_keys = [[schema::Kind::Init as u8], [schema::Kind::History as u8]];
            if let Some(position) = origin_keys.iter().position(|wanted| wanted[..] == key[..]) {
                self.origin_records[position] = Some(Bytes::copy_from_slice(&value));
            }
            // A restore leaves the mode of replication alone.
            if key.first() != Some(&(schema::Kind::Replication as u8))
                && (self.keeps_history || key != [schema::Kind::History as u8])
            {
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
                        check = Some(StateValidator::new(&meta, core.raft.supported_version())?);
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
        let time = reader.data_time();
        let (sums, sealed) = reader.finish().map_err(invalid_archive)?;
        let check = check.take().ok_or_else(|| invalid_archive(ArchiveError::Cut))?;
        let origin_records = check.origin_records.clone();
        check.finish().map_err(invalid_archive)?;
        Ok((decode_origin(&known, time, origin_records)?, sums, sealed))
    };
    let received = received.await;
    match (received, incoming) {
        (Ok((origin, sums, sealed)), Some(incoming)) => {
            Ok(ReceivedSnapshot { meta: known, origin, incoming, sums, sealed })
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
    use crate::testing::{initialized_core, save_snapshot};
    use holdfast_base::archive::HoldfastMeta;
    use holdfast_base::records::schema::Kind;

    #[tokio::test]
    async fn a_snapshot_of_a_later_version_waits_for_the_cluster() {
        let (core, _) = initialized_core().await;
        let check = |cluster_version| {
            let holdfast = Some(HoldfastMeta { cluster_version, ..HoldfastMeta::default() });
            check_version(&core, &Meta { holdfast, ..Meta::default() })
        };
        let version = core.raft.cluster_version();
        assert!(check(version).is_ok());
        let refused = check(version + 1).unwrap_err().to_string();
        assert!(
            refused.contains(&format!("needs version {} of the cluster, which has {version}", version + 1)),
            "{refused}"
        );
    }

    #[tokio::test]
    async fn a_discarded_upload_leaves_the_file_of_a_restore() {
        let (core, unsealed) = initialized_core().await;
        let archive = save_snapshot(&core, &unsealed).await;
        let upload = || receive_archive(&core, futures_util::stream::iter([Ok(archive.clone())]));
        let count_files = async || core.raft.disk().list(&core.raft.data_dir().join("restore")).await.unwrap().len();
        upload().await.unwrap().discard().await;
        assert_eq!(count_files().await, 0);

        let stage = async || upload().await.unwrap().stage(None).await.unwrap();
        let earlier = stage().await;
        core.raft.restore(stage().await, false).await.unwrap();
        core.raft.discard(&earlier).await;
        assert_eq!(count_files().await, 1, "a dry run began before the restore");

        core.raft.discard(&stage().await).await;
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
        let mut check = StateValidator::new(&meta, holdfast_raft::version::KNOWN).expect("a known format");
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
