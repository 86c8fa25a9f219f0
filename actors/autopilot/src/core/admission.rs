//! Which waiting process gets an intended name.

use super::doubt::NOT_LISTED;
use super::leading::{reseat, revised};
use super::{Answer, Autopilot, Decision, Listed, Member, Report, State, Task, View};
use rusd_proto::rusdpb::{MembershipIntent, MembershipSeat};

impl Autopilot {
    /// Whether no live process holds a name.
    fn is_open(&self, view: &View, seat: &MembershipSeat) -> bool {
        match view.get(seat.member) {
            Some(_) => self.health.silent_ms(seat.member) >= self.config.timeout_ms,
            None if view.removed.contains(&seat.member) => false,
            None => !self
                .peers
                .reports()
                .any(|it| it.ticket() == Some(seat.member) && self.peers.is_reachable(it)),
        }
    }

    pub(super) fn open_names(&self, view: &View) -> Vec<String> {
        let intent = view
            .intent
            .iter()
            .filter(|_| view.leads() && view.unsupported.is_empty());
        let open = intent
            .flat_map(|it| &it.seats)
            .filter(|it| self.is_open(view, it));
        open.map(|it| it.name.clone()).collect()
    }

    /// The member other than `except` that has one of these URLs.
    pub(super) fn occupant<'a>(
        &self,
        view: &'a View,
        urls: &[String],
        except: u64,
    ) -> Option<&'a Member> {
        view.members
            .iter()
            .find(|it| it.id != except && it.urls.iter().any(|url| urls.contains(url)))
    }

    pub(super) fn admit(&self, view: &View, intent: &MembershipIntent) -> Option<(Task, Decision)> {
        let may_join = |it: &&Report| {
            it.cluster_token == self.config.cluster_token && self.peers.is_reachable(it)
        };
        let applicants = self.peers.reports().filter(may_join);
        let step = intent.seats.iter().find_map(|seat| {
            let mut named = applicants.clone().filter(|it| it.own.name == seat.name);
            named.find_map(|it| {
                self.add(view, seat, it)
                    .or_else(|| self.assign(view, intent, seat, it))
            })
        });
        step.filter(|_| self.can_commit(view))
    }

    /// One learner at a time, and only after the previous holder of its name is gone.
    fn add(&self, view: &View, seat: &MembershipSeat, report: &Report) -> Option<(Task, Decision)> {
        let Listed { name, urls } = report.own.clone();
        let is_due = report.ticket() == Some(seat.member)
            && view
                .members
                .iter()
                .all(|it| !it.is_learner && it.name != name)
            && self.occupant(view, &urls, 0).is_none();
        let member = Member {
            id: seat.member,
            name,
            urls,
            is_learner: true,
            has_started: false,
        };
        let decision = Decision::new(
            format!("add {} as a learner", member.label()),
            "it is intended and has no data",
        );
        is_due.then_some((Task::Add(member), decision))
    }

    fn assign(
        &self,
        view: &View,
        intent: &MembershipIntent,
        seat: &MembershipSeat,
        report: &Report,
    ) -> Option<(Task, Decision)> {
        let is_new = |id: u64| {
            id != 0 && view.get(id).is_none() && !view.removed.contains(&id) && !view.is_leaving(id)
        };
        let is_holder =
            (report.owner.history, report.owner.member) == (intent.history, seat.member);
        let (member, reason) = match report.state {
            State::Empty { ticket, .. } if is_new(ticket) => {
                (ticket, "a process of that name has no data")
            }
            State::Unusable { is_due: true, .. } if is_holder => (0, "its data is unusable"),
            _ => return None,
        };
        if !self.is_open(view, seat) || self.occupant(view, &report.own.urls, seat.member).is_some()
        {
            return None;
        }
        let decision = match view.get(seat.member) {
            Some(old) => {
                let seconds = self.health.silent_ms(old.id) / 1000;
                Decision::new(
                    format!("replace {}", old.label()),
                    format!("it has been silent for {seconds} s and {reason}"),
                )
            }
            None => Decision::new(
                format!("admit {} as {member:x}", seat.name),
                "its name is intended and vacant",
            ),
        };
        Some((
            Task::Intend(revised(view, intent, |next| {
                reseat(next, &seat.name, member)
            })),
            decision,
        ))
    }

    /// Why an intended name has no member.
    pub(super) fn vacancy(&self, view: &View, name: &str) -> String {
        let Some(report) = self.peers.claims().find(|it| it.own.name == name) else {
            return format!("{name} is intended, but no process of that name has asked to join");
        };
        let urls = &report.own.urls;
        match (self.peers.answer_at(urls), self.occupant(view, urls, 0)) {
            _ if !self.may_poll(report) => format!("{name} at {} {NOT_LISTED}", urls.join(",")),
            (Some(Answer::Failed(error)), _) => {
                format!("{name} cannot be reached at {}: {error}", urls.join(","))
            }
            (_, Some(other)) => format!(
                "{name} cannot be added while {} has its peer URL",
                other.label()
            ),
            _ => format!("{name} has yet to be added"),
        }
    }
}
