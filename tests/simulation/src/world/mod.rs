//! All members, their clients, and the course of a seed: trouble, then rest, then a power loss of all, and rest again.
//! Some seeds then end with a forced recovery, with a corrupted member, or with a majority that loses its disks.

mod bit_rot;
pub mod comparisons;
mod connections;
mod forced;
mod lost_majority;
mod operator;
mod read_leases;
pub mod snapshots;
mod trouble;
mod verification;

use crate::clients::Clients;
use crate::clock::ms;
use crate::disk::LogDisk;
use crate::host::{Event, Host};
use crate::member::disks::Disks;
use crate::member::message::Input;
use crate::member::{Member, Process};
use crate::network::{MemberNumber, id};
use crate::seeds::Report;
use crate::weather::Weather;
use operator::Operator;
use rusd_members::participation::REMOVAL_TIMEOUT_MS;

/// How long clients are busy and things go wrong.
const TROUBLE_MS: u64 = 40_000;
/// How long a cluster that is left alone has to agree: the last stall ends, a request times out, a lease expires.
const CONVERGENCE_MS: u64 = 60_000;
/// How long it has to answer everything. Where every hop is slow and history comes in small pages, that takes a while.
const REST_MS: u64 = 1_200_000;
/// Events of a seed; many times more than any should need.
const EVENTS_MAX: u64 = 3_000_000;

/// See the module.
pub struct World {
    host: Host,
    members: Vec<Member>,
    clients: Clients,
    operator: Operator,
    events: u64,
}

impl World {
    /// The founders, about to start.
    pub fn new(mut host: Host) -> Self {
        host.trace.line(0, format_args!("{:?}", host.settings));
        let founders = host.settings.founders;
        let starts = (0..founders).map(Event::Start);
        for event in starts.chain([Event::Dial, Event::Clients, Event::Operator]) {
            host.clock.at(host.random.within(0..ms(100)), event);
        }
        host.clock
            .at(host.random.within(0..ms(3_000)), Event::Trouble);
        let founder = |number| Member::new(Disks::new(id(number), LogDisk::founded(founders)));
        Self {
            host,
            members: (0..founders).map(founder).collect(),
            clients: Clients::default(),
            operator: Operator::default(),
            events: 0,
        }
    }

    /// Runs the seed.
    pub fn run(mut self) -> Report {
        self.run_for(TROUBLE_MS);
        self.host.in_trouble = false;
        self.host.weather = Weather::clear();
        self.settle();
        (0..self.members.len()).for_each(|member| self.crash(member));
        self.settle();
        if self.host.checks.roster().voters().len() > 1 && self.host.random.percent(30) {
            self.force_a_member();
            self.settle();
        }
        let (checks, settings) = (&self.host.checks, &self.host.settings);
        let changes = settings.only_registers.then(|| checks.model().events());
        std::mem::take(&mut self.host.registers).check(changes);
        let corrupts = checks.roster().voters().len() > 2 && self.host.random.percent(50);
        if corrupts {
            self.corrupt_a_member();
        }

        let Host { checks, tally, .. } = &mut self.host;
        tally.add("entries", checks.last());
        tally.add("revisions", checks.model().revision as u64);
        tally.add("admissions", checks.admissions);
        tally.add("leaders", checks.consensus.elections());
        tally.add("additions refused", checks.roster().refused.len() as u64);
        if !corrupts {
            self.wipe_a_majority();
        }
        let mut tally = self.host.tally;
        tally.add("steps", self.events);
        tally.add("simulated seconds", self.host.clock.now_us() / 1_000_000);
        Report {
            trace: self.host.trace.hash(),
            tally,
        }
    }

    fn run_for(&mut self, duration_ms: u64) {
        let until_us = self.host.now_us() + ms(duration_ms);
        while self.host.now_us() < until_us {
            self.events += 1;
            assert!(self.events < EVENTS_MAX, "there is no end");
            match self.host.clock.pop().unwrap() {
                Event::Member {
                    member,
                    boot,
                    input,
                } => {
                    self.host.member = member;
                    if boot == self.host.boot() {
                        self.input(member, input);
                    }
                }
                Event::Peer(parcel) => self.deliver(*parcel),
                Event::Report(from, to, report) => self.deliver_report(from, to, report),
                Event::CatchUp(call) => self.catch_up(call),
                Event::Fetch(fetch) => self.fetch(*fetch),
                Event::Compare(comparison) => self.compare(comparison),
                Event::Dial => self.dial(),
                Event::Clients => self.serve_clients(),
                Event::Operator => self.operate(),
                Event::Starve(member, until_us) => self.starve(member, until_us),
                Event::Trouble => self.make_trouble(),
                Event::Repair(member) => self.repair(member),
                Event::Crash(member) => self.crash(member),
                Event::Start(member) => self.start(member),
            }
        }
    }

    fn input(&mut self, member: MemberNumber, input: Input) {
        self.host.member = member;
        let applied = self.host.checks.last();
        if !self.members[member].survives(input, &mut self.host) {
            self.crash(member);
        }
        if self.host.has_read_leases && self.host.checks.last() > applied {
            self.check_read_leases();
        }
        if self.host.checks.roster().index > applied {
            self.hide_removal(member);
        }
    }

    fn process(&self, member: MemberNumber) -> Option<&Process> {
        self.members[member].process.as_ref()
    }

    /// Makes it the turn of some running member that is as wanted, if there is one.
    fn turn_to_any(&mut self, is_wanted: fn(&Process) -> bool) -> Option<MemberNumber> {
        let all = 0..self.members.len();
        let wanted: Vec<_> = all
            .filter(|member| self.process(*member).is_some_and(is_wanted))
            .collect();
        self.host.member = (!wanted.is_empty()).then(|| self.host.random.pick(&wanted))?;
        Some(self.host.member)
    }

    fn serve_clients(&mut self) {
        if !self.host.in_trouble {
            self.clients.streams.read(usize::MAX, &mut self.host);
            return self.host.clock.after(ms(20), Event::Clients);
        }
        self.clients.streams.read(6, &mut self.host);
        if let Some(member) = self.turn_to_any(|process| process.serves) {
            let process = self.members[member].process.as_ref().unwrap();
            self.clients.act(process, &mut self.host);
        }
        let pause_us = Clients::pause_us(&mut self.host);
        self.host.clock.after(pause_us, Event::Clients);
    }

    fn start(&mut self, number: MemberNumber) {
        let member = &mut self.members[number];
        if member.process.is_some() || member.is_retired {
            return;
        }
        self.host.member = number;
        if !member.disks.is_damaged {
            member.start(&mut self.host);
        } else if member.disks.checkpoint_contradicts_log() {
            self.host.mark("starts refused after an install");
            member.is_retired = true;
            self.operator.replace(number);
        } else if self.host.checks.roster().has(id(number)) {
            self.rescue(number);
        }
    }

    /// Ends the process of a member, if there is one. The next begins after a while.
    fn crash(&mut self, number: MemberNumber) {
        self.crash_for(number, 500);
    }

    /// The same, usually for at most so long.
    fn crash_for(&mut self, number: MemberNumber, usual_ms: u64) {
        let can_be_spared = self.can_be_spared(number);
        let can_be_replaced = can_be_spared || self.never_votes(number);
        let (member, host) = (&mut self.members[number], &mut self.host);
        if member.process.is_none() {
            return;
        }
        host.member = number;
        host.mark("crashes");
        member.crash(host);
        if member.disks.checkpoint_contradicts_log() {
            // This state is rare, so the engine is lost more often in it.
            if can_be_replaced && host.fails(75) {
                member.disks.lose_installed_engine(host);
            }
        } else if host.fails(15) {
            member.disks.lose_engine(can_be_spared, host);
        }
        member.is_retired |= member.disks.is_wiped;
        self.clients.streams.disconnected(number);
        let most_ms = if host.fails(25) { 6_000 } else { usual_ms };
        host.clock
            .after(host.random.within(0..ms(most_ms)), Event::Start(number));
    }

    /// Lets everything come to rest, and compares each member with the model.
    fn settle(&mut self) {
        self.run_while(CONVERGENCE_MS, Self::disagreement);
        self.run_while(REMOVAL_TIMEOUT_MS + 1_000, Self::delayed_exit);
        self.run_while(REST_MS, Self::unanswered);
        for member in &self.members {
            member.check(&mut self.host.checks);
        }
    }

    fn run_while(&mut self, most_ms: u64, is_wrong: fn(&Self) -> Option<String>) {
        let until_us = self.host.now_us() + ms(most_ms);
        while let Some(wrong) = is_wrong(self) {
            assert!(
                self.host.now_us() < until_us,
                "it does not come to rest: {wrong}"
            );
            self.run_for(250);
        }
    }

    /// None if every member serves, has a leader and has applied everything, and all leases have ended.
    fn disagreement(&self) -> Option<String> {
        let checks = &self.host.checks;
        for Member { disks, process, .. } in &self.members {
            let wrong = match process {
                None if !checks.roster().has(disks.id) => continue,
                None => "does not run",
                Some(process) if process.supervision.is_removed => continue,
                Some(_) if checks.roster().has_removed(disks.id) => "was removed, and goes on",
                Some(process) if process.status.raft.leader().is_none() => "has no leader",
                Some(process) if process.mvcc.shown.applied_index() < checks.last() => "is behind",
                Some(process) if !process.serves => "does not serve",
                Some(process) if process.counts_leases() => "has leases that do not end",
                Some(process) if process.snapshots.pins.held().count() > 0 => "holds a pin",
                Some(process) if process.has_own_nospace_alarm() => "keeps its NOSPACE alarm",
                Some(_) => continue,
            };
            return Some(format!("{} {wrong}", disks.id));
        }
        let leases = &checks.model().leases;
        (!leases.is_empty()).then(|| format!("leases {leases:?} do not end"))
    }

    /// None if each member that knows of its removal has exited. It times out if the voters that it knows have left.
    fn delayed_exit(&self) -> Option<String> {
        let mut processes = self.members.iter().filter_map(|it| it.process.as_ref());
        let removed = processes.find(|it| it.supervision.is_removed)?;
        Some(format!("{} does not exit", removed.identity.member))
    }

    /// None if every request is answered and every event seen.
    fn unanswered(&self) -> Option<String> {
        let mut processes = self
            .members
            .iter()
            .filter_map(|member| member.process.as_ref());
        match processes.find(|process| !process.api.is_idle()) {
            Some(process) => Some(format!("a request waits at {}", process.identity.member)),
            None => self.clients.streams.lack(&self.host),
        }
    }
}
