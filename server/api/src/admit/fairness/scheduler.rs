//! Decides when a write may be proposed. It is pure: time and the state of the member are inputs.
//!
//! A write takes the first of these ways that is open:
//!
//! 1. [`Scheduler::admit`]: the window has room, and no write waits. The client is not even looked at.
//! 2. [`Scheduler::admit_express`]: the write is small, and its connection has none waiting and few in this lane.
//! 3. [`Scheduler::enqueue`]: it waits for its turn, which [`Scheduler::next`] gives within the window or at
//!    the floor's rate.

use super::floor::Backlog;
use super::queue::Queue;
use super::window::{Sample, Window};
use crate::ClientKey;
use std::collections::VecDeque;

/// A write of 16 KiB to one key.
pub(super) const SMALL_COST_MAX: u64 = 18 << 10;
/// Writes in the express lane. They do not count against the window.
const EXPRESS_MAX: usize = 32;
/// The same for one client, however many connections it has.
const EXPRESS_PER_CLIENT_MAX: usize = 16;
/// The same for one connection.
const EXPRESS_PER_CONNECTION_MAX: usize = 4;
/// A full window drains by half, or by this much, before it is filled again. Turns then come in groups, and each group
/// shares one sync and one message to each peer. One turn for each reply would make many small batches.
const REFILL_MAX: u64 = 1 << 20;
/// While little is in flight, one write in so many is timed.
const TIMED_EVERY: u32 = 16;
/// If writes wait and none gets a turn for this long, those in flight are presumed lost, as after a leader change.
const STALL_US_MIN: u64 = 200_000;
/// The same in target latencies, if that is longer.
const STALL_TARGETS: u64 = 4;
/// A write whose caller has gone is still in Raft. It counts against the window for so many target latencies.
const ABANDONED_TARGETS: u64 = 2;
/// A waiting write takes one place, and one more for each so much cost. Large writes hold memory of a message pool.
const COST_PER_PLACE: u64 = 4 << 10;

/// The bounds that follow from the memory limit.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The largest window.
    pub window_max: u64,
    /// Places for waiting writes. Connections below their share may exceed this by a quarter. One that has no write
    /// waiting is never rejected.
    pub places: u64,
}

/// The right to propose one write. It must be returned with [`Scheduler::finish`] or [`Scheduler::abandon`].
#[derive(Debug)]
pub struct Ticket {
    cost: u64,
    epoch: u64,
    /// Its connection, if it is in the express lane.
    express: Option<ClientKey>,
    is_timed: bool,
}

impl Ticket {
    /// Whether the scheduler wants a [`Sample`] of this write.
    pub fn is_timed(&self) -> bool {
        self.is_timed
    }
}

/// What metrics show of the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The cost that may be in flight.
    pub window: u64,
    /// The cost in flight, without the express lane.
    pub in_flight: u64,
    /// Writes that wait.
    pub waiting: usize,
    /// The latency that the window aims at.
    pub target_us: u64,
}

/// See the module. `T` stands for the caller of a waiting write.
#[derive(Debug)]
pub struct Scheduler<T> {
    window: Window,
    backlog: Backlog,
    /// The window was full, and has not drained yet: see [`REFILL_MAX`].
    is_draining: bool,
    queue: Queue<T>,
    places_taken: u64,
    places: u64,
    express: Vec<ClientKey>,
    /// Tickets whose callers have gone, and when each ends.
    abandoned: VecDeque<(u64, Ticket)>,
    /// Tickets of earlier epochs were presumed lost, and no longer count.
    epoch: u64,
    /// The first tick since a waiting write last got its turn.
    stalled_since_us: Option<u64>,
    /// After a stall, one window of writes is admitted even if writes are held.
    ignores_hold: bool,
    admissions: u32,
    /// The time of the last tick.
    now_us: u64,
}

fn places(cost: u64) -> u64 {
    1 + cost.min(SMALL_COST_MAX) / COST_PER_PLACE
}

impl<T> Scheduler<T> {
    /// With nothing in flight.
    pub fn new(bounds: Bounds) -> Self {
        Self {
            window: Window::new(bounds.window_max),
            backlog: Backlog::default(),
            is_draining: false,
            queue: Queue::new(),
            places_taken: 0,
            places: bounds.places,
            express: Vec::with_capacity(EXPRESS_MAX),
            abandoned: VecDeque::new(),
            epoch: 0,
            stalled_since_us: None,
            ignores_hold: false,
            admissions: 0,
            now_us: 0,
        }
    }

    /// Admits a write if nothing is in its way. `is_held` says that the member is short of memory or its storage
    /// engine is behind. Then only the express lane is open.
    pub fn admit(&mut self, cost: u64, is_held: bool) -> Option<Ticket> {
        let is_free =
            !is_held && self.queue.len() == 0 && self.backlog.in_flight < self.window.limit();
        is_free.then(|| self.issue(cost))
    }

    /// Admits a small write of a connection that is not part of the overload.
    pub fn admit_express(&mut self, key: ClientKey, cost: u64) -> Option<Ticket> {
        if cost > SMALL_COST_MAX || self.express.len() >= EXPRESS_MAX || self.queue.has(key) {
            return None;
        }
        let of_client = self.express.iter().filter(|it| it.client == key.client);
        let of_connection = of_client.clone().filter(|it| **it == key);
        if of_client.count() >= EXPRESS_PER_CLIENT_MAX
            || of_connection.count() >= EXPRESS_PER_CONNECTION_MAX
        {
            return None;
        }
        self.express.push(key);
        Some(Ticket {
            cost,
            epoch: self.epoch,
            express: Some(key),
            is_timed: true,
        })
    }

    /// Lets a write wait. The caller comes back if the queue is full and its connection has used its share.
    pub fn enqueue(&mut self, key: ClientKey, cost: u64, caller: T) -> Result<(), T> {
        if self.places_taken >= self.places
            && let Some((waiting, divisor)) = self.queue.share_of(key)
            && (waiting * places(cost) >= self.places / divisor
                || self.places_taken >= self.places + self.places / 4)
        {
            return Err(caller);
        }
        self.places_taken += places(cost);
        self.backlog.waiting += cost;
        self.queue.push(key, cost, caller);
        Ok(())
    }

    /// The next waiting write that may be proposed. Call it after every other input, until it returns None. Writes
    /// whose callers have gone are dropped. `is_held` is as for [`admit`](Self::admit).
    pub fn next(&mut self, is_held: bool, is_wanted: impl Fn(&T) -> bool) -> Option<(T, Ticket)> {
        while self.queue.len() > 0 {
            let size = self.window.limit();
            self.is_draining = self.backlog.in_flight >= size
                || self.is_draining && self.backlog.in_flight > size - REFILL_MAX.min(size / 2);
            if self.is_draining {
                self.window.is_limiting();
                self.ignores_hold = false;
                if !self
                    .window
                    .is_below_floor(self.now_us, self.backlog.in_flight)
                {
                    return None;
                }
            }
            if is_held && !self.ignores_hold {
                return None;
            }
            let (cost, caller) = self.queue.pop()?;
            self.places_taken -= places(cost);
            self.backlog.waiting -= cost;
            if is_wanted(&caller) {
                (self.window).gave_turn(self.now_us, cost, self.backlog, self.is_draining);
                self.stalled_since_us = None;
                return Some((caller, self.issue(cost)));
            }
        }
        (self.stalled_since_us, self.ignores_hold) = (None, false);
        self.is_draining = false;
        None
    }

    /// A write has its reply, or was not proposed. Only a successful write has a sample.
    pub fn finish(&mut self, ticket: Ticket, sample: Option<Sample>) {
        if let Some(sample) = sample.filter(|_| ticket.express.is_some()) {
            self.window.observe(sample.latency_us);
        }
        self.window.finished(ticket.cost, sample, self.backlog);
        if ticket.epoch != self.epoch {
            return;
        }
        let Some(key) = ticket.express else {
            self.backlog.in_flight -= ticket.cost;
            return;
        };
        if let Some(at) = self.express.iter().position(|other| *other == key) {
            self.express.swap_remove(at);
        }
    }

    /// The caller of a proposed write has gone. Short deadlines must not be a way around the window.
    pub fn abandon(&mut self, ticket: Ticket, now_us: u64) {
        let ends_us = now_us + ABANDONED_TARGETS * self.window.target_us();
        if ticket.epoch == self.epoch {
            self.abandoned.push_back((ends_us, ticket));
        }
    }

    /// The size of the cluster, whose members share its throughput.
    pub fn set_members(&mut self, members: usize) {
        self.window.other_members = members.saturating_sub(1) as u64;
    }

    /// The time. It is needed before a write takes way 2 or 3, and every few milliseconds while writes wait.
    pub fn tick(&mut self, now_us: u64) {
        self.now_us = now_us;
        while self.abandoned.front().is_some_and(|(at, _)| *at <= now_us)
            && let Some((_, ticket)) = self.abandoned.pop_front()
        {
            self.finish(ticket, None);
        }
        if self.queue.len() == 0 {
            return;
        }
        let since_us = *self.stalled_since_us.get_or_insert(now_us);
        let stall_us = STALL_US_MIN.max(STALL_TARGETS * self.window.target_us());
        if now_us.saturating_sub(since_us) >= stall_us {
            self.epoch += 1;
            self.backlog.in_flight = 0;
            self.express.clear();
            self.abandoned.clear();
            (self.stalled_since_us, self.ignores_hold) = (None, true);
        }
    }

    /// The current numbers.
    pub fn status(&self) -> Status {
        Status {
            window: self.window.size(),
            in_flight: self.backlog.in_flight,
            waiting: self.queue.len(),
            target_us: self.window.target_us(),
        }
    }

    /// The latest time from a proposal to its reply, or 0 if none was measured since `since_us`.
    pub(super) fn latency_since(&self, since_us: u64) -> u64 {
        self.window.latency_since(since_us)
    }

    fn issue(&mut self, cost: u64) -> Ticket {
        self.backlog.in_flight += cost;
        self.admissions = self.admissions.wrapping_add(1);
        let is_busy = self.window.admitted(self.backlog.in_flight);
        Ticket {
            cost,
            epoch: self.epoch,
            express: None,
            is_timed: is_busy || self.admissions.is_multiple_of(TIMED_EVERY),
        }
    }
}
