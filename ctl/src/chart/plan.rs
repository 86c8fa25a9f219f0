//! Decides which pods a rollout may stop now. It reads no clock and calls nothing.

/// What runs in a pod.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    /// The pod is missing, or terminates.
    Gone,
    /// Its container does not run.
    Stopped,
    /// Its container runs without a member.
    Idle,
    /// Its member runs, and may be voting.
    Unready,
    Ready,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pod {
    pub(super) state: State,
    pub(super) is_outdated: bool,
    /// The StatefulSet wants it in maintenance.
    pub(super) must_idle: bool,
    /// It has started with `--force-new-cluster`, so it is the only member.
    pub(super) is_forced: bool,
    /// This rollout has deleted its predecessor, or has found it among the `suspects`.
    pub(super) is_replaced: bool,
}

/// The pods are given by their ordinals.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Replace(Vec<usize>),
    Await(Vec<usize>),
    Done,
}

fn ordinals(pods: &[Pod], filter: impl Fn(&Pod) -> bool) -> Vec<usize> {
    let found = pods.iter().enumerate().filter(|it| filter(it.1));
    found.map(|it| it.0).collect()
}

fn is_ready(pod: &Pod) -> bool {
    pod.state == State::Ready
}

fn is_due(pod: &Pod) -> bool {
    pod.is_outdated && pod.state != State::Gone
}

fn quorum(pods: &[Pod]) -> usize {
    pods.len() / 2 + 1
}

/// The next step of a rollout.
pub(super) fn next(pods: &[Pod]) -> Step {
    // New settings spread no further until they have worked.
    let starting = ordinals(pods, |it| it.is_replaced && !is_ready(it));
    if !starting.is_empty() {
        return Step::Await(starting);
    }
    let ready = ordinals(pods, is_ready).len();
    // Ready pods that are no quorum depend on the vote of an unready one.
    let needs_unready = ready > 0 && ready < quorum(pods);
    let is_free = |it: &Pod| match it.state {
        State::Ready => it.is_forced,
        State::Unready => it.is_forced || !needs_unready,
        _ => true,
    };
    let free = ordinals(pods, |it| is_due(it) && is_free(it));
    let unready = ordinals(pods, |it| !is_ready(it));
    match ordinals(pods, is_due).pop() {
        _ if !free.is_empty() => Step::Replace(free),
        _ if !unready.is_empty() => Step::Await(unready),
        Some(last) => Step::Replace(vec![last]),
        None => Step::Done,
    }
}

/// The updated pods that fail beside a ready quorum. An earlier rollout may have given them a bad value.
pub(super) fn suspects(pods: &[Pod]) -> Vec<usize> {
    let has_quorum = ordinals(pods, is_ready).len() >= quorum(pods);
    ordinals(pods, |it| has_quorum && !it.is_outdated && !is_ready(it))
}

/// The next step while some pods must be idle. The other members keep running as they are, unless one is `forced`.
pub(super) fn next_in_maintenance(pods: &[Pod], forced: bool) -> Step {
    let changes = |it: &Pod| it.must_idle || it.state == State::Idle || it.is_forced || forced;
    let due = ordinals(pods, |it| is_due(it) && changes(it));
    let others = ordinals(pods, |it| !it.must_idle).len();
    let remaining = ordinals(pods, |it| !it.must_idle && is_ready(it)).len();
    // An operator who names a majority means to stop the cluster.
    let costs_quorum = others >= quorum(pods) && remaining < quorum(pods);
    let stops_member = |it: &Pod| it.must_idle && is_ready(it);
    if costs_quorum && pods.iter().any(stops_member) {
        let returning = ordinals(pods, |it| {
            is_due(it) && !it.must_idle && it.state == State::Idle
        });
        if !returning.is_empty() {
            return Step::Replace(returning);
        }
        return Step::Await(ordinals(pods, |it| !it.must_idle && !is_ready(it)));
    }
    let pending = ordinals(pods, |it| match it.must_idle {
        true => it.state != State::Idle,
        false => forced && !is_ready(it),
    });
    match (due.is_empty(), pending.is_empty()) {
        (false, _) => Step::Replace(due),
        (_, false) => Step::Await(pending),
        _ => Step::Done,
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Await, Done, Replace};
    use super::*;

    /// A word is a pod: its state's initial, then `o` if outdated, `m` if it must idle, `f` if forced, `n` if replaced.
    fn pods(text: &str) -> Vec<Pod> {
        let pod = |word: &str| Pod {
            state: match &word[..1] {
                "G" => State::Gone,
                "S" => State::Stopped,
                "I" => State::Idle,
                "U" => State::Unready,
                _ => State::Ready,
            },
            is_outdated: word.contains('o'),
            must_idle: word.contains('m'),
            is_forced: word.contains('f'),
            is_replaced: word.contains('n'),
        };
        text.split(' ').map(pod).collect()
    }

    #[test]
    fn a_rollout_stops_a_ready_pod_only_while_all_are_ready() {
        for (text, step) in [
            ("R R R", Done),
            ("Ro Ro Ro", Replace(vec![2])),
            ("Ro Ro Rn", Replace(vec![1])),
            ("Ro", Replace(vec![0])),
            ("Go Ro Ro", Await(vec![0])),
            ("U Ro Ro", Await(vec![0])),
            ("Ro U U", Await(vec![1, 2])),
            // Broken pods go first.
            ("So Ro Ro", Replace(vec![0])),
            ("Uo Ro Rn", Replace(vec![0])),
            ("Uo Uo So", Replace(vec![0, 1, 2])),
            // The unready member is half of the quorum.
            ("So Uo Ro", Replace(vec![0])),
            ("U Uo Ro", Await(vec![0, 1])),
            // A bad value stays on one pod, even if the others then fail.
            ("Uo Uo Sn", Await(vec![2])),
            ("Uo Gn", Await(vec![1])),
            ("Rof Io Io", Replace(vec![0, 1, 2])),
        ] {
            assert_eq!(next(&pods(text)), step, "{text}");
        }
    }

    #[test]
    fn only_a_pod_that_fails_beside_a_quorum_is_a_suspect() {
        assert_eq!(suspects(&pods("Ro Ro S")), [2]);
        assert!(suspects(&pods("Uo Uo U")).is_empty());
        assert!(suspects(&pods("So R R")).is_empty());
    }

    #[test]
    fn maintenance_stops_only_the_named_members() {
        for (text, forced, step) in [
            ("Ro Rom Ro", false, Replace(vec![1])),
            ("Ro Sm Ro", false, Await(vec![1])),
            ("Ro Im Ro", false, Done),
            ("So Rom Ro", false, Await(vec![0])),
            ("Ro Io Rom", false, Replace(vec![1])),
            ("Ro Un Rom", false, Await(vec![1])),
            ("Uo Som Uo", false, Replace(vec![1])),
            ("Rom Rom Rom", false, Replace(vec![0, 1, 2])),
            ("Io Iom Iom", false, Replace(vec![0, 1, 2])),
            ("Uo Iom Iom", true, Replace(vec![0, 1, 2])),
            ("Uf Im Im", true, Await(vec![0])),
            ("Rf Im Im", true, Done),
        ] {
            assert_eq!(next_in_maintenance(&pods(text), forced), step, "{text}");
        }
    }
}
