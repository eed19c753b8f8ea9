//! A primary's answers to its secondaries. Any member answers, sealed or not, with what it has applied. It never waits
//! for a secondary.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::messages::{self, CheckpointInfo, ClusterInfo, SiteRequest, StepsReply, encode};
use super::role::RoleInputs;
use super::{LOOK, Replication, lock, ranges, records, root_key, seals};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::sync::Mutex;
use holdfast_raft::sites::{HashedPosition, Position, SourceRange};
use holdfast_raft::snapshot::CheckpointReader;
use holdfast_raft::state::{SetHash, Site};

/// Time that a request for steps waits for new entries. The lag of an idle secondary stays below it.
const NEWS_WAIT: Duration = Duration::from_millis(400);

/// Time within which each secondary that is in step asks again.
pub(super) const SIBLING_WAIT: Duration = Duration::from_millis(1500);

/// Time after which the checkpoint of a silent secondary is given up.
const COPY_SILENCE: Duration = Duration::from_secs(120);

/// The secondaries that have asked this node, by cluster id.
#[derive(Default)]
pub(super) struct SecondarySessions(Mutex<BTreeMap<String, SecondarySession>>);

#[derive(Default)]
struct SecondarySession {
    /// Boot time of the last request.
    last_request: Duration,
    /// The position and the content that the secondary had committed at its last request for steps.
    reached: Option<HashedPosition>,
    /// The checkpoint that the secondary is copying.
    copy: Option<(Position, Arc<CheckpointReader>)>,
}

impl SecondarySessions {
    /// Returns the time since the last request of each secondary.
    pub(super) fn idle_times(&self, now: Duration) -> Vec<(String, Duration)> {
        lock(&self.0)
            .iter()
            .map(|(cluster_id, served)| (cluster_id.clone(), now.saturating_sub(served.last_request)))
            .collect()
    }

    pub(super) fn reached_positions(&self) -> Vec<(String, HashedPosition)> {
        lock(&self.0).iter().filter_map(|(cluster_id, served)| Some((cluster_id.clone(), served.reached?))).collect()
    }

    fn with_session<T>(&self, cluster_id: &str, work: impl FnOnce(&mut SecondarySession) -> T) -> T {
        work(lock(&self.0).entry(cluster_id.to_string()).or_default())
    }
}

impl Replication {
    /// Answers a request of the cluster with this id.
    pub(super) async fn handle_site_request(&self, cluster_id: &str, body: &[u8]) -> Result<Bytes, String> {
        let (ask, site) = (messages::decode(body)?, self.site());
        if let SiteRequest::About { confirmed } = ask {
            let is_confirmed = confirmed && self.raft.read_index().await.is_ok();
            return Ok(encode(&self.cluster_info(&self.site(), is_confirmed)));
        }
        // The former primary may send a claim too, but it gets no data.
        let is_claim = matches!(ask, SiteRequest::Claim(_));
        let find_peer = if is_claim { records::admitted_peer } else { records::secondary };
        let require_peer = |site: &Site| find_peer(site, cluster_id).ok_or("the primary has revoked this secondary");
        let peer = require_peer(&site)?;
        if !is_claim {
            self.serving.with_session(cluster_id, |served| served.last_request = self.runtime.clock.boot());
        }
        let answer = match ask {
            SiteRequest::About { .. } => Ok(encode(&self.cluster_info(&site, false))),
            SiteRequest::Claim(claim) => {
                // A site sends its claim only while it or its successor serves.
                self.handle_claim(&peer, true, &claim);
                Ok(encode(&self.cluster_info(&site, false)))
            }
            SiteRequest::Steps { after, content } => {
                self.serve_steps(cluster_id, after, content).await.map(|steps| encode(&steps))
            }
            SiteRequest::Open => self.open_checkpoint(cluster_id).await.map(|opened| encode(&opened)),
            SiteRequest::Ranges { at, from } => self.list_ranges(cluster_id, at, from).await.map(|page| encode(&page)),
            SiteRequest::Fetch { at, from, to } => {
                self.read_range(cluster_id, at, (from, to)).await.map(|bytes| encode(&bytes))
            }
            SiteRequest::TermAt(index) => Ok(encode(&self.raft.term_at(index))),
            SiteRequest::HasKeys(root, keyring) => self.has_keys_of(&root, &keyring).await.map(|has| encode(&has)),
            SiteRequest::RootKey(former) => self.hand_over_root_key(cluster_id, &former).await.map(|key| encode(&key)),
            SiteRequest::Siblings => Ok(encode(&self.has_silent_sibling(cluster_id).await)),
        };
        plant!("revoked-while-waiting", return answer.map_err(|error| error.to_string()));
        // The request may have waited, so its answer may have entries from after a revocation.
        require_peer(&self.site())?;
        answer.map_err(|error| error.to_string())
    }

    /// Waits for the next request of each secondary but `asker`, which proves that it was not promoted before this call.
    /// Returns whether one of the requests is missing.
    async fn has_silent_sibling(&self, asker: &str) -> bool {
        let began = self.runtime.clock.boot();
        loop {
            let waited = self.runtime.clock.boot().saturating_sub(began);
            let is_silent = self.silent_secondaries(waited).await.iter().any(|peer| peer.cluster_id != asker);
            if !is_silent || waited >= SIBLING_WAIT {
                return is_silent;
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Closes the connections of revoked secondaries, and frees the checkpoints that no secondary reads any more.
    pub(super) fn release_unused_sessions(&self) {
        let (site, now) = (self.site(), self.runtime.clock.boot());
        self.raft.transport().retain_site_connections(|cluster_id| records::admitted_peer(&site, cluster_id).is_some());
        lock(&self.serving.0).retain(|cluster_id, served| {
            served.copy.take_if(|_| now.saturating_sub(served.last_request) > COPY_SILENCE);
            records::secondary(&site, cluster_id).is_some()
        });
    }

    /// Returns the cluster addresses of the members. The leader's is the last, so that standbys do the work.
    pub(super) fn member_addresses(&self) -> Vec<String> {
        let mut members = self.raft.members();
        members.sort_by_key(|member| member.leader);
        members.into_iter().map(|member| member.address).collect()
    }

    fn cluster_info(&self, site: &Site, is_confirmed: bool) -> ClusterInfo {
        ClusterInfo {
            mode: site.standing.mode,
            reign: RoleInputs::new(&site.standing, self.later_reign(site)).latest_reign(),
            is_confirmed,
            addresses: self.member_addresses(),
            version: self.raft.cluster_version(),
            claim: records::promotion_claim(site),
        }
    }

    async fn serve_steps(
        &self,
        cluster_id: &str,
        after: Option<Position>,
        content: Option<SetHash>,
    ) -> Result<StepsReply> {
        let reached = after.zip(content).map(|(position, content)| HashedPosition { position, content });
        self.serving.with_session(cluster_id, |served| (served.copy, served.reached) = (None, reached));
        let (arrived, site) = (self.runtime.clock.boot(), self.site());
        if site.head().is_some_and(|head| Some(head.position) == after) {
            let next = site.applied.map_or(0, |id| id.index + 1);
            let _ = tokio::time::timeout(NEWS_WAIT, self.raft.state().wait_applied(next)).await;
        }
        let waited = self.runtime.clock.boot().saturating_sub(arrived);
        // Without a quorum the node still sends what it has: these entries are committed.
        let is_confirmed = self.raft.read_index().await.is_ok();
        let site = self.site();
        let (Some(source), Some(head)) = (site.standing.source, site.head()) else { return Err(no_source_error()) };
        let steps = match resume_position(&source, after, content) {
            Some(after) => {
                self.raft.steps_after(after, head).await?.inspect(|_| self.raft.keep_log_for(cluster_id, after.index))
            }
            None => None,
        };
        // A secondary that followed such steps might never unseal again. A copy changes its seal too.
        let steps = steps.filter(|steps| !root_key::replaces_root_key(steps)).map(|mut steps| {
            steps.seal = seals::strip_kms_parts(steps.seal);
            steps
        });
        let sent_at = Some(self.runtime.clock.now());
        Ok(StepsReply { about: self.cluster_info(&site, is_confirmed), head: head.position, waited, steps, sent_at })
    }

    async fn open_checkpoint(&self, cluster_id: &str) -> Result<CheckpointInfo> {
        self.serving.with_session(cluster_id, |served| served.copy = None);
        self.raft.keep_log_for(cluster_id, self.raft.state().applied());
        let checkpoint = self.raft.checkpoint_now().await.map_err(Error::Unavailable)?;
        let contents = CheckpointReader::open(&self.runtime.offload, checkpoint).await?;
        let site = contents.site().await?;
        let (Some(source), Some(head)) = (site.standing.source, site.head()) else { return Err(no_source_error()) };
        let mut seal = Vec::new();
        for key in schema::seal_keys() {
            seal.extend(contents.get(key.clone()).await?.map(|value| (key, value)));
        }
        let keyring = contents.get(schema::key(Kind::Keyring, b"")).await?.unwrap_or_default();
        let (at, extent) = (head.position, contents.state_size().await?);
        self.serving.with_session(cluster_id, |served| {
            *served = SecondarySession {
                last_request: self.runtime.clock.boot(),
                reached: None,
                copy: Some((at, Arc::new(contents))),
            };
        });
        let seal = seals::strip_kms_parts(seal);
        Ok(CheckpointInfo { at, fork: source.fork, keyring, seal, keys: extent.keys, bytes: extent.bytes })
    }

    /// Returns the checkpoint that a secondary is copying, and keeps the log after it.
    fn copied_checkpoint(&self, cluster_id: &str, at: Position) -> Result<Arc<CheckpointReader>> {
        let copy = self.serving.with_session(cluster_id, |served| served.copy.clone()).filter(|(held, _)| *held == at);
        let (_, contents) = copy.ok_or_else(|| Error::Unavailable("this node has given the checkpoint up".into()))?;
        self.raft.keep_log_for(cluster_id, at.index);
        Ok(contents)
    }

    async fn list_ranges(&self, cluster_id: &str, at: Position, from: Bytes) -> Result<Vec<ranges::RangeSummary>> {
        let (contents, limits) = (self.copied_checkpoint(cluster_id, at)?, self.runtime.limits);
        let (mut page, mut next) = (Vec::new(), Some(from));
        while let Some(from) = next.filter(|_| page.len() < limits.replication_ranges_page) {
            let range = ranges::next_range(&contents, from, limits.replication_range_bytes).await?;
            next = range.to.clone();
            page.push(range);
        }
        mark_if("ranges-second-page", page.last().is_some_and(|range| range.to.is_some()));
        Ok(page)
    }

    async fn read_range(&self, cluster_id: &str, at: Position, bounds: ranges::KeyBounds) -> Result<Bytes> {
        let contents = self.copied_checkpoint(cluster_id, at)?;
        Ok(ranges::read_records(&contents, bounds, limits::MESSAGE_BYTES_MAX).await?)
    }
}

/// Returns the position in this reign from which a secondary continues. One that comes from another reign continues
/// at the start, if it has exactly the content that this cluster had then.
fn resume_position(source: &SourceRange, after: Option<Position>, content: Option<SetHash>) -> Option<Position> {
    let start = source.start;
    let is_of_reign = |after: &Position| after.reign == start.position.reign && after.index >= start.position.index;
    plant!("resumes-past-the-fork", let content = content.and(Some(start.content)));
    after.filter(is_of_reign).or_else(|| (content == Some(start.content)).then_some(start.position))
}

fn no_source_error() -> Error {
    Error::Unavailable("this node's cluster is not a primary".into())
}
