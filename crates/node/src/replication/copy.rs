//! Makes a secondary equal to a checkpoint of its primary: for the first copy, after a gap in the log, after a
//! divergence, and for a failback. Only ranges that differ cross the line. The old state stays whole until one command
//! replaces it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;

use super::ancestry::{Ancestry, lost_writes_error};
use super::connection::Connection;
use super::messages::{CheckpointInfo, ClusterInfo, SiteRequest};
use super::ranges::{self, KeyBounds, RangeSummary};
use super::records::{self, LostWrites, Primary};
use super::seals::CopySource;
use super::status::{NEVER_CURRENT, PullPhase};
use super::{Replication, lock};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::key_text;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::failpoint::{mark, plant};
use holdfast_base::telemetry::Metric;
use holdfast_raft::command::CommandBody;
use holdfast_raft::sites::{InstallCopy, Position, is_replicated};
use holdfast_raft::snapshot::CheckpointReader;
use holdfast_raft::staged::{IncomingFile, StagedFile};
use holdfast_raft::state::Site;

/// Number of ranges that are compared and fetched at the same time.
const AT_ONCE: usize = 4;

/// Name of the unfinished file. It is fixed, so that a later copy overwrites the file of one that was dropped.
const FILE_NAME: u64 = 0xd2;

/// Number of attempts to commit a copy while other records of the site change.
const ATTEMPTS: usize = 5;

/// Time between two signs of life to the primary while a copy is installed.
const KEEP_PAUSE: Duration = Duration::from_secs(2);

/// Maximum size of the list of lost keys in bytes.
const LOST_BYTES: usize = 16 << 20;

/// The file of a copy that broke off, and the offset of each fetched range in it, by hash.
pub(super) struct PartialCopy {
    file: StagedFile,
    fetched: BTreeMap<[u8; 32], u64>,
}

/// One attempt to copy a checkpoint.
struct CopyAttempt<'a> {
    replication: &'a Replication,
    connection: &'a Connection,
    opened: &'a CheckpointInfo,
    site: &'a Site,
    own: CheckpointReader,
    earlier: Option<&'a PartialCopy>,
}

/// The ranges that this secondary did not have.
#[derive(Default)]
struct DifferingRanges {
    bounds: Vec<KeyBounds>,
    /// Their offsets in the new file, by hash.
    offsets: BTreeMap<[u8; 32], u64>,
    bytes: u64,
}

impl Replication {
    /// Copies a new checkpoint of the node at `line`. `partial` keeps the file of an attempt that fails. `is_repeated`
    /// says that a copy over this connection has succeeded before, so the primary has lost nothing since.
    pub(super) async fn copy_checkpoint(
        &self,
        line: &Connection,
        primary: &Primary,
        partial: &mut Option<PartialCopy>,
        is_repeated: bool,
    ) -> Result<()> {
        let (began, current_at) = (self.runtime.clock.boot(), self.runtime.clock.now());
        let own = self.raft.checkpoint_now().await.map_err(Error::Unavailable)?;
        let (site, opened) = (self.site(), line.call::<CheckpointInfo>(&SiteRequest::Open).await?);
        // The checkpoint of a primary that was replaced is not the present, so the lag goes on growing.
        let about: ClusterInfo = line.call(&SiteRequest::About { confirmed: false }).await?;
        let is_current = about.reign <= opened.at.reign;
        let earlier = site.standing.followed.and_then(|followed| followed.current_at);
        let current_at = if is_current { current_at } else { earlier.unwrap_or(NEVER_CURRENT) };
        let ancestry = match site.standing.position() {
            Some(own) => self.find_ancestry(line, &about, own, opened.at).await?,
            None => Ancestry::Uncertain,
        };
        // A seal that cannot take the primary's keys is found before the long part.
        let source = CopySource { line, version: about.version, opened: &opened };
        self.site_writes_for_copy(&source).await?;
        tracing::info!(from = line.address, keys = opened.keys, "replication: comparing all records with the primary");
        lock(&self.progress).keys = (0, opened.keys);
        let own = CheckpointReader::open(&self.runtime.offload, own).await?;
        let copying = CopyAttempt {
            replication: self,
            connection: line,
            opened: &opened,
            site: &site,
            own,
            earlier: partial.as_ref(),
        };
        let mut incoming = IncomingFile::begin(self.raft.disk(), self.raft.data_dir(), FILE_NAME, opened.bytes).await?;
        let mut differences = DifferingRanges::default();
        let written = match copying.write_ranges(&mut incoming, &mut differences).await {
            // A divergence whose cause stays is mended again and again, which must not fill the disk.
            Ok(()) if is_repeated && ancestry == Ancestry::Continued => Ok(()),
            Ok(()) => copying.save_lost_writes(primary, ancestry, &differences.bounds).await,
            failed => failed,
        };
        drop(copying);
        let found = differences.offsets.len();
        let is_useful = found > partial.as_ref().map_or(0, |partial| partial.fetched.len());
        if written.is_err() && (!is_useful || ancestry == Ancestry::Lost) {
            incoming.discard().await;
            return written;
        }
        let file = incoming.finish().await?;
        let earlier = partial.replace(PartialCopy { file, fetched: differences.offsets });
        if let Some(earlier) = earlier.filter(|earlier| earlier.file != file) {
            self.raft.discard(&earlier.file).await;
        }
        written?;
        tokio::select! {
            biased;
            committed = self.commit_copy(&site, &source, (file, current_at), partial) => committed?,
            () = retain_primary_log(line, opened.at) => {}
        }
        self.metrics.observe(Metric::ReplicationCopyTime, self.runtime.clock.boot().saturating_sub(began));
        tracing::info!(bytes = file.len, differed = differences.bytes, "replication: the copy is complete");
        lock(&self.progress).advance_synced_time(is_current.then_some(began));
        Ok(())
    }

    /// Makes a complete file the state. It has all writes before `current_at`. `partial` gives the file up as soon as
    /// the log may need it.
    async fn commit_copy(
        &self,
        site: &Site,
        source: &CopySource<'_>,
        (file, current_at): (StagedFile, UnixTime),
        partial: &mut Option<PartialCopy>,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let _keys_stay = self.keys_stay.lock().await;
            let mut proposed = None;
            let command = async {
                let (epoch, turn, beside) = (site.epoch, site.standing.turn, self.site_writes_for_copy(source).await?);
                hold_point("copy-prepared").await;
                proposed = partial.take();
                let adopt = InstallCopy { epoch, turn, file, at: source.opened.at, current_at, site: beside };
                Ok::<_, Error>(CommandBody::Adopt(Box::new(adopt)))
            };
            if self.raft.install_copy(file, command).await? {
                self.node.seals.wake();
                return self.node.refresh_keys().await;
            }
            mark("site-changed-during-copy");
            *partial = proposed;
        }
        Err(Error::Unavailable("the records of this site changed during each attempt to commit the copy".into()))
    }
}

/// Makes the primary keep its log after the checkpoint while this site installs the copy. Never ends.
async fn retain_primary_log(line: &Connection, at: Position) {
    let nothing = SiteRequest::Fetch { at, from: Bytes::new(), to: Some(Bytes::new()) };
    loop {
        tokio::time::sleep(KEEP_PAUSE).await;
        // If the line is broken, the next request for steps reports that.
        let _ = line.call::<Bytes>(&nothing).await;
    }
}

impl CopyAttempt<'_> {
    /// Writes all ranges of the primary's checkpoint, in order.
    async fn write_ranges(&self, incoming: &mut IncomingFile, differences: &mut DifferingRanges) -> Result<()> {
        let (mut next, mut offset) = (Some(Bytes::new()), 0);
        while let Some(from) = next.clone() {
            let page: Vec<RangeSummary> =
                self.connection.call(&SiteRequest::Ranges { at: self.opened.at, from }).await?;
            if page.is_empty() {
                return Err(Error::Unavailable("the primary has listed no ranges".into()));
            }
            let (mut page, mut reading) = (page.into_iter(), FuturesOrdered::new());
            loop {
                while reading.len() < AT_ONCE
                    && let (Some(from), Some(range)) = (next.clone(), page.next())
                {
                    next = range.to.clone();
                    reading.push_back(self.load_range((from, range.to.clone()), range));
                }
                let Some(read) = reading.next().await else { break };
                let (range, records, differing) = read?;
                hold_point("range-copied").await;
                incoming.write(&records).await?;
                if let Some(bounds) = differing {
                    differences.bounds.push(bounds);
                    differences.offsets.insert(range.hash, offset);
                    differences.bytes += range.bytes;
                }
                offset += records.len() as u64;
                self.replication.metrics.add(Metric::ReplicationComparedBytes, range.bytes);
                let mut progress = lock(&self.replication.progress);
                let phase = if differences.bounds.is_empty() { PullPhase::Comparing } else { PullPhase::Fetching };
                progress.record_contact(&self.connection.address, phase, self.replication.runtime.clock.now());
                progress.keys.0 += range.keys;
            }
        }
        Ok(())
    }

    /// Returns a range with its records, and its bounds if this secondary has other records there.
    async fn load_range(
        &self,
        bounds: KeyBounds,
        range: RangeSummary,
    ) -> Result<(RangeSummary, Bytes, Option<KeyBounds>)> {
        let length = usize::try_from(range.bytes).unwrap_or(usize::MAX);
        let own = ranges::read_records(&self.own, bounds.clone(), length).await?;
        plant!("content-not-compared" if self.site.standing.has_copy && !own.is_empty(), return Ok((range, own, None)));
        if range.matches_records(&own) {
            return Ok((range, own, None));
        }
        if let Some(kept) = self.cached_range(&range, length).await {
            mark("copy-resumed");
            return Ok((range, kept, Some(bounds)));
        }
        let (from, to) = bounds.clone();
        let fetched: Bytes = self.connection.call(&SiteRequest::Fetch { at: self.opened.at, from, to }).await?;
        if !range.matches_records(&fetched) {
            return Err(Error::Unavailable(format!("{}: a range does not match its hash", self.connection.address)));
        }
        self.replication.metrics.add(Metric::ReplicationFetchedBytes, range.bytes);
        Ok((range, fetched, Some(bounds)))
    }

    /// Returns the records of a range that an earlier attempt has fetched.
    async fn cached_range(&self, range: &RangeSummary, length: usize) -> Option<Bytes> {
        let (earlier, raft) = (self.earlier?, &self.replication.raft);
        let offset = *earlier.fetched.get(&range.hash)?;
        let file = raft.disk().open(&earlier.file.path(raft.data_dir()), FileOptions::READ).await.ok()?;
        file.read_at(offset, length).await.ok().filter(|records| range.matches_records(records))
    }

    /// Keeps a snapshot of the data that the copy overwrites, unless the primary has certainly had it. A former primary
    /// may have rotated a key after the fork, and a primary that was restored or rebuilt may lack anything.
    ///
    /// # Errors
    /// If the copy must wait: for disk space, or for an operator.
    async fn save_lost_writes(&self, primary: &Primary, ancestry: Ancestry, differing: &[KeyBounds]) -> Result<()> {
        let (standing, raft) = (&self.site.standing, &self.replication.raft);
        // A primary on a rolled-back disk may use its terms and indexes again, so that only the content differs.
        let is_diverged = standing.followed.is_some_and(|followed| followed.diverged);
        let (turn, reign) = (standing.turn, primary.own_reign.filter(|_| standing.followed.is_none()));
        // A repeated attempt gets the same name.
        let name = match (ancestry, reign) {
            _ if differing.is_empty() => return Ok(()),
            (Ancestry::Lost, _) => {
                let record = records::put(records::LOST_WRITES, &LostWrites(self.opened.at));
                self.replication.commit_if_same_mode(self.site, vec![record]).await?;
                return Err(lost_writes_error());
            }
            (Ancestry::Continued, _) if !is_diverged => return Ok(()),
            (Ancestry::Uncertain, Some(reign)) => format!("lost-in-reign-{reign}.snap"),
            (Ancestry::Continued | Ancestry::Uncertain, _) => {
                format!("before-copy-{turn}-{}.snap", standing.position().map_or(0, |own| own.index))
            }
        };
        let path = raft.data_dir().join(name);
        (self.replication.snapshot_saver)(path.clone()).await.map_err(|error| {
            Error::Unavailable(format!(
                "the copy waits until {} can keep the data that it undoes: {error}",
                path.display()
            ))
        })?;
        tracing::warn!("replication: {} keeps this cluster's data from before the copy", path.display());
        match self.opened.fork.filter(|fork| Some(fork.reign) == reign) {
            Some(fork) => self.write_lost_keys(fork, differing).await,
            None => Ok(()),
        }
    }

    /// Writes the keys that this cluster had written after the new primary's last position to a file, for the operators.
    async fn write_lost_keys(&self, fork: Position, differing: &[KeyBounds]) -> Result<()> {
        let mut list = Vec::new();
        for bounds in differing {
            let add = move |list: &mut Vec<u8>, key: &[u8], revision: u64, _: &[u8]| {
                if list.len() >= LOST_BYTES {
                    return ControlFlow::Break(());
                }
                if revision > fork.index && is_replicated(key) && key.first() != Some(&(Kind::SealedCount as u8)) {
                    key_text::append_text(list, key);
                    list.push(b'\n');
                }
                ControlFlow::Continue(())
            };
            list = self.own.scan_range(bounds.clone(), list, add).await?;
        }
        if !list.is_empty() {
            let raft = &self.replication.raft;
            let path = raft.data_dir().join(format!("lost-in-reign-{}.txt", fork.reign));
            raft.disk().replace(&path, list.into()).await?;
            tracing::warn!(
                "replication: this cluster has writes that the new primary never got; the copy undoes them, and {} lists \
                 their keys",
                path.display()
            );
        }
        Ok(())
    }
}
