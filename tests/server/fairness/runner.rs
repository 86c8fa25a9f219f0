//! The commands of the golden scripts. Costs are in KiB and times in milliseconds.
//!
//! - `write CONNECTION COST [count=N]`: `a1` is connection 1 of client `a`. Its writes are named `a1.1`, `a1.2`, ...
//! - `reply [count=N]`: the oldest writes in flight, or all of them, get replies that leave the window as it is.
//! - `cancel WRITE`: its caller leaves.
//! - `wait MS`, `hold true|false` and `status`.
//! - `places N`, `largest COST`: a new scheduler with so many places, or with that largest window.
//! - `rounds COUNT latency=MS [others=COST]`: keeps the window full for so many round trips, and shows its sizes.
//!   In each round, other members commit `others`.

use super::key;
use goldenscript::{Command, Context};
use rusd_api::fairness::{Bounds, Sample, Scheduler, Ticket};
use rusd_kit::Args;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error;

/// The initial window, so the floor admits nothing beyond it.
const WINDOW_MAX: u64 = 512 << 10;
const PLACES: u64 = 10_000;

struct Flight {
    name: String,
    cost: u64,
    since_us: u64,
    ticket: Ticket,
}

pub struct Runner {
    scheduler: Scheduler<(String, u64)>,
    in_flight: VecDeque<Flight>,
    written: BTreeMap<String, usize>,
    canceled: BTreeSet<String>,
    now_us: u64,
    applied_cost: u64,
    is_held: bool,
    /// What became of writes during this command, in order.
    events: Vec<(&'static str, String)>,
}

fn scheduler<T>(window_max: u64, places: u64) -> Scheduler<T> {
    Scheduler::new(Bounds { window_max, places })
}

impl Runner {
    pub fn new() -> Self {
        Self {
            scheduler: scheduler(WINDOW_MAX, PLACES),
            in_flight: VecDeque::new(),
            written: BTreeMap::new(),
            canceled: BTreeSet::new(),
            // Not at a probe.
            now_us: 1_000_000,
            applied_cost: 0,
            is_held: false,
            events: Vec::new(),
        }
    }

    fn write(&mut self, connection: &str, cost: u64) {
        let number = self.written.entry(connection.to_owned()).or_default();
        *number += 1;
        let name = format!("{connection}.{number}");
        let key = key(
            connection.as_bytes()[0].into(),
            connection[1..].parse().unwrap(),
        );
        if let Some(ticket) = self.scheduler.admit(cost, self.is_held) {
            return self.propose("admitted", name, cost, ticket);
        }
        self.scheduler.tick(self.now_us);
        if let Some(ticket) = self.scheduler.admit_express(key, cost) {
            return self.propose("express", name, cost, ticket);
        }
        let event = match self.scheduler.enqueue(key, cost, (name.clone(), cost)) {
            Ok(()) => "waits",
            Err(_) => "rejected",
        };
        self.events.push((event, name));
        self.give_turns();
    }

    fn propose(&mut self, event: &'static str, name: String, cost: u64, ticket: Ticket) {
        self.events.push((event, name.clone()));
        self.in_flight.push_back(Flight {
            name,
            cost,
            since_us: self.now_us,
            ticket,
        });
    }

    fn give_turns(&mut self) {
        while let Some(((name, cost), ticket)) =
            (self.scheduler).next(self.is_held, |(name, _)| !self.canceled.contains(name))
        {
            self.propose("turn", name, cost, ticket);
        }
    }

    /// With `others_cost`, the replies are timed.
    fn reply(&mut self, count: usize, others_cost: Option<u64>) {
        let applied: Vec<_> = self.in_flight.drain(..count).collect();
        self.applied_cost +=
            others_cost.unwrap_or(0) + applied.iter().map(|it| it.cost).sum::<u64>();
        for flight in applied {
            let sample = (others_cost.is_some() && flight.ticket.is_timed()).then_some(Sample {
                now_us: self.now_us,
                latency_us: self.now_us - flight.since_us,
                applied_cost: self.applied_cost,
            });
            self.scheduler.finish(flight.ticket, sample);
            self.give_turns();
        }
    }

    fn cancel(&mut self, name: &str) {
        match self.in_flight.iter().position(|it| it.name == name) {
            Some(at) => {
                let ticket = self.in_flight.remove(at).unwrap().ticket;
                self.scheduler.abandon(ticket, self.now_us);
            }
            None => drop(self.canceled.insert(name.to_owned())),
        }
    }

    fn rounds(&mut self, count: usize, latency_ms: u64, others_cost: u64) -> String {
        let round = |_| {
            while self.scheduler.status().waiting < 512 {
                self.write("z1", 32 << 10);
            }
            self.now_us += latency_ms * 1000;
            self.reply(self.in_flight.len(), Some(others_cost));
            (self.scheduler.status().window >> 10).to_string()
        };
        let sizes: Vec<_> = (0..count).map(round).collect();
        self.events.clear();
        let target_ms = self.scheduler.status().target_us / 1000;
        format!("window {}, target {target_ms} ms\n", sizes.join(" "))
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        let count = args.text("count").map(str::parse::<usize>).transpose()?;
        let others_cost = args.option::<u64>("others") << 10;
        let mut output = String::new();
        match args.name() {
            "write" => (0..count.unwrap_or(1))
                .for_each(|_| self.write(args.word(0), args.number::<u64>(1) << 10)),
            "reply" => self.reply(count.unwrap_or(self.in_flight.len()), None),
            "cancel" => self.cancel(args.word(0)),
            "wait" => {
                self.scheduler.tick(self.now_us);
                self.now_us += args.number::<u64>(0) * 1000;
                self.scheduler.tick(self.now_us);
            }
            "hold" => self.is_held = args.number(0),
            "places" => self.scheduler = scheduler(WINDOW_MAX, args.number(0)),
            "largest" => self.scheduler = scheduler(args.number::<u64>(0) << 10, PLACES),
            "rounds" => output = self.rounds(args.number(0), args.option("latency"), others_cost),
            "status" => {
                let status = self.scheduler.status();
                let (window, in_flight) = (status.window >> 10, status.in_flight >> 10);
                output = format!(
                    "{in_flight} of {window} in flight, {} waiting\n",
                    status.waiting
                );
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        self.give_turns();
        for run in std::mem::take(&mut self.events).chunk_by(|a, b| a.0 == b.0) {
            let names: Vec<_> = run.iter().map(|(_, name)| name.as_str()).collect();
            output += &format!("{}: {}\n", run[0].0, names.join(" "));
        }
        Ok(output)
    }
}
