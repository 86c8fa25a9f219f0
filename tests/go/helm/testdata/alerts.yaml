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
    alert_rule_test:
      - alertname: rusdMemberSick
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ill, instance: a, cause: slow_disk, severity: warning}
            exp_annotations:
              summary: A member is sick. Clients may not notice it until another member fails.
              description: a is sick (slow_disk). `rusdctl doctor` has the remedy.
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
