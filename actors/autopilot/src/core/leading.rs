//! The leader's next change. The intent changes first and the membership follows it, so that a new leader can finish
//! any replacement or resize.

use super::{Autopilot, Decision, Member, Report, Step, Task, View, draw};
use rusd_proto::quorum::{self, Commits, Condition};
use rusd_proto::rusdpb::{MembershipIntent, MembershipSeat};
use std::cmp::Reverse;

/// A learner is dropped when it has been unreachable for this many times `--auto-membership-timeout`.
const LEARNER_TIMEOUTS: u64 = 12;
/// IDs that were never added stay in the intent, because their addition may still be committed.
const UNADDED_MAX: usize = 32;

/// The next version of an intent.
pub(super) fn revised(
    view: &View,
    intent: &MembershipIntent,
    edit: impl FnOnce(&mut MembershipIntent),
) -> MembershipIntent {
    let mut next = MembershipIntent {
        version: intent.version.saturating_add(1),
        ..intent.clone()
    };
    for seat in &mut next.seats {
        seat.is_new &= !view.get(seat.member).is_some_and(|it| it.has_started);
    }
    edit(&mut next);
    next.leaving
        .retain(|id| *id != 0 && !view.removed.contains(id));
    let (present, mut unadded): (Vec<u64>, Vec<u64>) =
        next.leaving.iter().partition(|id| view.get(**id).is_some());
    next.leaving = [
        unadded.split_off(unadded.len().saturating_sub(UNADDED_MAX)),
        present,
    ]
    .concat();
    next
}

/// Gives a name to a member, and has its previous holder removed. 0 leaves the name vacant.
pub(super) fn reseat(intent: &mut MembershipIntent, name: &str, member: u64) {
    match intent.seats.iter_mut().find(|it| it.name == name) {
        Some(seat) => intent
            .leaving
            .push(std::mem::replace(&mut seat.member, member)),
        None => intent.seats.push(MembershipSeat {
            name: name.to_owned(),
            member,
            is_new: false,
        }),
    }
}

fn is_seated(intent: &MembershipIntent, member: &Member) -> bool {
    intent.seats.iter().any(|it| it.member == member.id)
}

impl Autopilot {
    pub(super) fn lead(&self, view: &View) -> Option<Step> {
        if !view.leads() || !self.health.is_healthy(view.member) || self.off(view).is_some() {
            return None;
        }
        let (task, decision) = self.replicate_intent(view).or_else(|| {
            let intent = view
                .intent
                .as_ref()
                .filter(|_| self.health.leader_age_ms() >= self.config.election_ms)?;
            follow_operator(view, intent)
                .or_else(|| self.remove(view, intent))
                .or_else(|| self.update_urls(view))
                .or_else(|| self.settle_learner(view, intent))
                .or_else(|| self.admit(view, intent))
        })?;
        Some((task, Some(decision)))
    }

    /// Whether the voters can commit a change that leaves them as they are.
    pub(super) fn can_commit(&self, view: &View) -> bool {
        quorum::commits(self.health.conditions(view, view.voters())) > Commits::Nothing
    }

    /// Creates the intent. A member loses it while it runs etcd, so this also repeats it.
    fn replicate_intent(&self, view: &View) -> Option<(Task, Decision)> {
        let healthy = view
            .members
            .iter()
            .filter(|it| self.health.is_healthy(it.id) && it.id != view.member);
        let reports = healthy.filter_map(|it| self.peers.at(&it.urls));
        let views = reports.clone().filter_map(Report::view).chain([view]);
        if let Some(newest) = views
            .clone()
            .filter_map(|it| it.intent.as_ref())
            .max_by_key(|it| it.version)
        {
            let lacks_it = |it: &View| {
                self.health.should_have_intent(it.applied) && it.intent.as_ref() != Some(newest)
            };
            let decision = Decision::new("repeat the intended members", "a member lacks them");
            return { views }
                .any(lacks_it)
                .then(|| (Task::Intend(revised(view, newest, |_| ())), decision));
        }
        let mut known = reports
            .map(|it| it.owner.history)
            .chain([self.owner_in(view).history]);
        let history = known.find(|it| *it != 0);
        // A member that lags may know a history.
        let has_heard_all = view
            .members
            .iter()
            .all(|it| !it.has_started || self.health.is_healthy(it.id));
        let history = history.or(has_heard_all.then(|| draw(self.config.process, view.cluster)))?;
        let mut named: Vec<&Member> = view
            .members
            .iter()
            .filter(|it| !it.name.is_empty())
            .collect();
        named.sort_by_key(|member| {
            self.config
                .list
                .iter()
                .take_while(|it| it.name != member.name)
                .count()
        });
        let seat = |it: &&Member| MembershipSeat {
            name: it.name.clone(),
            member: it.id,
            is_new: false,
        };
        let intent = MembershipIntent {
            history,
            version: 1,
            seats: named.iter().map(seat).collect(),
            leaving: Vec::new(),
        };
        let decision = Decision::new(
            format!("manage the members {}", super::names(named)),
            "all have --auto-membership",
        );
        self.can_commit(view)
            .then_some((Task::Intend(intent), decision))
    }

    /// A resize removes a voter only when all intended members are voters, so a misspelt name removes nobody. That
    /// holds for a voter that is down too, unless an intended process has taken over its URL.
    fn awaits_successor(&self, view: &View, intent: &MembershipIntent, member: &Member) -> bool {
        let is_intended = |name: &str| intent.seats.iter().any(|it| it.name == name);
        let is_vacant = |seat: &MembershipSeat| view.voters().all(|it| it.id != seat.member);
        let is_displaced = self.peers.at(&member.urls).is_some_and(|it| {
            it.ticket().is_some()
                && it.cluster_token == self.config.cluster_token
                && is_intended(&it.own.name)
                && it.own.urls.iter().any(|url| member.urls.contains(url))
        });
        !member.is_learner
            && !is_intended(&member.name)
            && !is_displaced
            && intent.seats.iter().any(is_vacant)
    }

    /// Unhealthy members go first, and otherwise the last of the list.
    fn remove(&self, view: &View, intent: &MembershipIntent) -> Option<(Task, Decision)> {
        let leaving = intent.leaving.iter().rev().filter_map(|id| view.get(*id));
        let leaving = leaving.filter(|it| !self.awaits_successor(view, intent, it));
        // No quorum depends on a learner.
        let condition = |it: &Member| match it.is_learner {
            true => Condition::Unreachable,
            false => view.condition(it.id),
        };
        let member =
            leaving.min_by_key(|it| condition(it).is_fit() && self.health.is_healthy(it.id))?;
        let is_replaced = intent.seats.iter().any(|it| it.name == member.name);
        let others = view.voters().filter(|it| it.id != member.id);
        if !quorum::may_remove(
            condition(member),
            self.health.conditions(view, others.clone()),
        ) {
            return None;
        }
        if view.is_leaving(view.member) {
            let healthy = others.filter(|it| self.health.is_healthy(it.id));
            let ranked = &self.successors;
            let rank = |id: u64| Reverse(ranked.iter().position(|it| it.0 == id));
            let successor = healthy.min_by_key(|it| (!is_seated(intent, it), rank(it.id)))?;
            if is_seated(intent, successor) || member.id == view.member {
                let decision = Decision::new(
                    format!("move the leader to {}", successor.label()),
                    "this member is leaving",
                );
                return Some((Task::Transfer(successor.id), decision));
            }
        }
        let reason = if is_replaced {
            "it is being replaced"
        } else {
            "it is no longer intended"
        };
        Some((
            Task::Remove(member.id),
            Decision::new(format!("remove {}", member.label()), reason),
        ))
    }

    fn update_urls(&self, view: &View) -> Option<(Task, Decision)> {
        self.peers.running().find_map(|(report, theirs)| {
            let (member, urls) = (view.get(theirs.member)?, &report.own.urls);
            // The same process may listen at both.
            let answers_at_old = self
                .peers
                .at(&member.urls)
                .is_some_and(|it| it.process == report.process);
            let has_moved = member.urls != *urls
                && report.owner.history == self.owner_in(view).history
                && report.cluster_token == self.config.cluster_token
                && !member.is_learner
                && self.peers.is_reachable(report)
                && self.occupant(view, urls, member.id).is_none()
                && (answers_at_old
                    || self.health.unreached_ms(member.id) >= self.config.timeout_ms);
            let (new, old) = (urls.join(","), member.urls.join(","));
            let reason = if answers_at_old {
                "it advertises that".to_owned()
            } else {
                format!("{old} is silent")
            };
            let decision = Decision::new(format!("move {} to {new}", member.label()), reason);
            has_moved.then(|| (Task::Update(member.id, urls.clone()), decision))
        })
    }

    fn settle_learner(&self, view: &View, intent: &MembershipIntent) -> Option<(Task, Decision)> {
        let mut learners = view
            .members
            .iter()
            .filter(|it| it.is_learner && !view.is_leaving(it.id));
        learners.find_map(|learner| {
            let (id, label, is_seated) = (learner.id, learner.label(), is_seated(intent, learner));
            let voters = self.health.conditions(view, view.voters());
            let added = self.health.conditions(view, [learner].into_iter()).next();
            if is_seated
                && self.health.is_stable(id)
                && added.is_some_and(Condition::is_fit)
                && quorum::may_add(voters, added)
            {
                return Some((
                    Task::Promote(id),
                    Decision::new(format!("promote {label}"), "it has caught up and is stable"),
                ));
            }
            let limit_ms = LEARNER_TIMEOUTS * self.config.timeout_ms;
            (self.health.unreached_ms(id) >= limit_ms).then(|| {
                let next = revised(view, intent, |next| match is_seated {
                    true => reseat(next, &learner.name, 0),
                    false => next.leaving.push(id),
                });
                let seconds = limit_ms / 1000;
                (
                    Task::Intend(next),
                    Decision::new(
                        format!("drop the learner {label}"),
                        format!("it has not run for {seconds} s"),
                    ),
                )
            })
        })
    }
}

/// Takes a manual `member remove`, `member add` or change of `--name` into the intent.
fn follow_operator(view: &View, intent: &MembershipIntent) -> Option<(Task, Decision)> {
    for seat in &intent.seats {
        let is_renamed = view.get(seat.member).is_some_and(|it| it.name != seat.name);
        if is_renamed || view.removed.contains(&seat.member) {
            let next = revised(view, intent, |next| {
                next.seats.retain(|it| it.name != seat.name)
            });
            let verb = if is_renamed { "renamed" } else { "removed" };
            let decision = Decision::new(
                format!("drop the name {} until the next resize", seat.name),
                format!("an operator has {verb} it"),
            );
            return Some((Task::Intend(next), decision));
        }
    }
    let is_held = |name: &str| {
        intent
            .seats
            .iter()
            .any(|it| it.name == name && view.get(it.member).is_some())
    };
    let added = view
        .members
        .iter()
        .find(|it| it.has_started && !is_held(&it.name) && !view.is_leaving(it.id))?;
    let next = revised(view, intent, |next| reseat(next, &added.name, added.id));
    Some((
        Task::Intend(next),
        Decision::new(
            format!("manage {}", added.label()),
            "an operator has added it",
        ),
    ))
}
