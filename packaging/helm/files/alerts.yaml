# Prometheus rules for rusd. They can be used beside etcd's monitoring mixin. As there, a job is one cluster.
# Each runbook_url is a path in the manual. Put the address of your copy before it.
groups:
  - name: rusd
    rules:
      - alert: rusdNoLeader
        expr: etcd_server_has_leader == 0 and on (job, instance) rusd_member_waiting == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A member has no leader.
          description: '{{ $labels.instance }} serves no writes. `rusdctl doctor` shows whether the quorum is lost.'
          runbook_url: docs/guides/cluster.md#no-quorum
      - alert: rusdMemberDown
        # A pod that is not scheduled is no target, so `up` cannot show it.
        expr: >-
          max by (job) (count by (job, instance) (etcd_network_known_peers))
          - count by (job) (rusd_member_waiting) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is down.
          description: 'Members of "{{ $labels.job }}" that cannot be scraped: {{ $value }}. `rusdctl doctor` names them.'
          runbook_url: docs/reference/doctor.md#a-member-that-is-down
      - alert: rusdAllMembersDown
        # It ends after a day, because the cluster may have been removed.
        expr: count by (job) (max_over_time(rusd_member_waiting[1d])) unless count by (job) (rusd_member_waiting)
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: All members are down.
          description: 'No member of "{{ $labels.job }}" can be scraped.'
          runbook_url: docs/reference/doctor.md#a-member-that-is-down
      - alert: rusdMemberWaiting
        expr: rusd_member_waiting > 0 and on (job) min by (job) (rusd_member_waiting) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A member waits for its cluster.
          description: '{{ $labels.instance }} serves no clients. Its /readyz and its log have the reason.'
          runbook_url: docs/reference/doctor.md#a-member-that-waits
      - alert: rusdAllMembersWaiting
        # A restore after the loss of all disks first waits for about two minutes.
        expr: min by (job) (rusd_member_waiting) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: All members wait, and none serves.
          description: '/readyz of each member of "{{ $labels.job }}" has the reason.'
          runbook_url: docs/reference/doctor.md#a-member-that-waits
      - alert: rusdMemberRelaying
        expr: rusd_member_relaying > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A member does not follow the log, and does not count for the quorum.
          description: 'Check the disk of {{ $labels.instance }}. Its /readyz has the cause.'
          runbook_url: docs/concepts/health.md#sick-members
      - alert: rusdMemberSick
        # A cause may come and go with the load.
        expr: avg_over_time(rusd_member_sick[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is sick. Clients may not notice it until another member fails.
          description: '{{ $labels.instance }} is sick ({{ $labels.cause }}). `rusdctl doctor` has the remedy.'
          runbook_url: docs/concepts/health.md#sick-members
      - alert: rusdStandbyBehind
        # Only the leader exports the lag.
        expr: max by (job, member_id) (rusd_standby_lag_seconds) > 30
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A failover to the standby would lose recent writes.
          description: 'The standby {{ $labels.member_id }} is up to {{ $value | humanizeDuration }} behind.'
          runbook_url: docs/reference/doctor.md#a-standby-that-is-behind
      - alert: rusdFrequentElections
        # A rollout of five members can move the leader five times.
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) > 6
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader changes often.
          description: 'Check the network, the disks and the CPU limits of "{{ $labels.job }}".'
          runbook_url: docs/concepts/health.md#why-the-leader-moved
      - alert: rusdBackupStale
        # A member that does not upload learns of new points with a delay, so the youngest value counts.
        # A member that knows no point reports its uptime, and is left out. If no member knows one, as with an unreadable
        # archive, the last point that Prometheus has seen counts. A new backup has five more minutes for its first point.
        # The ranges of five minutes bridge restarts.
        expr: >-
          (
          min by (job) (
          last_over_time(rusd_backup_age_seconds[5m])
          and last_over_time(rusd_backup_newest_point_timestamp_seconds[5m]) > 0
          )
          or time() - max by (job) (max_over_time(rusd_backup_newest_point_timestamp_seconds[1d]))
          and max by (job) (last_over_time(rusd_backup_interval_seconds[1h] offset 5m))
          )
          > 300 + 2 * max by (job) (last_over_time(rusd_backup_interval_seconds[5m]))
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The continuous backup is behind.
          description: >-
            The newest restorable state of "{{ $labels.job }}" is
            {{ if gt $value 1e9 }}unknown{{ else }}{{ $value | humanizeDuration }} old{{ end }}.
          runbook_url: docs/reference/backup.md#alerts
      - alert: rusdBackupFailing
        expr: rusd_backup_failing > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup fails on a member.
          description: 'The backup fails on {{ $labels.instance }} ({{ $labels.reason }}). Its log has the error.'
          runbook_url: docs/reference/backup.md#alerts
      - alert: rusdBackupForked
        expr: max by (job) (rusd_backup_forks) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The archive of the continuous backup has forked.
          description: 'A restore of "{{ $labels.job }}" needs --timeline. `rusdctl doctor` has the remedy.'
          runbook_url: docs/guides/backup.md#forks
      - alert: rusdBackupUnproven
        expr: >-
          min by (job) (rusd_backup_unproven_seconds > 0)
          > 300 + 2 * (max by (job) (rusd_backup_verify_interval_seconds) > 0)
          or max by (job) (rusd_backup_proof_failed) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The test restore of the backup has failed, or is overdue.
          description: '`rusdctl doctor` shows when the last test restore of "{{ $labels.job }}" succeeded.'
          runbook_url: docs/guides/backup.md#test-restores
      - alert: rusdBackupOnlyChecksums
        expr: max by (job) (rusd_backup_checksums_timestamp_seconds) > max by (job) (rusd_backup_proof_timestamp_seconds)
        labels:
          severity: info
        annotations:
          summary: Only the checksums of the backup could be verified. No restore was tried.
          description: 'No member of "{{ $labels.job }}" had the private key, the disk space and the memory for a restore.'
          runbook_url: docs/guides/backup.md#test-restores
      - alert: rusdBackupAtRisk
        expr: rusd_backup_restore_obstacle > 0 or rusd_backup_clock_in_doubt > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A setting or the clock of a member would make a restore fail.
          description: '`rusdctl doctor` names the cause on {{ $labels.instance }}.'
          runbook_url: docs/reference/backup.md#alerts
      - alert: rusdTLSReloadFailing
        # The Prometheus Operator gives each target a label endpoint. The metric's own then becomes exported_endpoint.
        # A certificate and its key may not match for a moment while they are replaced.
        expr: rusd_tls_reload_failing > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A member cannot load a TLS file. It uses the previous version, and would not start again.
          description: '{{ $labels.instance }} cannot load its {{ or $labels.exported_endpoint $labels.endpoint }} {{ $labels.file }} file. Its log has the error.'
          runbook_url: docs/guides/tls.md#rotating-and-revoking-certificates
      - alert: rusdCertificateExpiring
        # cert-manager renews a certificate of 90 days when 30 are left.
        expr: (rusd_tls_expiry_timestamp_seconds > 0) - time() < 21 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A certificate or CA expires within 21 days, or has expired.
          description: 'Renew the {{ or $labels.exported_endpoint $labels.endpoint }} {{ $labels.file }} file of {{ $labels.instance }}. `rusdctl doctor` has the date.'
          runbook_url: docs/reference/doctor.md#certificate-metrics
      - alert: rusdCertificateExpiryImminent
        # A CA that expired over a day ago is probably a leftover in its bundle. Only the warning stays for it.
        expr: >-
          (rusd_tls_expiry_timestamp_seconds > 0) - time() < 3 * 86400
          unless time() - rusd_tls_expiry_timestamp_seconds{file="ca"} > 86400
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A certificate or CA expires within 3 days, or has expired.
          description: 'Renew the {{ or $labels.exported_endpoint $labels.endpoint }} {{ $labels.file }} file of {{ $labels.instance }}. `rusdctl doctor` has the date.'
          runbook_url: docs/reference/doctor.md#certificate-metrics
      - alert: rusdNoSpaceAlarm
        expr: max by (job) (etcd_debugging_server_alarms{alarm_type="NOSPACE"}) > 0
        labels:
          severity: critical
        annotations:
          summary: The NOSPACE alarm is raised.
          description: '"{{ $labels.job }}" rejects writes that add data, until the alarm is disarmed.'
          runbook_url: docs/guides/full-quota.md
      - alert: rusdCorruptAlarm
        expr: max by (job) (etcd_debugging_server_alarms{alarm_type="CORRUPT"}) > 0
        labels:
          severity: critical
        annotations:
          summary: The CORRUPT alarm is raised.
          description: 'The data of a member of "{{ $labels.job }}" differs. `etcdctl alarm list` names it.'
          runbook_url: docs/guides/cluster.md#data-corruption
      - alert: rusdQuotaNearlyFull
        expr: max by (job) (etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0)) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The database is near its quota.
          description: '"{{ $labels.job }}" uses {{ $value | humanizePercentage }} of its quota.'
          runbook_url: docs/guides/full-quota.md
      - alert: rusdHistoryNotCompacted
        # The revisions survive a restart, and the time of the last compaction does not.
        # Only revisions that are a day old count, so a burst on an idle cluster has time to be compacted.
        # Raise each 1d above a longer --auto-compaction-retention. Its period begins anew at a restart.
        expr: >-
          max by (job) (etcd_debugging_mvcc_current_revision offset 1d)
          - max by (job) (etcd_debugging_mvcc_compact_revision) > 10000
          and max by (job) (etcd_debugging_mvcc_compact_revision)
          == max by (job) (etcd_debugging_mvcc_compact_revision offset 1d)
          and max by (job) (etcd_debugging_mvcc_current_revision)
          > max by (job) (etcd_debugging_mvcc_current_revision offset 1d)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: History grows, and was not compacted for a day.
          description: '"{{ $labels.job }}" keeps {{ $value | humanize }} revisions that are over a day old.'
          runbook_url: docs/guides/full-quota.md#compact-the-history
      - alert: rusdDiskShort
        expr: rusd_disk_short > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is short of disk space.
          description: '{{ $labels.instance }} keeps no checkpoint, and no Raft log for slow members or the backup.'
          runbook_url: docs/guides/operating.md#disk-space
      - alert: rusdDiskFull
        expr: rusd_disk_full > 0
        labels:
          severity: critical
        annotations:
          summary: The data of a member does not fit on its disk.
          description: 'The disk of {{ $labels.instance }} is full. Writes are refused unless a quorum has room.'
          runbook_url: docs/guides/operating.md#disk-space
      - alert: rusdCheckpointMissing
        expr: rusd_checkpoint_missing > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A single member has no usable checkpoint.
          description: 'Damaged storage on {{ $labels.instance }} could be recovered only from a backup.'
          runbook_url: docs/guides/operating.md#checkpoints-and-damaged-storage
      - alert: rusdMemoryPressure
        expr: max_over_time(rusd_memory_pressure[2m]) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A member is near its memory limit.
          description: '{{ $labels.instance }} delays or rejects writes for lack of memory.'
          runbook_url: docs/guides/isolation.md#memory-limit
      - alert: rusdConnectionsNearLimit
        expr: rusd_client_connections >= 0.9 * (rusd_client_connections_limit > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is near its connection limit.
          description: '{{ $labels.instance }} has {{ $value }} client connections. `rusdctl clients` shows whose they are.'
          runbook_url: docs/reference/limits.md#too-many-connections
      - alert: rusdPolicyRejectsRequests
        expr: sum by (job, kind) (rate(rusd_policy_exceeded_total{mode="enforce"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A prefix quota or a rate limit rejects requests.
          description: '`rusdctl doctor` names the {{ $labels.kind }} of "{{ $labels.job }}".'
          runbook_url: docs/guides/isolation.md#quotas-and-rate-limits
