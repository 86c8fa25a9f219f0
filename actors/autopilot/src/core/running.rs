//! A member that runs Raft. A settled cluster polls nobody.

use super::unusable::other_history;
use super::{
    Answer, Autopilot, Effect, Listed, Member, Notes, Owner, Report, Step, Target, Task, View,
    names,
};
use std::collections::BTreeSet;

/// A member that has run for this long forgets its replacements.
const FORGIVEN_AFTER_MS: u64 = 24 * 3600 * 1000;

impl Autopilot {
    /// The replicated history ID overrules the stored one.
    pub(super) fn owner_in(&self, view: &View) -> Owner {
        let (cluster, member) = (view.cluster, view.member);
        let is_own = (self.owner.cluster, self.owner.member) == (cluster, member);
        let stored = if is_own { self.owner.history } else { 0 };
        Owner {
            history: view.intent.as_ref().map_or(stored, |it| it.history),
            cluster,
            member,
        }
    }

    pub(super) fn running_targets(&self, view: &View) -> BTreeSet<Target> {
        let has_moved = view
            .get(view.member)
            .is_none_or(|it| it.urls != self.config.own.urls);
        let needs_leader = view.unsupported.is_empty() && (has_moved || view.intent.is_none());
        let asks_everybody =
            !self.has_surveyed || !self.serves && view.leads() || view.leader == 0 || needs_leader;
        let mut targets = if asks_everybody {
            self.everybody()
        } else {
            BTreeSet::new()
        };
        let has_work = || {
            self.peers.callers().next().is_some()
                || view.members.iter().any(|it| !view.reaches(it.id))
                || view.unsupported.is_empty() && !self.pending(view).is_empty()
        };
        if asks_everybody || view.leads() && has_work() {
            let callers = self
                .peers
                .callers()
                .filter(|it| view.leads() && self.may_poll(it))
                .flat_map(|it| &it.own.urls);
            let needs_discovery = self.config.has_discovery && self.config.doubts_callers;
            let has_callers = self.peers.callers().next().is_some();
            targets.extend((needs_discovery && has_callers).then_some(Target::Discovery));
            let urls = view.members.iter().flat_map(|it| &it.urls).chain(callers);
            targets.extend(urls.chain(&self.config.own.urls).cloned().map(Target::Url));
        }
        targets
    }

    pub(super) fn while_running(&mut self, view: &View) -> Option<Step> {
        self.health
            .update(view, &self.peers, self.now_ms, self.config.election_ms);
        self.has_surveyed = self.has_surveyed
            || self
                .everybody()
                .iter()
                .all(|it| !self.peers.of(it).is_empty());
        let owner = self.owner_in(view);
        if let Some(effect) = self.reason_to_end(view, owner) {
            self.end(effect);
            return None;
        }
        self.waiting = self.not_serving(view);
        if self.waiting.is_none() && !std::mem::replace(&mut self.serves, true) {
            self.effects.push(Effect::Serve);
        }
        let is_forgiven =
            self.notes.replacements > 0 && self.now_ms >= self.started_ms + FORGIVEN_AFTER_MS;
        let chore = match owner.history != 0 && owner != self.owner {
            true => Some(Task::Mark(owner)),
            false => is_forgiven.then(|| {
                Task::Record(Notes {
                    replacements: 0,
                    ..self.notes.clone()
                })
            }),
        };
        self.lead(view).or(chore.map(|task| (task, None)))
    }

    /// The running processes that answer at their own URLs, and that list this process or are listed by it. A stale DNS
    /// record can bring the report of any cluster, and names alone do not tell clusters apart.
    pub(super) fn neighbours(&self) -> impl Iterator<Item = (&Report, &View)> {
        let lists = |list: &[Listed], view: Option<&View>, other: &Listed| {
            let members = view
                .into_iter()
                .flat_map(|it| &it.members)
                .map(|it| &it.urls);
            let mut urls = list.iter().map(|it| &it.urls).chain(members).flatten();
            urls.any(|it| other.urls.contains(it))
        };
        self.peers.running().filter(move |(report, theirs)| {
            self.peers.is_reachable(report)
                && (lists(&report.list, Some(theirs), &self.config.own)
                    || lists(&self.config.list, self.view(), &report.own))
        })
    }

    fn reason_to_end(&self, view: &View, owner: Owner) -> Option<Effect> {
        if owner.history == 0 {
            return None;
        }
        // Raft learns of the removal only from the members that it still knows.
        let is_cut_off = view.leader == 0 && self.health.leader_age_ms() >= self.config.timeout_ms;
        let mut same = self
            .peers
            .running()
            .filter(|it| it.0.owner.history == owner.history);
        if is_cut_off && same.clone().any(|it| it.1.removed.contains(&owner.member)) {
            return Some(Effect::Leave);
        }
        let is_orphan = is_cut_off && !same.any(|it| it.1.leads());
        let urls = &self.config.own.urls;
        let is_misplaced =
            view.leader == 0 && view.get(view.member).is_some_and(|it| it.urls != *urls);
        let (rival, _) = self.neighbours().find(|(report, theirs)| {
            let is_same_id = theirs.cluster == view.cluster;
            let is_larger =
                view.voters().count() == 1 && theirs.voters().count() > 1 && view.leads();
            let is_forced_out = is_same_id && view.removed.contains(&theirs.member);
            theirs.leads()
                && ![0, owner.history].contains(&report.owner.history)
                && !is_forced_out
                && (is_same_id || theirs.intended().contains(&self.config.own.name))
                && (is_orphan
                    || is_larger
                    || is_misplaced && self.occupant(theirs, urls, 0).is_some())
        })?;
        Some(Effect::Stop(other_history(owner.history, rival)))
    }

    fn not_serving(&self, view: &View) -> Option<String> {
        let Some(own) = view.get(view.member).filter(|it| !it.is_learner) else {
            return Some("catching up as a learner".to_owned());
        };
        if view.leader == 0 {
            let cause = self.why_leaderless(view, own);
            return Some(cause.unwrap_or_else(|| "electing a leader".to_owned()));
        }
        if view.voters().count() > 1 {
            return None;
        }
        if !self.has_surveyed {
            return Some(
                "asking the listed members whether this data is of their cluster".to_owned(),
            );
        }
        // The transport stops this member once such a voter has dialled it.
        let (voter, _) = self.neighbours().find(|(report, theirs)| {
            (report.owner.history, theirs.cluster) == (self.owner_in(view).history, view.cluster)
                && theirs.member != view.member
                && !view.removed.contains(&theirs.member)
                && theirs.voters().any(|it| it.id == theirs.member)
                && report.owner.history != 0
        })?;
        Some(format!(
            "this data has one voter, but {} is a voter of the same cluster: the volume is an older copy",
            voter.own.name
        ))
    }

    /// Why the cluster makes no automatic change.
    pub(super) fn off(&self, view: &View) -> Option<String> {
        let those = |has: &dyn Fn(&Member) -> bool| {
            Some(names(view.members.iter().filter(|it| has(it)))).filter(|it| !it.is_empty())
        };
        if let Some(old) = those(&|it| view.unsupported.contains(&it.id)) {
            return Some(format!("etcd runs on {old}"));
        }
        if view.intent.is_some() {
            return None;
        }
        let is_twin = |a: &Member| {
            a.has_started
                && view
                    .members
                    .iter()
                    .any(|b| a.name == b.name && a.id != b.id)
        };
        if let Some(twins) = those(&is_twin) {
            return Some(format!("{twins} have the same --name: give each its own"));
        }
        let lacks_flag =
            |it: &Member| matches!(self.peers.answer_at(&it.urls), Some(Answer::Manual { .. }));
        if let Some(manual) = those(&lacks_flag) {
            return Some(format!("--auto-membership is not set on {manual}"));
        }
        // A bootstrap has proven that all members have the flag.
        let is_unknown = |it: &Member| {
            it.has_started && it.id != view.member && self.peers.at(&it.urls).is_none()
        };
        let unknown = those(&is_unknown).filter(|_| self.owner_in(view).history == 0)?;
        Some(format!(
            "it is unknown whether --auto-membership is set on {unknown}, with the same token"
        ))
    }

    /// How the membership differs from the intent.
    pub(super) fn pending(&self, view: &View) -> Vec<String> {
        let Some(intent) = &view.intent else {
            return Vec::new();
        };
        let vacant = intent
            .seats
            .iter()
            .filter(|it| view.get(it.member).is_none());
        let vacant = vacant.filter(|it| !view.removed.contains(&it.member));
        let mut pending: Vec<String> = vacant.map(|it| self.vacancy(view, &it.name)).collect();
        for member in &view.members {
            let state = if view.is_leaving(member.id) {
                "is to be removed once enough other voters are healthy"
            } else if member.is_learner {
                "is a learner until it has caught up and is stable"
            } else if intent.seats.iter().all(|it| it.member != member.id) {
                "is not an intended member"
            } else {
                continue;
            };
            pending.push(format!("{} {state}", member.label()));
        }
        pending
    }
}
