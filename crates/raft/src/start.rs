//! Starts a node's Raft: identity, log, state, transport and openraft, in this order, because each needs the one
//! before.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;

use crate::Raft;
use crate::data_dir::{DataDir, Setup, StartError, bind_cluster_port, lock_data_dir, log_dir};
use crate::node::OpenRaft;
use crate::recover;
use crate::scratch::ScratchFolder;
use crate::settings;
use crate::staged::PinnedFiles;
use crate::trace_events;
use crate::transport::Transport;
use crate::transport::restore::build_fetcher;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Runtime, raft_rt};

/// Time that requests of other members may still take after the node has stopped accepting new ones.
const STOP_WAIT: Duration = Duration::from_millis(200);

impl Raft {
    /// Starts Raft with a data directory.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn start(runtime: &Runtime, setup: Setup) -> BoxFuture<'_, Result<Raft, StartError>> {
        Box::pin(Raft::open_and_start(runtime, setup))
    }

    async fn open_and_start(runtime: &Runtime, setup: Setup) -> Result<Raft, StartError> {
        // The directory must be locked before the log is read: an incomplete write at the end of the log may belong to
        // another running process.
        let lock = lock_data_dir(runtime, &setup.options.data_dir).await?;
        let scratch = ScratchFolder::open(runtime, &setup).await;
        recover::recover_if_requested(runtime, &setup, &recover::NoHost).await?;
        let DataDir { identity, log, mut machine, state, version } = DataDir::open(runtime, &setup).await?;
        let Setup { options, label, listen, advertise, engine, transport, .. } = setup;
        let incarnation = identity.incarnation();
        let listeners = bind_cluster_port(runtime, listen).await?;
        let transport = Transport::start(runtime, identity.clone(), listeners, &advertise, transport)
            .await
            .map_err(StartError::Transport)?;
        let (_, term_at_start) = log.recovered_position();
        // A received snapshot was acknowledged too, although the log may not contain its index yet.
        transport.set_log_position(term_at_start, log.last().max(machine.applied()));
        let (disowned, shown) = (log.clone(), log_dir(&options.data_dir).display().to_string());
        transport.on_log_lost(Arc::new(move |reason| disowned.mark_entries_lost(&format!("{shown}: {reason}"))));
        let pinned = PinnedFiles::open(&runtime.disk, &options.data_dir).await;
        machine.set_fetcher(build_fetcher(&transport, &runtime.disk, &options.data_dir, pinned.clone()));
        let config = settings::config(&label, options.timing, runtime.limits.append_entries);
        // A restarted leader stands again for its old term. `raft_server.rs` has the other half of this bug.
        plant!("restore-leadership", let config = {
            use openraft::storage::{RaftLogReader, RaftLogStorage};
            let vote = log.clone().read_vote().await.ok().flatten();
            if let Some(vote) = vote.filter(|vote| vote.committed && vote.leader_id.voted_for == incarnation) {
                let before = crate::types::Vote::new_committed(vote.leader_id.term.saturating_sub(1), incarnation);
                let _ = log.clone().save_vote(&before).await;
            }
            openraft::Config { enable_leader_restore: Some(true), ..config }
        });
        let config = config.validate().map_err(|error| StartError::Raft(error.to_string()))?;
        let network = transport.network();
        let built = OpenRaft::build(incarnation, Arc::new(config), network, log.clone(), machine);
        let seed = runtime.entropy.next_u64();
        let openraft = raft_rt::with_seed(seed, built).await.map_err(|error| StartError::Raft(error.to_string()))?;
        let served = transport.serve_raft(&openraft, &log, &options.data_dir, engine);
        let raft =
            Raft::new(runtime.clone(), openraft, log, (state, scratch, pinned), transport, served, identity, options);
        raft.inner().version.store(version, Ordering::Relaxed);
        raft.hold_dir_lock(lock);
        let changes = trace_events::trace_changes(&runtime.trace, raft.inner().openraft.metrics(), &raft.inner().log);
        let observe = tokio::spawn(changes);
        raft.serve_read_index();
        raft.serve_leader_health();
        raft.serve_failover_polls();
        raft.serve_restores();
        raft.serve_version_raises();
        crate::survivors::serve_log_end(raft.transport(), &raft.inner().log, false);
        let mut metrics = raft.inner().openraft.metrics();
        raft_rt::with_seed(seed ^ 1, async { raft.inner().openraft.run() }).await;
        // Until openraft's first report, the node seems to have no members, term or log. The report needs no I/O.
        metrics.changed().await.map_err(|_| StartError::Raft("it stopped during its start".into()))?;
        let leadership = tokio::spawn(raft_rt::with_seed(seed ^ 2, raft.clone().manage_leadership()));
        let log = tokio::spawn(raft.clone().compact_log());
        let members = tokio::spawn(raft.clone().watch_membership());
        let changes = tokio::spawn(raft.clone().finish_membership_changes());
        let version = tokio::spawn(raft.clone().raise_version_loop());
        let health = tokio::spawn(raft.clone().report_leader_health());
        let failover = tokio::spawn(raft.clone().replace_dead_leaders());
        raft.register_tasks([observe, leadership, failover, log, members, changes, version, health]);
        raft.register_tasks([tokio::spawn(crate::divergence::watch_for_divergence(raft.clone()))]);
        Ok(raft)
    }

    /// Passes each new membership to the transport, until the node stops.
    async fn watch_membership(self) {
        let mut changes = self.watch_leadership();
        let mut last_logged = None;
        loop {
            let index = self.membership_index();
            if last_logged != Some(index) {
                self.transport().set_members(self.member_map());
                last_logged = Some(index);
            }
            changes.changed().await;
        }
    }

    /// Stops Raft and the cluster port.
    pub async fn stop(&self) {
        self.inner().is_stopping.store(true, Ordering::SeqCst);
        self.abort_tasks();
        // openraft would report each request after its end as an error, so decline the requests first.
        self.transport().decline_all();
        self.transport().drain(STOP_WAIT).await;
        let _ = self.inner().openraft.shutdown().await;
        self.transport().shutdown().await;
        self.inner().log.shutdown().await;
        self.release_dir_lock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandBody;
    use crate::testing::{cluster, wait_until};

    #[tokio::test(start_paused = true)]
    async fn a_node_knows_its_members_right_after_the_start() {
        let [a, _b] = cluster().await;
        a.raft.stop().await;
        let raft = Raft::start(&a.runtime, a.setup.clone()).await.unwrap();
        assert_eq!((raft.has_members(), raft.is_voter(), raft.is_alone()), (true, true, false));
        assert_eq!(raft.initialize(&a.setup.advertise).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_sole_voter_leads_before_its_first_heartbeat() {
        let [a] = cluster().await;
        a.raft.stop().await;
        let raft = Raft::start(&a.runtime, a.setup.clone()).await.unwrap();
        // The clock is paused, so this wait ends only when all tasks are idle.
        tokio::time::sleep(raft.timing().heartbeat / 2).await;
        assert!(raft.leader_term().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_of_the_state_machine_is_a_fault_and_a_stop_is_none() {
        let [a, b, c] = cluster().await;
        let openraft = &c.raft.inner().openraft;
        openraft.external_state_machine_request(|_| panic!("a bug in apply")).await.unwrap();
        a.raft.propose(CommandBody::Noop).await.unwrap();
        wait_until("the node reports the fault", || c.raft.fault().is_some()).await;
        b.raft.stop().await;
        assert_eq!(b.raft.fault(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_without_its_log_does_not_start() {
        let [a] = cluster().await;
        a.raft.stop().await;
        // The file that records the log's end is lost too, so only the identity shows that there was a log.
        a.runtime.disk.remove_all(&a.setup.options.data_dir.join("raft")).await.unwrap();
        // A service manager starts the node again and again.
        for _ in 0..2 {
            let error = Raft::start(&a.runtime, a.setup.clone()).await.err().expect("its votes and entries are lost");
            assert!(error.to_string().contains("it is missing, but this node belongs to a cluster"), "{error}");
        }
    }
}
