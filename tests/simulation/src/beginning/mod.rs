//! The start gates of several hosts, which start in any order with empty, old or restored data.
//!
//! The gate is the product's core. Raft is abstract: members with one history get a leader once a quorum of them runs.
//! All links work, because a silent member is no evidence.

mod checks;
mod plan;

use crate::clock::{Clock, Micros, ms};
use crate::random::Random;
pub use plan::{Bug, Plan};
use plan::{Data, Hosts};
use rusd_members::start_gate::{Candidate, Restored, StartGate, Surroundings, Verdict};
use rusd_messages::start_gate::{Answer, Running};
use rusd_messages::{ClusterId, MemberId};
use std::collections::{BTreeMap, BTreeSet};

const END_US: Micros = ms(30_000);
/// The product's timing: the redial, the listening of a sole member, and the pause of a waiting one.
const REDIAL_US: Micros = ms(250);
const LISTEN_MS: u64 = 400;
const PAUSE_US: Micros = ms(200);

/// What members must share to form a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct History {
    cluster: ClusterId,
    members: Hosts,
    fingerprint: u64,
    is_old: bool,
}

enum State {
    Down,
    Opening,
    /// With the number of answers that this round still lacks.
    AtGate(Box<StartGate>, usize),
    /// It has passed, and its node does not run yet.
    Passed(History),
    Running(History),
    Exited,
}

enum Event {
    Start,
    Opened,
    Round,
    /// A question of this host arrives.
    Question(usize),
    Answer(usize, Answer),
    Run,
    /// A running member dials its peers, and may be elected.
    Tick,
    Call(usize, ClusterId),
    Stop,
}

struct World {
    plan: Plan,
    random: Random,
    clock: Clock<(usize, Event)>,
    states: Vec<State>,
    /// The calls that each gate has yet to take.
    calls: Vec<BTreeSet<(usize, ClusterId)>>,
    /// The members that have published themselves, for each history that has had a leader.
    published: BTreeMap<History, Hosts>,
}

fn each(hosts: Hosts) -> impl Iterator<Item = usize> {
    (0..Hosts::BITS as usize).filter(move |it| hosts >> it & 1 == 1)
}

/// As in the product, the members and the token determine it.
fn cluster_id(members: Hosts, token: u64) -> ClusterId {
    ClusterId(members << 1 | token)
}

impl World {
    fn has(&self, bug: Bug) -> bool {
        self.plan.bug == Some(bug)
    }

    fn send(&mut self, to: usize, event: Event) {
        let delay_us = self.random.within(100..ms(40));
        self.clock.after(delay_us, (to, event));
    }

    /// The history that a host has or would begin.
    fn history(&self, at: usize) -> History {
        let (host, all) = (&self.plan.hosts[at], (1 << self.states.len()) - 1);
        let (members, fingerprint) = match host.data {
            Data::Empty => (host.list, 0),
            Data::Old => (all, 0),
            Data::Restored(fingerprint, members) => (members, fingerprint),
        };
        let is_old = host.data == Data::Old;
        let cluster = match is_old {
            true => cluster_id(if self.plan.has_grown { 1 } else { all }, 0),
            false => cluster_id(members, self.plan.token),
        };
        History {
            cluster,
            members,
            fingerprint,
            is_old,
        }
    }

    fn running(&self, history: History) -> Hosts {
        let runs = |at: &usize| matches!(self.states[*at], State::Running(it) if it == history);
        (0..self.states.len()).filter(runs).map(|at| 1 << at).sum()
    }

    fn has_leader(&self, history: History) -> bool {
        self.published.contains_key(&history) && self.has_quorum(history)
    }

    fn has_quorum(&self, history: History) -> bool {
        self.running(history).count_ones() * 2 > history.members.count_ones()
    }

    fn gate(&self, at: usize) -> StartGate {
        let (history, host) = (self.history(at), &self.plan.hosts[at]);
        let others = each(history.members | host.list).filter(|it| *it != at);
        StartGate::new(Candidate {
            ids: Some((history.cluster, MemberId(at as u64))),
            restored: (history.fingerprint != 0).then_some(Restored {
                fingerprint: history.fingerprint,
                foreign_members: None,
            }),
            is_sole: history.members.count_ones() == 1,
            listed: others.map(|it| it.to_string()).collect(),
            listen_ms: if self.has(Bug::NoListening) {
                0
            } else {
                LISTEN_MS
            },
        })
    }

    fn answer(&self, at: usize, asker: usize) -> Answer {
        let own = self.history(at);
        match (&self.states[at], self.plan.hosts[at].data) {
            (State::Running(history), _) => {
                let published = self.published.get(history).copied().unwrap_or(0);
                // A member's ID depends on the token, and is random if the member was added.
                let has_same_id =
                    !history.is_old || self.plan.token == 0 && (!self.plan.has_grown || asker == 0);
                Answer::Running(Running {
                    cluster: history.cluster,
                    fingerprint: history.fingerprint,
                    is_established: published != 0,
                    knows_candidate: published >> asker & 1 == 1 && has_same_id,
                    lists_candidate: history.members >> asker & 1 == 1,
                    has_leader: self.has_leader(*history) && !self.has(Bug::BlindToLeaders),
                })
            }
            (State::Down | State::Exited, _) => Answer::Silent,
            _ if self.has(Bug::SilentWhileOpening) => Answer::Silent,
            (_, Data::Empty) => Answer::Empty,
            (State::AtGate(..) | State::Passed(_), Data::Restored(..))
                if !self.has(Bug::HidesRestore) =>
            {
                Answer::Restored(own.cluster, own.fingerprint)
            }
            _ => Answer::Opening,
        }
    }

    fn begin_round(&mut self, at: usize) {
        let State::AtGate(gate, missing) = &mut self.states[at] else {
            return;
        };
        let contacts: Vec<usize> = gate.contacts().map(|it| it.parse().unwrap()).collect();
        *missing = contacts.len();
        for contact in &contacts {
            self.send(*contact, Event::Question(at));
        }
        if contacts.is_empty() {
            self.end_round(at);
        }
    }

    fn end_round(&mut self, at: usize) {
        let State::AtGate(gate, _) = &mut self.states[at] else {
            return;
        };
        for (caller, cluster) in std::mem::take(&mut self.calls[at]) {
            gate.called(&caller.to_string(), cluster);
        }
        let open_ms = (self.clock.now_us() - self.plan.hosts[at].starts_us) / 1_000;
        let history = match gate.verdict(&Surroundings::default(), open_ms) {
            Verdict::Pending | Verdict::List => {
                return self.clock.after(ms(20), (at, Event::Round));
            }
            Verdict::Wait(_) => return self.clock.after(PAUSE_US, (at, Event::Round)),
            Verdict::Exit(_) => return self.states[at] = State::Exited,
            Verdict::Pass => self.history(at),
            Verdict::Join(contact) => match self.states[contact.parse::<usize>().unwrap()] {
                State::Running(history) => history,
                _ => panic!("host {at} joins host {contact}, which does not run"),
            },
        };
        checks::passes(self, at, history);
        self.states[at] = State::Passed(history);
        let delay_us = self.random.pick(&[ms(1), ms(300)]);
        self.clock.after(delay_us, (at, Event::Run));
    }

    fn tick(&mut self, at: usize) {
        let State::Running(history) = self.states[at] else {
            return;
        };
        for peer in each(history.members).filter(|it| *it != at) {
            self.send(peer, Event::Call(at, history.cluster));
        }
        if self.has_quorum(history) {
            *self.published.entry(history).or_default() |= self.running(history);
            checks::leads(self);
        }
        self.clock.after(REDIAL_US, (at, Event::Tick));
    }

    fn handle(&mut self, at: usize, event: Event) {
        let host = self.plan.hosts[at].clone();
        match (event, &mut self.states[at]) {
            (Event::Start, state) => {
                *state = State::Opening;
                let delay_us = if host.data == Data::Empty {
                    0
                } else {
                    host.opening_us
                };
                self.clock.after(delay_us, (at, Event::Opened));
            }
            (Event::Opened, State::Opening) if host.data == Data::Old => {
                self.states[at] = State::Passed(self.history(at));
                self.handle(at, Event::Run);
            }
            (Event::Opened, State::Opening) => {
                self.states[at] = State::AtGate(self.gate(at).into(), 0);
                self.begin_round(at);
            }
            (Event::Round, _) => self.begin_round(at),
            (Event::Question(asker), _) => {
                self.send(asker, Event::Answer(at, self.answer(at, asker)))
            }
            (Event::Answer(from, answer), State::AtGate(gate, missing)) => {
                gate.answered(&from.to_string(), answer);
                *missing -= 1;
                if *missing == 0 {
                    self.end_round(at);
                }
            }
            (Event::Run, State::Passed(history)) => {
                self.states[at] = State::Running(*history);
                self.tick(at);
            }
            (Event::Tick, _) => self.tick(at),
            (Event::Call(caller, cluster), State::Opening | State::AtGate(..)) => {
                self.calls[at].insert((caller, cluster));
            }
            (Event::Stop, state) => *state = State::Exited,
            _ => {}
        }
    }
}

/// Runs a plan. It panics if a check fails. Returns how many members wait or have exited at the gate.
pub fn run(seed: u64, plan: Plan) -> usize {
    let size = plan.hosts.len();
    let mut world = World {
        plan,
        random: Random::new(seed),
        clock: Clock::default(),
        states: (0..size).map(|_| State::Down).collect(),
        calls: vec![BTreeSet::new(); size],
        published: BTreeMap::new(),
    };
    for (at, host) in world.plan.hosts.clone().into_iter().enumerate() {
        world.clock.at(host.starts_us, (at, Event::Start));
        if let Some(stops_us) = host.stops_us {
            world.clock.at(stops_us, (at, Event::Stop));
        }
        if host.data == Data::Old {
            let old = world.history(at);
            world.published.insert(old, old.members);
        }
    }
    while let Some((at, event)) = world.clock.pop().filter(|_| world.clock.now_us() < END_US) {
        world.handle(at, event);
    }
    checks::ends(&world)
}
