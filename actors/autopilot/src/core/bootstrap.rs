//! The two phases of a bootstrap.
//!
//! 1. Every listed member answers that it is empty. Each derives the same proposal from the answers, and records it.
//! 2. Every listed member answers that it has recorded that proposal. The member then creates its data.

use super::{
    Answer, Autopilot, Listed, Member, Notes, Proposal, Report, State, Step, Target, Task,
};

impl Autopilot {
    pub(super) fn bootstrap(&mut self) -> Result<Step, String> {
        self.empty_members()?;
        self.watch_archive();
        let (source, reports) = (self.source()?, self.empty_members()?);
        let mut members = Vec::new();
        for report in &reports {
            let Listed { name, urls } = report.own.clone();
            match report.state {
                State::Empty {
                    ticket,
                    source: Some(theirs),
                } if theirs == source => {
                    members.push(Member {
                        id: ticket,
                        name,
                        urls,
                        ..Member::default()
                    });
                }
                State::Empty { source: None, .. } => {
                    return Err(format!("{name} has yet to report its archive"));
                }
                _ => {
                    return Err(format!(
                        "{name} sees another archive: set the same --backup-url and --restore-if-empty on all members"
                    ));
                }
            }
        }
        let recorded = self
            .notes
            .proposal
            .as_ref()
            .filter(|_| self.notes.ticket != 0);
        let all = reports
            .iter()
            .filter_map(|it| it.proposal.as_ref())
            .chain(recorded);
        let round = all.clone().map(|it| it.round).max().unwrap_or(1);
        let mut proposal = Proposal {
            round,
            members,
            source,
        };
        if all.filter(|it| it.round == round).any(|it| *it != proposal) {
            proposal.round = round.saturating_add(1);
        }
        // A cluster whose members are missing from this list polls this member, and needs time to be heard.
        if self.now_ms < self.started_ms + 2 * self.config.election_ms || !proposal.has(self.ticket)
        {
            return Err("listening for an existing cluster before the bootstrap".to_owned());
        }
        if recorded != Some(&proposal) {
            return Ok(self.record(proposal, false));
        }
        match reports.iter().find(|it| it.proposal.as_ref() != recorded) {
            Some(slow) => Err(format!("{} has yet to record the bootstrap", slow.own.name)),
            None => Ok(self.record(proposal, true)),
        }
    }

    fn record(&self, proposal: Proposal, is_decided: bool) -> Step {
        let notes = Notes {
            ticket: self.ticket,
            proposal: Some(proposal),
            is_decided,
            ..self.notes.clone()
        };
        (Task::Record(notes), None)
    }

    /// Another member has seen that all had recorded a proposal. If this member has recorded a later one, that one
    /// needs the other member, and so is never decided.
    pub(super) fn follow_bootstrap(&self) -> Option<Step> {
        let recorded = self
            .notes
            .proposal
            .as_ref()
            .filter(|_| self.notes.ticket != 0)?;
        self.peers.reports().find_map(|report| {
            let (theirs, member) = (report.proposal.as_ref()?, report.owner.member);
            let is_decided = theirs.owner(member) == report.owner
                && theirs.has(self.ticket)
                && recorded.has(member);
            is_decided.then(|| self.record(theirs.clone(), true))
        })
    }

    /// The reports of all listed members, if no address is in doubt.
    fn empty_members(&self) -> Result<Vec<&Report>, String> {
        let list = &self.config.list;
        if !list.contains(&self.config.own) {
            return Err(format!(
                "no cluster answers, and --initial-cluster does not list {}",
                self.config.own.name
            ));
        }
        let (mut reports, mut missing) = (Vec::new(), Vec::new());
        for listed in list {
            match self.empty_member(listed) {
                Ok(report) => reports.push(report),
                Err(reason) => missing.push(format!(
                    "{} at {} ({reason})",
                    listed.name,
                    listed.urls.join(",")
                )),
            }
        }
        for target in self.everybody() {
            let place = match &target {
                Target::Url(url) if list.iter().any(|it| it.urls.contains(url)) => continue,
                Target::Url(url) => format!("the former member at {url}"),
                Target::Discovery => "--auto-membership-discovery".to_owned(),
            };
            let answers = self.peers.of(&target);
            let mut answers = answers
                .iter()
                .map(Some)
                .chain(answers.is_empty().then_some(None));
            let reason = answers.find_map(|it| self.agreeing(it).err());
            missing.extend(reason.map(|reason| format!("{place} ({reason})")));
        }
        match missing.is_empty() {
            true => Ok(reports),
            false => Err(format!(
                "a bootstrap needs every listed member, and lacks {}",
                missing.join("; ")
            )),
        }
    }

    fn empty_member(&self, listed: &Listed) -> Result<&Report, String> {
        let report = self.agreeing(self.peers.answer_at(&listed.urls))?;
        if report.own != *listed {
            return Err(format!("{} answers there", report.own.name));
        }
        match *listed == self.config.own && report.process != self.config.process {
            true => Err("another process of this name answers there".to_owned()),
            false => Ok(report),
        }
    }

    /// The report, if it is of an empty member with this member's settings.
    fn agreeing<'a>(&self, answer: Option<&'a Answer>) -> Result<&'a Report, String> {
        let report = match answer {
            None => return Err("no response yet".to_owned()),
            Some(Answer::Failed(error)) => return Err(error.clone()),
            Some(answer) => answer
                .report()
                .filter(|it| it.ticket().is_some())
                .ok_or("it has data")?,
        };
        let name = &report.own.name;
        if report.list != self.config.list {
            Err(format!(
                "{name} has another --initial-cluster: use the same list in the same order"
            ))
        } else if report.cluster_token != self.config.cluster_token {
            Err(format!("{name} has another --initial-cluster-token"))
        } else {
            Ok(report)
        }
    }
}
