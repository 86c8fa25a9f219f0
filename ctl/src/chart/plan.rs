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
    /// Its member is up, whatever the other containers do.
    Ready,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pod {
    pub(super) state: State,
    /// As the kubelet has last reported the member's container.
    pub(super) is_container_ready: bool,
    /// What a rolling update and the disruption budget count.
    pub(super) is_pod_ready: bool,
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

/// One failed probe does not prove that a member is down. The kubelet must agree.
fn may_be_up(pod: &Pod) -> bool {
    is_ready(pod) || pod.is_container_ready
}

fn has_started(pod: &Pod) -> bool {
    is_ready(pod) && pod.is_container_ready
}

fn is_due(pod: &Pod) -> bool {
    pod.is_outdated && pod.state != State::Gone
}

fn quorum(pods: &[Pod]) -> usize {
    pods.len() / 2 + 1
}

/// How many others must be up while a member restarts. One or two members cannot keep a quorum.
fn others_needed(pods: &[Pod]) -> usize {
    quorum(pods).min(pods.len().saturating_sub(1))
}

fn may_vote(pod: &Pod) -> bool {
    matches!(pod.state, State::Ready | State::Unready)
}

/// The pods to repair before any version of Kubernetes may replace the outdated ones. The pods beyond `installed` have
/// yet to join.
pub(super) fn obstacles(pods: &[Pod], installed: usize) -> Vec<usize> {
    let ends_maintenance = |it: &Pod| it.must_idle || it.state == State::Idle || it.is_forced;
    if !pods.iter().any(is_ready) || pods.iter().any(ends_maintenance) {
        return Vec::new();
    }
    match obstacles_in_order(pods) {
        down if down.is_empty() => obstacles_at_once(pods.get(..installed).unwrap_or(pods)),
        down => down,
    }
}

/// From 1.37, Kubernetes first deletes all outdated pods that are not ready, even if their members serve.
fn obstacles_at_once(pods: &[Pod]) -> Vec<usize> {
    let is_stopped = |it: &Pod| it.is_outdated && !it.is_pod_ready && may_vote(it);
    let down = ordinals(pods, |it| is_stopped(it) || !is_ready(it));
    match pods.iter().any(is_stopped) && pods.len() - down.len() < others_needed(pods) {
        true => down,
        false => Vec::new(),
    }
}

/// Before 1.37, Kubernetes begins with the highest ordinal, and waits only for the pods that it has passed.
fn obstacles_in_order(pods: &[Pod]) -> Vec<usize> {
    let mut down = ordinals(pods, |it| !is_ready(it));
    for (ordinal, pod) in pods.iter().enumerate().rev() {
        if pod.is_outdated || !pod.is_pod_ready {
            down.retain(|it| *it != ordinal);
        }
        if pod.is_outdated && may_vote(pod) && pods.len() - 1 - down.len() < others_needed(pods) {
            return down;
        }
    }
    Vec::new()
}

/// The lowest partition with which a rolling update stops no member that is up. A pod below it is recreated from an old
/// template, which must not force a new cluster.
pub(super) fn pausing_partition(pods: &[Pod]) -> Option<usize> {
    let last = ordinals(pods, |it| is_due(it) && may_be_up(it) && !it.is_forced).pop();
    last.map(|it| it + 1)
}

/// The partition after a failed rollout. It also spares the outdated members that are down, because they may return.
/// After maintenance it spares only those that are up, because the old template may idle or force a new cluster.
pub(super) fn halting_partition(pods: &[Pod]) -> Option<usize> {
    match pods
        .iter()
        .any(|it| it.state == State::Idle || it.is_forced)
    {
        true => pausing_partition(pods),
        false => ordinals(pods, is_due).pop().map(|it| it + 1),
    }
}

/// The next step of a rollout. Unless it `is_guarded`, Kubernetes replaces the members that are up.
pub(super) fn next(pods: &[Pod], is_guarded: bool) -> Step {
    // New settings spread no further until they have worked.
    let starting = ordinals(pods, |it| it.is_replaced && !has_started(it));
    if !starting.is_empty() {
        return Step::Await(starting);
    }
    let ready = ordinals(pods, is_ready).len();
    // Ready pods that are no quorum depend on the vote of an unready one.
    let needs_unready = ready > 0 && ready < quorum(pods);
    let is_spared = |it: &Pod| may_be_up(it) || it.state == State::Unready && needs_unready;
    let free = ordinals(pods, |it| is_due(it) && (it.is_forced || !is_spared(it)));
    let unready = ordinals(pods, |it| {
        !is_ready(it) || !it.is_outdated && !has_started(it)
    });
    let blocking = ordinals(pods, |it| !it.is_outdated && !it.is_pod_ready);
    match ordinals(pods, is_due).pop() {
        _ if !free.is_empty() => Step::Replace(free),
        _ if !unready.is_empty() => Step::Await(unready),
        Some(last) if is_guarded => Step::Replace(vec![last]),
        Some(last) if blocking.is_empty() => Step::Await(vec![last]),
        Some(_) => Step::Await(blocking),
        None => Step::Done,
    }
}

/// The pods that restart or fail beside a working cluster. They may have got a bad value.
pub(super) fn suspects(pods: &[Pod]) -> Vec<usize> {
    let works = ordinals(pods, may_be_up).len() >= others_needed(pods);
    ordinals(pods, |it| works && !is_due(it) && !is_ready(it))
}

/// The budget would keep a cluster that is down from being repaired.
pub(super) fn needs_eviction(pod: &Pod) -> bool {
    may_be_up(pod) && !pod.is_forced
}

/// Whether the budget has refused the pod `leaving` only for pods in maintenance, or for unready pods that are up.
pub(super) fn may_ignore_budget(pods: &[Pod], leaving: usize) -> bool {
    let any_other =
        |filter: fn(&Pod) -> bool| ordinals(pods, filter).iter().any(|it| *it != leaving);
    let stops_cluster = ordinals(pods, |it| !it.must_idle).len() < quorum(pods);
    any_other(|it| !it.is_pod_ready)
        && (stops_cluster
            || !any_other(|it| !is_ready(it) && !it.must_idle && it.state != State::Idle))
}

/// The next step while some pods must be idle. The other members keep running as they are, unless one is `forced`.
pub(super) fn next_in_maintenance(pods: &[Pod], forced: bool) -> Step {
    let changes = |it: &Pod| it.must_idle || it.state == State::Idle || it.is_forced || forced;
    let due = ordinals(pods, |it| is_due(it) && changes(it));
    let others = ordinals(pods, |it| !it.must_idle).len();
    let remaining = ordinals(pods, |it| !it.must_idle && is_ready(it)).len();
    // An operator who names a majority means to stop the cluster.
    let costs_quorum = others >= quorum(pods) && remaining < quorum(pods);
    let stops_member = |it: &Pod| it.must_idle && may_be_up(it);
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
    /// With `l`, its status says the opposite of its member. With `s`, a sidecar keeps it unready.
    fn pods(text: &str) -> Vec<Pod> {
        let pod = |word: &str| Pod {
            state: match &word[..1] {
                "G" => State::Gone,
                "S" => State::Stopped,
                "I" => State::Idle,
                "U" => State::Unready,
                _ => State::Ready,
            },
            is_container_ready: word.starts_with('R') != word.contains('l'),
            is_pod_ready: word.starts_with('R') != word.contains('l') && !word.contains('s'),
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
            ("Ros Ros Rns", Replace(vec![1])),
            ("Ro Ro Rnl", Await(vec![2])),
            // An election fails all probes for a moment.
            ("Uol Uol Uol", Await(vec![0, 1, 2])),
        ] {
            assert_eq!(next(&pods(text), true), step, "{text}");
        }
    }

    #[test]
    fn beside_a_rolling_update_only_members_that_are_down_are_replaced() {
        for (text, step) in [
            ("Rs Rs Rs", Done),
            ("Ro Ro R", Await(vec![1])),
            ("Ros Ros Rs", Await(vec![2])),
            ("Rol Rol S", Await(vec![2])),
            ("Uol Ro Ro", Await(vec![0])),
            ("So So U", Replace(vec![0, 1])),
            ("Io Io Go", Replace(vec![0, 1])),
            ("Uo Uo Sn", Await(vec![2])),
            ("Rof Io U", Replace(vec![0, 1])),
        ] {
            assert_eq!(next(&pods(text), false), step, "{text}");
        }
    }

    #[test]
    fn a_failed_rollout_reaches_no_further_pod() {
        for (text, partition) in [
            ("Ro Ro S", Some(2)),
            ("Ro Uo S", Some(2)),
            ("So So G", Some(2)),
            ("S Ro Ro", Some(3)),
            ("Ro Go R", Some(1)),
            ("R R S", None),
            ("Rof Io S", None),
            ("Ro Io S", Some(1)),
        ] {
            assert_eq!(halting_partition(&pods(text)), partition, "{text}");
        }
    }

    #[test]
    fn a_rolling_update_is_refused_only_if_it_would_cost_a_working_quorum() {
        for (text, down) in [
            ("So Ro Ro", &[0][..]),
            ("Ro Uol Ro", &[1]),
            ("Ro So Uo", &[1]),
            // Kubernetes does not wait for a dead member that it takes for ready.
            ("Ro Ro Ul", &[2]),
            ("So So Ro Ro Ro", &[0, 1]),
            ("Uo Ro", &[0]),
        ] {
            assert_eq!(obstacles(&pods(text), usize::MAX), down, "{text}");
        }
        let harmless =
            "S R R,Ro Ro So,Ro Ro S,Ro So R,So Ro Ro Ro Ro,So Ro Ro Ro So,So Uo Uo,Ro Go Go";
        let exempt = "Ro,Ro Ro,Ro Iom Ro,So So Rof";
        for text in harmless.split(',').chain(exempt.split(',')) {
            assert!(obstacles(&pods(text), usize::MAX).is_empty(), "{text}");
        }
    }

    #[test]
    fn the_quorum_must_survive_the_loss_of_all_outdated_unready_pods() {
        for (text, installed, down) in [
            ("Ros Ros Ros", 3, &[0, 1, 2][..]),
            ("Ros Ro Ros", 3, &[0, 2]),
            ("Ros Ro So", 3, &[0, 2]),
            ("Ros Ros", 2, &[0, 1]),
            ("Ros Ro Ro", 3, &[]),
            ("Rs Rs Ros", 3, &[]),
            ("Ros Ros Ro Ro Ro", 5, &[]),
            // A cluster shrinks before the update, and grows during it.
            ("Ros Ros Ro", 5, &[0, 1]),
            ("Ros Ros Ro Go Go", 3, &[0, 1]),
            ("Ros Ro Ro Go Go", 3, &[]),
            // The exemptions.
            ("Ros", 1, &[]),
            ("Ros Ro", 2, &[]),
            ("Uo Uo Uo", 3, &[]),
            ("Ros Iom Ros", 3, &[]),
            ("So So Rofs", 3, &[]),
        ] {
            assert_eq!(obstacles(&pods(text), installed), down, "{text}");
        }
    }

    #[test]
    fn a_pause_covers_the_outdated_members_that_are_up() {
        for (text, partition) in [
            ("Ro Ro S", Some(2)),
            ("Ro Rl R", Some(1)),
            ("Uol Go R", Some(1)),
            ("R R R Go Go", None),
            ("So So S", None),
            ("Rof Io U", None),
        ] {
            assert_eq!(pausing_partition(&pods(text)), partition, "{text}");
        }
    }

    #[test]
    fn the_budget_counts_while_another_member_is_down() {
        for (text, is_ignored) in [
            ("Ro Ros Ros", true),
            ("Rom Gom Ro Ro Ro", true),
            ("Rom Rom So", true),
            ("Ro Ro Ro", false),
            ("Ro Go Ros", false),
            ("Ro Uol Ros", false),
            ("Rom Im Ro Ro Go", false),
        ] {
            assert_eq!(may_ignore_budget(&pods(text), 0), is_ignored, "{text}");
        }
    }

    #[test]
    fn only_a_pod_that_fails_beside_a_quorum_is_a_suspect() {
        assert_eq!(suspects(&pods("Ro Ro S")), [2]);
        assert_eq!(suspects(&pods("Uol Go")), [1]);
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
