//! What a member finds around it: time, chance, the way to others, and whoever checks what it does.

use crate::checks::Checks;
use crate::clients::logins;
use crate::clients::registers::Registers;
use crate::clock::{Clock, Micros};
use crate::member::api::{Ask, Caller};
use crate::member::message::{Input, Message};
use crate::member::peers::{Identity, Parcel};
use crate::network::{Links, MEMBERS_MAX, MemberNumber, Party, id};
use crate::planted::Planted;
use crate::random::Random;
use crate::settings::Settings;
use crate::tally::Tally;
use crate::trace::{Trace, Tracing};
use crate::weather::Weather;
use crate::world::comparisons::Comparison;
use crate::world::snapshots::{CatchUp, Fetch, Stage};
use rusd_messages::health::Report;
use rusd_messages::{Pending, Reply};
use std::fmt::Arguments;

/// What happens.
pub enum Event {
    /// Something happens to a member, unless the process that it was meant for is gone.
    Member {
        member: MemberNumber,
        boot: u64,
        input: Input,
    },
    /// A message of one member comes to another.
    Peer(Box<Parcel>),
    /// The same for a health report.
    Report(Identity, MemberNumber, Box<Report>),
    /// A leader asks whether a member has caught up.
    CatchUp(CatchUp),
    /// The transfer of a state goes on.
    Fetch(Box<(Fetch, Stage)>),
    /// A corruption check asks the next member.
    Compare(Box<Comparison>),
    /// Members try their connections.
    Dial,
    /// The clients do something.
    Clients,
    /// The operator does something.
    Operator,
    /// Something goes wrong.
    Trouble,
    /// A member is paused again and again, until a time.
    Starve(MemberNumber, Micros),
    /// The disk of a member is well again.
    Repair(MemberNumber),
    /// The process of a member ends, by power loss.
    Crash(MemberNumber),
    /// Another process of a member begins.
    Start(MemberNumber),
}

/// See the module.
pub struct Host {
    pub clock: Clock<Event>,
    pub random: Random,
    pub weather: Weather,
    pub checks: Checks,
    pub registers: Registers,
    pub trace: Trace,
    pub tally: Tally,
    pub settings: Settings,
    pub planted: Option<Planted>,
    /// None if auth stays off.
    pub tokens: Option<rusd_auth::TokenKind>,
    /// Whether most processes run with `--read-mode=lease`.
    pub has_read_leases: bool,
    /// Whether things still go wrong.
    pub in_trouble: bool,
    /// Whose turn it is.
    pub member: MemberNumber,
    /// How many processes each member has had.
    boots: [u64; MEMBERS_MAX],
    links: [Links; MEMBERS_MAX],
}

impl Host {
    /// The surroundings of a seed.
    pub fn new(seed: u64, planted: Option<Planted>, tracing: Tracing) -> Self {
        let mut random = Random::new(seed);
        let settings = Settings::draw(&mut random);
        Self {
            clock: Clock::default(),
            weather: Weather::draw(&mut random),
            checks: Checks::new(settings.founders),
            registers: Registers::default(),
            trace: Trace::new(tracing),
            tally: Tally::default(),
            tokens: logins::tokens_of(seed),
            has_read_leases: crate::seeds::has_read_leases(seed),
            in_trouble: true,
            member: 0,
            boots: Default::default(),
            links: Default::default(),
            random,
            settings,
            planted,
        }
    }

    /// The time.
    pub fn now_us(&self) -> Micros {
        self.clock.now_us()
    }

    /// Whether a bug is planted.
    pub fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }

    /// True so many times in a hundred, as long as things go wrong.
    pub fn fails(&mut self, percent: u64) -> bool {
        self.in_trouble && self.random.percent(percent)
    }

    /// Which process of the member it is whose turn it is, counted from 1.
    pub fn boot(&self) -> u64 {
        self.boots[self.member]
    }

    /// Another one begins: what was on its way to the last one does not count.
    pub fn reboot(&mut self) {
        self.boots[self.member] += 1;
        self.links[self.member] = Links::default();
    }

    /// Sends a message to an actor of the member whose turn it is.
    pub fn send(&mut self, from: Party, to: Party, message: Message) {
        let (now_us, hop_us) = (self.now_us(), self.settings.hop_us);
        let at_us =
            self.links[self.member].arrival_us((from, to), now_us, hop_us, &mut self.random);
        self.at(at_us, Input::Message { from, to, message });
    }

    /// The same with a message that wants an answer.
    pub fn call<T: Send + 'static>(
        &mut self,
        from: Party,
        to: Party,
        message: impl FnOnce(Reply<T>) -> Message,
    ) -> Pending<T> {
        let (reply, pending) = Reply::channel();
        self.send(from, to, message(reply));
        pending
    }

    /// It may lose power at this very point, which chance alone would seldom hit.
    pub fn may_crash(&mut self, point: &'static str) {
        if self.fails(5) {
            self.mark(point);
            self.clock.after(0, Event::Crash(self.member));
        }
    }

    /// Sends it a request, which may have a place in the history of the registers.
    pub fn ask(&mut self, mut ask: Ask, operation: Option<usize>) {
        if let (Ask::Write(request), Some(_)) = (&mut ask, self.tokens) {
            logins::sign_as_root(request);
        }
        let caller = Caller {
            known: self.checks.known(),
            elected: self.checks.consensus.newest_term(),
            operation,
        };
        self.send(
            Party::Clients,
            Party::Api,
            Message::Ask(Box::new(ask), caller),
        );
    }

    /// Lets something happen to it after a while.
    pub fn later(&mut self, usual_us: u64, input: Input) {
        let at_us = self.now_us() + self.random.delay_us(usual_us);
        self.at(at_us, input);
    }

    /// Lets something happen to it at a time.
    pub fn at(&mut self, at_us: Micros, input: Input) {
        let (member, boot) = (self.member, self.boot());
        self.clock.at(
            at_us,
            Event::Member {
                member,
                boot,
                input,
            },
        );
    }

    /// Notes what happens to it.
    pub fn note(&mut self, text: Arguments<'_>) {
        let (now_us, member) = (self.now_us(), id(self.member).0);
        self.trace.line(now_us, format_args!("{member:x} {text}"));
    }

    /// Notes and counts what seldom happens to it.
    pub fn mark(&mut self, what: &'static str) {
        self.note(format_args!("** {what}"));
        self.tally.count(what);
    }
}
