# Alerts on a Holdfast cluster. `ci/rules` checks them against alerts.test.yaml.
# Each runbook_url is a page of the manual that the package installs. For a copy on a web server, give Prometheus the external
# label holdfast_manual with its URL.
groups:
  # What clients get. These alerts fire whatever the cause is.
  - name: vault-clients
    rules:
      - record: job_result:vault_http_answers:ratio_rate2m
        expr: sum by (job, result) (rate(vault_http_answers[2m])) / on (job) group_left () (sum by (job) (rate(vault_http_answers[2m])) > 0)

      # The share of a result has jumped: at least five answers, three times the usual share or 25 points more, and 3 points beyond that.
      - record: job_result:vault_http_answers:jump
        expr: >-
          job_result:vault_http_answers:ratio_rate2m > 0.03
          and sum by (job, result) (increase(vault_http_answers[2m])) >= 5
          unless (
            job_result:vault_http_answers:ratio_rate2m < 0.03 + 3 * avg_over_time(job_result:vault_http_answers:ratio_rate2m[1d] offset 5m)
            and job_result:vault_http_answers:ratio_rate2m < 0.28 + avg_over_time(job_result:vault_http_answers:ratio_rate2m[1d] offset 5m)
          )

      # For each node, because the others may hide one that serves nothing.
      - alert: VaultRequestsFailing
        expr: >-
          sum by (job, instance) (rate(vault_http_answers{result=~"5xx|abandoned"}[2m])) / sum by (job, instance) (rate(vault_http_answers[2m])) > 0.05
          and sum by (job, instance) (increase(vault_http_answers{result=~"5xx|abandoned"}[2m])) >= 5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Requests fail"
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} get a status 5xx, or no answer in time."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#requests-fail-with-5xx-or-time-out'

      - alert: VaultRequestsDenied
        expr: job_result:vault_http_answers:jump{result="403"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Far more requests than usual are denied"
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} get status 403."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#requests-are-denied-with-403'

      - alert: VaultRequestsThrottled
        expr: job_result:vault_http_answers:jump{result="429"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Far more requests than usual exceed a quota"
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} get status 429."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#requests-are-throttled-with-429'

      - alert: VaultRequestsRejected
        expr: job_result:vault_http_answers:jump{result=~"400|404|other_4xx"}
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Far more requests than usual are invalid, or find nothing"
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} have the result {{ $labels.result }}."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#requests-get-400-or-404'

      # Scanners and some health checks break off their handshakes all day.
      - alert: VaultHandshakesFailing
        expr: >-
          increase(vault_http_handshake_failures[2m]) >= 5
          unless rate(vault_http_handshake_failures[2m]) < 3 * avg_over_time(rate(vault_http_handshake_failures[2m])[1d:2m] offset 5m)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Clients get no TLS connection"
          description: "{{ $value | humanize }} handshakes with {{ $labels.instance }} have failed in two minutes ({{ $labels.reason }})."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#tls-handshakes-fail'

      # Only for clients that have sent requests in each of the ten minutes before.
      - alert: VaultRequestsStopped
        expr: >-
          sum by (job) (rate(vault_http_answers[1m])) == 0
          and on (job) (min_over_time(sum by (job) (rate(vault_http_answers[1m]))[10m:30s] offset 5m) > 0
          or ALERTS{alertname="VaultRequestsStopped", alertstate="firing"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No requests arrive any more"
          description: "The nodes of {{ $labels.job }} answer Prometheus, but get no reads or writes. Check the load balancer, DNS and firewalls."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#no-requests-arrive'

  - name: vault
    rules:
      - alert: VaultDown
        expr: up{job="vault"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A node does not answer"
          description: "{{ $labels.instance }} has not answered Prometheus for a minute. If it runs, read its sys/health/ready: a scrape with a token also fails without an audit device."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow'

      - alert: VaultSealed
        expr: vault_core_unsealed == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A node is sealed"
          description: "{{ $labels.instance }} has been sealed for more than a minute."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/unseal.html#unseal-a-node-after-a-restart'

      - alert: VaultNoActiveNode
        expr: max by (job) (vault_core_active) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node is active"
          description: "No node of {{ $labels.job }} has served requests for a minute: there is no quorum, or all nodes are sealed."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/errors.html#503-there-is-currently-no-active-node-no-leader'

      - alert: VaultNodeNotReady
        expr: vault_core_ready == 0 and on (job, instance) vault_core_unsealed == 1 unless on (job, instance) vault_core_replication_dr_secondary == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "An unsealed node cannot serve requests"
          description: "The health probes of {{ $labels.instance }} fail. `reason` in its sys/health says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/health-checks.html#how-a-node-checks-its-health'

      - alert: VaultStorageFailed
        expr: vault_raft_faulted == 1
        labels:
          severity: critical
        annotations:
          summary: "A node's storage has failed"
          description: "{{ $labels.instance }} takes no part any more. `reason` in its sys/health says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/replace-a-node.html#replace-a-failed-node'

      - alert: VaultReplicaDiverged
        expr: vault_raft_diverged == 1
        labels:
          severity: critical
        annotations:
          summary: "A node's data differs from the leader's"
          description: "{{ $labels.instance }} has stopped, and may have writes that the cluster has lost."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/replace-a-node.html#a-node-has-diverged'

      - alert: VaultCopyRunning
        expr: vault_core_copy_running == 1
        labels:
          severity: critical
        annotations:
          summary: "A restored copy of this cluster runs"
          description: "{{ $labels.instance }} found the copy at a retry_join target. Its log has the address."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/recover.html#two-clusters-have-the-same-data'

      - alert: VaultOriginalRunning
        expr: vault_core_original_running == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "This cluster is a restored copy, and its original still runs"
          description: "An unsealed node of the original contacts {{ $labels.instance }}. Stop one of the two clusters."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/recover.html#two-clusters-have-the-same-data'

      - alert: VaultRaftLeaderLost
        expr: vault_raft_leader_lastContact_seconds > 0.5
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A node lacks contact with its quorum or its leader"
          description: "{{ $labels.instance }} last heard from its quorum, or from a leader, {{ $value }} s ago."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#frequent-leader-elections'

      - alert: VaultLeaderFlapping
        expr: sum by (job) (increase(vault_raft_state_leader[15m])) > 3
        labels:
          severity: warning
        annotations:
          summary: "The active node changes often"
          description: "{{ $value }} changes in 15 minutes. Slow disks and lost packets are the usual causes."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#frequent-leader-elections'

      - alert: VaultHighLatency
        expr: histogram_quantile(0.99, rate(vault_core_handle_request_duration_seconds_bucket[5m])) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Requests are slow"
          description: "p99 of a request on {{ $labels.instance }} is {{ $value }} s."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow'

      - alert: VaultDiskSlow
        expr: histogram_quantile(0.99, rate(vault_raft_log_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of the Raft log is slow"
          description: "p99 of a sync on {{ $labels.instance }} is {{ $value }} s. Every write waits for it."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow'

      - alert: VaultCommitSlow
        expr: histogram_quantile(0.99, rate(vault_raft_commit_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Commits are slow"
          description: "p99 of a commit at {{ $labels.instance }} is {{ $value }} s: look at the disks of all nodes and the network between them."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow'

      - alert: VaultStorageSlow
        expr: histogram_quantile(0.99, rate(vault_barrier_get_duration_seconds_bucket[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Reads of stored values are slow"
          description: "p99 of a stored value's read on {{ $labels.instance }} is {{ $value }} s. The data does not fit into memory, or the disk is busy."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#the-server-does-not-start-or-is-slow'

      - alert: VaultAuditDeviceSlow
        expr: histogram_quantile(0.99, rate(vault_audit_log_response_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "An audit device is slow"
          description: "p99 of an audit entry on {{ $labels.instance }} is {{ $value }} s. Every request waits for it."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/audit.html#blocked-or-failed-audit-devices'

      - alert: VaultAuditDeviceFailing
        expr: vault_audit_devices_degraded > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "An audit device does not take entries"
          description: "{{ $value }} audit devices of {{ $labels.instance }} fail. When the last one does, nothing is served."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/audit.html#blocked-or-failed-audit-devices'

      - alert: VaultSealUnreachable
        expr: vault_core_seals_healthy == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A node could not unseal itself"
          description: "A seal of {{ $labels.instance }} has failed for 5 minutes: a restart would leave the node sealed."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/auto-unseal.html#kms-outage'

      - alert: VaultCertificateEnds
        expr: vault_http_certificate_end - time() < 7 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A certificate ends soon"
          description: "That of {{ $labels.listener }} on {{ $labels.instance }} ends within a week. Then no client connects."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/clients-get-errors.html#tls-handshakes-fail'

      - alert: VaultCAEnds
        expr: vault_secrets_pki_issuer_expiry_time - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A CA ends soon"
          description: "The issuer {{ $labels.issuer }} of {{ $labels.mount_point }} ends within 30 days, and its certificates with it."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/reports.html#what-expires-soon'

      - alert: VaultReloadFailed
        expr: vault_core_reload_failed == 1
        labels:
          severity: warning
        annotations:
          summary: "A reload has failed"
          description: "{{ $labels.instance }} keeps its old configuration or certificates, and its next start may fail."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/service.html#a-reload-has-failed'

      - alert: VaultMemberUnhealthy
        expr: vault_autopilot_healthy == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A member of the cluster is not well"
          description: "{{ $labels.instance }} sees members that are away, sealed or far behind: holdfast operator raft autopilot state"
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/replace-a-node.html#replace-a-failed-node'

      - alert: VaultBackupFailed
        expr: max by (job, snapshot_config_name) (vault_autosnapshots_failing) == 1
        labels:
          severity: warning
        annotations:
          summary: "An automated snapshot failed"
          description: "The last one of the schedule {{ $labels.snapshot_config_name }} is not there. Its status says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#monitor-failed-backups'

      # For a snapshot every six hours that a job of yours takes; schedules of the server have the rule below. One that was taken before
      # all nodes were restarted is forgotten.
      - alert: VaultBackupMissing
        expr: time() - max by (job) ({__name__=~"vault_raft_snapshot_last_time|process_start_time_seconds", job="vault"}) > 12 * 3600 unless on (job) vault_autosnapshots_interval unless on (job) min by (job) (vault_core_replication_dr_secondary) == 1
        # After a failover no node shows a schedule for a moment.
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Nobody takes snapshots"
          description: "No node of {{ $labels.job }} has handed a whole snapshot out for twelve hours."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#schedule-automated-snapshots'

      # Not at once: a cluster that was sealed for long, or has a shorter interval now, takes one first.
      - alert: VaultBackupLate
        expr: time() - max by (job, snapshot_config_name) (vault_autosnapshots_last_success_time) > 2 * max by (job, snapshot_config_name) (vault_autosnapshots_interval)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "There is no recent snapshot"
          description: "The last good one of the schedule {{ $labels.snapshot_config_name }} is {{ $value }} s old."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#monitor-failed-backups'

      # A new snapshot often repairs the damage within a minute, so the alert stays for an hour.
      - alert: VaultBackupDamaged
        expr: >-
          max by (job, snapshot_config_name) (vault_autosnapshots_verify_failing) == 1
          or time() - max by (job, snapshot_config_name) (vault_autosnapshots_verify_last_failure_time) < 3600
        labels:
          severity: critical
        annotations:
          summary: "A self-check could not restore the newest backup"
          description: "`last_verify_failure` in the status of the schedule {{ $labels.snapshot_config_name }} names the file."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#the-self-check-of-backups'

      - alert: VaultBackupNotVerified
        expr: max by (job, snapshot_config_name) (vault_autosnapshots_verify_blocked) == 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "The self-check of a backup cannot run"
          description: "`verify_error` in the status of the schedule {{ $labels.snapshot_config_name }} says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#the-self-check-of-backups'

      - alert: VaultCleanupBehind
        expr: max by (job, queue) (vault_expire_overdue) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Expired or revoked objects wait for their deletion"
          description: "The oldest item in the queue of {{ $labels.queue }} has waited for over five minutes."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/tenants.html#cleaning-up'

      - alert: VaultBackupLatestStale
        expr: max by (job, snapshot_config_name) (vault_autosnapshots_latest_stale) > 0
        labels:
          severity: critical
        annotations:
          summary: "latest.snap is not the newest snapshot"
          description: "The schedule {{ $labels.snapshot_config_name }} did not replace it. The warning in its status says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#monitor-failed-backups'

      # The lag of a working archive falls below this limit after each upload, also with the longest archive_interval.
      - alert: VaultArchiveLagging
        expr: max by (job, snapshot_config_name) (vault_autosnapshots_archive_lag) > 90
        for: 6m
        labels:
          severity: critical
        annotations:
          summary: "The log archive lacks recent writes"
          description: "A loss of the cluster would lose {{ $value }} s of writes. See the status of the schedule {{ $labels.snapshot_config_name }}."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#archive-the-log'

      - alert: VaultArchiveFailing
        expr: max by (job, snapshot_config_name) (vault_autosnapshots_archive_failing) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The log archive cannot store or delete its files"
          description: "The status of the schedule {{ $labels.snapshot_config_name }} has the reason."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#archive-the-log'

      - alert: VaultBackupForeign
        expr: max by (job, snapshot_config_name) (vault_autosnapshots_foreign) > 0
        labels:
          severity: warning
        annotations:
          summary: "A schedule finds snapshots that this cluster has not recorded"
          description: "The schedule {{ $labels.snapshot_config_name }} never deletes them."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/back-up-and-restore.html#adopt-snapshots-of-another-cluster'

      # It ends a day after the old cluster was last seen. Each cluster needs its own job, including a second site.
      - alert: VaultClusterIdChanged
        expr: count by (job) (count by (job, cluster_id) (last_over_time(vault_core_cluster_info[1d]))) > 1
        labels:
          severity: critical
        annotations:
          summary: "Another cluster answers"
          description: "The nodes of {{ $labels.job }} have reported several cluster ids within a day. If nobody restored a snapshot, the new cluster is empty."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/recover.html#all-nodes-are-lost'

      - alert: VaultRecoveryKeysMissing
        expr: max by (job) (vault_core_recovery_keys_missing) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The cluster has no recovery keys"
          description: "The holder of the seal of {{ $labels.job }} can get a root token, and a restart lifts an emergency seal."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/auto-unseal.html#recovery-keys'

      - alert: VaultDataDiskFilling
        expr: vault_raft_free_bytes < 1073741824
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of the data directory is nearly full"
          description: "{{ $labels.instance }} has less than 1 GiB left. Writes are refused below 64 MiB."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/health-checks.html#disk-full'

      - alert: VaultAuditDiskFilling
        expr: vault_audit_free_bytes < 1073741824
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of an audit log is nearly full"
          description: "{{ $labels.instance }} has less than 1 GiB left for it. When no audit device takes entries, nothing is served."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/audit.html#rotate-the-audit-log-logrotate'

      - alert: VaultLeaseAccumulation
        expr: vault_expire_num_leases > 50000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Leases accumulate"
          description: "{{ $labels.instance }} has {{ $value }} active leases."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/audit.html#find-the-client-or-role-that-causes-load'

      - alert: VaultTokenAccumulation
        expr: vault_token_count > 50000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Tokens accumulate"
          description: "{{ $labels.instance }} has {{ $value }} tokens."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/audit.html#find-the-client-or-role-that-causes-load'

      - alert: VaultWritePressure
        expr: rate(vault_raft_apply[5m]) > 1000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Abnormally many writes"
          description: "{{ $labels.instance }} has applied more than 1000 changes a second for a quarter of an hour."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/audit.html#find-the-client-or-role-that-causes-load'

      # A cache that fills comes to an end; what would double in six hours, and has said so for one, may not.
      - alert: VaultMemoryGrows
        expr: predict_linear(vault_runtime_alloc_bytes[1h], 6 * 3600) > 2 * vault_runtime_alloc_bytes and vault_runtime_alloc_bytes > 1e9
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The server takes more and more memory"
          description: "{{ $labels.instance }} has grown for an hour, and will take twice as much in six hours if it goes on."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#collect-a-debug-bundle'

      - alert: VaultLogLinesLost
        expr: increase(vault_log_lines_dropped[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The server's log has gaps"
          description: "{{ $labels.instance }} could not write {{ $value }} lines in time."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/find-out-what-is-wrong.html#view-the-server-logs-and-change-the-log-level'

      - alert: VaultReplicationLag
        expr: vault_replication_lag_seconds > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The DR secondary is behind"
          description: "{{ $labels.instance }} lacks the writes of the last {{ $value }} s, which a failover would lose."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#replication-status-and-lag'

      - alert: VaultReplicationDisconnected
        expr: vault_replication_connected == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The DR secondary has no connection"
          description: "{{ $labels.instance }} has not reached its primary for a minute. `last_error` in sys/replication/dr/status says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#replication-status-and-lag'

      - alert: VaultReplicationSecondaryLost
        expr: vault_replication_secondary_connected == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A DR secondary no longer copies its primary"
          description: "{{ $labels.secondary }} has not asked {{ $labels.instance }} for writes for two minutes."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#replication-status-and-lag'

      - alert: VaultReplicationDiverged
        expr: vault_replication_diverged == 1
        labels:
          severity: critical
        annotations:
          summary: "The DR secondary differs from its primary"
          description: "{{ $labels.instance }} has other data than its primary at the same position, and copies the difference."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#replication-status-and-lag'

      - alert: VaultReplicationNotPromotable
        expr: vault_replication_promotable == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The DR secondary could not take over"
          description: "`not_promotable_reason` in sys/replication/dr/status of {{ $labels.instance }} says why."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#replication-status-and-lag'

      - alert: VaultReplicationCopyStalled
        expr: vault_replication_copying == 1 unless on (job, instance) increase(vault_replication_compared_bytes[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A copy to the DR secondary makes no progress"
          description: "{{ $labels.instance }} has compared no data for ten minutes."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#replication-status-and-lag'

      - alert: VaultTwoPrimaries
        expr: vault_replication_two_primaries == 1
        labels:
          severity: critical
        annotations:
          summary: "Two sites are DR primaries"
          description: "{{ $labels.instance }} knows of two primaries. The writes to one of them will be lost."
          runbook_url: '{{ or $externalLabels.holdfast_manual "file:///usr/share/doc/holdfast/book" }}/docs/operations/disaster-recovery.html#failback-when-the-old-primary-returns'
