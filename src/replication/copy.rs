//! Makes a secondary equal to a checkpoint of its primary: for the first copy, after a gap in the log, after a
//! divergence, and for a failback. Only ranges that differ cross the line. The old state stays whole until one command
//! replaces it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;

use super::connection::Line;
use super::messages::{About, Ask, Opened};
use super::ranges::{self, Bounds, Range};
use super::records::Primary;
use super::status::{NEVER_CURRENT, Phase};
use super::{Replication, lock};
use crate::logical::{Error, Result};
use crate::raft::command::Body;
use crate::raft::restore::{Incoming, Staged};
use crate::raft::sites::{Adopt, Position, is_sent};
use crate::raft::snapshot::Contents;
use crate::raft::state::Site;
use crate::records::key_text;
use crate::records::schema::Kind;
use crate::runtime::UnixTime;
use crate::runtime::delay::hold_point;
use crate::runtime::disk::Open;
use crate::runtime::failpoint::{mark, mutant};
use crate::telemetry::Metric;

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
pub(super) struct Partial {
    file: Staged,
    fetched: BTreeMap<[u8; 32], u64>,
}

/// One attempt to copy a checkpoint.
struct Copying<'a> {
    replication: &'a Replication,
    line: &'a Line,
    opened: &'a Opened,
    site: &'a Site,
    own: Contents,
    earlier: Option<&'a Partial>,
}

/// The ranges that this secondary did not have.
#[derive(Default)]
struct Differences {
    bounds: Vec<Bounds>,
    /// Their offsets in the new file, by hash.
    offsets: BTreeMap<[u8; 32], u64>,
    bytes: u64,
}

impl Replication {
    /// Copies a new checkpoint of the node at `line`. `partial` keeps the file of an attempt that fails.
    pub(super) async fn copy(&self, line: &Line, primary: &Primary, partial: &mut Option<Partial>) -> Result<()> {
        let (began, current_at) = (self.runtime.clock.boot(), self.runtime.clock.now());
        let own = self.raft.checkpoint_now().await.map_err(Error::Unavailable)?;
        let (site, opened) = (self.site(), line.ask::<Opened>(&Ask::Open).await?);
        // The checkpoint of a primary that was replaced is not the present, so the lag goes on growing.
        let about: About = line.ask(&Ask::About { confirmed: false }).await?;
        let is_current = about.reign <= opened.at.reign;
        let earlier = site.standing.followed.and_then(|followed| followed.current_at);
        let current_at = if is_current { current_at } else { earlier.unwrap_or(NEVER_CURRENT) };
        // A seal that cannot take the primary's keys is found before the long part.
        self.site_beside(&opened).await?;
        tracing::info!(from = line.address, keys = opened.keys, "replication: comparing all records with the primary");
        lock(&self.progress).keys = (0, opened.keys);
        let own = Contents::open(&self.runtime.offload, own).await?;
        let copying = Copying { replication: self, line, opened: &opened, site: &site, own, earlier: partial.as_ref() };
        let mut incoming = Incoming::begin(self.raft.disk(), self.raft.data_dir(), FILE_NAME, opened.bytes).await?;
        let mut differences = Differences::default();
        let written = match copying.write(&mut incoming, &mut differences).await {
            Ok(()) => copying.keep_lost_writes(primary, &differences.bounds).await,
            failed => failed,
        };
        drop(copying);
        let found = differences.offsets.len();
        if written.is_err() && found <= partial.as_ref().map_or(0, |partial| partial.fetched.len()) {
            incoming.discard().await;
            return written;
        }
        let file = incoming.finish().await?;
        let earlier = partial.replace(Partial { file, fetched: differences.offsets });
        if let Some(earlier) = earlier.filter(|earlier| earlier.file != file) {
            self.raft.discard(&earlier.file).await;
        }
        written?;
        tokio::select! {
            biased;
            committed = self.commit_copy(&site, &opened, (file, current_at), partial) => committed?,
            () = keep_log(line, opened.at) => {}
        }
        self.metrics.observe(Metric::ReplicationCopyTime, self.runtime.clock.boot().saturating_sub(began));
        tracing::info!(bytes = file.len, differed = differences.bytes, "replication: the copy is complete");
        lock(&self.progress).reach(is_current.then_some(began));
        Ok(())
    }

    /// Makes a complete file the state. It has all writes before `current_at`. `partial` gives the file up as soon as
    /// the log may need it.
    async fn commit_copy(
        &self,
        site: &Site,
        opened: &Opened,
        (file, current_at): (Staged, UnixTime),
        partial: &mut Option<Partial>,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let _keys_stay = self.keys_stay.lock().await;
            let mut proposed = None;
            let command = async {
                let (epoch, turn, beside) = (site.epoch, site.standing.turn, self.site_beside(opened).await?);
                hold_point("copy-prepared").await;
                proposed = partial.take();
                let adopt = Adopt { epoch, turn, file, at: opened.at, current_at, site: beside };
                Ok::<_, Error>(Body::Adopt(Box::new(adopt)))
            };
            if self.raft.adopt(file, command).await? {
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
async fn keep_log(line: &Line, at: Position) {
    let nothing = Ask::Fetch { at, from: Bytes::new(), to: Some(Bytes::new()) };
    loop {
        tokio::time::sleep(KEEP_PAUSE).await;
        // If the line is broken, the next request for steps reports that.
        let _ = line.ask::<Bytes>(&nothing).await;
    }
}

impl Copying<'_> {
    /// Writes all ranges of the primary's checkpoint, in order.
    async fn write(&self, incoming: &mut Incoming, differences: &mut Differences) -> Result<()> {
        let (mut next, mut offset) = (Some(Bytes::new()), 0);
        while let Some(from) = next.clone() {
            let page: Vec<Range> = self.line.ask(&Ask::Ranges { at: self.opened.at, from }).await?;
            if page.is_empty() {
                return Err(Error::Unavailable("the primary has listed no ranges".into()));
            }
            let (mut page, mut reading) = (page.into_iter(), FuturesOrdered::new());
            loop {
                while reading.len() < AT_ONCE
                    && let (Some(from), Some(range)) = (next.clone(), page.next())
                {
                    next = range.to.clone();
                    reading.push_back(self.records((from, range.to.clone()), range));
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
                let phase = if differences.bounds.is_empty() { Phase::Comparing } else { Phase::Fetching };
                progress.hear(&self.line.address, phase, self.replication.runtime.clock.now());
                progress.keys.0 += range.keys;
            }
        }
        Ok(())
    }

    /// Returns a range with its records, and its bounds if this secondary has other records there.
    async fn records(&self, bounds: Bounds, range: Range) -> Result<(Range, Bytes, Option<Bounds>)> {
        let length = usize::try_from(range.bytes).unwrap_or(usize::MAX);
        let own = ranges::read(&self.own, bounds.clone(), length).await?;
        if range.holds(&own) || self.site.standing.has_copy && !own.is_empty() && mutant("content-not-compared") {
            return Ok((range, own, None));
        }
        if let Some(kept) = self.kept(&range, length).await {
            mark("copy-resumed");
            return Ok((range, kept, Some(bounds)));
        }
        let (from, to) = bounds.clone();
        let fetched: Bytes = self.line.ask(&Ask::Fetch { at: self.opened.at, from, to }).await?;
        if !range.holds(&fetched) {
            return Err(Error::Unavailable(format!("{}: a range does not match its hash", self.line.address)));
        }
        self.replication.metrics.add(Metric::ReplicationFetchedBytes, range.bytes);
        Ok((range, fetched, Some(bounds)))
    }

    /// Returns the records of a range that an earlier attempt has fetched.
    async fn kept(&self, range: &Range, length: usize) -> Option<Bytes> {
        let (earlier, raft) = (self.earlier?, &self.replication.raft);
        let offset = *earlier.fetched.get(&range.hash)?;
        let file = raft.disk().open(&earlier.file.path(raft.data_dir()), Open::READ).await.ok()?;
        file.read_at(offset, length).await.ok().filter(|records| range.holds(records))
    }

    /// On a former primary: keeps a snapshot of the data that the copy overwrites. Only this site may have a key or a
    /// password that it has rotated after the fork.
    async fn keep_lost_writes(&self, primary: &Primary, differing: &[Bounds]) -> Result<()> {
        let undoes = self.site.standing.followed.is_none() && !differing.is_empty();
        let Some(reign) = primary.own_reign.filter(|_| undoes) else { return Ok(()) };
        let path = self.replication.raft.data_dir().join(format!("lost-in-reign-{reign}.snap"));
        (self.replication.keep_snapshot)(path.clone()).await.map_err(|error| {
            Error::Unavailable(format!(
                "the copy waits until {} can keep the data that it undoes: {error}",
                path.display()
            ))
        })?;
        tracing::warn!("replication: {} keeps this cluster's data from before the copy", path.display());
        match self.opened.fork.filter(|fork| fork.reign == reign) {
            Some(fork) => self.list_lost_keys(fork, differing).await,
            None => Ok(()),
        }
    }

    /// Writes the keys that this cluster had written after the new primary's last position to a file, for the operators.
    async fn list_lost_keys(&self, fork: Position, differing: &[Bounds]) -> Result<()> {
        let mut list = Vec::new();
        for bounds in differing {
            let add = move |list: &mut Vec<u8>, key: &[u8], revision: u64, _: &[u8]| {
                if list.len() >= LOST_BYTES {
                    return ControlFlow::Break(());
                }
                if revision > fork.index && is_sent(key) && key.first() != Some(&(Kind::SealedCount as u8)) {
                    key_text::put(list, key);
                    list.push(b'\n');
                }
                ControlFlow::Continue(())
            };
            list = self.own.fold(bounds.clone(), list, add).await?;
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
