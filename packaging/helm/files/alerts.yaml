# Prometheus rules for rusd. They can be used beside etcd's monitoring mixin. As there, a job is one cluster.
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
      - alert: rusdAllMembersDown
        # It ends after a day, because the cluster may have been removed.
        expr: count by (job) (max_over_time(rusd_member_waiting[1d])) unless count by (job) (rusd_member_waiting)
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: All members are down.
          description: 'No member of "{{ $labels.job }}" can be scraped.'
      - alert: rusdMemberWaiting
        expr: rusd_member_waiting > 0 and on (job) min by (job) (rusd_member_waiting) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A member waits for its cluster.
          description: '{{ $labels.instance }} serves no clients. Its /readyz and its log have the reason.'
      - alert: rusdAllMembersWaiting
        # A restore after the loss of all disks first waits for about two minutes.
        expr: min by (job) (rusd_member_waiting) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: All members wait, and none serves.
          description: '/readyz of each member of "{{ $labels.job }}" has the reason.'
      - alert: rusdMemberRelaying
        expr: rusd_member_relaying > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A member does not follow the log, and does not count for the quorum.
          description: 'Check the disk of {{ $labels.instance }}. Its /readyz has the cause.'
      - alert: rusdMemberSick
        # A cause may come and go with the load.
        expr: avg_over_time(rusd_member_sick[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is sick. Clients may not notice it until another member fails.
          description: '{{ $labels.instance }} is sick ({{ $labels.cause }}). `rusdctl doctor` has the remedy.'
      - alert: rusdFrequentElections
        # A rollout of five members can move the leader five times.
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) > 6
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader changes often.
          description: 'Check the network, the disks and the CPU limits of "{{ $labels.job }}".'
      - alert: rusdBackupStale
        # A member that does not upload learns of new points with a delay, so the youngest value counts.
        expr: min by (job) (rusd_backup_age_seconds) > 300 + 2 * max by (job) (rusd_backup_interval_seconds)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The continuous backup is behind.
          description: 'The newest restorable point of "{{ $labels.job }}" is {{ $value | humanizeDuration }} old.'
      - alert: rusdBackupFailing
        expr: rusd_backup_failing > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup fails on a member.
          description: 'The backup fails on {{ $labels.instance }} ({{ $labels.reason }}). Its log has the error.'
      - alert: rusdBackupForked
        expr: max by (job) (rusd_backup_forks) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The archive of the continuous backup has two lines of history.
          description: 'A restore of "{{ $labels.job }}" needs --timeline. `rusdctl doctor` has the remedy.'
      - alert: rusdBackupUnproven
        expr: >-
          min by (job) (rusd_backup_unproven_seconds > 0)
          > 300 + 2 * (max by (job) (rusd_backup_verify_interval_seconds) > 0)
          or max by (job) (rusd_backup_proof_failed) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The proof that the backup restores has failed, or is overdue.
          description: '`rusdctl doctor` shows when the last proof of "{{ $labels.job }}" succeeded.'
      - alert: rusdBackupOnlyChecksums
        expr: max by (job) (rusd_backup_checksums_timestamp_seconds) > max by (job) (rusd_backup_proof_timestamp_seconds)
        labels:
          severity: info
        annotations:
          summary: Only the checksums of the backup could be verified. No restore was tried.
          description: 'No member of "{{ $labels.job }}" had the private key, the disk space and the memory for a restore.'
      - alert: rusdBackupAtRisk
        expr: rusd_backup_restore_obstacle > 0 or rusd_backup_clock_in_doubt > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A setting or the clock of a member would make a restore fail.
          description: '`rusdctl doctor` names the cause on {{ $labels.instance }}.'
      - alert: rusdTLSReloadFailing
        # A certificate and its key may not match for a moment while they are replaced.
        expr: rusd_tls_reload_failing > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A member cannot load a TLS file. It uses the previous version, and would not start again.
          description: '{{ $labels.instance }} cannot load its {{ $labels.endpoint }} {{ $labels.file }} file. Its log has the error.'
      - alert: rusdDiskShort
        expr: rusd_disk_short > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is short of disk space.
          description: '{{ $labels.instance }} keeps no checkpoint, and no Raft log for slow members or the backup.'
      - alert: rusdDiskFull
        expr: rusd_disk_full > 0
        labels:
          severity: critical
        annotations:
          summary: The data of a member does not fit on its disk.
          description: 'The disk of {{ $labels.instance }} is full. Writes are refused unless a quorum has room.'
      - alert: rusdCheckpointMissing
        expr: rusd_checkpoint_missing > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A single member has no usable checkpoint.
          description: 'Damaged storage on {{ $labels.instance }} could be recovered only from a backup.'
      - alert: rusdMemoryPressure
        expr: max_over_time(rusd_memory_pressure[2m]) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A member is near its memory limit.
          description: '{{ $labels.instance }} delays or rejects writes for lack of memory.'
      - alert: rusdConnectionsNearLimit
        expr: rusd_client_connections >= 0.9 * (rusd_client_connections_limit > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is near its connection limit.
          description: '{{ $labels.instance }} has {{ $value }} client connections. `rusdctl top` shows whose they are.'
      - alert: rusdPolicyRejectsRequests
        expr: sum by (job, kind) (rate(rusd_policy_exceeded_total{mode="enforce"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A prefix quota or a rate limit rejects requests.
          description: '`rusdctl doctor` names the {{ $labels.kind }} of "{{ $labels.job }}".'
