//! Peers that reject each other's certificates.

use super::*;
use crate::facts::DetailsById;
use crate::facts::TlsRefusal::{self, ByCaller, ByPeer};

/// Each refusal is of a dial from the first member to the second.
fn report(cluster: Cluster, refusals: &[(u64, u64, TlsRefusal)]) -> Report {
    report_with(details(&cluster), cluster, refusals)
}

fn report_with(
    mut details: DetailsById,
    mut cluster: Cluster,
    refusals: &[(u64, u64, TlsRefusal)],
) -> Report {
    for member in &mut cluster.members {
        member.listed.peer_ur_ls = vec![format!("https://{}:2380", member.name())];
        let own = refusals.iter().filter(|it| it.0 == member.listed.id);
        details.get_mut(&member.listed.id).unwrap().tls_refusals =
            (member.kind() == Some("rusd")).then(|| own.map(|it| (it.1, it.2.clone())).collect());
    }
    crate::diagnose(&cluster, &details)
}

#[track_caller]
fn expect(report: &Report, level: Level, text: &str) {
    let found = Vec::from_iter(report.findings.iter().filter(|it| it.check == "peer-trust"));
    assert!(
        matches!(found[..], [it] if it.level == level && it.message.contains(text)),
        "{found:?}"
    );
}

#[test]
fn a_rejection_in_either_direction_forbids_every_restart() {
    let unknown = || ByCaller("unknown authority".into());
    for (refusals, text) in [
        (
            vec![(1, 3, unknown())],
            "of m3 is rejected by m1: unknown authority.",
        ),
        (
            vec![(3, 1, ByPeer)],
            "of m3 is rejected by m1: it closes new connections",
        ),
        (
            vec![
                (1, 3, unknown()),
                (2, 3, unknown()),
                (3, 1, ByPeer),
                (3, 2, ByPeer),
            ],
            "of m3 is rejected by m1, m2: unknown authority.",
        ),
    ] {
        let report = report(healthy(3), &refusals);
        expect(&report, Blocker, text);
        assert!(report.members.iter().all(|it| !it.can_restart));
    }
}

#[test]
fn members_that_do_not_report_are_unknown_and_hinder_nothing() {
    for (kinds, level, text) in [
        (["rusd"; 3], Level::Ok, "No running member rejects"),
        (["3.7.1", "rusd", "rusd"], Unchecked, "whether m1 can"),
    ] {
        let report = report(of_kinds(&kinds), &[]);
        expect(&report, level, text);
        assert!(report.members.iter().all(|it| it.can_restart));
    }
}

#[test]
fn another_server_at_the_address_of_a_stopped_member_is_ignored() {
    let mut cluster = of_kinds(&["rusd", "rusd", "stopped"]);
    (1..=2).for_each(|id| replace_link(&mut cluster, id, 3, ""));
    expect(
        &report(cluster, &[(1, 3, ByPeer)]),
        Level::Ok,
        "No running member",
    );
}

#[test]
fn a_socket_without_a_handshake_is_unknown_and_forbids_the_restart_of_both_ends() {
    let cluster = healthy(3);
    let mut details = details(&cluster);
    details.get_mut(&1).unwrap().tls_unverified = vec![3];
    let report = report_with(details, cluster, &[]);
    expect(&report, Unchecked, "from m1 to m3");
    let can_restart = Vec::from_iter(report.members.iter().map(|it| it.can_restart));
    assert_eq!(can_restart, [false, true, false]);
}

#[test]
fn the_remedy_fits_the_error_and_the_verifier() {
    let expired = ByCaller("x509: certificate has expired or is not yet valid".into());
    for (refusal, remedy) in [
        ((2, 3, expired), "Check the clock of m2"),
        ((3, 1, ByPeer), "needs a restart of m1"),
        ((3, 2, ByPeer), "Neither needs a restart"),
    ] {
        let report = report(of_kinds(&["3.7.1", "rusd", "rusd"]), &[refusal]);
        let text = format!("{:?}", report.findings);
        assert!(text.contains(remedy), "{text}");
    }
}
