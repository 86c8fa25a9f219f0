//! What the leadership actor's shell does with the health core, which decides when a leader gives up leadership.

use super::message::{Input, Message};
use super::{ELECTION_MS, Process};
use crate::host::{Event, Host};
use crate::monitor::{self, Monitor};
use crate::network::{Party, number};
use raft::eraftpb::MessageType;
use rusd_leadership::health::{Facts, Move};
use rusd_leadership::priority::PriorityConfig;
use rusd_messages::health::Report;
use rusd_messages::{MemberId, Term};
use rusd_proto::etcdserverpb::AlarmType;

/// The least time between two ticks.
const PERIOD_MS: u64 = 50;
/// The same after news.
const NEWS_PERIOD_MS: u64 = 10;

/// The core has a timer of its own, because it takes a late tick for a sign of starvation.
pub struct Monitoring {
    monitor: Monitor,
    ticked_ms: u64,
    due_ms: u64,
    /// Whether the log was paused and the disk outpaced at the last tick.
    vitals: (bool, bool),
    /// What Raft was last told.
    successors: Vec<MemberId>,
}

impl Monitoring {
    pub fn start(member: MemberId) -> Self {
        let config = PriorityConfig {
            member,
            priority: 0,
            interval_ms: ELECTION_MS,
        };
        Self {
            monitor: Monitor::start(config),
            ticked_ms: 0,
            due_ms: u64::MAX,
            vitals: (false, false),
            successors: Vec::new(),
        }
    }
}

impl Process {
    /// A fact has changed that does not wait for the end of the round.
    pub(super) fn wake_monitor(&mut self, host: &mut Host) {
        let due_ms = self.monitoring.ticked_ms + NEWS_PERIOD_MS;
        if due_ms < self.monitoring.due_ms {
            self.monitor_at(due_ms, host);
        }
    }

    fn monitor_at(&mut self, due_ms: u64, host: &mut Host) {
        self.monitoring.due_ms = due_ms;
        host.at(self.clock.when_us(due_ms), Input::Monitor);
    }

    fn vitals(&self) -> (bool, bool) {
        let status = &self.status;
        (status.disk.appends_paused.get(), status.raft.outpaced.get())
    }

    /// These flags wake the server's actor when they change. Here it finds the change with its next message.
    pub(super) fn watch_vitals(&mut self, host: &mut Host) {
        if self.vitals() != self.monitoring.vitals {
            self.wake_monitor(host);
        }
    }

    pub(super) fn hear_report(&mut self, from: MemberId, report: Report, host: &mut Host) {
        let now_ms = self.now_ms(host);
        if self.monitoring.monitor.hear(from, report, now_ms) {
            self.wake_monitor(host);
        }
    }

    /// Ticks the core, and performs its effects.
    pub(super) fn monitor(&mut self, host: &mut Host) {
        let now_ms = self.now_ms(host);
        if now_ms < self.monitoring.due_ms {
            return;
        }
        let facts = self.health_facts(now_ms);
        (self.monitoring.ticked_ms, self.monitoring.vitals) = (now_ms, self.vitals());
        let (term, monitoring) = (facts.raft.term, &mut self.monitoring);
        let (effects, due_ms) = monitoring.monitor.tick(now_ms, facts, &self.status);
        let successors = monitoring.monitor.core.successors();
        if successors != monitoring.successors {
            monitoring.successors.clone_from(&successors);
            host.send(Party::Members, Party::Raft, Message::Successors(successors));
        }
        if let Some(report) = effects.report {
            self.send_report(&report, host);
        }
        if let Some(decided) = effects.transfer {
            give_up_leadership(decided, term, host);
        }
        self.monitor_at(due_ms.max(now_ms + PERIOD_MS), host);
    }

    fn exchanges_reports(&self, peer: MemberId) -> bool {
        let ends = [self.identity, self.peers.connected[&peer].peer];
        ends.iter().all(|it| it.is_rusd)
    }

    fn health_facts(&self, now_ms: u64) -> Facts {
        let (own, published) = (self.identity.member, &self.peers.published);
        let (connected, mut facts) = (&self.peers.connected, Facts::default());
        let voters = published.members.iter().filter(|it| !it.is_learner);
        facts.voters = voters.map(|it| MemberId(it.id)).collect();
        (facts.reporting, facts.legacy) = connected
            .keys()
            .partition(|it| self.exchanges_reports(**it));
        facts.has_joined = self.members.has_joined;
        let reached = facts
            .voters
            .iter()
            .filter(|it| **it == own || connected.contains_key(it));
        let could_lead = facts.has_joined
            && facts.voters.contains(&own)
            && 2 * reached.count() > facts.voters.len()
            && !published.has_alarm_of(own, AlarmType::Corrupt);
        facts.raft = monitor::raft_facts(&self.status, now_ms, ELECTION_MS);
        facts.raft.is_healthy &= could_lead;
        facts
    }

    fn send_report(&self, report: &Report, host: &mut Host) {
        for peer in self
            .peers
            .connected
            .keys()
            .filter(|it| self.exchanges_reports(**it))
        {
            let (way, kind, now_us) = (
                (host.member, number(*peer)),
                MessageType::MsgBeat,
                host.now_us(),
            );
            if let Some(at_us) = host.weather.arrival_us(way, kind, now_us, &mut host.random) {
                let event = Event::Report(self.identity, way.1, Box::new(report.clone()));
                host.clock.at(at_us, event);
            }
        }
    }
}

fn give_up_leadership(decided: Move, term: Term, host: &mut Host) {
    host.note(format_args!("{decided:?}"));
    host.mark(match (decided.target, decided.cause()) {
        (None, _) => "step-downs without a successor",
        (_, "full_disk") => "handovers for a full disk",
        (_, "stalled_disk") => "handovers for a stalled disk",
        _ => "handovers for speed or links",
    });
    let message = decided
        .target
        .map_or(Message::Resign(term), Message::MoveLeader);
    host.send(Party::Members, Party::Raft, message);
}
