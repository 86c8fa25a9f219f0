use super::*;

#[test]
fn the_lag_of_a_standby_comes_from_the_leader_and_blocks_nothing() {
    for (metric, level, lag) in [
        (r#"{member_id="4"} 0.8"#, Level::Ok, Some(0.8)),
        (r#"{member_id="4"} 31"#, Warning, Some(31.0)),
        (r#"{member_id="4"} inf"#, Warning, None),
        (r#"{member_id="5"} 31"#, Unchecked, None),
    ] {
        let mut cluster = healthy(4);
        let standby = &mut cluster.members[3];
        (standby.listed.name, standby.listed.is_learner) = ("m4-standby".into(), true);
        standby.probe = Err("Connection refused".into());
        add_metric(
            &mut cluster,
            1,
            &format!("rusd_standby_lag_seconds{metric}"),
        );
        let report = diagnose(&cluster);
        let finding = report.findings.iter().find(|it| it.check == "standby");
        assert_eq!(finding.unwrap().level, level, "{metric}");
        assert_eq!(
            (report.members[3].role, report.members[3].lag_seconds),
            ("standby", lag)
        );
        assert!(!report.blocked, "{:?}", report.findings);
    }
}
