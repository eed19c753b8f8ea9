//! Reads a snapshot into a scratch state. This needs neither keys nor a cluster.
//!
//! The snapshot is not staged as for a restore. Staged files are named by their content, so the end of a load would
//! remove the file that a restore of the same snapshot needs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::receive::{ReceivedSnapshot, StateValidator, are_own_sums, decode_origin, invalid_archive};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::pairs::{self, PairReader};
use holdfast_base::archive::{ArchiveError, ArchivePart, Meta, Reader};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_base::sync::Mutex;
use holdfast_core::Core;
use holdfast_node::history::{self, BackupOrigin};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::command::Write;
use holdfast_raft::scratch::{ScratchFolder, ScratchState};
use holdfast_raft::sites::ReplicatedStep;
use holdfast_raft::staged::IncomingFile;

/// A phase of at least this many bytes logs each tenth of its progress.
const LOGGED_BYTES_MIN: u64 = 64 << 20;

/// A download is read in pieces of this size, so that no piece keeps a thread busy for more than about a millisecond.
const PIECE_BYTES: usize = 128 << 10;

/// Longest pause of a load in the background. A longer step has waited for a disk or a bucket.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A snapshot whose records are in a scratch state.
pub(crate) struct ScratchSnapshot {
    pub(crate) state: ScratchState,
    pub(crate) meta: Meta,
    /// Time of the data: that of the snapshot, or of the restore point if the log was replayed.
    pub(crate) time: Option<UnixTime>,
    sums: String,
    sealed: Bytes,
}

/// The progress of a load. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct LoadProgress(Arc<Mutex<Phase>>);

#[derive(Default)]
struct Phase {
    name: &'static str,
    done_bytes: u64,
    total_bytes: u64,
    /// End of the last pause, if the load runs in the background.
    resumed: Option<Instant>,
}

impl ScratchSnapshot {
    /// Checks a snapshot and stores its records, in constant memory.
    ///
    /// # Errors
    /// 400 if the snapshot is invalid, or from a newer release. 503 if the disk fails or has too little space.
    pub(crate) async fn read_archive(
        core: &Core,
        mut archive: impl Stream<Item = Result<Bytes>> + Unpin,
        progress: &LoadProgress,
    ) -> Result<ScratchSnapshot> {
        let mut state = ScratchState::create(&core.raft).await.map_err(disk_error)?;
        let (mut reader, mut records) = (Reader::default(), Vec::new());
        let mut begun: Option<(StateValidator, Meta)> = None;
        let mut downloaded = Bytes::new();
        loop {
            if downloaded.is_empty() {
                let Some(next) = archive.next().await else { break };
                downloaded = next?;
            }
            let piece = downloaded.split_to(downloaded.len().min(PIECE_BYTES));
            progress.pause().await;
            for part in reader.push(&piece).map_err(invalid_archive)? {
                match part {
                    ArchivePart::Meta(meta) => {
                        let mut validator = StateValidator::new(&meta, core.raft.supported_version())?;
                        validator.keeps_history = true;
                        ScratchFolder::of(&core.raft).require_space(meta.size).await.map_err(disk_error)?;
                        progress.begin("snapshot", meta.size);
                        begun = Some((validator, *meta));
                    }
                    ArchivePart::State(bytes) => {
                        let Some((validator, _)) = &mut begun else {
                            return Err(invalid_archive(ArchiveError::Layout("state.bin before meta.json".into())));
                        };
                        records.extend(validator.feed(&bytes).map_err(invalid_archive)?);
                        progress.advance(bytes.len() as u64);
                    }
                }
                if mark_if("load-second-commit", records.len() >= core.runtime.limits.restore_commit_bytes) {
                    store_records(&mut state, std::mem::take(&mut records)).await?;
                }
            }
        }
        let time = reader.data_time();
        let (sums, sealed) = reader.finish().map_err(invalid_archive)?;
        let (validator, meta) = begun.ok_or_else(|| invalid_archive(ArchiveError::Cut))?;
        validator.finish().map_err(invalid_archive)?;
        store_records(&mut state, records).await?;
        Ok(ScratchSnapshot { state, meta, time, sums, sealed })
    }

    /// # Errors
    /// 400 unless the keys of this cluster have encrypted the snapshot.
    pub(crate) fn require_own(&self, unsealed: &UnsealedKeys) -> Result<()> {
        match are_own_sums(unsealed, &self.sums, &self.sealed) {
            true => Ok(()),
            false => Err(Error::invalid(
                "the snapshot is from another cluster, or from after a change of keys that a restore has undone: this \
                 cluster's keys cannot decrypt it",
            )),
        }
    }

    pub(crate) async fn apply_steps(&mut self, steps: Vec<ReplicatedStep>) -> Result<()> {
        self.state.apply_steps(steps).await.map_err(disk_error)
    }

    pub(crate) async fn origin(&self) -> Result<BackupOrigin> {
        let keys = vec![schema::key(Kind::Init, b""), history::key()];
        let mut found = self.state.state().get_all(keys).await?.into_iter().map(|found| Some(found?.value));
        decode_origin(&self.meta, self.time, [found.next().flatten(), found.next().flatten()])
    }

    /// Writes the records to a file that can be restored.
    pub(crate) async fn write_file(&self, core: &Core) -> Result<ReceivedSnapshot> {
        let origin = self.origin().await?;
        let (name, state) = (core.runtime.entropy.next_u64(), self.state.state());
        let begun = IncomingFile::begin(core.raft.disk(), core.raft.data_dir(), name, self.meta.size).await;
        let mut incoming = begun.map_err(disk_error)?;
        let copy = async {
            let mut pages = state.pages(b"");
            while let Some(page) = pages.records().await? {
                let mut records = Vec::new();
                for (key, found) in page.iter().filter(|(key, _)| key[..] != [Kind::History as u8]) {
                    pairs::append_record(&mut records, key, &found.value);
                }
                incoming.write(&records).await?;
            }
            io::Result::Ok(())
        };
        let copied = copy.await;
        if let Err(error) = copied {
            incoming.discard().await;
            return Err(disk_error(error));
        }
        let (meta, sums, sealed) = (self.meta.clone(), self.sums.clone(), self.sealed.clone());
        Ok(ReceivedSnapshot { meta, origin, incoming, sums, sealed })
    }
}

/// Stores the output of a [`StateValidator`].
async fn store_records(state: &mut ScratchState, records: Vec<u8>) -> Result<()> {
    let (mut pairs, mut writes) = (PairReader::default(), Vec::new());
    pairs.push(&records);
    while let Some((key, value)) = pairs.next_pair().map_err(invalid_archive)? {
        writes.push(Write::Put { key, value });
    }
    state.apply_steps(vec![ReplicatedStep::Write { writes, sealed: Vec::new() }]).await.map_err(disk_error)
}

pub(crate) fn disk_error(error: io::Error) -> Error {
    Error::Unavailable(format!("could not store the snapshot on this node: {error}"))
}

impl LoadProgress {
    /// Returns the progress of a load that nobody waits for. It works at most half of the time.
    pub(super) fn in_background() -> LoadProgress {
        LoadProgress(Arc::new(Mutex::new(Phase { resumed: Some(Instant::now()), ..Phase::default() })))
    }

    pub(crate) fn begin(&self, name: &'static str, total_bytes: u64) {
        let mut phase = self.0.lock();
        (phase.name, phase.done_bytes, phase.total_bytes) = (name, 0, total_bytes);
    }

    /// Leaves time to requests between two steps.
    pub(super) async fn pause(&self) {
        let resumed = self.0.lock().resumed;
        let Some(resumed) = resumed else { return tokio::task::yield_now().await };
        tokio::time::sleep(resumed.elapsed().min(PAUSE_MAX)).await;
        self.0.lock().resumed = Some(Instant::now());
    }

    pub(crate) fn advance(&self, bytes: u64) {
        let mut phase = self.0.lock();
        let before = phase.tenths();
        phase.done_bytes = phase.done_bytes.saturating_add(bytes);
        if phase.resumed.is_none() && phase.total_bytes >= LOGGED_BYTES_MIN && phase.tenths() > before {
            tracing::info!("reading the {}: {}% of {} MiB", phase.name, 10 * phase.tenths(), phase.total_bytes >> 20);
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let phase = self.0.lock();
        json!({ "phase": phase.name, "done_bytes": phase.done_bytes, "total_bytes": phase.total_bytes })
    }
}

impl Phase {
    fn tenths(&self) -> u64 {
        (self.done_bytes.saturating_mul(10) / self.total_bytes.max(1)).min(10)
    }
}
