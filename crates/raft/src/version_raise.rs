//! Raises the cluster's version when all members support the next one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::command::CommandBody;
use crate::error::ProposeError;
use crate::node::DiskAllowance;
use crate::transport::MessageKind;
use crate::transport::messages::encode;
use crate::version::{FIRST, key, oldest_for};
use crate::{MemberStatus, Raft};
use holdfast_base::limits::PROPOSAL_DEADLINE;
use holdfast_base::records::codec;
use holdfast_base::records::plain::ClusterVersion;
use holdfast_base::runtime::failpoint::plant;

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

    /// Records [`OLDEST`](crate::version::OLDEST) as the version of older data, without waiting for absent members. This node does not need the
    /// record, but a member of the previous release would go on with the older formats.
    ///
    /// # Errors
    /// If the record is not committed.
    pub async fn raise_old_version(&self) -> Result<(), ProposeError> {
        let version = oldest_for(self.supported_version());
        let stored = self.state().cluster_version().await.map_err(|error| ProposeError::Refused(error.to_string()))?;
        if stored < version {
            let raised = CommandBody::ClusterVersion { epoch: self.state().epoch(), version };
            self.propose_with_allowance(raised, DiskAllowance::Reserve, PROPOSAL_DEADLINE).await?;
            tracing::info!(from = stored, to = version, "raised the cluster's version");
        }
        Ok(())
    }

    /// Raises the version when all members support the next one. Runs until the node stops.
    pub(crate) async fn raise_version_loop(self) {
        let mut last_logged = None;
        let mut obstacle = String::new();
        loop {
            // The next round reads it again.
            let _ = self.load_cluster_version().await;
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
            let leads = self.inner().fit.load(Ordering::SeqCst) && self.leader_term().is_some();
            if leads && let Err(error) = self.raise_old_version().await {
                tracing::debug!(%error, "could not record the cluster's version, will retry");
            }
            if leads && version < self.supported_version() {
                // No node may join meanwhile: a joining node must support the new version.
                let _nobody_joins = self.inner().locks.changing.lock().await;
                let common = self.common_version();
                plant!("rises-too-early", let common = self.supported_version());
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
            plant!("rises-too-early", break);
            let asked = self.transport().call(member.incarnation, MessageKind::Rise, encode(&to), PATIENCE).await;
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

    /// Reads the version from the disk. Otherwise [`Raft::cluster_version`] may lag while the record is not in memory.
    ///
    /// # Errors
    /// If the record cannot be read.
    pub async fn load_cluster_version(&self) -> io::Result<()> {
        self.inner().version.fetch_max(self.state().cluster_version().await?, Ordering::SeqCst);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Voter, cluster_at, wait_until};
    use crate::version::{KNOWN, OLDEST};

    async fn restart(voter: &mut Voter, knows: u32) {
        voter.raft.stop().await;
        (voter.setup.options.knows, voter.setup.transport.knows) = (knows, knows);
        voter.raft = Raft::start(&voter.runtime, voter.setup.clone()).await.unwrap();
        voter.raft.set_leader_eligibility(true, true);
    }

    async fn stored_version(voter: &Voter) -> u32 {
        voter.raft.state().cluster_version().await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn old_data_rises_although_a_member_is_absent() {
        let [mut a, mut b, c] = cluster_at(OLDEST - 1, 0).await;
        c.raft.stop().await;
        assert_eq!(stored_version(&a).await, OLDEST - 1);
        for voter in [&mut a, &mut b] {
            restart(voter, OLDEST).await;
            assert_eq!(voter.raft.cluster_version(), OLDEST);
        }
        // An election and a round of the loop.
        tokio::time::sleep(PAUSE * 30).await;
        assert_eq!((stored_version(&a).await, stored_version(&b).await), (OLDEST, OLDEST));
    }

    #[tokio::test(start_paused = true)]
    async fn a_too_old_member_is_refused_and_harms_nobody() {
        let [mut a, mut b, c] = cluster_at(OLDEST - 1, 0).await;
        restart(&mut a, OLDEST).await;
        restart(&mut b, OLDEST).await;
        let leader = || [&a, &b].into_iter().find(|voter| voter.raft.leader_term().is_some());
        wait_until("an upgraded node leads", || leader().is_some()).await;
        let leader = &leader().unwrap().raft;
        wait_until("the leader knows why", || leader.transport().too_old_member(c.id()).is_some()).await;
        assert!(leader.transport().too_old_member(c.id()).unwrap().contains("stop all nodes"));
        wait_until("the old node knows why", || !c.raft.transport().refusals().is_empty()).await;
        for (voter, is_too_old) in [(&b, false), (&c, true)] {
            let key = voter.raft.identity().public_key();
            assert_eq!(a.raft.transport().check_join_partner(&voter.setup.advertise, key).await.is_err(), is_too_old);
        }
        leader.propose(CommandBody::Noop).await.unwrap();
        assert_eq!((a.raft.fault(), b.raft.fault()), (None, None));
        assert_eq!(stored_version(&c).await, OLDEST - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_version_waits_for_every_member() {
        let [mut a, mut b, mut c] = cluster_at(KNOWN, 0).await;
        restart(&mut a, KNOWN + 1).await;
        restart(&mut b, KNOWN + 1).await;
        // Nothing may happen in these periods.
        tokio::time::sleep(PAUSE * 30).await;
        c.raft.stop().await;
        tokio::time::sleep(PAUSE * 30).await;
        assert_eq!((a.raft.cluster_version(), b.raft.cluster_version()), (KNOWN, KNOWN));
        restart(&mut c, KNOWN + 1).await;
        let has_risen = || [&a, &b, &c].iter().all(|voter| voter.raft.cluster_version() == KNOWN + 1);
        wait_until("the version rises", has_risen).await;
    }
}
