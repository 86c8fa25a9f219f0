//! A member without data: it joins if any process has data, and otherwise tries to bootstrap.

use super::{
    Answer, Autopilot, Decision, Member, Owner, Report, Source, State, Step, Task, View, draw,
    names,
};

impl Autopilot {
    pub(super) fn empty_state(&self) -> (State, Owner) {
        match (&self.notes.proposal, &self.step) {
            (Some(proposal), _) if self.notes.is_decided => {
                (State::Opening, proposal.owner(self.ticket))
            }
            (_, Some((Task::Join(owner, _), _))) => (State::Opening, *owner),
            _ => (
                State::Empty {
                    ticket: self.ticket,
                    source: self.source().ok(),
                },
                Owner::default(),
            ),
        }
    }

    /// The next step, or why there is none.
    pub(super) fn while_empty(&mut self) -> Result<Step, String> {
        let is_spent = |view: &View| {
            view.removed.contains(&self.ticket)
                || view.is_leaving(self.ticket)
                || view.get(self.ticket).is_some_and(|it| it.has_started)
        };
        // A member that cannot restore gets the data from those that could.
        let gives_up = self.notes.is_decided
            && self.failure.is_some()
            && self.peers.leaders().next().is_some();
        if gives_up || self.peers.running().any(|it| is_spent(it.1)) {
            if self.notes.ticket != 0 {
                return Ok((Task::Record(self.spent_notes()), None));
            }
            self.ticket = draw(self.config.process, self.ticket);
        }
        if let Some(proposal) = self
            .notes
            .proposal
            .clone()
            .filter(|_| self.notes.is_decided)
        {
            let (doing, from) = match proposal.source {
                Source::Nothing => ("bootstrapping", ""),
                Source::Archive(_) => ("restoring from the archive", " from the archive"),
            };
            self.waiting = Some(doing.to_owned());
            let all = names(&proposal.members);
            let decision = Decision::new(
                format!("bootstrap a cluster of {all}{from}"),
                "none of them had data",
            );
            return Ok((
                Task::Bootstrap(proposal.owner(self.ticket), proposal),
                Some(decision),
            ));
        }
        if let Some(step) = self
            .follow_bootstrap()
            .or_else(|| self.join())
            .or_else(|| self.join_manually())
        {
            return Ok(step);
        }
        let reason = self.cluster_in_sight();
        if reason.is_some() {
            self.archive.forget();
        }
        reason.map_or_else(|| self.bootstrap(), Err)
    }

    fn join(&self) -> Option<Step> {
        let (leader, view) = self
            .peers
            .leaders()
            .find(|it| it.1.get(self.ticket).is_some())?;
        let owner = Owner {
            member: self.ticket,
            ..leader.owner
        };
        let decision = Decision::new(
            format!(
                "join cluster {:x} as member {:x}",
                owner.cluster, owner.member
            ),
            format!("its leader {} has added this member", leader.own.name),
        );
        Some((Task::Join(owner, view.members.clone()), Some(decision)))
    }

    /// After `member add`, the cluster has a member without a name at this member's URLs.
    fn join_manually(&self) -> Option<Step> {
        let lists = self.peers.answers().filter_map(|answer| match answer {
            Answer::Report(report) => Some((report.owner, &report.view()?.members)),
            Answer::Manual { cluster, members } => Some((
                Owner {
                    cluster: *cluster,
                    ..Owner::default()
                },
                members,
            )),
            Answer::Failed(_) => None,
        });
        let is_own = |it: &&Member| it.name.is_empty() && it.urls == self.config.own.urls;
        let (owner, members) = lists.clone().max_by_key(|it| it.0.history)?;
        let own = members.iter().find(is_own)?;
        // A member that lags may not know yet that this ID has been used.
        let has_asked_all = self
            .everybody()
            .iter()
            .all(|it| !self.peers.of(it).is_empty());
        let is_agreed = has_asked_all && { lists }.all(|it| it.1.contains(own));
        let decision = Decision::new(
            format!("join cluster {:x} as member {:x}", owner.cluster, own.id),
            "an operator has added it",
        );
        is_agreed.then(|| {
            (
                Task::Join(
                    Owner {
                        member: own.id,
                        ..owner
                    },
                    members.clone(),
                ),
                Some(decision),
            )
        })
    }

    /// Why this member has not joined yet, if any process has data.
    fn cluster_in_sight(&self) -> Option<String> {
        if let Some((leader, view)) = self.peers.leaders().next() {
            return Some(self.not_admitted_by(leader, view));
        }
        if self
            .peers
            .answers()
            .any(|it| matches!(it, Answer::Manual { .. }))
        {
            let mut list = self.config.list.iter();
            let manual = list
                .find(|it| matches!(self.peers.answer_at(&it.urls), Some(Answer::Manual { .. })));
            return Some(format!(
                "{} runs etcd, or rusd without --auto-membership. Run all members with the flag, \
                 or add this one with `etcdctl member add`",
                manual.map_or("an unlisted member", |it| &it.name)
            ));
        }
        let with_data = self.peers.reports().filter(|it| it.ticket().is_none());
        let mut with_data: Vec<&str> = with_data.map(|it| it.own.name.as_str()).collect();
        with_data.sort_unstable();
        with_data.dedup();
        let with_data = Some(with_data.join(", ")).filter(|it| !it.is_empty())?;
        Some(format!(
            "there is data on {with_data}, but no leader answers. {}",
            self.absences()
        ))
    }

    /// Why a leader does not admit this member at the moment.
    pub(super) fn not_admitted_by(&self, leader: &Report, view: &View) -> String {
        let (name, by) = (&self.config.own.name, &leader.own.name);
        let holder = view.members.iter().find(|it| it.name == *name);
        if let Some(off) = &leader.off {
            format!(
                "automatic membership is off: {off}. Correct that, or remove any earlier member {name} and add \
                 this one with `etcdctl member add`"
            )
        } else if leader.cluster_token != self.config.cluster_token {
            format!(
                "the leader {by} has another --initial-cluster-token: set the same value on all members"
            )
        } else if view.intent.is_none() {
            format!(
                "the leader {by} turns automatic membership on only when all members answer. Start them, or remove \
                 any earlier member {name} and add this one with `etcdctl member add`"
            )
        } else if !view.intended().contains(name) {
            let intended = view.intended().join(", ");
            format!("the intended members are {intended}. To admit {name}, run `rusdctl resize`")
        } else if let Some(holder) = holder.filter(|_| !leader.open.contains(name)) {
            format!(
                "the cluster has the member {} at {}, which is replaced only after it has been silent for \
                 --auto-membership-timeout",
                holder.label(),
                holder.urls.join(",")
            )
        } else {
            let urls = self.config.own.urls.join(",");
            let listed = match self.config.doubts_callers {
                true => " Without --auto-membership-token, it must also list or discover that URL.",
                false => "",
            };
            format!(
                "the leader {by} has yet to add this member, and must reach it at {urls}.{listed} See `rusdctl doctor`"
            )
        }
    }
}
