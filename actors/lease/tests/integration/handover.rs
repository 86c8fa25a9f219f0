//! A handover with many leases. The long form has a million. `--nocapture` shows the time of each step.

use rusd_lease::LeaseConfig;
use rusd_lease::timer::LeaseTimer;
use rusd_messages::lease::{LeaseChange, LeaseTimes};
use rusd_messages::{Index, LeaseId, LiveLeases, MemberId, Role, RoleChanged, Term};
use std::sync::Arc;
use std::time::Instant;

const TTL_S: i64 = 3_600;
const HANDOVER_MS: u64 = 1_800_000;
const PAGE_LEASES: usize = 3_500;

fn member(ids: &[LeaseId], leads: Option<Term>) -> (LeaseTimer, Arc<LiveLeases>) {
    let config = LeaseConfig {
        election_timeout_ms: 1_000,
        request_timeout_ms: 7_000,
        checkpoint_interval_ms: None,
        passes_times: true,
    };
    let live = Arc::<LiveLeases>::default();
    let mut timer = LeaseTimer::new(config, live.clone());
    timer.lead(leads, 0);
    for (&id, at_ms) in ids.iter().zip(0..) {
        live.insert(id, TTL_S);
        timer.change(LeaseChange::Granted { id, ttl_s: TTL_S }, at_ms);
    }
    (timer, live)
}

fn timed<T>(name: &str, step: impl FnOnce() -> T) -> T {
    let (began, result) = (Instant::now(), step());
    println!("{name}: {:?}", began.elapsed());
    result
}

#[test]
fn each_of_many_leases_keeps_its_deadline() {
    let ids: Vec<_> = (1..=rusd_kit::test_size(10_000, 1_000_000))
        .map(LeaseId)
        .collect();
    let ((mut old, _), (mut new, live)) = (member(&ids, Some(Term(1))), member(&ids, None));
    let role = RoleChanged {
        role: Role::Follower,
        term: Term(2),
        leader: Some(MemberId(2)),
    };
    let take = || old.pass_times(&role, |_| Some(Index(1)), HANDOVER_MS);
    let times = timed("take the times", take).unwrap();
    timed("give full TTLs", || new.lead(Some(role.term), HANDOVER_MS));
    timed("adopt the times", || {
        for (ids, remaining_ms) in times
            .ids
            .chunks(PAGE_LEASES)
            .zip(times.remaining_ms.chunks(PAGE_LEASES))
        {
            let page = LeaseTimes {
                term: times.term,
                applied: times.applied,
                ids: ids.to_vec(),
                remaining_ms: remaining_ms.to_vec(),
                ..LeaseTimes::default()
            };
            new.adopt_times(page, HANDOVER_MS);
        }
    });
    for (id, told_ms) in ids.iter().zip(TTL_S as u64 * 1_000..) {
        let deadline_ms = live.get(*id).unwrap().deadline_ms().unwrap();
        assert!(
            (told_ms..told_ms + 5).contains(&deadline_ms),
            "{id:?}: {deadline_ms}"
        );
    }
}
