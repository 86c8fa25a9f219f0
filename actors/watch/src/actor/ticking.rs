//! What the actor does at a tick, and when it needs the next one.

use super::Watch;
use crate::metrics;
use actix::Context;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for Watch {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>) {
        let timer = metrics::PROGRESS_SECONDS.start_timer();
        match self.hub.tick(now_ms) {
            0 => _ = timer.stop_and_discard(),
            _ => _ = timer.stop_and_record(),
        }
        self.turn(context);
        metrics::publish_waiting(self.hub.waiting_events());
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.hub.next_tick_ms()
    }
}
