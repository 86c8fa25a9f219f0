//! Virtual time: what is to happen, in order. It passes only from one event to the next.

use crate::random::Random;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Microseconds since the simulation began.
pub type Micros = u64;

/// Milliseconds as [`Micros`].
pub const fn ms(ms: u64) -> Micros {
    ms * 1_000
}

/// Events by the time at which they are due; those of one moment come in the order in which they were put in.
pub struct Clock<E> {
    now_us: Micros,
    /// When each is due, its number, and its slot.
    queue: BinaryHeap<Reverse<(Micros, u32, u32)>>,
    slots: Vec<Option<E>>,
    free_slots: Vec<u32>,
    next_number: u32,
}

impl<E> Default for Clock<E> {
    fn default() -> Self {
        Self {
            now_us: 0,
            queue: BinaryHeap::new(),
            slots: Vec::new(),
            free_slots: Vec::new(),
            next_number: 0,
        }
    }
}

impl<E> Clock<E> {
    /// The time of the event that is handled now.
    pub fn now_us(&self) -> Micros {
        self.now_us
    }

    /// Puts in an event; one of the past happens now.
    pub fn at(&mut self, at_us: Micros, event: E) {
        self.next_number += 1;
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.slots[slot as usize] = Some(event);
        self.queue
            .push(Reverse((at_us.max(self.now_us), self.next_number, slot)));
    }

    /// Puts in an event that happens in so many microseconds.
    pub fn after(&mut self, delay_us: Micros, event: E) {
        self.at(self.now_us + delay_us, event);
    }

    /// The next event; time moves on to it.
    pub fn pop(&mut self) -> Option<E> {
        let Reverse((at_us, _, slot)) = self.queue.pop()?;
        self.now_us = at_us;
        self.free_slots.push(slot);
        self.slots[slot as usize].take()
    }
}

/// How much faster or slower than true time the clock of a process may be: far more than any quartz.
pub const DRIFT_PER_MILLE_MAX: u64 = 50;

/// The clock of a process, which begins with it and has a rate of its own.
#[derive(Clone, Copy)]
pub struct LocalClock {
    started_us: Micros,
    rate_per_mille: u64,
}

impl LocalClock {
    /// One that shows 0 now.
    pub fn start(now_us: Micros, random: &mut Random) -> Self {
        let (slowest, fastest) = (1_000 - DRIFT_PER_MILLE_MAX, 1_000 + DRIFT_PER_MILLE_MAX);
        let any = random.within(slowest..fastest);
        Self {
            started_us: now_us,
            rate_per_mille: random.pick(&[slowest, any, fastest]),
        }
    }

    /// The same clock at another rate.
    pub fn at_rate(self, rate_per_mille: u64) -> Self {
        Self {
            rate_per_mille,
            ..self
        }
    }

    /// What it shows at a time.
    pub fn shows_ms(self, at_us: Micros) -> u64 {
        self.shows_us(at_us) / 1_000
    }

    /// The same in microseconds.
    pub(crate) fn shows_us(self, at_us: Micros) -> u64 {
        (at_us - self.started_us) * self.rate_per_mille / 1_000
    }

    /// When it shows so much.
    pub fn when_us(self, shown_ms: u64) -> Micros {
        self.started_us + (shown_ms * 1_000_000).div_ceil(self.rate_per_mille)
    }
}
