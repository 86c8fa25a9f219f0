//! What a leader sends, and a follower takes, when space or memory is short.

use super::*;

#[test]
fn a_follower_with_little_disk_space_takes_entries_as_its_engine_persists_them() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    Writer::of(&follower.status.disk).amend(|plan| plan.unpersisted_bytes_max = Some(50_000));
    // Entry 4 cannot be persisted before it commits, so it does not hold up entry 5.
    for (index, commit, last) in [(4, 3, 4), (5, 5, 5), (6, 6, 5)] {
        follower.step(append(index, 1, 100_000, commit));
        assert_eq!(follower.disk.lock().last(), last);
    }
    follower.core.engine_persisted(EnginePersisted {
        applied: Index(5),
        checkpoint: None,
    });
    follower.step(append(6, 1, 100_000, 6));
    assert_eq!(follower.disk.lock().last(), 6);
}

#[test]
fn a_paused_follower_takes_no_entries_until_it_has_space() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    for (is_paused, last) in [(true, 3), (false, 4)] {
        Writer::of(&follower.status.disk).amend(|plan| plan.appends_paused = is_paused);
        follower.step(append(4, 1, 100, 3));
        assert_eq!(follower.disk.lock().last(), last);
    }
}

#[test]
fn a_sole_leader_asks_for_the_tick_that_ends_its_pause() {
    let mut leader = Node::new(&[ME], 1);
    leader.tick();
    let (status, last) = (leader.status.clone(), leader.disk.lock().last());
    Writer::of(&status.disk).amend(|plan| plan.lacks_files = true);
    Writer::of(&status.disk).amend(|plan| plan.appends_paused = true);
    leader.tick();
    Writer::of(&status.disk).amend(|plan| plan.appends_paused = false);
    leader.propose(1, 10);
    assert_eq!(leader.disk.lock().last(), last);
    assert!(leader.core.next_tick_ms().unwrap() <= leader.now_ms + 100);
    leader.tick();
    assert_eq!(leader.disk.lock().last(), last + 1);
}

#[test]
fn a_leader_with_little_memory_has_few_messages_in_flight() {
    let mut leader = small_node();
    leader.lead(&[0xa2]);
    let sent = (1..=10).flat_map(|id| leader.propose(id, 10));
    assert_eq!(
        sent.filter(|it| it.to == 0xa2 && !it.entries.is_empty())
            .count(),
        4
    );
}

#[test]
fn reads_do_not_multiply_the_probes_of_a_follower_that_takes_no_entries() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    let term = leader.lead(&[0xa2]);
    for _ in 0..2 {
        let answer = || message(MessageType::MsgHeartbeatResponse, 0xa3, term);
        let sent: Vec<_> = (0..20).flat_map(|_| leader.step(answer())).collect();
        assert_eq!(of_type(&sent, MessageType::MsgAppend).len(), 1);
        leader.tick();
    }
}

/// The appends that 0xa3 gets in one heartbeat interval with many read rounds.
fn interval(leader: &mut Node) -> Vec<Message> {
    let mut sent = leader.tick();
    for from in [0xa2, 0xa3].repeat(20) {
        sent.extend(leader.step(message(MessageType::MsgHeartbeatResponse, from, 2)));
    }
    sent.retain(|it| it.to == 0xa3 && it.get_msg_type() == MessageType::MsgAppend);
    sent
}

fn indexes(sent: &[Message]) -> Vec<u64> {
    sent.iter()
        .flat_map(|it| &it.entries)
        .map(|it| it.index)
        .collect()
}

/// Its log ends at 14. Each follower has acknowledged 4, and has 5 to 8 in flight.
fn leader_with_full_windows() -> Node {
    let mut leader = small_node();
    leader.lead(&[0xa2, 0xa3]);
    for id in 1..=10 {
        leader.propose(id, 10);
    }
    leader
}

#[test]
fn a_full_window_is_sent_again_only_after_a_rejection() {
    let mut leader = leader_with_full_windows();
    for _ in 0..50 {
        let sent = interval(&mut leader);
        let sent: Vec<_> = sent
            .iter()
            .map(|it| (it.index, it.log_term, it.entries.len()))
            .collect();
        assert_eq!(sent, [(8, 2, 0)]);
    }
    let mut rejection = acknowledgement(0xa3, 2, 8);
    (rejection.reject, rejection.reject_hint, rejection.log_term) = (true, 4, 2);
    assert_eq!(indexes(&leader.step(rejection)), Vec::from_iter(5..=14));
}

#[test]
fn reads_draw_one_empty_append_an_interval_while_entries_are_in_flight() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    leader.lead(&[0xa2, 0xa3]);
    leader.propose(1, 10);
    for _ in 0..3 {
        let sent = interval(&mut leader);
        let sent: Vec<_> = sent.iter().map(|it| (it.index, it.entries.len())).collect();
        assert_eq!(sent, [(5, 0)]);
    }
    leader.step(acknowledgement(0xa3, 2, 5));
    assert!(interval(&mut leader).is_empty());
}

#[test]
fn dropped_entries_are_resent_with_back_off_and_slow_ones_are_not() {
    let mut leader = leader_with_full_windows();
    leader.core.unreachable(MemberId(0xa3));
    assert!(!indexes(&interval(&mut leader)).is_empty());
    let mut resent_at = Vec::new();
    for tick in 1..=40 {
        assert!(indexes(&interval(&mut leader)).is_empty());
        let resent = indexes(&leader.step(acknowledgement(0xa3, 2, 4)));
        resent_at.extend(resent.into_iter().map(|index| (tick, index)));
    }
    assert_eq!(resent_at, [1, 3, 7, 15, 25, 35].map(|tick| (tick, 5)));
    for _ in 0..40 {
        assert!(
            indexes(&interval(&mut leader)).is_empty(),
            "no probe was answered"
        );
    }
    assert_eq!(
        indexes(&leader.step(acknowledgement(0xa3, 2, 5))),
        Vec::from_iter(6..=14)
    );
}
