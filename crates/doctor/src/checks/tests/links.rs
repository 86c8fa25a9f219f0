//! Links that only one side can dial, and tokens that differ.

use super::*;

const ETCD: &str = "3.7.1";

fn level_of(report: &Report, text: &str) -> Option<Level> {
    let found = report.findings.iter().find(|it| it.message.contains(text));
    found.map(|it| it.level)
}

#[test]
fn beside_etcd_a_one_sided_link_forbids_a_restart_of_rusd_and_blocks_a_migration() {
    for (kinds, unable, level, can_restart) in [
        (["rusd"; 3], &[1, 2][..], Warning, true),
        ([ETCD; 3], &[1, 2], Blocker, true),
        ([ETCD; 3], &[2], Warning, true),
        ([ETCD, "rusd", "rusd"], &[2], Blocker, false),
        ([ETCD, "rusd", ETCD], &[2], Blocker, true),
    ] {
        let mut cluster = of_kinds(&kinds);
        for id in unable {
            replace_link(&mut cluster, *id, 3, "");
        }
        let report = diagnose(&cluster);
        assert_eq!(
            level_of(&report, "m2 cannot dial m3"),
            Some(level),
            "{kinds:?}"
        );
        assert_eq!(report.members[2].can_restart, can_restart, "{kinds:?}");
        assert!(level != Blocker || report.members.iter().all(|it| !it.can_adopt));
    }
}

#[test]
fn a_failed_dial_counts_while_the_streams_hold() {
    for (kind, level) in [("rusd", Warning), (ETCD, Blocker)] {
        let cluster = of_kinds(&[kind, "rusd", "rusd"]);
        let mut details = details(&cluster);
        let admits = kind == "rusd";
        details
            .values_mut()
            .for_each(|it| it.knows_admission = admits);
        details.get_mut(&2).unwrap().undialable = vec![3];
        let report = crate::diagnose(&cluster, &details);
        assert_eq!(level_of(&report, "m2 cannot dial m3"), Some(level));
        assert!(report.members[1].can_restart);
        assert_eq!(report.members[2].can_restart, admits);
    }
}

#[test]
fn a_restart_may_leave_a_quorum_with_a_one_sided_link_but_not_with_none() {
    let mut cluster = healthy(3);
    let mut details = details(&cluster);
    details
        .values_mut()
        .for_each(|it| it.knows_admission = true);
    for (from, to, can_restart) in [(1, 3, true), (3, 1, false)] {
        replace_link(&mut cluster, from, to, "");
        let report = crate::diagnose(&cluster, &details);
        assert_eq!(report.members[1].can_restart, can_restart);
    }
}

#[test]
fn a_stopped_member_and_a_partition_are_not_one_sided() {
    let mut cluster = of_kinds(&[ETCD, "rusd", "stopped"]);
    replace_link(&mut cluster, 1, 2, "");
    replace_link(&mut cluster, 2, 1, "");
    assert_eq!(level_of(&diagnose(&cluster), "cannot dial"), None);
}

#[test]
fn the_member_with_the_odd_token_is_named_even_if_it_leads() {
    let cluster = healthy(3);
    let mut details = details(&cluster);
    for (details, others) in details.values_mut().zip([vec![2, 3], vec![1], vec![1]]) {
        details.membership = Some(Default::default());
        details.other_tokens = others;
    }
    let report = crate::diagnose(&cluster, &details);
    assert_eq!(
        level_of(&report, "token of m1 differs from that of m2"),
        Some(Warning)
    );
}

#[test]
fn a_name_that_any_member_accepts_unsigned_is_a_warning() {
    let cluster = healthy(3);
    let mut details = details(&cluster);
    let level = |details: &_| level_of(&crate::diagnose(&cluster, details), "in the name of m3.");
    assert_eq!(level(&details), None);
    details.get_mut(&2).unwrap().open_names = vec![3];
    assert_eq!(level(&details), Some(Warning));
}
