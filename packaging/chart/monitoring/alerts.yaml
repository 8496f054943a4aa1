# Prometheus alert rules for Raft-KV. docs/reference/alerts.md says what each alert means and what to do.
#
# Each cluster needs a scrape job of its own, with `raft-kv` in its name. Every selector has the
# same job matcher, which the Helm chart replaces with the job of its release.
groups:
  - name: raft-kv-members
    rules:
      - alert: RaftKvClusterDown
        expr: max by (job) (up{job=~".*raft-kv.*"}) == 0 or absent(up{job=~".*raft-kv.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'No member of {{ or $labels.job "any cluster" }} can be scraped.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvMemberDown
        expr: up{job=~".*raft-kv.*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} cannot be scraped.'
          runbook: docs/monitoring.md#alerts

      # Also covers a member that service discovery no longer lists, such as a pending pod.
      - alert: RaftKvPeerDisconnected
        expr: count by (job, Remote) (etcd_network_active_peers{job=~".*raft-kv.*"} == 0)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: 'Member {{ $labels.Remote }} of {{ $labels.job }} is disconnected from {{ $value }} of its peers.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvNoLeader
        expr: etcd_server_has_leader{job=~".*raft-kv.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has no leader.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvDiskStalled
        expr: raftkv_member_ailment{job=~".*raft-kv.*", ailment="disk_stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} of {{ $labels.job }} completes no write.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvCannotCommit
        expr: raftkv_member_ailment{job=~".*raft-kv.*", ailment="cannot_commit"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has a leader, but cannot commit writes.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvMemberBehind
        expr: raftkv_member_ailment{job=~".*raft-kv.*", ailment="behind"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} is too far behind to be ready.'
          runbook: docs/monitoring.md#alerts

      # Takes the best view, because a member that is cut off reports -1.
      - alert: RaftKvToleranceReduced
        expr: |
          max by (job) (raftkv_tolerated_failures{job=~".*raft-kv.*"})
          < floor((max by (job) (raftkv_voters{job=~".*raft-kv.*"}) - 1) / 2)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }} tolerates fewer failures than its number of voters allows.'
          runbook: docs/monitoring.md#alerts

      # A cluster of one or two voters never has a margin.
      - alert: RaftKvNoQuorumMargin
        expr: |
          max by (job) (raftkv_tolerated_failures{job=~".*raft-kv.*"}) == 0
          and max by (job) (raftkv_voters{job=~".*raft-kv.*"}) > 2
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.job }} cannot lose another voter.'
          runbook: docs/monitoring.md#alerts

      # A rolling restart of five members can change the leader five times.
      - alert: RaftKvFrequentElections
        expr: |
          max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*raft-kv.*"}[15m])) > 6
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }} changed its leader {{ $value | printf "%.0f" }} times in 15 minutes.'
          runbook: docs/monitoring.md#alerts

      # Compares times instead of counting entries, so that it holds at any write rate.
      - alert: RaftKvMemberLagging
        expr: |
          etcd_server_proposals_applied_total{job=~".*raft-kv.*"}
          < on (job) group_left ()
          max by (job) (etcd_server_proposals_committed_total{job=~".*raft-kv.*"} offset 1m)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} is more than a minute behind the cluster.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvRepeatedCatchUp
        expr: increase(raftkv_checkpoints_installed_total{job=~".*raft-kv.*"}[1h]) > 2.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} keeps catching up from checkpoints.'
          runbook: docs/monitoring.md#alerts

  - name: raft-kv-requests
    rules:
      # Streams and locks are left out, because their deadlines and ends are normal.
      # Refusals by a prefix's quota are subtracted from their own code only, so they cannot hide
      # other failures.
      - alert: RaftKvRequestsFailing
        expr: |
          sum by (job, instance) (
            rate(grpc_server_handled_total{job=~".*raft-kv.*",
              grpc_type="unary", grpc_service=~"etcdserverpb.(KV|Lease)",
              grpc_code=~"Unavailable|DeadlineExceeded|Internal|DataLoss|Unknown"
            }[5m])
            or clamp_min(
              sum by (job, instance) (rate(grpc_server_handled_total{job=~".*raft-kv.*",
                grpc_type="unary", grpc_service=~"etcdserverpb.(KV|Lease)",
                grpc_code="ResourceExhausted"
              }[5m]))
              - on (job, instance) rate(raftkv_prefix_quota_refusals_total{job=~".*raft-kv.*"}[5m]),
              0
            )
          )
          / sum by (job, instance) (rate(grpc_server_handled_total{job=~".*raft-kv.*",
            grpc_type="unary", grpc_service=~"etcdserverpb.(KV|Lease)"
          }[5m])) > 0.01
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} of {{ $labels.job }} fail.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvRequestsSlow
        expr: |
          rate(raftkv_slow_requests_total{job=~".*raft-kv.*"}[5m])
          / on (job, instance) group_left ()
          sum by (job, instance) (rate(grpc_server_handled_total{job=~".*raft-kv.*",
            grpc_type="unary", grpc_service=~"etcdserverpb.(KV|Lease)"
          }[5m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} of {{ $labels.job }} are slow, with the cause {{ $labels.cause }}.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvDiskSlow
        expr: |
          histogram_quantile(
            0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*raft-kv.*"}[5m])
          ) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '1% of the log syncs of {{ $labels.instance }} of {{ $labels.job }} take over {{ $value | humanizeDuration }}.'
          runbook: docs/monitoring.md#alerts

      # The threshold is the default --heartbeat-interval.
      - alert: RaftKvPeerLinkSlow
        expr: |
          histogram_quantile(
            0.9, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*raft-kv.*"}[5m])
          ) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '10% of the round trips from {{ $labels.instance }} of {{ $labels.job }} to {{ $labels.To }} take over {{ $value | humanizeDuration }}.'
          runbook: docs/monitoring.md#alerts

  - name: raft-kv-resources
    rules:
      # The ratio omits the history that the leader discards, which may fill 90% of a healthy store.
      - alert: RaftKvQuotaNearlyFull
        expr: raftkv_store_quota_usage_ratio{job=~".*raft-kv.*"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Data that no automatic compaction frees takes {{ $value | humanizePercentage }} of the quota of {{ $labels.instance }} of {{ $labels.job }}.'
          runbook: docs/monitoring.md#alerts

      # Every member reports the same quotas. The prefix is quoted, because it may be empty.
      - alert: RaftKvPrefixQuotaNearlyFull
        expr: max by (job, prefix) (raftkv_prefix_quota_usage_ratio{job=~".*raft-kv.*"}) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The prefix {{ $labels.prefix | printf "%q" }} of {{ $labels.job }} takes {{ $value | humanizePercentage }} of its quota.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvDiskLow
        expr: raftkv_disk_low{job=~".*raft-kv.*"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} of {{ $labels.job }} is nearly full.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvAlarm
        expr: max by (job, server_id, alarm_type) (etcd_debugging_server_alarms{job=~".*raft-kv.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.job }} has the alarm {{ $labels.alarm_type }} for member {{ $labels.server_id }}.'
          runbook: docs/monitoring.md#alerts

      # The used share is no signal, because one client is stopped well before a budget is full.
      - alert: RaftKvBudgetNearlyFull
        expr: increase(raftkv_budget_contended_total{job=~".*raft-kv.*"}[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} keeps delaying or refusing clients at its budget for {{ $labels.budget }}.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvOpenFilesNearLimit
        expr: process_open_fds{job=~".*raft-kv.*"} / process_max_fds{job=~".*raft-kv.*"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its open file limit.'
          runbook: docs/monitoring.md#alerts

      # Tools that renew short-lived certificates do so with a third of the lifetime left.
      - alert: RaftKvCertificateExpiring
        expr: |
          (raftkv_certificate_expiry_timestamp_seconds{job=~".*raft-kv.*"} - time()) / 86400 < 14
          unless
          raftkv_certificate_expiry_timestamp_seconds{job=~".*raft-kv.*"} - time()
            > raftkv_certificate_lifetime_seconds{job=~".*raft-kv.*"} / 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A certificate in --{{ $labels.flag }} of {{ $labels.instance }} of {{ $labels.job }} has {{ $value | printf "%.1f" }} days left.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvClientCertificateExpiring
        expr: (raftkv_client_certificate_expiry_timestamp_seconds{job=~".*raft-kv.*"} - time()) / 86400 < 14
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of a client of {{ $labels.instance }} of {{ $labels.job }} has {{ $value | printf "%.1f" }} days left.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvAuditRecordsDropped
        expr: increase(raftkv_audit_dropped_total{job=~".*raft-kv.*"}[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} dropped records of its audit log.'
          runbook: docs/monitoring.md#alerts

  - name: raft-kv-durability
    rules:
      # A repair at the start precedes the first scrape, so `increase` can miss it.
      - alert: RaftKvCorruptionFound
        expr: |
          increase(raftkv_repairs_total{job=~".*raft-kv.*"}[1h]) > 0
          or (
            raftkv_repairs_total{job=~".*raft-kv.*"} > 0
            and time() - process_start_time_seconds{job=~".*raft-kv.*"} < 3600
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} found corrupt or missing files.'
          runbook: docs/monitoring.md#alerts

      # The delay lets a restarting peer supply the values.
      - alert: RaftKvValuesLost
        expr: raftkv_values_lost{job=~".*raft-kv.*"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} lacks {{ $value }} values that no peer has supplied.'
          runbook: docs/monitoring.md#alerts

      # The delay lets a rolling restart change a flag.
      - alert: RaftKvMembersDisagree
        expr: raftkv_impairment{job=~".*raft-kv.*", impairment=~".*_differs"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has the impairment {{ $labels.impairment }}.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvCheckpointsFailing
        expr: increase(raftkv_checkpoint_failures_total{job=~".*raft-kv.*"}[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} failed to write or receive a checkpoint.'
          runbook: docs/monitoring.md#alerts

      # Allows two passes at the default --corrupt-check-time.
      - alert: RaftKvScrubStale
        expr: |
          time() - (
            raftkv_scrub_success_timestamp_seconds{job=~".*raft-kv.*"} > 0
            or process_start_time_seconds{job=~".*raft-kv.*"}
          ) > 50 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has not verified its files for {{ $value | humanizeDuration }}.'
          runbook: docs/monitoring.md#alerts

      # By job, so that a failure that moves with the leadership stays one alert.
      - alert: RaftKvBackupFailing
        expr: max by (job) (raftkv_backup_state{job=~".*raft-kv.*", state="failing"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The backup of {{ $labels.job }} fails at the leader, or a follower could not continue it.'
          runbook: docs/monitoring.md#alerts

      # The longest --backup-interval is 10 minutes.
      - alert: RaftKvBackupBehind
        expr: max by (job) (raftkv_backup_age_seconds{job=~".*raft-kv.*"}) > 15 * 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A write to {{ $labels.job }} has not been backed up for {{ $value | humanizeDuration }}.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvBackupPartlyOff
        expr: |
          raftkv_backup_state{job=~".*raft-kv.*", state="off"} == 1
          and on (job) raftkv_backup_state{job=~".*raft-kv.*", state="off"} == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has no --backup-url, unlike other members.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvBackupStuckStarting
        expr: max by (job) (raftkv_backup_state{job=~".*raft-kv.*", state="starting"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The backup of {{ $labels.job }} is still starting, so new writes may not be restorable.'
          runbook: docs/monitoring.md#alerts

      # A new leader reports 0 until it has read the archive, so the next rules look back over all
      # members. A new gap may have an old end, so the gaps are also compared with those of an hour
      # ago, if a leader had listed the archive then.
      - alert: RaftKvBackupGap
        expr: |
          (max by (job) (max_over_time(raftkv_backup_gap_end_timestamp_seconds{job=~".*raft-kv.*"}[15m])) > 0) > time() - 3600
          or (
            max by (job) (max_over_time(raftkv_backup_gaps{job=~".*raft-kv.*"}[15m]))
            > max by (job) (max_over_time(raftkv_backup_gaps{job=~".*raft-kv.*"}[1h] offset 1h))
            or max by (job) (max_over_time(raftkv_backup_gap_end_timestamp_seconds{job=~".*raft-kv.*"}[15m]))
            > max by (job) (max_over_time(raftkv_backup_gap_end_timestamp_seconds{job=~".*raft-kv.*"}[1h] offset 1h))
          ) and max by (job) (max_over_time(raftkv_backup_oldest_timestamp_seconds{job=~".*raft-kv.*"}[1h] offset 1h)) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The backup of {{ $labels.job }} has a new gap, or has lost its earlier history.'
          runbook: docs/monitoring.md#alerts

      # The `for` also gives the first verification of a new backup an hour.
      - alert: RaftKvBackupUnverified
        expr: |
          time() - max by (job) (max_over_time(raftkv_backup_verified_timestamp_seconds{job=~".*raft-kv.*"}[2h])) > 2 * 3600
          and on (job) raftkv_backup_state{job=~".*raft-kv.*", state="off"} == 0
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: 'The verification of the backup of {{ $labels.job }} is overdue.'
          runbook: docs/monitoring.md#alerts

      # In a large archive, the next attempt after a single failure may be an hour later.
      - alert: RaftKvBackupCleanupFailing
        expr: max by (job) (max_over_time(raftkv_backup_cleanup_failing{job=~".*raft-kv.*"}[15m])) == 1
        for: 120m
        labels: {severity: warning}
        annotations:
          summary: 'The backup archive of {{ $labels.job }} grows, because objects cannot be expired or merged.'
          runbook: docs/monitoring.md#alerts

  - name: raft-kv-following
    rules:
      # Each obstacle of a promoted cluster is about another one that has, or may accept, writes.
      - alert: RaftKvFollowDiverged
        expr: |
          max by (job) (
            raftkv_follow_obstacles{job=~".*raft-kv.*"} > 0
            and on (job, instance) raftkv_follow_state{job=~".*raft-kv.*", state=~"broken|promoted"} == 1
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.job }} and its source have different data, or both accept writes.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvFollowBlocked
        expr: |
          raftkv_follow_obstacles{job=~".*raft-kv.*"} > 0
          unless on (job, instance) raftkv_follow_state{job=~".*raft-kv.*", state=~"broken|promoted"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} has an obstacle to following its source.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvFollowLagging
        expr: |
          raftkv_follow_lag_seconds{job=~".*raft-kv.*"} > 60
          and on (job, instance) raftkv_follow_state{job=~".*raft-kv.*", state="following"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} of {{ $labels.job }} is {{ $value | humanizeDuration }} behind its source.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvFollowStuckCopying
        expr: max by (job) (raftkv_follow_state{job=~".*raft-kv.*", state="copying"}) == 1
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }} is still copying its source.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvFollowDetached
        expr: max by (job) (raftkv_follow_detached{job=~".*raft-kv.*"}) == 1
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }} is still detached, so it does not protect its source.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvPromotionStuck
        expr: max by (job) (raftkv_follow_state{job=~".*raft-kv.*", state="promoting"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The promotion of {{ $labels.job }} has not ended, so its source may be fenced.'
          runbook: docs/monitoring.md#alerts

      - alert: RaftKvFenced
        expr: max by (job) (raftkv_follow_state{job=~".*raft-kv.*", state="fenced"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }} is fenced, and serves no client.'
          runbook: docs/monitoring.md#alerts
