//! What the actor does at a tick, and when it needs the next one.

use super::Snapshots;
use actix::Context;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for Snapshots {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.pins.tick(now_ms);
        self.receiver.tick(now_ms);
        self.sender.tick(now_ms);
        self.report();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        [
            self.pins.next_tick_ms(),
            self.receiver.next_tick_ms(),
            self.sender.next_tick_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
