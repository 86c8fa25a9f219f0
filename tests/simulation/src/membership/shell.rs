//! What `src/node/membership` does, with delays, and with kills between its steps.

use super::replica::{Command, Data, Replica};
use super::{Bug, Disk, ELECTION_MS, Event, Process, STEP_MS, TIMEOUT_MS, TWIN, World};
use raft::eraftpb::MessageType;
use rusd_autopilot::{
    Answer, Autopilot, Config, Effect, Found, Input, Member, Report, Source, State, Target, Task,
    View,
};
use rusd_proto::quorum::Condition;
use std::collections::BTreeMap;

impl World {
    fn start(&mut self, at: usize) {
        let (id, host) = (self.random.within(1..u64::MAX), &self.hosts[at]);
        let entry = |it: usize| {
            self.listed(if self.hosts[it].name == host.name {
                at
            } else {
                it
            })
        };
        let config = Config {
            process: id,
            own: self.listed(at),
            list: (0..host.listed).map(entry).collect(),
            has_discovery: self.has_discovery,
            election_ms: ELECTION_MS,
            timeout_ms: TIMEOUT_MS,
            ..Config::default()
        };
        let found = host
            .disk
            .data
            .as_ref()
            .map_or(Found::Nothing, |data| match data.is_removed {
                true => Found::Removed(data.owner),
                false => Found::Data(data.owner),
            });
        self.trace(at, ("starts", found));
        let core = Autopilot::new(config, host.disk.notes.clone(), found, self.now_ms);
        self.hosts[at].process = Some(Process {
            id,
            core,
            replica: None,
            proposed: None,
        });
    }

    pub(super) fn tick(&mut self, at: usize) {
        if self.hosts[at].process.is_none() && self.hosts[at].starts_ms <= self.now_ms {
            self.start(at);
        }
        let (now_ms, writes) = (self.now_ms, self.has_faults() && self.random.percent(3));
        let is_paused = self.is_paused(at);
        let Some(process) = &mut self.hosts[at].process else {
            return;
        };
        // A paused member starts no election.
        if let Some(replica) = process.replica.as_mut().filter(|_| !is_paused) {
            // Clocks drift, so two members with one election timeout do not tie for ever.
            if self.random.percent(90) {
                replica.node.tick();
            }
            let id = replica.view.member;
            if now_ms.is_multiple_of(500)
                && replica
                    .view
                    .members
                    .iter()
                    .any(|it| it.id == id && !it.has_started)
            {
                replica.propose(&mut self.commands, Command::Publish(id));
            } else if writes {
                replica.propose(&mut self.commands, Command::Write);
            }
        }
        if process.proposed.take_if(|it| it.1 <= now_ms).is_some() {
            self.soon(at, Event::Input(Input::Done(Err("timeout".to_owned()))));
        }
        self.drive(at);
        self.note_links(at);
        if (now_ms / STEP_MS + at as u64).is_multiple_of(3) {
            self.sample(at);
        }
    }

    fn sample(&mut self, at: usize) {
        self.input(at, Input::Tick(self.now_ms));
        let Some(mut view) = self.replica(at).map(|it| Box::new(it.view.clone())) else {
            return;
        };
        let is_connected = |it: &&Member| match self.bug {
            Some(Bug::DeadMembersSeemHealthy) => true,
            Some(Bug::LiveMembersSeemSilent) if it.name == self.hosts[TWIN].name => false,
            _ => self.is_connected(at, it),
        };
        view.connected = view
            .members
            .iter()
            .filter(is_connected)
            .map(|it| it.id)
            .filter(|it| *it != view.member)
            .collect();
        view.conditions = self.conditions(at, &view);
        self.input(at, Input::View(view, Vec::new()));
    }

    /// What the health reports say. A paused member's own view stays sound, as in release 2.0.0.
    pub(super) fn conditions(&self, at: usize, view: &View) -> BTreeMap<u64, Condition> {
        let removes = (view.intent.as_ref()).is_some_and(|it| !it.leaving.is_empty());
        let is_blind = self.bug == Some(Bug::RemovalIgnoresConditions) && removes;
        let is_paused = |id: &u64| self.find(at, *id).is_some_and(|it| self.is_paused(it));
        let paused = view.members.iter().map(|it| it.id).filter(is_paused);
        let seen = paused.filter(|_| !is_blind);
        seen.map(|id| (id, Condition::FullDisk)).collect()
    }

    pub(super) fn is_connected(&self, at: usize, member: &Member) -> bool {
        self.find(at, member.id)
            .is_some_and(|to| self.dial(at, &member.urls[0]) == Some(to))
    }

    pub(super) fn happen(&mut self, at: usize, event: Event) {
        match event {
            Event::Input(input) => {
                if matches!(input, Input::Done(_)) {
                    self.sample(at);
                }
                self.input(at, input);
            }
            Event::Request(target, report) => self.request(at, target, &report),
            Event::Perform(task) => self.perform(at, task),
            Event::Open => match self.hosts[at]
                .disk
                .data
                .as_ref()
                .filter(|it| !it.is_damaged)
            {
                None => self.input(at, Input::Damaged("damaged".to_owned())),
                Some(data) => {
                    let replica = Replica::start(data, self.random.size(10..20));
                    self.hosts[at].process.as_mut().unwrap().replica = Some(replica);
                    self.drive(at);
                }
            },
            Event::Raft(message)
                if self.is_paused(at)
                    && message.get_msg_type() == MessageType::MsgAppend
                    && !message.entries.is_empty() => {}
            Event::Raft(message) => {
                let replica = self.hosts[at]
                    .process
                    .as_mut()
                    .unwrap()
                    .replica
                    .as_mut()
                    .unwrap();
                if !replica.view.removed.contains(&message.from) {
                    let _unknown_sender = replica.node.step(*message);
                }
                self.drive(at);
            }
        }
    }

    fn input(&mut self, at: usize, input: Input) {
        let Some(process) = &mut self.hosts[at].process else {
            return;
        };
        let effects = process.core.handle(input);
        let report = (!effects.is_empty()).then(|| Box::new(process.core.report()));
        for effect in effects {
            match effect {
                Effect::Ask(target) => {
                    self.soon(at, Event::Request(target, report.clone().unwrap()))
                }
                Effect::Do(task) => {
                    self.trace(at, &task);
                    self.check_task(at, &task);
                    self.soon(at, Event::Perform(task));
                    self.maybe_kill(at);
                }
                Effect::Decided(text) => {
                    self.seen.extend(text.split(' ').next().map(str::to_owned))
                }
                Effect::Open => self.soon(at, Event::Open),
                Effect::Leave => self.leave(at),
                Effect::Stop(error) => {
                    self.check_stop(at, &error);
                    // The operator follows the message.
                    (self.hosts[at].process, self.hosts[at].disk) = (None, Disk::default());
                }
                Effect::ListArchive | Effect::Serve => {}
            }
        }
    }

    fn leave(&mut self, at: usize) {
        self.hosts[at].process = None;
        self.hosts[at]
            .disk
            .data
            .iter_mut()
            .for_each(|it| it.is_removed = true);
    }

    /// A learner never times out on its leader. It learns of a missed removal when a peer rejects its stream.
    pub(super) fn redial(&mut self, at: usize) {
        let Some(Replica { view, .. }) = self.replica(at) else {
            return;
        };
        let mut members = view.members.iter();
        let mut peers = (members.clone()).filter_map(|it| self.replica(self.find(at, it.id)?));
        if members.any(|it| it.id == view.member && it.is_learner)
            && peers.any(|it| it.view.removed.contains(&view.member))
        {
            self.leave(at);
        }
    }

    fn request(&mut self, at: usize, target: Target, own: &Report) {
        let has_address = |it: &&super::Host| it.process.is_some() && it.resolves_ms <= self.now_ms;
        let urls = match &target {
            Target::Url(url) => vec![url.clone()],
            Target::Discovery => self.hosts[..TWIN]
                .iter()
                .filter(has_address)
                .map(|it| it.url.clone())
                .collect(),
        };
        let mut answers = Vec::new();
        for url in urls {
            let to = self.dial(at, &url);
            let report = to.map(|to| self.hosts[to].process.as_ref().unwrap().core.report());
            to.into_iter()
                .for_each(|to| self.input(to, Input::Called(Box::new(own.clone()))));
            answers.push(
                self.with_bug(own, &url, report)
                    .map_or(Answer::Failed(url), |it| Answer::Report(it.into())),
            );
        }
        answers.extend(
            answers
                .is_empty()
                .then(|| Answer::Failed("no address".to_owned())),
        );
        let times_out =
            answers.iter().any(|it| matches!(it, Answer::Failed(_))) && self.random.percent(50);
        let event = Event::Input(Input::Answered(target, answers));
        match times_out {
            true => self.schedule(2 * ELECTION_MS - STEP_MS, at, event),
            false => self.soon(at, event),
        }
    }

    fn with_bug(&self, own: &Report, url: &str, report: Option<Report>) -> Option<Report> {
        let Some(bug) = self.bug else {
            return report;
        };
        let at = self.hosts.iter().position(|it| it.url == url)?;
        let forged = |state| Report {
            process: at as u64,
            own: self.listed(at),
            state,
            ..own.clone()
        };
        match (bug, report, &own.state) {
            (Bug::TimeoutCountsAsEmpty, None, State::Empty { .. }) => Some(forged(State::Empty {
                ticket: at as u64 + 1,
                source: Some(Source::Nothing),
            })),
            (Bug::SkipsTheSecondPhase, Some(report), _) => Some(Report {
                proposal: own.proposal.clone(),
                ..report
            }),
            (Bug::SetsDataAsideEarly, Some(mut report), State::Unusable { .. }) => {
                if let State::Running(view) = &mut report.state {
                    view.removed.insert(own.owner.member);
                }
                Some(report)
            }
            (Bug::DeadMembersSeemHealthy, None, State::Running(view)) => {
                let mut view = view.clone();
                view.member = view.members.iter().find(|it| it.urls[0] == url)?.id;
                Some(forged(State::Running(view)))
            }
            (Bug::LiveMembersSeemSilent, _, State::Running(_))
                if at != TWIN && self.hosts[at].name == self.hosts[TWIN].name =>
            {
                None
            }
            (_, report, _) => report,
        }
    }

    fn perform(&mut self, at: usize, task: Task) {
        if self.has_faults() && self.random.percent(3) {
            return self.soon(at, Event::Input(Input::Done(Err("failed".to_owned()))));
        }
        self.check_performed(&task);
        let super::Host { disk, process, .. } = &mut self.hosts[at];
        let Process {
            replica, proposed, ..
        } = process.as_mut().unwrap();
        match task {
            Task::Record(notes) => disk.notes = notes,
            Task::SetAside(notes) => *disk = Disk { notes, data: None },
            Task::Mark(owner) => disk.data.as_mut().unwrap().owner = owner,
            Task::Join(owner, _) => disk.data = Some(Data::new(owner, &[])),
            Task::Bootstrap(owner, proposal) => {
                let first = self.commands.len();
                self.commands.extend(
                    proposal
                        .members
                        .into_iter()
                        .map(|it| Command::Task(Task::Add(it))),
                );
                let initial = self
                    .initial
                    .entry(owner.history)
                    .or_insert((first..self.commands.len()).collect());
                disk.data = Some(Data::new(owner, initial));
            }
            Task::Transfer(id) => replica.as_mut().unwrap().node.transfer_leader(id),
            task => {
                let command = replica
                    .as_mut()
                    .unwrap()
                    .propose(&mut self.commands, Command::Task(task));
                *proposed = Some((command, self.now_ms + 7 * ELECTION_MS));
            }
        }
        if proposed.is_none() {
            self.soon(at, Event::Input(Input::Done(Ok(()))));
        }
        self.drive(at);
        self.maybe_kill(at);
    }

    pub(super) fn drive(&mut self, at: usize) {
        let Some(Process {
            replica: Some(replica),
            proposed,
            ..
        }) = &mut self.hosts[at].process
        else {
            return;
        };
        let (mut messages, applied) = replica.drive(&self.commands);
        let is_removed = replica.view.removed.contains(&replica.view.member);
        if proposed.take_if(|it| applied.contains(&it.0)).is_some() {
            self.soon(at, Event::Input(Input::Done(Ok(()))));
        }
        self.check_applied(at, &applied);
        messages.sort_by_key(|it| it.to);
        for message in messages {
            if let Some(to) = self.find(at, message.to) {
                self.soon(to, Event::Raft(message.into()));
            }
        }
        if is_removed {
            self.leave(at);
        }
    }
}
