//! Takes every call through every state.

use super::*;

const FLOOR: i64 = 5;

fn calls() -> impl Iterator<Item = Rpc> {
    Rpc::ALL.into_iter()
}

fn facts(bits: u8) -> Facts {
    Facts {
        takes_entries: bits & 1 != 0,
        revision: FLOOR - i64::from(bits & 2 != 0),
        lacks_files: bits & 32 != 0,
        has_auth: bits & 4 != 0,
        others_may_commit: bits & 8 != 0,
    }
}

#[test]
fn no_call_gets_keys_from_a_state_that_may_be_stale() {
    for (rpc, bits) in calls().flat_map(|rpc| (0..32).map(move |bits| (rpc, bits))) {
        let (mut core, facts) = (Core::default(), facts(bits));
        if bits & 16 != 0 {
            core.log_stopped();
        }
        let route = core.route(rpc, FLOOR, &facts);
        let is_healthy = bits & (1 | 2 | 16) == 1;
        let has_keys = matches!(rpc.subject(), Subject::Read | Subject::Cluster);
        let is_local = route != Route::Peer || answers_alone(rpc, FLOOR, &facts);
        let case = format!("{rpc:?}, {core:?}, {facts:?}");
        assert_eq!(
            route == Route::Here,
            is_healthy || rpc.subject() == Subject::Probe,
            "{case}"
        );
        assert!(has_keys || is_local, "{case}");
        if has_keys && is_local {
            assert!(facts.revision >= FLOOR, "{case}");
            let is_newest = !facts.others_may_commit && !facts.has_auth;
            assert!(
                facts.takes_entries || is_newest && rpc.subject() == Subject::Read,
                "{case}"
            );
        }
        assert_eq!(
            core.takes_back(rpc, FLOOR, &facts),
            is_healthy && rpc.is_resumed(),
            "{case}"
        );
    }
}

#[test]
fn a_cluster_whose_logs_have_all_paused_can_still_be_saved() {
    assert!(answers_alone(Rpc::Snapshot, FLOOR, &facts(0)));
}

#[test]
fn missing_files_add_only_a_login_and_a_snapshot_and_only_without_a_working_leader() {
    let added = |bits| {
        let answers = |rpc, bits| answers_alone(rpc, FLOOR, &facts(bits));
        Vec::from_iter(calls().filter(|it| answers(*it, bits | 32) != answers(*it, bits)))
    };
    let login = Rpc::Authenticate;
    assert!(added(4).len() == 2 && added(4).contains(&Rpc::Snapshot));
    assert!(added(4).contains(&login) && added(2) == added(4));
    assert_eq!(added(4 | 8), []);
}

#[test]
fn the_newest_frozen_member_sends_the_snapshot() {
    let peers = [(MemberId(1), 8), (MemberId(2), 9), (MemberId(3), 6)];
    assert_eq!(newer_peer(peers.into_iter(), 7), Some(MemberId(2)));
    assert_eq!(newer_peer(peers.into_iter(), 9), None);
}

#[test]
fn relaying_ends_with_a_read_while_the_log_takes_entries_and_keeps_its_floor() {
    let mut core = Core::default();
    core.log_stopped();
    [9, 7].into_iter().for_each(|it| core.relays_revision(it));
    assert!(!core.read_completed(&facts(0)) && !core.follows(&facts(1)));
    assert!(core.read_completed(&facts(1)));
    let (floor, range) = (core.floor(&facts(1)), Rpc::Range);
    assert_eq!(
        (floor, core.route(range, floor, &facts(1))),
        (9, Route::Peer)
    );
}

#[test]
fn the_leader_is_asked_first_and_no_other_learner_is_asked() {
    let members = [(1, false), (2, true), (3, true)].map(|(id, it)| (MemberId(id), it));
    let ranked = rank_peers(members.into_iter(), Some(MemberId(3)));
    assert_eq!(ranked, [MemberId(3), MemberId(1)]);
}

#[test]
fn only_a_call_without_an_effect_is_repeated() {
    for rpc in calls() {
        assert!(may_repeat(rpc, &refusal()) && !may_repeat(rpc, &EtcdError::Timeout));
        assert!(rpc.subject() != Subject::Cluster || !may_repeat(rpc, &LOST));
    }
    assert!(!may_repeat(Rpc::Txn, &LOST));
}

#[test]
fn a_caller_whose_name_the_tunnel_hides_is_refused_and_not_denied() {
    let [hash, status] = [Rpc::Hash, Rpc::Status];
    let no_user = || EtcdError::UserEmpty;
    assert_eq!(denial(hash, no_user(), true), Some(refusal()));
    assert_eq!(denial(hash, no_user(), false), Some(no_user()));
    assert_eq!(denial(status, no_user(), true), None);
    assert_eq!(denial(hash, LOST, true), None);
}
