//! What the actor does at a tick, and when it needs the next one.

use super::AuthActor;
use actix::Context;
use rusd_messages::ticker::{Ticker, Ticking};

impl Ticking for AuthActor {
    /// Requests check the age of a token themselves.
    const SLEEP_MS_MAX: u64 = 10_000;

    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>) {
        self.turn(context, |core, _| core.tick(now_ms));
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.core.next_tick_ms()
    }
}
