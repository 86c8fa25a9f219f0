# For `promtool test rules`. Each job is one situation, and the job "well" must raise nothing.
rule_files: [../../../../packaging/helm/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      # A rollout: the member b is gone for a minute, and then waits for a minute.
      - {series: 'rusd_member_waiting{job="well",instance="a"}', values: 0+0x20}
      - {series: 'rusd_member_waiting{job="well",instance="b"}', values: 0+0x12 stale 1 0+0x5}
      - {series: 'etcd_network_known_peers{job="well",instance="a",Remote="a"}', values: 1+0x20}
      - {series: 'etcd_network_known_peers{job="well",instance="a",Remote="b"}', values: 1+0x20}
      - {series: 'etcd_server_has_leader{job="well",instance="a"}', values: 1+0x14 0 1+0x4}
      - {series: 'etcd_server_leader_changes_seen_total{job="well",instance="a"}', values: 1+0x5 2+1x4 6+0x9}
      - {series: 'rusd_member_sick{job="well",instance="a",cause="starved"}', values: 0+0x12 1 0+0x6}
      - {series: 'rusd_standby_lag_seconds{job="well",instance="a",member_id="4"}', values: 1+0x12 61 1+0x6}

      - {series: 'rusd_member_waiting{job="lost",instance="a"}', values: 0+0x20}
      - {series: 'etcd_server_has_leader{job="lost",instance="a"}', values: 0+0x20}
      - {series: 'etcd_network_known_peers{job="lost",instance="a",Remote="a"}', values: 1+0x20}
      - {series: 'etcd_network_known_peers{job="lost",instance="a",Remote="b"}', values: 1+0x20}
      - {series: 'etcd_network_known_peers{job="lost",instance="a",Remote="c"}', values: 1+0x20}

      - {series: 'rusd_member_waiting{job="gone",instance="a"}', values: 0+0x5 stale}
      - {series: 'rusd_member_waiting{job="empty",instance="a"}', values: 1+0x20}
      - {series: 'rusd_member_waiting{job="empty",instance="b"}', values: 1+0x20}

      - {series: 'rusd_member_waiting{job="ill",instance="a"}', values: 0+0x20}
      - {series: 'rusd_member_relaying{job="ill",instance="a"}', values: 1+0x20}
      - {series: 'rusd_member_waiting{job="ill",instance="b"}', values: 1+0x20}
      - {series: 'rusd_member_sick{job="ill",instance="a",cause="slow_disk"}', values: 1+0x12 0 1+0x6}
      - {series: 'rusd_member_sick{job="ill",instance="a",cause="starved"}', values: 0+0x20}
      - {series: 'etcd_server_leader_changes_seen_total{job="ill",instance="a"}', values: 0+1x20}
      - {series: 'rusd_standby_lag_seconds{job="ill",instance="a",member_id="4"}', values: 0+60x20}
    promql_expr_test:
      - expr: count_over_time(ALERTS{job="well",alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []
      - expr: count by (job, alertname, instance, cause) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {value: 1, labels: '{job="lost",alertname="rusdNoLeader",instance="a"}'}
          - {value: 1, labels: '{job="lost",alertname="rusdMemberDown"}'}
          - {value: 1, labels: '{job="gone",alertname="rusdAllMembersDown"}'}
          - {value: 1, labels: '{job="empty",alertname="rusdAllMembersWaiting"}'}
          - {value: 1, labels: '{job="ill",alertname="rusdMemberRelaying",instance="a"}'}
          - {value: 1, labels: '{job="ill",alertname="rusdMemberWaiting",instance="b"}'}
          - {value: 1, labels: '{job="ill",alertname="rusdMemberSick",instance="a",cause="slow_disk"}'}
          - {value: 1, labels: '{job="ill",alertname="rusdFrequentElections"}'}
          - {value: 1, labels: '{job="ill",alertname="rusdStandbyBehind"}'}
    alert_rule_test:
      - alertname: rusdMemberSick
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ill, instance: a, cause: slow_disk, severity: warning}
            exp_annotations:
              summary: A member is sick. Clients may not notice it until another member fails.
              description: a is sick (slow_disk). `rusdctl doctor` has the remedy.
              runbook_url: docs/concepts/health.md#sick-members
  - name: a member that does not know the proof's age hides no overdue proof
    interval: 1m
    input_series:
      - {series: 'rusd_backup_verify_interval_seconds{job="late",instance="a"}', values: 3600+0x20}
      - {series: 'rusd_backup_unproven_seconds{job="late",instance="a"}', values: 9000+60x20}
      - {series: 'rusd_backup_unproven_seconds{job="late",instance="b"}', values: 0+0x20}
      - {series: 'rusd_backup_verify_interval_seconds{job="well",instance="a"}', values: 3600+0x20}
      - {series: 'rusd_backup_unproven_seconds{job="well",instance="a"}', values: 9000+60x20}
      - {series: 'rusd_backup_unproven_seconds{job="well",instance="b"}', values: 60+60x20}
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{job="late",alertname="rusdBackupUnproven"}'}
  - name: restarts and an unreadable archive do not hide a stale backup
    interval: 1m
    input_series:
      # The member b restarts every four minutes, and never learns of a point.
      - {series: 'rusd_backup_age_seconds{job="restarts",instance="a"}', values: 0+60x30}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="restarts",instance="a"}', values: 1+0x30}
      - {series: 'rusd_backup_interval_seconds{job="restarts",instance="a"}', values: 1+0x30}
      - {series: 'rusd_backup_age_seconds{job="restarts",instance="b"}', values: 0+60x3 0+60x3 0+60x3 0+60x3 0+60x3 0+60x3}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="restarts",instance="b"}', values: 0+0x30}
      - {series: 'rusd_backup_interval_seconds{job="restarts",instance="b"}', values: 1+0x30}
      # The only member restarts too, and misses a scrape each time.
      - {series: 'rusd_backup_age_seconds{job="unreadable",instance="a"}', values: 10 10 stale 0+60x2 stale 0+60x2 stale 0+60x2 stale 0+60x2 stale 0+60x2 stale 0+60x2}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="unreadable",instance="a"}', values: 1 60 stale 0+0x2 stale 0+0x2 stale 0+0x2 stale 0+0x2 stale 0+0x2 stale 0+0x2}
      - {series: 'rusd_backup_interval_seconds{job="unreadable",instance="a"}', values: 1 1 stale 1+0x2 stale 1+0x2 stale 1+0x2 stale 1+0x2 stale 1+0x2 stale 1+0x2}
      - {series: 'rusd_backup_age_seconds{job="never",instance="a"}', values: 0+60x3 0+60x3 0+60x3 0+60x3 0+60x3 0+60x3}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="never",instance="a"}', values: 0+0x30}
      - {series: 'rusd_backup_interval_seconds{job="never",instance="a"}', values: 1+0x30}
      - {series: 'rusd_backup_age_seconds{job="well",instance="a"}', values: 10+0x30}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="well",instance="a"}', values: 1+60x30}
      - {series: 'rusd_backup_interval_seconds{job="well",instance="a"}', values: 1+0x30}
      - {series: 'rusd_backup_age_seconds{job="well",instance="b"}', values: 0+60x30}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="well",instance="b"}', values: 0+0x30}
      - {series: 'rusd_backup_interval_seconds{job="well",instance="b"}', values: 1+0x30}
      # The first upload takes eight minutes. Another cluster turns its backup off.
      - {series: 'rusd_backup_age_seconds{job="well-new",instance="a"}', values: _x9 0+60x7 10+0x14}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="well-new",instance="a"}', values: _x9 0+0x7 1000+60x14}
      - {series: 'rusd_backup_interval_seconds{job="well-new",instance="a"}', values: _x9 1+0x22}
      - {series: 'rusd_backup_age_seconds{job="well-off",instance="a"}', values: 10+0x7 stale}
      - {series: 'rusd_backup_newest_point_timestamp_seconds{job="well-off",instance="a"}', values: 1+60x7 stale}
      - {series: 'rusd_backup_interval_seconds{job="well-off",instance="a"}', values: 1+0x7 stale}
    promql_expr_test:
      - expr: count_over_time(ALERTS{job=~"well.*",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {value: 1, labels: '{job="restarts",alertname="rusdBackupStale"}'}
          - {value: 1, labels: '{job="unreadable",alertname="rusdBackupStale"}'}
          - {value: 1, labels: '{job="never",alertname="rusdBackupStale"}'}
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {value: 1, labels: '{job="restarts",alertname="rusdBackupStale"}'}
          - {value: 1, labels: '{job="unreadable",alertname="rusdBackupStale"}'}
          - {value: 1, labels: '{job="never",alertname="rusdBackupStale"}'}
  - name: alarms, quotas and certificates
    interval: 1m
    input_series:
      - {series: 'etcd_debugging_server_alarms{job="full",instance="a",alarm_type="NOSPACE"}', values: 1+0x20}
      - {series: 'etcd_debugging_server_alarms{job="corrupt",instance="a",alarm_type="CORRUPT"}', values: 1+0x20}
      - {series: 'etcd_debugging_server_alarms{job="well",instance="a",alarm_type="NOSPACE"}', values: 0+0x20}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="filling",instance="a"}', values: 80+0x20}
      - {series: 'etcd_server_quota_backend_bytes{job="filling",instance="a"}', values: 100+0x20}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="well",instance="a"}', values: 79+0x20}
      - {series: 'etcd_server_quota_backend_bytes{job="well",instance="a"}', values: 100+0x20}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="well-unlimited",instance="a"}', values: 80+0x20}
      - {series: 'etcd_server_quota_backend_bytes{job="well-unlimited",instance="a"}', values: '-1+0x20'}
      # The test begins at time 0. These expire after 20, 2 and 29 days.
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="expiring",instance="a",file="ca"}', values: 1728000+0x20}
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="expired",instance="a",file="ca"}', values: 172800+0x20}
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="well",instance="a",file="ca"}', values: 2505600+0x20}
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="well-plain",instance="a",file="ca"}', values: 0+0x20}
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{job="full",alertname="rusdNoSpaceAlarm"}'}
          - {value: 1, labels: '{job="corrupt",alertname="rusdCorruptAlarm"}'}
          - {value: 1, labels: '{job="filling",alertname="rusdQuotaNearlyFull"}'}
          - {value: 1, labels: '{job="expiring",alertname="rusdCertificateExpiring"}'}
          - {value: 1, labels: '{job="expired",alertname="rusdCertificateExpiring"}'}
          - {value: 1, labels: '{job="expired",alertname="rusdCertificateExpiryImminent"}'}
  - name: history that is never compacted
    interval: 5m
    input_series:
      - {series: 'etcd_debugging_mvcc_current_revision{job="growing",instance="a"}', values: 9900+100x320}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="growing",instance="a"}', values: 0+0x320}
      - {series: 'etcd_debugging_mvcc_current_revision{job="stopped",instance="a"}', values: 15000+100x320}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="stopped",instance="a"}', values: 5000+0x320}
      - {series: 'etcd_debugging_mvcc_current_revision{job="well",instance="a"}', values: 50000+100x320}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="well",instance="a"}', values: 0+100x320}
      - {series: 'etcd_debugging_mvcc_current_revision{job="well-idle",instance="a"}', values: 50000+0x320}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="well-idle",instance="a"}', values: 0+0x320}
      - {series: 'etcd_debugging_mvcc_current_revision{job="well-small",instance="a"}', values: 1+1x320}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="well-small",instance="a"}', values: 0+0x320}
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 23h
        exp_samples: []
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 26h
        exp_samples:
          - {value: 1, labels: '{job="growing",alertname="rusdHistoryNotCompacted"}'}
          - {value: 1, labels: '{job="stopped",alertname="rusdHistoryNotCompacted"}'}
  - name: compaction that is on does not warn
    interval: 5m
    input_series:
      # A burst after an idle day. With a retention of 1h, the next compaction comes up to two hours later.
      - {series: 'etcd_debugging_mvcc_current_revision{job="burst",instance="a"}', values: 100+0x299 50000+0x40}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="burst",instance="a"}', values: 100+0x322 50000+0x17}
      # The API server compacts every five minutes. The member b restarts, and reports 0 at first.
      - {series: 'etcd_debugging_mvcc_current_revision{job="kubernetes",instance="a"}', values: 50000+20000x340}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="kubernetes",instance="a"}', values: 10000+20000x340}
      - {series: 'etcd_debugging_mvcc_current_revision{job="kubernetes",instance="b"}', values: 0+0x340}
      - {series: 'etcd_debugging_mvcc_compact_revision{job="kubernetes",instance="b"}', values: 0+0x340}
    promql_expr_test:
      - expr: count by (job, alertname) (count_over_time(ALERTS{alertstate="firing"}[28h]))
        eval_time: 28h
        exp_samples: []
  - name: the Prometheus Operator has renamed the label endpoint
    interval: 1m
    input_series:
      - {series: 'rusd_tls_expiry_timestamp_seconds{instance="a",endpoint="peer",file="ca"}', values: 1728000+0x20}
      - {series: 'rusd_tls_expiry_timestamp_seconds{instance="b",endpoint="metrics",exported_endpoint="client",file="ca"}', values: 1728000+0x20}
    alert_rule_test:
      - alertname: rusdCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, endpoint: peer, file: ca}
            exp_annotations:
              summary: A certificate or CA expires within 21 days, or has expired.
              description: Renew the peer ca file of a. `rusdctl doctor` has the date.
              runbook_url: docs/reference/doctor.md#certificate-metrics
          - exp_labels: {severity: warning, instance: b, endpoint: metrics, exported_endpoint: client, file: ca}
            exp_annotations:
              summary: A certificate or CA expires within 21 days, or has expired.
              description: Renew the client ca file of b. `rusdctl doctor` has the date.
              runbook_url: docs/reference/doctor.md#certificate-metrics
  - name: a CA that expired long ago pages nobody
    interval: 5m
    input_series:
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="old-root",instance="a",file="ca"}', values: 1+0x320}
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="just-expired",instance="a",file="ca"}', values: 86400+0x320}
      - {series: 'rusd_tls_expiry_timestamp_seconds{job="own",instance="a",file="certificate"}', values: 1+0x320}
    promql_expr_test:
      - expr: count by (job, severity) (ALERTS{alertstate="firing"})
        eval_time: 26h
        exp_samples:
          - {value: 1, labels: '{job="old-root",severity="warning"}'}
          - {value: 1, labels: '{job="just-expired",severity="warning"}'}
          - {value: 1, labels: '{job="just-expired",severity="critical"}'}
          - {value: 1, labels: '{job="own",severity="warning"}'}
          - {value: 1, labels: '{job="own",severity="critical"}'}
