//! openraft's settings, each with its reason: openraft's defaults do not suit this design.

use std::path::PathBuf;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use holdfast_base::runtime::failpoint::plant;

#[derive(Clone, Debug)]
pub struct Options {
    pub data_dir: PathBuf,
    pub timing: Timing,
    /// Maximum size of one encoded entry in bytes.
    pub entry_bytes_max: usize,
    /// Size of the log since the last checkpoint, in bytes, above which a new checkpoint is taken.
    pub checkpoint_log_bytes: u64,
    /// The latest version of the cluster that this node supports: [`KNOWN`](crate::version::KNOWN), except when a
    /// test imitates another release.
    pub knows: u32,
}

const HEARTBEAT: Duration = Duration::from_millis(50);

/// Bounds of the random election timeout at `performance_multiplier = 1`. A follower that receives nothing from the
/// leader waits for the leader's lease (the upper bound) and then for a random time between the bounds. So it starts
/// an election after 450 to 600 ms.
const ELECTION: (Duration, Duration) = (Duration::from_millis(150), Duration::from_millis(300));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat: Duration,
    /// Shortest random election timeout.
    pub election_min: Duration,
    /// Longest random election timeout, and length of the leader's lease.
    pub election_max: Duration,
}

impl Timing {
    /// Returns the times for Vault's `performance_multiplier`: 1 is the shortest, 5 the default, 10 the maximum.
    pub fn new(performance_multiplier: u32) -> Timing {
        let by = performance_multiplier.clamp(1, 10);
        Timing { heartbeat: HEARTBEAT * by, election_min: ELECTION.0 * by, election_max: ELECTION.1 * by }
    }

    /// Returns the longest time after which a follower without a leader has started an election.
    pub fn max_leaderless_time(&self) -> Duration {
        self.election_max * 2
    }
}

pub fn config(cluster_name: &str, timing: Timing, entries_max: u64) -> Config {
    // The followers get time for one election, also if the last heartbeat and their timers were late.
    let silence = Some(millis(timing.max_leaderless_time() + timing.election_min));
    plant!("leader-without-quorum-keeps-sending", let silence = None);
    Config {
        cluster_name: cluster_name.to_string(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        // A former leader would start an election at its restart, although it is sealed then.
        enable_leader_restore: Some(false),
        // A node starts sealed. A sealed node starts an election only if no other node does, by our own timer
        // (`leadership.rs`).
        enable_elect: false,
        // A node that comes back after a network partition must not depose a working leader.
        enable_pre_vote: Some(true),
        // A follower refuses its vote while it gets heartbeats. So a leader without a quorum is silent for this time, and
        // then sends for as long. Otherwise its last follower could keep a connected majority from electing a leader.
        quorum_loss_probe_interval: silence,
        // A log that has become shorter has lost data, which openraft must not accept.
        allow_log_reversion: Some(false),
        // `log_retention.rs` starts checkpoints by the size of the log in bytes, and removes old entries. openraft would
        // remove them by number, even those that a member needs after the snapshot that it is receiving.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        // Segments limit appends by bytes; this limits how many entries one message contains.
        max_payload_entries: entries_max,
        // A slow follower gets a snapshot only if the entries that it lacks were removed.
        replication_lag_threshold: u64::MAX,
        // `transport/` sends a snapshot in chunks that can be resumed, each with its own deadline.
        install_snapshot_timeout: millis(Duration::from_secs(600)),
        removed_leader_step_down: StepDownPolicy::After(millis(timing.election_max)),
        ..Config::default()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_safety_depends_on() {
        let config = config("test", Timing::new(1), 64).validate().expect("valid settings");
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.allow_log_reversion, Some(false));
        assert_eq!(config.max_in_snapshot_log_to_keep, u64::MAX);
        assert!(matches!(config.snapshot_policy, SnapshotPolicy::Never));
    }

    #[test]
    fn a_follower_starts_an_election_within_a_second_at_multiplier_one() {
        assert!(Timing::new(1).max_leaderless_time() <= Duration::from_millis(600));
    }
}
