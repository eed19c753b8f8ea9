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
              description: "vault-1:8200 has been sealed for more than a minute."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/unseal.html#unseal-a-node-after-a-restart"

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
              description: "vault-2:8200 has not answered Prometheus for a minute. If it runs, read its sys/health/ready: a scrape with a token also fails without an audit device."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/errors.html#503-there-is-currently-no-active-node-no-leader"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/replace-a-node.html#replace-a-failed-node"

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
              description: "vault-1:8200 has stopped, and may have writes that the cluster has lost."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/replace-a-node.html#a-node-has-diverged"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#frequent-leader-elections"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#frequent-leader-elections"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow"
      - eval_time: 12m
        alertname: VaultDiskSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The disk of the Raft log is slow"
              description: "p99 of a sync on vault-1:8200 is 0.99 s. Every write waits for it."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow"
      - eval_time: 12m
        alertname: VaultAuditDeviceSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "An audit device is slow"
              description: "p99 of an audit entry on vault-1:8200 is 0.99 s. Every request waits for it."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/audit.html#blocked-or-failed-audit-devices"
      - eval_time: 12m
        alertname: VaultCommitSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Commits are slow"
              description: "p99 of a commit at vault-1:8200 is 0.99 s: look at the disks of all nodes and the network between them."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow"
      - eval_time: 12m
        alertname: VaultStorageSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "Reads of stored values are slow"
              description: "p99 of a stored value's read on vault-1:8200 is 0.99 s. The data does not fit into memory, or the disk is busy."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/audit.html#blocked-or-failed-audit-devices"
      - eval_time: 6m
        alertname: VaultSealUnreachable
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A node could not unseal itself"
              description: "A seal of vault-1:8200 has failed for 5 minutes: a restart would leave the node sealed."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/auto-unseal.html#kms-outage"
      - eval_time: 6m
        alertname: VaultMemberUnhealthy
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "A member of the cluster is not well"
              description: "vault-1:8200 sees members that are away, sealed or far behind: holdfast operator raft autopilot state"
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/replace-a-node.html#replace-a-failed-node"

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
              description: "The last one of the schedule offsite is not there. Its status says why."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#monitor-failed-backups"
      - { eval_time: 12m, alertname: VaultBackupFailed }

  - name: a failed reload, and a good one
    interval: 1m
    input_series:
      - { series: 'vault_core_reload_failed{instance="vault-1:8200", job="vault"}', values: "1x5 0x5" }
    alert_rule_test:
      - eval_time: 2m
        alertname: VaultReloadFailed
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, instance: "vault-1:8200" }
            exp_annotations:
              summary: "A reload has failed"
              description: "vault-1:8200 keeps its old configuration or certificates, and its next start may fail."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/service.html#a-reload-has-failed"
      - { eval_time: 8m, alertname: VaultReloadFailed }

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/auto-unseal.html#recovery-keys"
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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/recover.html#all-nodes-are-lost"
      - { eval_time: 25h, alertname: VaultClusterIdChanged }
      - eval_time: 2h
        alertname: VaultBackupForeign
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, snapshot_config_name: offsite }
            exp_annotations:
              summary: "A schedule finds snapshots that this cluster has not recorded"
              description: "The schedule offsite never deletes them."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#adopt-snapshots-of-another-cluster"
      - { eval_time: 125m, alertname: VaultBackupForeign }
      - eval_time: 2h
        alertname: VaultBackupLatestStale
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, snapshot_config_name: offsite }
            exp_annotations:
              summary: "latest.snap is not the newest snapshot"
              description: "The schedule offsite did not replace it. The warning in its status says why."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#monitor-failed-backups"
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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#archive-the-log"
      - { eval_time: 20m, alertname: VaultArchiveFailing }
      - eval_time: 32m
        alertname: VaultArchiveFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, snapshot_config_name: log }
            exp_annotations:
              summary: "The log archive cannot store or delete its files"
              description: "The status of the schedule log has the reason."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#archive-the-log"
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
              description: "No node of vault has handed a whole snapshot out for twelve hours."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#schedule-automated-snapshots"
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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#monitor-failed-backups"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/health-checks.html#disk-full"
      - eval_time: 6m
        alertname: VaultAuditDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, instance: "vault-1:8200", job: vault }
            exp_annotations:
              summary: "The disk of an audit log is nearly full"
              description: "vault-1:8200 has less than 1 GiB left for it. When no audit device takes entries, nothing is served."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/audit.html#rotate-the-audit-log-logrotate"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/audit.html#find-the-client-or-role-that-causes-load"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/audit.html#find-the-client-or-role-that-causes-load"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/audit.html#find-the-client-or-role-that-causes-load"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#collect-a-debug-bundle"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#tls-handshakes-fail"

  - name: a CA's last 30 days
    interval: 1m
    input_series:
      - { series: 'vault_secrets_pki_issuer_expiry_time{instance="a", job="vault", mount_point="pki/", issuer="root"}', values: "2592600x30" }
    alert_rule_test:
      - { eval_time: 5m, alertname: VaultCAEnds }
      - eval_time: 15m
        alertname: VaultCAEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: vault, mount_point: pki/, issuer: root }
            exp_annotations:
              summary: "A CA ends soon"
              description: "The issuer root of pki/ ends within 30 days, and its certificates with it."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/reports.html#what-expires-soon"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/find-out-what-is-wrong.html#view-the-server-logs-and-change-the-log-level"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#replication-status-and-lag"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#replication-status-and-lag"
      - { eval_time: 10m, alertname: VaultReplicationDisconnected }
      - eval_time: 35m
        alertname: VaultReplicationDisconnected
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary has no connection"
              description: "dr-1:8200 has not reached its primary for a minute. `last_error` in sys/replication/dr/status says why."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#replication-status-and-lag"
      - { eval_time: 10m, alertname: VaultReplicationDiverged }
      - eval_time: 35m
        alertname: VaultReplicationDiverged
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary differs from its primary"
              description: "dr-1:8200 has other data than its primary at the same position, and copies the difference."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#replication-status-and-lag"
      - { eval_time: 10m, alertname: VaultReplicationNotPromotable }
      - eval_time: 35m
        alertname: VaultReplicationNotPromotable
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "The DR secondary could not take over"
              description: "`not_promotable_reason` in sys/replication/dr/status of dr-1:8200 says why."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#replication-status-and-lag"
      - { eval_time: 10m, alertname: VaultReplicationCopyStalled }
      - eval_time: 35m
        alertname: VaultReplicationCopyStalled
        exp_alerts:
          - exp_labels: { severity: warning, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "A copy to the DR secondary makes no progress"
              description: "dr-1:8200 has compared no data for ten minutes."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#replication-status-and-lag"
      - { eval_time: 10m, alertname: VaultTwoPrimaries }
      - eval_time: 35m
        alertname: VaultTwoPrimaries
        exp_alerts:
          - exp_labels: { severity: critical, instance: "dr-1:8200", job: vault }
            exp_annotations:
              summary: "Two sites are DR primaries"
              description: "dr-1:8200 knows of two primaries. The writes to one of them will be lost."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/disaster-recovery.html#failback-when-the-old-primary-returns"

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
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/recover.html#two-clusters-have-the-same-data"
      - eval_time: 3m
        alertname: VaultOriginalRunning
        exp_alerts:
          - exp_labels: { severity: critical, instance: "vault-3:8200", job: vault }
            exp_annotations:
              summary: "This cluster is a restored copy, and its original still runs"
              description: "An unsealed node of the original contacts vault-3:8200. Stop one of the two clusters."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/recover.html#two-clusters-have-the-same-data"
      - { eval_time: 4m, alertname: VaultCopyRunning }
      - { eval_time: 4m, alertname: VaultOriginalRunning }

  - name: a secondary takes no snapshots
    interval: 5m
    input_series:
      - { series: 'process_start_time_seconds{instance="dr-1:8200", job="vault"}', values: "0x180" }
      - { series: 'vault_core_replication_dr_secondary{instance="dr-1:8200", job="vault"}', values: "1x180" }
    alert_rule_test:
      - { eval_time: 14h, alertname: VaultBackupMissing }

  - name: one of two nodes fails all its requests
    interval: 30s
    input_series:
      - { series: 'vault_http_answers{instance="a", job="vault", result="success"}', values: "0+3000x40" }
      - { series: 'vault_http_answers{instance="b", job="vault", result="success"}', values: "0+30x20 600x20" }
      - { series: 'vault_http_answers{instance="b", job="vault", result="5xx"}', values: "0x20 30+30x19" }
    alert_rule_test:
      - { eval_time: 10m, alertname: VaultRequestsFailing }
      - eval_time: 15m
        alertname: VaultRequestsFailing
        exp_alerts:
          - exp_labels: { severity: critical, instance: b, job: vault }
            exp_annotations:
              summary: "Requests fail"
              description: "100% of the requests to b get a status 5xx, or no answer in time."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#requests-fail-with-5xx-or-time-out"

  - name: the share of 403 is a tenth for an hour, and then a half
    interval: 30s
    input_series:
      - { series: 'vault_http_answers{instance="a", job="vault", result="success"}', values: "0+90x160" }
      - { series: 'vault_http_answers{instance="a", job="vault", result="403"}', values: "0+10x120 1290+90x39" }
    alert_rule_test:
      - { eval_time: 59m, alertname: VaultRequestsDenied }
      - eval_time: 65m
        alertname: VaultRequestsDenied
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, result: "403" }
            exp_annotations:
              summary: "Far more requests than usual are denied"
              description: "50% of the requests to vault get status 403."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#requests-are-denied-with-403"

  - name: the share of 429 is a tenth for an hour, and then a half
    interval: 30s
    input_series:
      - { series: 'vault_http_answers{instance="a", job="vault", result="success"}', values: "0+90x160" }
      - { series: 'vault_http_answers{instance="a", job="vault", result="429"}', values: "0+10x120 1290+90x39" }
    alert_rule_test:
      - { eval_time: 59m, alertname: VaultRequestsThrottled }
      - eval_time: 65m
        alertname: VaultRequestsThrottled
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, result: "429" }
            exp_annotations:
              summary: "Far more requests than usual exceed a quota"
              description: "50% of the requests to vault get status 429."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#requests-are-throttled-with-429"

  - name: the share of 404 is a tenth for an hour, and then a half
    interval: 30s
    input_series:
      - { series: 'vault_http_answers{instance="a", job="vault", result="success"}', values: "0+90x160" }
      - { series: 'vault_http_answers{instance="a", job="vault", result="404"}', values: "0+10x120 1290+90x39" }
    alert_rule_test:
      - { eval_time: 59m, alertname: VaultRequestsRejected }
      - eval_time: 65m
        alertname: VaultRequestsRejected
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, result: "404" }
            exp_annotations:
              summary: "Far more requests than usual are invalid, or find nothing"
              description: "50% of the requests to vault have the result 404."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#requests-get-400-or-404"

  - name: a scanner breaks off handshakes all day, and then a certificate expires
    interval: 30s
    input_series:
      - { series: 'vault_http_handshake_failures{instance="a", job="vault", reason="other"}', values: "0+10x160" }
      - { series: 'vault_http_handshake_failures{instance="a", job="vault", reason="server_certificate"}', values: "0x120 10+10x39" }
    alert_rule_test:
      - { eval_time: 59m, alertname: VaultHandshakesFailing }
      - eval_time: 64m
        alertname: VaultHandshakesFailing
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: vault, reason: server_certificate }
            exp_annotations:
              summary: "Clients get no TLS connection"
              description: "40 handshakes with a have failed in two minutes (server_certificate)."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#tls-handshakes-fail"

  - name: steady requests end
    interval: 30s
    input_series:
      - { series: 'vault_http_answers{instance="a", job="vault", result="success"}', values: "0+30x40 1200x100 1230+30x10" }
    alert_rule_test:
      - { eval_time: 20m, alertname: VaultRequestsStopped }
      - eval_time: 23m
        alertname: VaultRequestsStopped
        exp_alerts:
          - exp_labels: { severity: critical, job: vault }
            exp_annotations:
              summary: "No requests arrive any more"
              description: "The nodes of vault answer Prometheus, but get no reads or writes. Check the load balancer, DNS and firewalls."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#no-requests-arrive"
      - eval_time: 65m
        alertname: VaultRequestsStopped
        exp_alerts:
          - exp_labels: { severity: critical, job: vault }
            exp_annotations:
              summary: "No requests arrive any more"
              description: "The nodes of vault answer Prometheus, but get no reads or writes. Check the load balancer, DNS and firewalls."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/clients-get-errors.html#no-requests-arrive"
      - { eval_time: 74m, alertname: VaultRequestsStopped }

  - name: an unsealed node is not ready, and a DR secondary never is
    interval: 1m
    input_series:
      - { series: 'vault_core_ready{instance="a", job="vault"}', values: "0x4" }
      - { series: 'vault_core_unsealed{instance="a", job="vault"}', values: "1x4" }
      - { series: 'vault_core_ready{instance="b", job="vault"}', values: "0x4" }
      - { series: 'vault_core_unsealed{instance="b", job="vault"}', values: "1x4" }
      - { series: 'vault_core_replication_dr_secondary{instance="b", job="vault"}', values: "1x4" }
    alert_rule_test:
      - eval_time: 2m
        alertname: VaultNodeNotReady
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: vault }
            exp_annotations:
              summary: "An unsealed node cannot serve requests"
              description: "The health probes of a fail. `reason` in its sys/health says why."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/health-checks.html#how-a-node-checks-its-health"

  - name: a damaged backup is reported for an hour, also after its repair
    interval: 1m
    input_series:
      - { series: 'vault_autosnapshots_verify_failing{instance="a", job="vault", snapshot_config_name="hourly"}', values: "0x90" }
      - { series: 'vault_autosnapshots_verify_last_failure_time{instance="a", job="vault", snapshot_config_name="hourly"}', values: "_x10 600x80" }
    alert_rule_test:
      - { eval_time: 9m, alertname: VaultBackupDamaged }
      - eval_time: 60m
        alertname: VaultBackupDamaged
        exp_alerts:
          - exp_labels: { severity: critical, job: vault, snapshot_config_name: hourly }
            exp_annotations:
              summary: "A self-check could not restore the newest backup"
              description: "`last_verify_failure` in the status of the schedule hourly names the file."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#the-self-check-of-backups"
      - { eval_time: 71m, alertname: VaultBackupDamaged }

  - name: the deletion of expired tokens falls behind
    interval: 1m
    input_series:
      - { series: 'vault_expire_overdue{instance="a", job="vault", queue="tokens"}', values: "0+60x20" }
    alert_rule_test:
      - { eval_time: 9m, alertname: VaultCleanupBehind }
      - eval_time: 12m
        alertname: VaultCleanupBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, queue: tokens }
            exp_annotations:
              summary: "Expired or revoked objects wait for their deletion"
              description: "The oldest item in the queue of tokens has waited for over five minutes."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/tenants.html#cleaning-up"

  - name: a self-check has no result for six hours
    interval: 1m
    input_series:
      - { series: 'vault_autosnapshots_verify_blocked{instance="a", job="vault", snapshot_config_name="hourly"}', values: "1x370" }
    alert_rule_test:
      - { eval_time: 5h, alertname: VaultBackupNotVerified }
      - eval_time: 6h5m
        alertname: VaultBackupNotVerified
        exp_alerts:
          - exp_labels: { severity: warning, job: vault, snapshot_config_name: hourly }
            exp_annotations:
              summary: "The self-check of a backup cannot run"
              description: "`verify_error` in the status of the schedule hourly says why."
              runbook_url: "file:///usr/share/doc/holdfast/book/docs/operations/back-up-and-restore.html#the-self-check-of-backups"
