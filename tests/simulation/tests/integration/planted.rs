//! A simulation that finds nothing may be blind. So bugs are planted in what surrounds the cores, one at a time, and
//! each is found by the promise that it breaks.
#![allow(clippy::panic)]

use rusd_simulation::Planted::{self, *};
use rusd_simulation::{Tracing, has_read_leases, run};

/// Seeds within which each has to be found.
const SEEDS: u64 = 1_000;

/// The seeds to try. Those that have found a rare bug come first; the others follow if the simulation has changed.
fn seeds(bug: Planted) -> impl Iterator<Item = u64> {
    let first = match bug {
        LostDetachment | PinNeverReleased => 3,
        InstallWithoutOffer | SilenceFailsInitialCheck | StoredAheadOfLog => 4,
        ForgottenConfiguration => 5,
        HashOfAnotherCompaction | InstallWithoutMarker | RecoveryWithoutTermCheck => 6,
        BindingIgnored | ContradictedRemoval => 7,
        RevocationByDeposedLeader | TruncatedWhatFollowersNeed => 8,
        ReceiptTakenForAck => 9,
        StaleMessageWithNewTerm => 13,
        ReadWithoutReadIndex => 16,
        LoginMissesPasswordChange => 16,
        RefusedChangeComesBack => 25,
        RenewalInFormerTerm => 29,
        ForgottenReset => 35,
        DisarmNeverFinished => 41,
        CheckThatNeverEnds | SkippedEvent => 44,
        RepeatedReadContext => 49,
        LeaseIgnoresTransfer => 51,
        LeaseNeverExpires | LeaseWithoutRestartWait => 93,
        CopyWithoutBatches => 107,
        LeaseReadOfAppliedState => 141,
        LeaseReturnsAfterTransfer => 159,
        ExitWithoutQuorum => 170,
        QuorumCountsDisconnected => 180,
        UnreportedSnapshotFailure => 193,
        LostDataAccepted => 261,
        RenewalByDeposedLeader => 352,
        DriftBeyondBound => 438,
        _ => 1,
    };
    (first..=SEEDS).chain(1..first)
}

/// Runs seeds until one finds the bug by one of these texts. Without the bug that seed has to pass.
#[track_caller]
fn is_found(bug: Planted, shows_in: &[&str]) {
    is_found_among(seeds(bug), bug, shows_in);
}

/// The same among the seeds with read leases.
#[track_caller]
fn is_found_with_read_leases(bug: Planted, shows_in: &str) {
    let seeds = seeds(bug).filter(|seed| has_read_leases(*seed));
    is_found_among(seeds, bug, &[shows_in]);
}

#[track_caller]
fn is_found_among(seeds: impl Iterator<Item = u64>, bug: Planted, shows_in: &[&str]) {
    let found = seeds
        .filter_map(|seed| run(seed, Some(bug), Tracing::Off).err())
        .inspect(|found| println!("{bug:?}, seed {}: {}", found.seed, found.what))
        .find(|found| shows_in.iter().any(|text| found.what.contains(text)));
    let Some(found) = found else {
        panic!("{SEEDS} seeds do not find {bug:?}");
    };
    assert_eq!(run(found.seed, None, Tracing::Off).err(), None);
}

#[test]
fn a_sync_that_is_skipped() {
    is_found(SkippedSync, &["before it is durable"]);
}

#[test]
fn an_acknowledgement_before_the_log_is_written() {
    is_found(
        AcknowledgedBeforeWritten,
        &["before it is durable", "a gap before entry"],
    );
}

#[test]
fn an_acknowledgement_before_the_commit() {
    is_found(
        AcknowledgedBeforeCommit,
        &["no quorum has it", "acknowledged the committed entry"],
    );
}

#[test]
fn a_stored_state_ahead_of_the_log() {
    is_found(StoredAheadOfLog, &["is stored before it is durable"]);
}

#[test]
fn a_receipt_that_commits() {
    is_found(ReceiptTakenForAck, &["no quorum has it"]);
}

#[test]
fn a_late_proposal_that_is_appended_in_another_term() {
    is_found(BindingIgnored, &["is twice in the log"]);
}

#[test]
fn a_vote_before_it_is_written() {
    is_found(VoteBeforeWritten, &["a vote is given before"]);
}

#[test]
fn old_members_that_vouch_for_each_other_after_a_forced_recovery() {
    is_found(ContradictedRemoval, &["was forced out, and may vote"]);
}

#[test]
fn a_removed_voter_that_exits_too_early() {
    is_found(ExitWithoutQuorum, &["has no leader"]);
}

#[test]
fn a_message_that_is_attributed_to_another_process() {
    is_found(SenderMisnamed, &["a false fork"]);
}

#[test]
fn a_process_without_its_data_that_is_accepted() {
    is_found(
        LostDataAccepted,
        &["has lost its data, and runs", "two members lead"],
    );
}

#[test]
fn a_read_that_asks_nobody() {
    is_found(ReadWithoutReadIndex, &["a stale read"]);
}

#[test]
fn a_read_context_that_is_repeated() {
    is_found(RepeatedReadContext, &["a stale read"]);
}

#[test]
fn a_proposal_that_is_delivered_twice() {
    is_found(RepeatedProposal, &["is twice in the log"]);
}

#[test]
fn entries_that_are_applied_twice() {
    is_found(
        AppliedTwice,
        &["beyond the applied revision", "of entry", "at entry"],
    );
}

#[test]
fn a_stale_message_with_a_new_term() {
    is_found(
        StaleMessageWithNewTerm,
        &["two members lead", "no quorum has it"],
    );
}

#[test]
fn a_configuration_that_is_forgotten() {
    is_found(ForgottenConfiguration, &["the configuration at entry"]);
}

#[test]
fn a_refused_change_that_comes_back() {
    is_found(RefusedChangeComesBack, &["the configuration at entry"]);
}

#[test]
fn a_revocation_by_a_deposed_leader() {
    is_found(RevocationByDeposedLeader, &["outlived its term"]);
}

#[test]
fn a_renewal_that_a_follower_confirms_in_a_former_term() {
    is_found(RenewalInFormerTerm, &["was deposed before", "us early"]);
}

#[test]
fn a_renewal_by_a_deposed_leader() {
    is_found(RenewalByDeposedLeader, &["was deposed before", "us early"]);
}

#[test]
fn a_log_without_what_a_follower_needs() {
    is_found(TruncatedWhatFollowersNeed, &["is needed, and was cut off"]);
}

#[test]
fn an_install_without_its_marker() {
    is_found(
        InstallWithoutMarker,
        &["the log does not go on from the engine"],
    );
}

#[test]
fn an_install_that_raft_has_not_accepted() {
    is_found(InstallWithoutOffer, &["an install that was not accepted"]);
}

#[test]
fn a_failed_snapshot_that_is_not_reported() {
    is_found(UnreportedSnapshotFailure, &["is behind"]);
}

#[test]
fn a_pin_that_is_never_released() {
    is_found(PinNeverReleased, &["holds a pin"]);
}

#[test]
fn a_recovery_that_does_not_compare_terms() {
    is_found(
        RecoveryWithoutTermCheck,
        &["the log does not go on from the engine"],
    );
}

#[test]
fn an_install_that_nobody_is_told_of() {
    is_found(
        ForgottenReset,
        &["does not come to rest", "without gaps", "and lacks"],
    );
}

#[test]
fn a_watch_that_is_resumed_one_off() {
    is_found(ResumedOneOff, &["never saw", "without gaps", "and lacks"]);
}

#[test]
fn an_answer_before_readers_see_the_write() {
    is_found(ReplyBeforeView, &["a stale read"]);
}

#[test]
fn a_log_truncated_above_the_durable_engine() {
    is_found(TruncatedAboveDurable, &["the log begins after"]);
}

#[test]
fn a_key_that_keeps_its_old_lease() {
    is_found(LostDetachment, &["of entry", "at entry", "without gaps"]);
}

#[test]
fn an_event_skipped_when_the_hub_is_behind() {
    is_found(SkippedEvent, &["never saw", "without gaps", "and lacks"]);
}

#[test]
fn a_compaction_that_a_crash_takes_back() {
    is_found(ForgottenCompaction, &["the compacted revision"]);
}

#[test]
fn a_login_that_misses_a_change_of_its_password() {
    is_found(LoginMissesPasswordChange, &["issued for an old password"]);
}

#[test]
fn a_lease_that_ends_early() {
    is_found(EarlyExpiry, &["us early"]);
}

#[test]
fn a_defragmentation_that_misses_batches() {
    is_found(
        CopyWithoutBatches,
        &[
            "the log begins after",
            "at entry",
            "the hash at",
            "a generation is broken",
        ],
    );
}

#[test]
fn a_deadline_kept_by_the_thread_that_it_guards() {
    is_found(DeadlineKeptByRaft, &["a request has no answer after"]);
}

#[test]
fn a_hash_of_another_compaction_that_is_compared() {
    is_found(HashOfAnotherCompaction, &["a false CORRUPT alarm"]);
}

#[test]
fn an_initial_check_that_takes_silence_for_a_difference() {
    is_found(SilenceFailsInitialCheck, &["refuses to serve"]);
}

#[test]
fn a_corruption_check_that_never_ends() {
    is_found(CheckThatNeverEnds, &["and is not blamed"]);
}

#[test]
fn a_quorum_check_that_counts_disconnected_members() {
    is_found(QuorumCountsDisconnected, &["leaves no quorum"]);
}

#[test]
fn a_nospace_alarm_that_is_cleared_at_the_quota() {
    is_found(NospaceClearedAtQuota, &["cleared above the mark"]);
}

#[test]
fn a_nospace_alarm_that_is_cleared_only_once() {
    is_found(DisarmNeverFinished, &["keeps its NOSPACE alarm"]);
}

#[test]
fn a_read_lease_that_ignores_a_transfer() {
    is_found_with_read_leases(LeaseIgnoresTransfer, "a stale read");
}

#[test]
fn a_read_lease_that_returns_after_an_aborted_transfer() {
    is_found_with_read_leases(LeaseReturnsAfterTransfer, "a stale read");
}

#[test]
fn a_read_lease_whose_followers_vote_after_a_restart() {
    is_found_with_read_leases(LeaseWithoutRestartWait, "a stale read");
}

#[test]
fn a_read_lease_that_never_expires() {
    is_found_with_read_leases(LeaseNeverExpires, "a stale read: of entry");
}

#[test]
fn a_read_lease_that_misses_what_a_follower_has_acknowledged() {
    is_found_with_read_leases(LeaseReadOfAppliedState, "a stale read: of entry");
}

#[test]
fn a_read_lease_with_more_drift_than_it_assumes() {
    is_found_with_read_leases(DriftBeyondBound, "a stale read");
}
