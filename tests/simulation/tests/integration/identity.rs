//! Keys, copies, stale volumes, recoveries, membership changes and etcd peers. `RUSD_TEST_SEED=N` traces one seed.

use rusd_simulation::Tally;
use rusd_simulation::identity::{Bug, Scenario, run};

fn explore(scenario: Scenario, events: &[&str]) {
    if let Ok(seed) = std::env::var("RUSD_TEST_SEED") {
        return drop(run(seed.parse().unwrap(), scenario, None, true));
    }
    let seeds = std::env::var_os("RUSD_TEST_LONG").map_or(25, |_| 300);
    let mut all = Tally::default();
    for seed in 1..=seeds {
        let tally = std::panic::catch_unwind(|| run(seed, scenario, None, false));
        let tally = tally.unwrap_or_else(|_| panic!("seed {seed} breaks a rule"));
        tally
            .iter()
            .for_each(|(event, times)| all.add(event, times));
    }
    for event in events {
        assert!(all.of(event) > 0, "there are no {event}: {all:#?}");
    }
}

#[test]
fn a_copy_makes_no_second_quorum_and_its_original_returns() {
    let events = [
        "admissions of copies",
        "admissions of originals",
        "copies that lead",
        "entries applied early",
        "restarts behind a firewall",
        "snapshots installed",
    ];
    explore(Scenario::Copies, &events);
}

#[test]
fn no_recovery_or_change_loses_a_write_or_keeps_a_cluster_from_starting() {
    let events = [
        "additions",
        "admissions of copies",
        "changes beside a full disk",
        "changes refused for a full disk",
        "etcd leaders",
        "intruders",
        "leaders lost after a removal",
        "members forced out",
        "removals",
        "restarts",
        "restores",
        "unknown members forced out",
        "waits at the start gate",
    ];
    explore(Scenario::Joint, &events);
}

#[test]
fn old_members_yield_to_a_restored_one_unless_they_serve() {
    explore(Scenario::RestoredAlone, &["old members that yield"]);
}

#[test]
fn an_empty_first_member_yields_to_its_cluster_and_to_no_stranger() {
    explore(Scenario::EmptyFirstMember, &["empty members that yield"]);
}

#[test]
fn a_member_that_knows_it_is_a_copy_loses_no_write_and_starts_by_itself() {
    let events = [
        "clusters moved whole",
        "copies beside etcd",
        "copies that lack writes",
        "moves beside a leader",
    ];
    explore(Scenario::OlderCopy, &events);
}

#[test]
fn a_copy_judges_a_peer_while_a_snapshot_replaces_its_log() {
    run(26, Scenario::OlderCopy, None, false);
}

#[test]
fn copies_do_not_keep_a_candidate_waiting_in_a_reported_term() {
    run(85, Scenario::OlderCopy, None, false);
}

#[test]
fn a_stale_quorum_replaces_no_committed_entry() {
    explore(Scenario::StaleQuorum, &["stops for a forked quorum"]);
}

#[test]
fn a_snapshot_of_another_fork_is_refused() {
    explore(Scenario::HiddenFork, &["stops for a snapshot"]);
}

#[test]
fn a_crash_after_the_first_commit_of_a_term_hides_no_fork() {
    run(60, Scenario::HiddenFork, None, false);
}

/// The first seed shows the bug. The others follow if the simulation has changed.
fn find(bug: Bug, scenario: Scenario, first: u64, rule: &str) {
    let breaks_rule = |seed| {
        let outcome = std::panic::catch_unwind(|| run(seed, scenario, Some(bug), false));
        outcome.is_err_and(|it| {
            it.downcast_ref::<String>()
                .is_some_and(|it| it.contains(rule))
        })
    };
    let seed = (first..first + 1_000)
        .find(|it| breaks_rule(*it))
        .expect("no seed shows the bug");
    println!("seed {seed} shows {bug:?}, and must pass without it");
    run(seed, scenario, None, false);
}

macro_rules! found {
    ($($name:ident: $bug:ident, $scenario:ident, $first:literal, $rule:literal;)*) => {$(
        #[test]
        fn $name() {
            find(Bug::$bug, Scenario::$scenario, $first, $rule);
        }
    )*};
}

found! {
    a_trusted_copy_is_found: CallBackAlwaysSucceeds, Copies, 4, "two quorums";
    a_missing_admission_is_found: CallBackNeverReported, Copies, 8, "does not serve";
    a_falsely_held_admission_is_found: ClaimsEveryAdmission, Copies, 1, "false alarm";
    admissions_lost_in_a_restart_are_found: AdmissionsNotStored, Copies, 2, "false alarm";
    admissions_lost_in_a_snapshot_are_found: SnapshotLacksAdmissions, Copies, 4, "false alarm";
    a_message_from_another_process_is_found: SenderNotNamed, Copies, 11, "false alarm";
    a_message_for_another_process_is_found: AddresseeNotNamed, Copies, 14, "false alarm";
    a_start_of_a_copy_taken_for_a_loss_is_found: StartOfCopyProvesLoss, Copies, 6, "false alarm";
    a_copy_that_keeps_leading_is_found: DisputeNotSent, Copies, 111, "does not serve";
    histories_that_are_not_compared_are_found: TipNotSent, StaleQuorum, 25, "mixes two forks";
    a_snapshot_without_terms_is_found: SnapshotLacksTerms, HiddenFork, 1, "replaces committed entries";
    a_snapshot_without_leaders_is_found: SnapshotLacksLeaders, HiddenFork, 3, "replaces committed entries";
    terms_lost_in_a_restart_are_found: TermsNotStored, HiddenFork, 6, "replaces committed entries";
    a_copy_that_forgets_its_mark_is_found: CopyMarkNotStored, OlderCopy, 1, "two quorums";
    a_copy_that_votes_for_an_older_log_is_found: LastEntryNotReported, OlderCopy, 1, "two quorums";
    a_key_that_a_caller_shows_is_found: CallersKeyCounts, Joint, 1, "serves an intruder";
    a_key_that_is_shown_late_is_found: KeyShownLate, Joint, 1, "refuses the key";
    a_lost_publication_is_found: PublicationNotRepeated, Joint, 6, "a start is late";
    a_vote_without_its_commit_term_is_found: VoteLacksCommitTerm, Joint, 8, "does not serve";
    forgotten_former_peers_are_found: FormerPeersNotStored, Joint, 1, "an old member goes on";
    a_restore_that_forgets_the_old_members_is_found: ReplacedNotStored, RestoredAlone, 1, "an old member goes on";
    a_restore_that_stops_production_is_found: ServingNotReported, RestoredAlone, 1, "stops a serving member";
    an_empty_first_member_that_goes_on_is_found: BootstrapNotStored, EmptyFirstMember, 1, "an empty first member goes on";
    a_believed_stranger_is_found: AnyClaimBelieved, EmptyFirstMember, 1, "a stranger stops";
    an_unknown_old_member_that_goes_on_is_found: ReadNeverSucceeds, Joint, 9, "an old member goes on";
    a_change_that_ignores_a_full_disk_is_found: ConditionsIgnored, Joint, 4, "stopped all writes";
    a_restore_beside_a_leaderless_member_is_found: GateOverlooksLeaderless, Joint, 1, "two clusters mix";
    a_loss_that_an_old_member_reports_is_found: OldMemberProvesLoss, Joint, 1, "false alarm";
}
