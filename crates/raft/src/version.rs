//! The cluster's version, which determines the data formats that may be written. The version rises when all members
//! run a program that can read the new formats, and it never falls. So nodes of two releases can work together during
//! an upgrade, and none of them receives data that it cannot read. A program that does not support the version is not
//! admitted, and does not start with data of that version.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::command::CommandBody;
use crate::state::State;
use crate::transport::MessageKind;
use crate::{MemberStatus, Raft};
use holdfast_base::records::plain::ClusterVersion;
use holdfast_base::records::{codec, schema};

/// Version of a cluster that has no record of its version: release 9ed32c6.
pub const FIRST: u32 = 1;

/// The latest version that this build supports.
///
/// | version | formats that may be written from then on |
/// |---|---|
/// | 1 | the formats that release 9ed32c6 reads |
/// | 2 | formats per kind of record; commands of format 2 (`crates/raft/src/command.rs`); engines and auth methods beside `kv` and `token` |
/// | 3 | the commands and records of replication |
/// | 4 | the kinds and fields of records that release aafa7ad4 does not know; groups of batches |
/// | 5 | the records, fields and messages that release 0b31eeeb does not know |
/// | 6 | the records, fields and messages that release c26d4490 does not know |
/// | 7 | the records, fields and messages that release 52cc872c does not know |
pub const KNOWN: u32 = 7;

/// The first version in which several batches can share a log entry.
pub(crate) const GROUPS: u32 = 4;

/// The first version in which a cluster can be a primary or a secondary.
pub const REPLICATES: u32 = 3;

/// The first version in which snapshots can be restored.
pub const RESTORES: u32 = 2;

/// The first version in which the segments of the log do not end in `.log`.
const RENAMES_SEGMENTS: u32 = 7;

/// Interval at which the leader checks whether the version can rise.
const PAUSE: Duration = Duration::from_secs(1);

/// Deadline for a member to protect its data from older programs.
const PATIENCE: Duration = Duration::from_secs(2);

impl Raft {
    /// Returns the latest version of the cluster that this node supports.
    pub fn supported_version(&self) -> u32 {
        self.inner().options.knows
    }

    /// Returns the cluster's version as this node has applied it. Formats of later versions must not be written yet.
    pub fn cluster_version(&self) -> u32 {
        let known = &self.inner().version;
        // Each commit asks. This node applies no entry that raises the version beyond what it supports.
        if known.load(Ordering::SeqCst) >= self.supported_version() {
            return known.load(Ordering::SeqCst);
        }
        // The version only rises, so a value that was seen once stays valid while the record is not in memory.
        if let Some(Ok(Some(found))) = self.state().get_cached(&key())
            && let Ok(ClusterVersion(version)) = codec::decode(&key(), &found.value)
        {
            known.fetch_max(version, Ordering::SeqCst);
        }
        known.load(Ordering::SeqCst)
    }

    /// Raises the version when all members support the next one. Runs until the node stops.
    pub(crate) async fn raise_version_loop(self) {
        let mut last_logged = None;
        let mut obstacle = String::new();
        loop {
            // The next round reads it again.
            let _ = load_cluster_version(&self).await;
            let version = self.cluster_version();
            if last_logged != Some(version) {
                self.transport().set_cluster_version(version);
                match self.identity().require_cluster_version(version).await {
                    Ok(()) => last_logged = Some(version),
                    Err(error) => {
                        tracing::warn!(%error, "could not protect this node's data from older releases, will retry")
                    }
                }
            }
            // Only a protected directory gets the new names: an older program would find no log.
            if last_logged >= Some(RENAMES_SEGMENTS) {
                self.inner().log.rename_segments();
            }
            if version < self.supported_version()
                && self.inner().fit.load(Ordering::SeqCst)
                && self.leader_term().is_some()
            {
                // No node may join meanwhile: a joining node must support the new version.
                let _nobody_joins = self.inner().locks.changing.lock().await;
                let common = self.common_version();
                if common > version {
                    match self.raise_version(common).await {
                        Ok(()) => {
                            tracing::info!(from = version, to = common, "raised the cluster's version");
                            continue;
                        }
                        Err(error) if error != obstacle => {
                            tracing::warn!(error, "could not raise the cluster's version, will retry");
                            obstacle = error;
                        }
                        Err(_) => {}
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Makes every member protect its data first, so that no older program can start with it. Then raises the version.
    async fn raise_version(&self, to: u32) -> Result<(), String> {
        self.identity().require_cluster_version(to).await.map_err(|error| error.to_string())?;
        for member in self.other_members() {
            let asked = self.transport().call(member.incarnation, MessageKind::Rise, encode(to), PATIENCE).await;
            asked.map_err(|error| format!("{}: {error}", member.label))?;
        }
        let raised = CommandBody::ClusterVersion { epoch: self.state().epoch(), version: to };
        self.propose(raised).await.map(drop).map_err(|error| error.to_string())
    }

    /// Handles the requests of a leader that runs [`Raft::raise_version`].
    pub(crate) fn serve_version_raises(&self) {
        let raft = self.clone();
        let rise = move |_, body: Bytes| -> BoxFuture<'static, Result<Bytes, String>> {
            let raft = raft.clone();
            Box::pin(async move {
                let to: u32 = postcard::from_bytes(&body).map_err(|error| format!("a malformed request: {error}"))?;
                if to > raft.supported_version() {
                    return Err(format!("this node supports only version {}", raft.supported_version()));
                }
                raft.identity().require_cluster_version(to).await.map_err(|error| error.to_string())?;
                Ok(Bytes::new())
            })
        };
        self.transport().register(MessageKind::Rise, Arc::new(rise));
    }

    /// Returns the latest version that every member supports.
    fn common_version(&self) -> u32 {
        self.member_versions()
            .into_iter()
            .map(|(_, knows)| knows.unwrap_or(FIRST))
            .fold(self.supported_version(), u32::min)
    }

    /// Returns the labels of the other members, with the version that each supports. The version is `None` for an
    /// unreachable member: it may come back with an older program.
    fn member_versions(&self) -> Vec<(String, Option<u32>)> {
        let peers = self.transport().peers();
        let known = self.other_members().map(|member| {
            let peer = peers.iter().find(|peer| peer.incarnation == member.incarnation && peer.connected);
            (member.label, peer.and_then(|peer| peer.knows))
        });
        known.collect()
    }

    fn other_members(&self) -> impl Iterator<Item = MemberStatus> + use<> {
        let own = self.identity().incarnation();
        self.members().into_iter().filter(move |member| member.incarnation != own)
    }

    /// Returns the instructions for an operator who wants the cluster to reach `version`.
    pub fn upgrade_instructions(&self, version: u32) -> String {
        let members = self.member_versions();
        let those = |is_meant: fn(Option<u32>, u32) -> bool| {
            let labels = members.iter().filter(|(_, knows)| is_meant(*knows, version));
            labels.map(|(label, _)| label.as_str()).collect::<Vec<_>>().join(", ")
        };
        let old = those(|knows, version| knows.is_some_and(|knows| knows < version));
        let away = those(|knows, _| knows.is_none());
        match (old.as_str(), away.as_str()) {
            ("", "") => "the version is about to rise, try again".into(),
            (old, "") => format!("upgrade the nodes that run an older release: {old}"),
            ("", away) => format!("start or remove the nodes that are away: {away}"),
            (old, away) => {
                format!(
                    "upgrade the nodes that run an older release: {old}; start or remove those that are away: {away}"
                )
            }
        }
    }
}

fn encode(version: u32) -> Bytes {
    postcard::to_allocvec(&version).expect("a number always encodes").into()
}

/// Reads the cluster's version from `state`.
///
/// # Errors
/// If the disk fails or the record is malformed.
pub(crate) async fn read_cluster_version(state: &State) -> io::Result<u32> {
    let Some(found) = state.get(&key()).await? else { return Ok(FIRST) };
    let ClusterVersion(version) = codec::decode(&key(), &found.value)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    Ok(version)
}

/// Reads the version from the disk. Otherwise [`Raft::cluster_version`] may lag while the record is not in memory.
///
/// # Errors
/// If the record cannot be read.
pub async fn load_cluster_version(raft: &Raft) -> io::Result<()> {
    raft.inner().version.fetch_max(read_cluster_version(raft.state()).await?, Ordering::SeqCst);
    Ok(())
}

fn key() -> bytes::Bytes {
    schema::key(schema::Kind::ClusterVersion, &[])
}
