//! What the gate must prevent, and what it must allow.

use super::plan::{Data, Host};
use super::{History, State, World, each};
use crate::clock::{Micros, ms};

/// Whether a host was started before `since_us`, and has not stopped.
fn was_up(world: &World, at: usize, since_us: Micros) -> bool {
    world.plan.hosts[at].starts_us < since_us && !matches!(world.states[at], State::Exited)
}

/// Whether an old member has run since before `since_us`.
fn has_run(world: &World, at: usize, since_us: Micros) -> bool {
    let host = &world.plan.hosts[at];
    host.data == Data::Old && was_up(world, at, since_us.saturating_sub(host.opening_us + ms(1)))
}

/// A member passes the gate, in order to have this history.
pub(super) fn passes(world: &World, at: usize, history: History) {
    let (plan, size) = (&world.plan, world.states.len());
    let Host {
        data,
        list,
        starts_us,
        ..
    } = plan.hosts[at];
    if world.published.contains_key(&history) {
        return;
    }
    if data == Data::Empty && history.fingerprint == 0 {
        let has_data =
            |it: usize| plan.hosts[it].data != Data::Empty && was_up(world, it, starts_us);
        let calls = |it: usize| list.count_ones() == 1 && has_run(world, it, starts_us);
        assert!(
            !each(list).any(has_data) && !(0..size).any(calls),
            "host {at} begins an empty cluster beside data: {plan:?}"
        );
    } else if data != Data::Empty {
        let old = (0..size).filter(|it| has_run(world, *it, starts_us));
        assert!(
            old.count() * 2 <= size,
            "host {at} begins a restored cluster beside the old leader: {plan:?}"
        );
    }
}

/// A history has a leader.
pub(super) fn leads(world: &World) {
    let restored = world.published.keys().filter(|it| it.fingerprint != 0);
    let plan = &world.plan;
    assert!(
        restored.count() <= 1,
        "two restored clusters have a leader: {plan:?}"
    );
}

/// Returns how many members have not passed the gate.
pub(super) fn ends(world: &World) -> usize {
    let plan = &world.plan;
    let is_held = |at: &usize| {
        plan.hosts[*at].data != Data::Old && !matches!(world.states[*at], State::Running(_))
    };
    let held = (0..plan.hosts.len()).filter(is_held).count();
    // An old member with the same cluster ID would bar the restored ones for good, so they wait until it is stopped.
    let bars = |at: usize| match world.states[at] {
        State::Running(old) => old.is_old && old.cluster == world.history(0).cluster,
        _ => false,
    };
    assert!(
        held == 0 || !plan.is_ordinary || (0..plan.hosts.len()).any(bars),
        "the gate refuses ordinary work: {plan:?}"
    );
    held
}
