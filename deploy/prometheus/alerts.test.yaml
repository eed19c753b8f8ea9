# Each alert fires when its fault is there and, where time or a threshold decides, not before.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a sealed node, for more than a minute
    interval: 1m
    input_series:
      - { series: 'vault_core_unsealed{instance="vault-1:8200", job="vault"}', values: "1 0 0 0" }
    alert_rule_test:
      - { eval_time: 1m, alertname: VaultSealed }
      - eval_time: 2m
        alertname: VaultSealed
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A node is sealed"
              description: "vault-1:8200 has been sealed for more than a minute. See docs/operations/unseal.md."

  - name: a node that is gone
    interval: 1m
    input_series:
      - { series: 'up{instance="vault-2:8200", job="vault"}', values: "1 0 0 0" }
    alert_rule_test:
      - eval_time: 2m
        alertname: VaultDown
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-2:8200", job: vault }
            exp_annotations:
              summary: "A node does not answer"
              description: "vault-2:8200 has not answered Prometheus for a minute."

  - name: a change of the active node is no alert, a cluster without one is
    interval: 1m
    input_series:
      - { series: 'vault_core_active{instance="vault-1:8200", job="vault"}', values: "1 0 0 0 0 0" }
      - { series: 'vault_core_active{instance="vault-2:8200", job="vault"}', values: "0 1 1 0 0 0" }
    alert_rule_test:
      - { eval_time: 2m, alertname: VaultNoActiveNode }
      - eval_time: 4m
        alertname: VaultNoActiveNode
        exp_alerts:
          - exp_labels: { severity: critical, job: vault }
            exp_annotations:
              summary: "No node is active"
              description: "No node of vault has served requests for a minute: there is no quorum, or all nodes are sealed."

  - name: a failed disk, at once
    interval: 1m
    input_series:
      - { series: 'vault_raft_faulted{instance="vault-1:8200", job="vault"}', values: "0 1" }
    alert_rule_test:
      - { eval_time: 0m, alertname: VaultStorageFailed }
      - eval_time: 1m
        alertname: VaultStorageFailed
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A node's storage has failed"
              description: "vault-1:8200 takes no part any more. `reason` in its sys/health says why."

  - name: a diverged node, at once
    interval: 1m
    input_series:
      - { series: 'vault_raft_diverged{instance="vault-1:8200", job="vault"}', values: "0 1" }
    alert_rule_test:
      - { eval_time: 0m, alertname: VaultReplicaDiverged }
      - eval_time: 1m
        alertname: VaultReplicaDiverged
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A node's data differs from the leader's"
              description: "vault-1:8200 has stopped, and may have writes that the cluster has lost. See docs/operations/replace-a-node.md."

  - name: a leader that its quorum does not answer
    interval: 1m
    input_series:
      - { series: 'vault_raft_leader_lastContact_seconds{instance="vault-1:8200", job="vault"}', values: "0.1 0.7 0.7 0.7" }
    alert_rule_test:
      - { eval_time: 2m, alertname: VaultRaftLeaderLost }
      - eval_time: 3m
        alertname: VaultRaftLeaderLost
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A node lacks contact with its quorum or its leader"
              description: "vault-1:8200 last heard from its quorum, or from a leader, 0.7 s ago."

  - name: an active node that changes every two minutes
    interval: 1m
    input_series:
      - { series: 'vault_raft_state_leader{instance="vault-1:8200", job="vault"}', values: "0 0 1 1 2 2 3 3 4 4 5 5 6 6 7 7" }
    alert_rule_test:
      - { eval_time: 4m, alertname: VaultLeaderFlapping }
      - eval_time: 15m
        alertname: VaultLeaderFlapping
        exp_alerts:
          - exp_labels: { severity: warning, job: vault }
            exp_annotations:
              summary: "The active node changes often"
              description: "7 changes in 15 minutes. Slow disks and lost packets are the usual causes."

  # Half of all durations are up to 0.1 s, the others between 0.5 and 1 s: a p99 of 0.99 s.
  - name: slow requests, syncs, commits, reads and audit entries
    interval: 1m
    input_series:
      - { series: 'vault_core_handle_request_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.1"}', values: "0+50x20" }
      - { series: 'vault_core_handle_request_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.5"}', values: "0+50x20" }
      - { series: 'vault_core_handle_request_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="1"}', values: "0+100x20" }
      - { series: 'vault_core_handle_request_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="+Inf"}', values: "0+100x20" }
      - { series: 'vault_raft_log_fsync_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.1"}', values: "0+50x20" }
      - { series: 'vault_raft_log_fsync_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.5"}', values: "0+50x20" }
      - { series: 'vault_raft_log_fsync_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="1"}', values: "0+100x20" }
      - { series: 'vault_raft_log_fsync_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="+Inf"}', values: "0+100x20" }
      - { series: 'vault_audit_log_response_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.1"}', values: "0+50x20" }
      - { series: 'vault_audit_log_response_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.5"}', values: "0+50x20" }
      - { series: 'vault_audit_log_response_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="1"}', values: "0+100x20" }
      - { series: 'vault_audit_log_response_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="+Inf"}', values: "0+100x20" }
      - { series: 'vault_raft_commit_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.1"}', values: "0+50x20" }
      - { series: 'vault_raft_commit_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.5"}', values: "0+50x20" }
      - { series: 'vault_raft_commit_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="1"}', values: "0+100x20" }
      - { series: 'vault_raft_commit_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="+Inf"}', values: "0+100x20" }
      - { series: 'vault_barrier_get_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.1"}', values: "0+50x20" }
      - { series: 'vault_barrier_get_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="0.5"}', values: "0+50x20" }
      - { series: 'vault_barrier_get_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="1"}', values: "0+100x20" }
      - { series: 'vault_barrier_get_duration_seconds_bucket{instance="vault-1:8200", job="vault", le="+Inf"}', values: "0+100x20" }
    alert_rule_test:
      - { eval_time: 4m, alertname: VaultHighLatency }
      - eval_time: 12m
        alertname: VaultHighLatency
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Requests are slow"
              description: "p99 of a request on vault-1:8200 is 0.99 s."
      - eval_time: 12m
        alertname: VaultDiskSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The disk of the Raft log is slow"
              description: "p99 of a sync on vault-1:8200 is 0.99 s. Every write waits for it."
      - eval_time: 12m
        alertname: VaultAuditDeviceSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "An audit device is slow"
              description: "p99 of an audit entry on vault-1:8200 is 0.99 s. Every request waits for it."
      - eval_time: 12m
        alertname: VaultCommitSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Commits are slow"
              description: "p99 of a commit at vault-1:8200 is 0.99 s: look at the disks of all nodes and the network between them."
      - eval_time: 12m
        alertname: VaultStorageSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Reads of stored values are slow"
              description: "p99 of a stored value's read on vault-1:8200 is 0.99 s. The data does not fit into memory, or the disk is busy."

  - name: what fails behind a cluster that still serves
    interval: 1m
    input_series:
      - { series: 'vault_audit_devices_degraded{instance="vault-1:8200", job="vault"}', values: "0 1x10" }
      - { series: 'vault_core_seals_healthy{instance="vault-1:8200", job="vault"}', values: "1 0x10" }
      - { series: 'vault_autopilot_healthy{instance="vault-1:8200", job="vault"}', values: "1 0x10" }
    alert_rule_test:
      - { eval_time: 1m, alertname: VaultAuditDeviceFailing }
      - { eval_time: 5m, alertname: VaultSealUnreachable }
      - { eval_time: 5m, alertname: VaultMemberUnhealthy }
      - eval_time: 2m
        alertname: VaultAuditDeviceFailing
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "An audit device does not take entries"
              description: "1 audit devices of vault-1:8200 fail. When the last one does, nothing is served."
      - eval_time: 6m
        alertname: VaultSealUnreachable
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A node could not unseal itself"
              description: "A seal of vault-1:8200 has failed for 5 minutes: a restart would leave the node sealed."
      - eval_time: 6m
        alertname: VaultMemberUnhealthy
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A member of the cluster is not well"
              description: "vault-1:8200 sees members that are away, sealed or far behind: holdfast operator raft autopilot state"

  - name: a snapshot that failed, at once, and not for ever when another node is active
    interval: 1m
    input_series:
      - { series: 'vault_autosnapshots_failing{instance="vault-1:8200", job="vault", snapshot_config_name="offsite"}', values: "0 1 1 _x10" }
      - { series: 'vault_autosnapshots_failing{instance="vault-2:8200", job="vault", snapshot_config_name="offsite"}', values: "_ _ _ 1 0x10" }
    alert_rule_test:
      - { eval_time: 0m, alertname: VaultBackupFailed }
      - eval_time: 1m
        alertname: VaultBackupFailed
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, snapshot_config_name: offsite }
            exp_annotations:
              summary: "An automated snapshot failed"
              description: "The last one of the schedule offsite is not there. Its status says why: see docs/operations/back-up-and-restore.md."
      - { eval_time: 12m, alertname: VaultBackupFailed }

  - name: a cluster that gets its recovery keys after two hours
    interval: 1m
    input_series:
      - { series: 'vault_core_recovery_keys_missing{instance="vault-1:8200", job="vault"}', values: "1x120 0x10" }
    alert_rule_test:
      - { eval_time: 30m, alertname: VaultRecoveryKeysMissing }
      - eval_time: 90m
        alertname: VaultRecoveryKeysMissing
        exp_alerts:
          - exp_labels: { severity: warning, job: vault }
            exp_annotations:
              summary: "The cluster has no recovery keys"
              description: "The holder of the seal of vault can get a root token, and a restart lifts an emergency seal."
      - { eval_time: 125m, alertname: VaultRecoveryKeysMissing }

  - name: a new cluster after an outage, which finds the snapshots of the old one
    interval: 5m
    input_series:
      - { series: 'vault_core_cluster_info{instance="vault-1:8200", job="vault", cluster_id="old"}', values: "1x5" }
      - { series: 'vault_core_cluster_info{instance="vault-2:8200", job="vault", cluster_id="old"}', values: "1x5" }
      - { series: 'vault_core_cluster_info{instance="vault-4:8200", job="vault", cluster_id="new"}', values: "_x24 1x300" }
      - { series: 'vault_autosnapshots_foreign{instance="vault-4:8200", job="vault", snapshot_config_name="offsite"}', values: "_x24 3 0" }
      - { series: 'vault_autosnapshots_latest_stale{instance="vault-4:8200", job="vault", snapshot_config_name="offsite"}', values: "_x24 1 0" }
    alert_rule_test:
      - { eval_time: 20m, alertname: VaultClusterIdChanged }
      - eval_time: 2h
        alertname: VaultClusterIdChanged
        exp_alerts:
          - exp_labels: { severity: critical, job: vault }
            exp_annotations:
              summary: "Another cluster answers"
              description: "The nodes of vault have reported several cluster ids within a day. If nobody restored a snapshot, the new cluster is empty."
      - { eval_time: 25h, alertname: VaultClusterIdChanged }
      - eval_time: 2h
        alertname: VaultBackupForeign
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, snapshot_config_name: offsite }
            exp_annotations:
              summary: "A schedule finds snapshots that this cluster has not recorded"
              description: "The schedule offsite never deletes them. See docs/operations/back-up-and-restore.md."
      - { eval_time: 125m, alertname: VaultBackupForeign }
      - eval_time: 2h
        alertname: VaultBackupLatestStale
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, snapshot_config_name: offsite }
            exp_annotations:
              summary: "latest.snap is not the newest snapshot"
              description: "The schedule offsite did not replace it. The warning in its status says why."
      - { eval_time: 125m, alertname: VaultBackupLatestStale }

  - name: a log archive with a long interval, whose bucket then fails
    interval: 1m
    input_series:
      - { series: 'vault_autosnapshots_archive_lag{instance="vault-1:8200", job="vault", snapshot_config_name="log"}', values: "0+60x4 0+60x4 0+60x25 0" }
      - { series: 'vault_autosnapshots_archive_failing{instance="vault-1:8200", job="vault", snapshot_config_name="log"}', values: "0x14 1x20 0" }
    alert_rule_test:
      - { eval_time: 14m, alertname: VaultArchiveLagging }
      - eval_time: 20m
        alertname: VaultArchiveLagging
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, snapshot_config_name: log }
            exp_annotations:
              summary: "The log archive lacks recent writes"
              description: "A loss of the cluster would lose 600 s of writes. See the status of the schedule log."
      - { eval_time: 20m, alertname: VaultArchiveFailing }
      - eval_time: 32m
        alertname: VaultArchiveFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, snapshot_config_name: log }
            exp_annotations:
              summary: "The log archive cannot store or delete its files"
              description: "The status of the schedule log has the reason."
      - { eval_time: 37m, alertname: VaultArchiveLagging }

  - name: no snapshot since the start, and one at last
    interval: 5m
    input_series:
      - { series: 'process_start_time_seconds{instance="vault-1:8200", job="vault"}', values: "0x200" }
      - { series: 'process_start_time_seconds{instance="other:9100", job="node"}', values: "0x200" }
      - { series: 'vault_raft_snapshot_last_time{instance="vault-1:8200", job="vault"}', values: "_x160 48000x40" }
    alert_rule_test:
      - { eval_time: 11h, alertname: VaultBackupMissing }
      - eval_time: 13h
        alertname: VaultBackupMissing
        exp_alerts:
          - exp_labels: { severity: warning, job: vault }
            exp_annotations:
              summary: "Nobody takes snapshots"
              description: "No node of vault has handed a whole snapshot out for twelve hours. See docs/operations/back-up-and-restore.md."
      - { eval_time: 14h, alertname: VaultBackupMissing }

  - name: a schedule that takes one a day
    interval: 5m
    input_series:
      - { series: 'process_start_time_seconds{instance="vault-1:8200", job="vault"}', values: "0x200" }
      - { series: 'vault_autosnapshots_interval{instance="vault-1:8200", job="vault", snapshot_config_name="offsite"}', values: "86400x200" }
    alert_rule_test:
      - { eval_time: 13h, alertname: VaultBackupMissing }

  - name: a snapshot that is older than two intervals
    interval: 1m
    input_series:
      - { series: 'vault_autosnapshots_last_success_time{instance="vault-1:8200", job="vault", snapshot_config_name="offsite"}', values: "60x30" }
      - { series: 'vault_autosnapshots_interval{instance="vault-1:8200", job="vault", snapshot_config_name="offsite"}', values: "300x30" }
    alert_rule_test:
      - { eval_time: 21m, alertname: VaultBackupLate }
      - eval_time: 22m
        alertname: VaultBackupLate
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, snapshot_config_name: offsite }
            exp_annotations:
              summary: "There is no recent snapshot"
              description: "The last good one of the schedule offsite is 1260 s old."

  - name: disks that fill up, for more than five minutes
    interval: 1m
    input_series:
      - { series: 'vault_raft_free_bytes{instance="vault-1:8200", job="vault"}', values: "2000000000 1000000000x10" }
      - { series: 'vault_audit_free_bytes{instance="vault-1:8200", job="vault"}', values: "2000000000 1000000000x10" }
    alert_rule_test:
      - { eval_time: 5m, alertname: VaultDataDiskFilling }
      - { eval_time: 5m, alertname: VaultAuditDiskFilling }
      - eval_time: 6m
        alertname: VaultDataDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The disk of the data directory is nearly full"
              description: "vault-1:8200 has less than 1 GiB left. Writes are refused below 64 MiB."
      - eval_time: 6m
        alertname: VaultAuditDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The disk of an audit log is nearly full"
              description: "vault-1:8200 has less than 1 GiB left for it. When no audit device takes entries, nothing is served."

  - name: many leases, for more than ten minutes
    interval: 1m
    input_series:
      - { series: 'vault_expire_num_leases{instance="vault-1:8200", job="vault"}', values: "49000 51000x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: VaultLeaseAccumulation }
      - eval_time: 11m
        alertname: VaultLeaseAccumulation
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Leases accumulate"
              description: "vault-1:8200 has 51000 active leases."

  - name: many tokens, for more than ten minutes
    interval: 1m
    input_series:
      - { series: 'vault_token_count{instance="vault-1:8200", job="vault"}', values: "49000 51000x20" }
    alert_rule_test:
      - { eval_time: 10m, alertname: VaultTokenAccumulation }
      - eval_time: 11m
        alertname: VaultTokenAccumulation
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Tokens accumulate"
              description: "vault-1:8200 has 51000 tokens."

  - name: 2000 writes a second that do not end
    interval: 1m
    input_series:
      - { series: 'vault_raft_apply{instance="vault-1:8200", job="vault"}', values: "0+120000x30" }
    alert_rule_test:
      - { eval_time: 10m, alertname: VaultWritePressure }
      - eval_time: 25m
        alertname: VaultWritePressure
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Abnormally many writes"
              description: "vault-1:8200 has applied more than 1000 changes a second for a quarter of an hour."

  - name: memory that leaks, and memory that was needed once
    interval: 1m
    input_series:
      - { series: 'vault_runtime_alloc_bytes{instance="vault-1:8200", job="vault"}', values: "1000000000+10000000x150" }
      - { series: 'vault_runtime_alloc_bytes{instance="vault-2:8200", job="vault"}', values: "1000000000x60 3000000000x90" }
    alert_rule_test:
      - { eval_time: 55m, alertname: VaultMemoryGrows }
      - eval_time: 140m
        alertname: VaultMemoryGrows
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The server takes more and more memory"
              description: "vault-1:8200 has grown for an hour, and will take twice as much in six hours if it goes on."

  # The clock of these tests begins in 1970: this certificate ends ten minutes after its first week.
  - name: a certificate's last week
    interval: 1m
    input_series:
      - { series: 'vault_http_certificate_end{instance="vault-1:8200", job="vault", listener="0.0.0.0:8200"}', values: "605400x30" }
    alert_rule_test:
      - { eval_time: 5m, alertname: VaultCertificateEnds }
      - eval_time: 15m
        alertname: VaultCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault, listener: "0.0.0.0:8200" }
            exp_annotations:
              summary: "A certificate ends soon"
              description: "That of 0.0.0.0:8200 on vault-1:8200 ends within a week. Then no client connects."

  - name: lost lines of the log
    interval: 1m
    input_series:
      - { series: 'vault_log_lines_dropped{instance="vault-1:8200", job="vault"}', values: "0 0 0 8 8 8" }
    alert_rule_test:
      - { eval_time: 2m, alertname: VaultLogLinesLost }
      - eval_time: 5m
        alertname: VaultLogLinesLost
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The server's log has gaps"
              description: "vault-1:8200 could not write 8 lines in time."

  - name: a secondary that loses its disks after ten minutes
    interval: 1m
    input_series:
      - { series: 'vault_replication_secondary_connected{instance="vault-1:8200", job="vault", secondary="dr"}', values: "1x10 0x30" }
    alert_rule_test:
      - { eval_time: 10m, alertname: VaultReplicationSecondaryLost }
      - eval_time: 15m
        alertname: VaultReplicationSecondaryLost
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault, secondary: dr }
            exp_annotations:
              summary: "A DR secondary no longer copies its primary"
              description: "dr has not asked vault-1:8200 for writes for two minutes."

  - name: a secondary that fails in every way after ten minutes
    interval: 1m
    input_series:
      - { series: 'vault_replication_lag_seconds{instance="dr-1:8200", job="vault"}', values: "0x10 90x30" }
      - { series: 'vault_replication_connected{instance="dr-1:8200", job="vault"}', values: "1x10 0x30" }
      - { series: 'vault_replication_diverged{instance="dr-1:8200", job="vault"}', values: "0x10 1x30" }
      - { series: 'vault_replication_promotable{instance="dr-1:8200", job="vault"}', values: "1x10 0x30" }
      - { series: 'vault_replication_copying{instance="dr-1:8200", job="vault"}', values: "1x41" }
      - { series: 'vault_replication_compared_bytes{instance="dr-1:8200", job="vault"}', values: "0+1000x10 10000x30" }
      - { series: 'vault_replication_two_primaries{instance="dr-1:8200", job="vault"}', values: "0x10 1x30" }
    alert_rule_test:
      - { eval_time: 10m, alertname: VaultReplicationLag }
      - eval_time: 35m
        alertname: VaultReplicationLag
        exp_alerts:
          - exp_labels: { severity: warning, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary is behind"
              description: "dr-1:8200 lacks the writes of the last 90 s, which a failover would lose."
      - { eval_time: 10m, alertname: VaultReplicationDisconnected }
      - eval_time: 35m
        alertname: VaultReplicationDisconnected
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary has no connection"
              description: "dr-1:8200 has not reached its primary for a minute. `last_error` in sys/replication/dr/status says why."
      - { eval_time: 10m, alertname: VaultReplicationDiverged }
      - eval_time: 35m
        alertname: VaultReplicationDiverged
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary differs from its primary"
              description: "dr-1:8200 has other data than its primary at the same position, and copies the difference."
      - { eval_time: 10m, alertname: VaultReplicationNotPromotable }
      - eval_time: 35m
        alertname: VaultReplicationNotPromotable
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary could not take over"
              description: "`not_promotable_reason` in sys/replication/dr/status of dr-1:8200 says why."
      - { eval_time: 10m, alertname: VaultReplicationCopyStalled }
      - eval_time: 35m
        alertname: VaultReplicationCopyStalled
        exp_alerts:
          - exp_labels: { severity: warning, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "A copy to the DR secondary makes no progress"
              description: "dr-1:8200 has compared no data for ten minutes."
      - { eval_time: 10m, alertname: VaultTwoPrimaries }
      - eval_time: 35m
        alertname: VaultTwoPrimaries
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "Two sites are DR primaries"
              description: "dr-1:8200 knows of two primaries. The writes to one of them will be lost."

  - name: a copy runs beside its original
    interval: 1m
    input_series:
      - { series: 'vault_core_copy_running{instance="vault-1:8200", job="vault"}', values: "0 1 1 1 0" }
      - { series: 'vault_core_original_running{instance="vault-3:8200", job="vault"}', values: "0 1 1 1 0" }
    alert_rule_test:
      - eval_time: 3m
        alertname: VaultCopyRunning
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A restored copy of this cluster runs"
              description: "vault-1:8200 found the copy at a retry_join target. Its log has the address."
      - eval_time: 3m
        alertname: VaultOriginalRunning
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-3:8200", job: vault }
            exp_annotations:
              summary: "This cluster is a restored copy, and its original still runs"
              description: "An unsealed node of the original contacts vault-3:8200. Stop one of the two clusters."
      - { eval_time: 4m, alertname: VaultCopyRunning }
      - { eval_time: 4m, alertname: VaultOriginalRunning }

  - name: a secondary takes no snapshots
    interval: 5m
    input_series:
      - { series: 'process_start_time_seconds{instance="dr-1:8200", job="vault"}', values: "0x180" }
      - { series: 'vault_core_replication_dr_secondary{instance="dr-1:8200", job="vault"}', values: "1x180" }
    alert_rule_test:
      - { eval_time: 14h, alertname: VaultBackupMissing }
