//! The list of all metrics: name, kind, help and labels. The names are those of Vault's telemetry. In Prometheus'
//! format dots and dashes become underscores.
//!
//! To add a metric, add a line at the end and call [`Metrics`](super::Metrics): `add`, `set` or `observe`, or `add_with_labels`,
//! `set_with_labels` or `observe_with_labels` with a value for each label. The labels `cluster` and `namespace` are added automatically. A
//! label in braces becomes a part of the name: `vault.route.{operation}.{mount_point}` is `vault.route.read.secret-`.
//! One further value after those of the labels names a child namespace.

/// The kind of a metric, which determines how its values change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only grows.
    Counter,
    /// A value that rises and falls.
    Gauge,
    /// Durations with quantiles over the last interval, in milliseconds.
    Summary,
    /// Durations in buckets since the start, in seconds.
    Histogram,
    /// A value that only grows, and is set to its total like a gauge.
    Total,
}

/// The definition of a metric.
#[derive(Clone, Copy, Debug)]
pub struct MetricSpec {
    /// The dotted name.
    pub name: &'static str,
    pub kind: MetricKind,
    /// Description of the metric, in one sentence.
    pub help: &'static str,
    /// The names of the labels.
    pub labels: &'static [&'static str],
}

macro_rules! metrics {
    ($($metric:ident $kind:ident $name:literal $help:literal $([$($label:literal)*])?;)*) => {
        /// A metric of this node.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Metric { $(#[doc = $help] $metric,)* }

        pub(super) const ALL: &[Metric] = &[$(Metric::$metric,)*];

        /// Definitions of all metrics, in the order of [`Metric`].
        const SPECS: &[MetricSpec] = &[
            $(MetricSpec { name: $name, kind: MetricKind::$kind, help: $help, labels: &[$($($label),*)?] },)*
        ];
    };
}

metrics! {
    HandleRequest            Summary   "vault.core.handle_request" "Time to serve a request.";
    HandleRequestSeconds     Histogram "vault.core.handle_request.duration_seconds" "Time to serve a request.";
    CheckToken               Summary   "vault.core.check_token" "Time to check a request's token and policies.";
    InFlightRequests         Gauge     "vault.core.in_flight_requests" "Requests that are being served." ["cluster"];
    Unsealed                 Gauge     "vault.core.unsealed" "1 while this node is unsealed." ["cluster"];
    Active                   Gauge     "vault.core.active" "1 while this node is the active node." ["cluster"];
    FetchAclAndToken         Summary   "vault.core.fetch_acl_and_token" "Time to read a token, its parents and its policies.";
    HandleLogin              Summary   "vault.core.handle_login_request" "Time to serve a login.";
    ResponseStatus           Counter   "vault.core.response_status_code" "Responses by status code." ["code" "type"];
    Route                    Summary   "vault.route.{operation}.{mount_point}" "Time that a mount's engine or auth method takes to serve a request." ["operation" "mount_point"];
    MountEntries             Gauge     "vault.core.mount_table.num_entries" "Number of mounts, by type: auth method or secrets engine." ["cluster" "type" "local"];
    SealsHealthy             Gauge     "vault.core.seals_healthy" "1 if each configured seal could unseal this node now.";
    UnsealFailures           Counter   "vault.core.unseal_failures" "Failed attempts to unseal this node by a KMS, by the remedy." ["remedy"];
    Initialized              Gauge     "vault.core.initialized" "1 once the cluster is initialised.";
    Unseal                   Summary   "vault.core.unseal" "Time to open the seal.";
    PostUnseal               Summary   "vault.core.post_unseal" "Time from winning an election to serving as the active node.";
    LeadershipLost           Summary   "vault.core.leadership_lost" "Time that this node was active before it lost leadership.";
    LeadershipSetupFailed    Summary   "vault.core.leadership_setup_failed" "Time spent on becoming active when that failed.";
    StepDown                 Summary   "vault.core.step_down" "Time to hand leadership over after a request to step down.";
    PreSeal                  Summary   "vault.core.pre_seal" "Time to stop everything that needs keys before the node seals.";
    Seal                     Summary   "vault.core.seal" "Time to delete all keys from memory when the node seals.";
    SealInternal             Summary   "vault.core.seal-internal" "Time to delete all keys from memory when the node seals.";
    SealWithRequest          Summary   "vault.core.seal_with_request" "Time to serve a request to seal.";
    ForwardErrors            Counter   "vault.ha.rpc.client.forward.errors" "Requests that this standby could not forward to the active node.";
    ForwardTime              Summary   "vault.ha.rpc.client.forward" "Time until the active node answers a forwarded request.";

    RaftApply                Counter   "vault.raft.apply" "Writes that this node has committed as the leader.";
    RaftCommitTime           Summary   "vault.raft.commitTime" "Time from proposing an entry to its commit, at the leader.";
    RaftCommitTimeSeconds    Histogram "vault.raft.commit.duration_seconds" "Time from proposing an entry to its commit, at the leader.";
    RaftLastContact          Summary   "vault.raft.leader.lastContact" "Time since a quorum last acknowledged this leader.";
    RaftLastContactSeconds   Gauge     "vault.raft.leader.lastContact_seconds" "Time since a quorum last acknowledged this leader, or since this follower last received a message from a leader.";
    RaftTerm                 Gauge     "vault.raft.term" "Current Raft term.";
    RaftLastIndex            Gauge     "vault.raft.last_index" "Index of the last entry in this node's log.";
    RaftAppliedIndex         Gauge     "vault.raft.applied_index" "Index of the last entry that this node has applied.";
    RaftPeers                Gauge     "vault.raft.peers" "Number of members: voters and learners.";
    RaftIsLeader             Gauge     "vault.raft.is_leader" "1 while this node is the Raft leader.";
    RaftLogBytes             Gauge     "vault.raft.log.bytes" "Bytes that the Raft log takes on disk.";
    RaftFreeBytes            Gauge     "vault.raft.free_bytes" "Free bytes on the disk with the data directory.";
    RaftFsync                Summary   "vault.raft.log.fsync" "Time to sync the Raft log to disk.";
    RaftFsyncSeconds         Histogram "vault.raft.log.fsync.duration_seconds" "Time to sync the Raft log to disk.";
    RaftLeaderships          Counter   "vault.raft.state.leader" "Times that this node became active.";
    RaftFaulted              Gauge     "vault.raft.faulted" "1 after this node's storage has failed.";
    PeerCommitIndex          Gauge     "vault.raft_storage.stats.commit_index" "Index of the last entry that a node knows to be committed." ["cluster" "peer_id"];
    PeerAppliedIndex         Gauge     "vault.raft_storage.stats.applied_index" "Index of the last entry that a node has applied." ["cluster" "peer_id"];
    PeerPending              Gauge     "vault.raft_storage.stats.fsm_pending" "Committed entries that a node has not applied yet." ["cluster" "peer_id"];
    PeerTerm                 Gauge     "vault.raft_storage.stats.term" "A node's current Raft term." ["cluster" "peer_id"];
    FollowerBehind           Gauge     "vault.raft_storage.follower.applied_index_delta" "Entries that a follower lacks, as seen by the leader." ["peer_id"];

    AutopilotHealthy         Gauge     "vault.autopilot.healthy" "1 while all members are healthy, as seen by the active node.";
    AutopilotNodeHealthy     Gauge     "vault.autopilot.node.healthy" "1 while a member is healthy." ["node_id"];
    AutopilotTolerance       Gauge     "vault.autopilot.failure_tolerance" "Number of healthy voters beyond a majority. Sealed nodes are not healthy.";

    SnapshotSent             Gauge     "vault.raft.snapshot.last.time" "Time at which a client last saved a snapshot through this node, in seconds since 1970.";
    SnapshotSuccess          Gauge     "vault.autosnapshots.last.success.time" "Time at which the last successful automated snapshot was stored, in seconds since 1970." ["snapshot_config_name"];
    SnapshotFailing          Gauge     "vault.autosnapshots.failing" "1 if the last automated snapshot of a schedule failed." ["snapshot_config_name"];
    SnapshotInterval         Gauge     "vault.autosnapshots.interval" "Seconds between two automated snapshots of a schedule." ["snapshot_config_name"];
    SnapshotTime             Summary   "vault.autosnapshots.save.duration" "Time to take an automated snapshot and store it." ["snapshot_config_name"];
    SnapshotErrors           Counter   "vault.autosnapshots.save.errors" "Automated snapshots that failed." ["snapshot_config_name"];

    ReplicationPrimary       Gauge     "vault.core.replication.dr.primary" "1 while this cluster is a DR primary." ["cluster"];
    ReplicationSecondary     Gauge     "vault.core.replication.dr.secondary" "1 while this cluster is a DR secondary." ["cluster"];
    ReplicationReign         Gauge     "vault.replication.reign" "Number of the latest primary that this cluster knows; it rises with each promotion.";
    ReplicationLastWal       Gauge     "vault.replication.wal.last_wal" "Position of this primary.";
    ReplicationLastDrWal     Gauge     "vault.replication.wal.last_dr_wal" "Position of this primary.";
    ReplicationRemoteWal     Gauge     "vault.replication.fsm.last_remote_wal" "The primary's position that this secondary has reached.";
    ReplicationLagSeconds    Gauge     "vault.replication.lag_seconds" "Time since this secondary last had all writes of its primary; only on its leader.";
    ReplicationLagEntries    Gauge     "vault.replication.lag_entries" "Log entries that this secondary lacked at the primary's last answer; only on its leader.";
    ReplicationConnected     Gauge     "vault.replication.connected" "1 while the primary answers this secondary; only on its leader.";
    ReplicationCopying       Gauge     "vault.replication.copying" "1 while this secondary compares all records with the primary; only on its leader.";
    ReplicationPromotable    Gauge     "vault.replication.promotable" "1 if this secondary could serve after a promotion; only on its leader.";
    ReplicationDiverged      Gauge     "vault.replication.diverged" "1 while this secondary's data differs from the primary's at the same position.";
    ReplicationTwoPrimaries  Gauge     "vault.replication.two_primaries" "1 while this node knows that two sites are primaries.";
    ReplicationCopyTime      Summary   "vault.replication.merkleSync" "Time to compare all records with the primary and fetch those that differ.";
    ReplicationComparedBytes Counter   "vault.replication.compared_bytes" "Bytes of records that this secondary has compared with the primary.";
    ReplicationFetchedBytes  Counter   "vault.replication.fetched_bytes" "Bytes of records that differed, and that this secondary has fetched.";

    BarrierGet               Summary   "vault.barrier.get" "Time to read and decrypt a value.";
    BarrierGetSeconds        Histogram "vault.barrier.get.duration_seconds" "Time to read and decrypt a value.";
    BarrierPut               Summary   "vault.barrier.put" "Time to encrypt and store a value.";
    BarrierDelete            Summary   "vault.barrier.delete" "Time to delete values.";
    BarrierList              Summary   "vault.barrier.list" "Time to list the names below a path.";
    BarrierEncryptions       Gauge     "vault.barrier.estimated_encryptions" "Values encrypted with the current key of the keyring.";
    BarrierTerm              Gauge     "vault.barrier.term" "Number of the current key in the keyring.";

    TokenCount               Gauge     "vault.token.count" "Number of service tokens, counted every usage_gauge_period." ["cluster" "namespace"];
    LeasesByEnd              Gauge     "vault.expire.leases.by_expiration" "Number of leases by expiry, in steps of lease_metrics_epsilon; the label is the beginning of the step." ["cluster" "expiring"];
    Leases                   Gauge     "vault.expire.num_leases" "Number of leases, including those of tokens.";
    IrrevocableLeases        Gauge     "vault.expire.num_irrevocable_leases" "Number of leases that repeatedly could not be revoked. Their secrets may still work; the server continues to retry.";

    AuditRequest             Summary   "vault.audit.log_request" "Time until an audit device has accepted the entry of a request.";
    AuditRequestSeconds      Histogram "vault.audit.log_request.duration_seconds" "Time until an audit device has accepted the entry of a request.";
    AuditResponse            Summary   "vault.audit.log_response" "Time until an audit device has accepted the entry of a response.";
    AuditResponseSeconds     Histogram "vault.audit.log_response.duration_seconds" "Time until an audit device has accepted the entry of a response.";
    AuditRequestFailures     Counter   "vault.audit.log_request_failure" "Requests refused because no audit device accepted their entries.";
    AuditResponseFailures    Counter   "vault.audit.log_response_failure" "Responses withheld because no audit device accepted their entries.";
    AuditWriteFailures       Counter   "vault.audit.write_failures" "Writes to an audit device that failed or took too long.";
    AuditEntriesMissed       Counter   "vault.audit.entries_missed" "Entries that an audit device did not get because it failed; another device has them.";
    AuditDevicesDegraded     Gauge     "vault.audit.devices_degraded" "Number of audit devices that currently do not accept entries.";
    AuditFreeBytes           Gauge     "vault.audit.free_bytes" "Free bytes on the fullest disk with an audit log.";
    TokensByAuth             Gauge     "vault.token.count.by_auth" "Number of service tokens, by the auth method that created them." ["cluster" "namespace" "auth_method"];
    TokensByPolicy           Gauge     "vault.token.count.by_policy" "Number of service tokens, by policy; a token with two policies counts twice." ["cluster" "namespace" "policy"];
    TokensByTtl              Gauge     "vault.token.count.by_ttl" "Number of service tokens, by the time to live at their creation." ["cluster" "namespace" "creation_ttl"];
    TokenCreation            Counter   "vault.token.creation" "Tokens created." ["cluster" "namespace" "auth_method" "mount_point" "creation_ttl" "token_type"];
    TokenCreate              Summary   "vault.token.create" "Time to create a token.";
    TokenCreateAccessor      Summary   "vault.token.createAccessor" "Time to store a token with its accessor.";
    TokenStore               Summary   "vault.token.store" "Time to store a token.";
    TokenLookup              Summary   "vault.token.lookup" "Time to read a token.";
    TokenRevoke              Summary   "vault.token.revoke" "Time to revoke a token.";
    TokenRevokeTree          Summary   "vault.token.revoke-tree" "Time to revoke a token and its children.";
    LeaseFetch               Summary   "vault.expire.fetch-lease-times" "Time to look up a lease.";
    LeaseFetchByToken        Summary   "vault.expire.fetch-lease-times-by-token" "Time to look up a token and its expiry.";
    LeaseRevoke              Summary   "vault.expire.revoke" "Time to revoke a lease.";
    LeaseRevokeForce         Summary   "vault.expire.revoke-force" "Time to remove leases although their engine cannot revoke them.";
    LeaseRevokePrefix        Summary   "vault.expire.revoke-prefix" "Time to revoke the leases below a path.";
    LeaseRevokeByToken       Summary   "vault.expire.revoke-by-token" "Time to revoke a token and its leases.";
    LeaseRenew               Summary   "vault.expire.renew" "Time to renew a lease.";
    LeaseRenewToken          Summary   "vault.expire.renew-token" "Time to renew a token.";
    LeaseRegister            Summary   "vault.expire.register" "Time to store the lease of a secret.";
    LeaseRegisterAuth        Summary   "vault.expire.register-auth" "Time to store the lease of a login's token.";
    LeaseCreation            Counter   "vault.secret.lease.creation" "Leases created by secrets engines." ["cluster" "namespace" "secret_engine" "mount_point" "creation_ttl"];
    KvCount                  Gauge     "vault.secret.kv.count" "Number of secrets in a KV mount." ["cluster" "namespace" "mount_point"];
    Entities                 Gauge     "vault.identity.num_entities" "Number of identity entities.";
    EntityCount              Gauge     "vault.identity.entity.count" "Number of identity entities." ["cluster" "namespace"];
    PolicyGet                Summary   "vault.policy.get_policy" "Time to read a policy.";
    PolicySet                Summary   "vault.policy.set_policy" "Time to write a policy.";
    PolicyDelete             Summary   "vault.policy.delete_policy" "Time to delete a policy.";
    PolicyList               Summary   "vault.policy.list_policies" "Time to list the policies.";

    HttpConnections          Gauge     "vault.http.connections" "Open connections of the API listeners.";
    CertificateEnd           Gauge     "vault.http.certificate.end" "Time at which the first certificate in a listener's chain expires, in seconds since 1970." ["listener"];
    HttpPanics               Counter   "vault.http.panics" "Requests that failed because the server's code panicked.";
    LogLinesDropped          Counter   "vault.log.lines_dropped" "Log lines lost because they could not be written in time.";

    RuntimeAllocBytes        Gauge     "vault.runtime.alloc_bytes" "Resident memory of the process, in bytes.";
    RuntimeSysBytes          Gauge     "vault.runtime.sys_bytes" "Virtual memory of the process, in bytes.";
    RuntimeThreads           Gauge     "vault.runtime.num_threads" "Number of threads of the process.";
    // Dashboards for servers written in Go need these. Tasks replace goroutines; there is no garbage collection.
    RuntimeTasks             Gauge     "vault.runtime.num_goroutines" "Number of asynchronous tasks.";
    RuntimeGcPause           Gauge     "vault.runtime.total_gc_pause_ns" "Always 0: this server has no garbage collector.";
    RuntimeGcRuns            Gauge     "vault.runtime.total_gc_runs" "Always 0: this server has no garbage collector.";

    // The names of Prometheus' own clients.
    ProcessStart             Gauge     "process_start_time_seconds" "Time at which the process started, in seconds since 1970.";
    ProcessResidentBytes     Gauge     "process_resident_memory_bytes" "Resident memory in bytes.";
    ProcessVirtualBytes      Gauge     "process_virtual_memory_bytes" "Virtual memory in bytes.";
    ProcessVirtualMax        Gauge     "process_virtual_memory_max_bytes" "Limit of virtual memory in bytes.";
    ProcessCpu               Total     "process_cpu_seconds_total" "Processor time used, in seconds.";
    ProcessFiles             Gauge     "process_open_fds" "Number of open files and connections.";
    ProcessFilesMax          Gauge     "process_max_fds" "Limit of open files and connections.";

    CopyRunning              Gauge     "vault.core.copy_running" "1 if a restored copy of this cluster answers at a retry_join target.";
    OriginalRunning          Gauge     "vault.core.original_running" "1 if this cluster is a restored copy, and an unsealed node of its original contacts it.";
    ReplicationSecondaryConnected Gauge "vault.replication.secondary_connected" "1 while this secondary asks for writes; only on the leader of its primary." ["secondary"];
    RaftDiverged             Gauge     "vault.raft.diverged" "1 if this node has stopped because a leader contradicts its data.";
    RaftComparedIndex        Gauge     "vault.raft.compared_index" "Last index at which this node has found its state equal to a leader's; 0 if there is none since its start.";
    ClusterInfo              Gauge     "vault.core.cluster_info" "1 while this node is unsealed; the label is the id of its cluster." ["cluster_id"];
    ReloadFailed             Gauge     "vault.core.reload_failed" "1 if the last reload could not apply the configuration or the TLS files.";
    RecoveryKeysMissing      Gauge     "vault.core.recovery_keys_missing" "1 if this cluster has no recovery keys; only on unsealed nodes with auto-unseal.";
    SnapshotsForeign         Gauge     "vault.autosnapshots.foreign" "Snapshots that a schedule keeps, because another cluster or an earlier release stored them." ["snapshot_config_name"];
    SnapshotLatestStale      Gauge     "vault.autosnapshots.latest.stale" "1 if the last stored snapshot of a schedule did not replace its latest.snap." ["snapshot_config_name"];
    ArchiveLag               Gauge     "vault.autosnapshots.archive.lag" "Seconds of the newest writes that the log archive cannot restore yet." ["snapshot_config_name"];
    ArchiveFailing           Gauge     "vault.autosnapshots.archive.failing" "1 while the log archive cannot store or delete its files." ["snapshot_config_name"];
    BackupVerified           Gauge     "vault.autosnapshots.last_verified_time" "Time at which the last successful self-check of a schedule's backups began, in seconds since 1970." ["snapshot_config_name"];
    BackupDamaged            Gauge     "vault.autosnapshots.verify.failing" "1 from a self-check that has found a damaged backup until one passes." ["snapshot_config_name"];
    BackupLastDamage         Gauge     "vault.autosnapshots.verify.last_failure_time" "Time at which a self-check has last found a damaged backup, in seconds since 1970." ["snapshot_config_name"];
    BackupCheckBlocked       Gauge     "vault.autosnapshots.verify.blocked" "1 if the last self-check had no result, for another reason than a missing right to read." ["snapshot_config_name"];
    ClientAnswers            Counter   "vault.http.answers" "Answers to requests outside sys/, by result: success, 400, 403, 404, 429, other_4xx, abandoned or 5xx." ["result"];
    HandshakeFailures        Counter   "vault.http.handshake_failures" "Failed TLS handshakes at the API listeners." ["reason"];
    SlotTime                 Counter   "vault.core.slot_microseconds" "Time for which requests have run beside the worker threads, by the topmost namespace of their tenant." ["namespace"];
    CleanupOverdue           Gauge     "vault.expire.overdue" "Seconds for which the oldest item of a queue has waited, while its job has more than a page of work: tokens, revocations, leases or mounts." ["queue"];
    EventSubscriptions       Gauge     "vault.events.subscriptions" "Open subscriptions to events on this node.";
    EventsSent               Counter   "vault.events.sent" "Events that this node has sent to subscribers.";
    SubscriptionsClosed      Counter   "vault.events.closed" "Subscriptions that this node has closed: slow, quorum, data, access or mount." ["reason"];
    MountWorkTrouble         Counter   "vault.core.mount_work_trouble" "Steps of a mount's periodic work that have failed, or that were more than a minute behind." ["mount_point" "state"];
    IssuerExpiry             Gauge     "vault.secrets.pki.issuer.expiry_time" "Time at which a CA ends, in seconds since 1970; only on the active node." ["mount_point" "issuer"];
    LockedUsers              Gauge     "vault.core.locked_users" "Number of names that failed logins have locked out; only on the active node.";
    RateLimitViolations      Counter   "vault.quota.rate_limit.violation" "Requests that a rate limit has refused." ["cluster" "name"];
    RootTokens               Counter   "vault.token.create_root" "Root tokens created after the initialisation.";
    EntityCreation           Counter   "vault.identity.entity.creation" "Entities that a login has created." ["cluster" "namespace" "auth_method" "mount_point"];
    Policies                 Gauge     "vault.policy.configured.count" "Number of stored policies in the root namespace." ["cluster" "policy_type"];
    PerformanceStandby       Gauge     "vault.core.performance_standby" "Always 0: all standbys are of one kind." ["cluster"];
    PerformancePrimary       Gauge     "vault.core.replication.performance.primary" "Always 0: there is no performance replication." ["cluster"];
    PerformanceSecondary     Gauge     "vault.core.replication.performance.secondary" "Always 0: there is no performance replication." ["cluster"];
    Ready                    Gauge     "vault.core.ready" "1 while this node passes sys/health/ready.";
    Condition                Gauge     "vault.core.condition" "1 while this node has a condition that keeps it from leading." ["condition"];
    DependencyFailures       Counter   "vault.core.dependency_failures" "Periods of ten seconds in which a disk or another service has failed." ["part" "reason"];
}

impl Metric {
    pub fn spec(self) -> &'static MetricSpec {
        &SPECS[self as usize]
    }

    /// Returns the labels that are not added automatically.
    pub fn explicit_labels(self) -> &'static [&'static str] {
        let labels = self.spec().labels;
        let labels = labels.strip_prefix(&["cluster"]).unwrap_or(labels);
        labels.strip_prefix(&["namespace"]).unwrap_or(labels)
    }
}

/// Converts a dotted name to Prometheus' format.
pub(super) fn prometheus_name(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':', "_")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_well_formed() {
        let name_of = |figure: &Metric| prometheus_name(figure.spec().name);
        let names: BTreeSet<String> = ALL.iter().map(name_of).collect();
        assert_eq!(names.len(), ALL.len());
        for figure in ALL {
            let (spec, name) = (figure.spec(), name_of(figure));
            // Quotes would have to be escaped in OpenMetrics, but not in Prometheus' text.
            assert!(spec.help.ends_with('.') && !spec.help.contains(['"', '\\', '\n']), "{name}");
            // A series of one metric must not have the name of another metric.
            for suffix in ["_sum", "_count", "_bucket", "_total", "_created"] {
                assert!(!names.contains(&format!("{name}{suffix}")), "{name}{suffix}");
            }
        }
    }
}
