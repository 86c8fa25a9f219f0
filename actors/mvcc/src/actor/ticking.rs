//! What the actor does at a tick, and when it needs the next one.

use super::Mvcc;
use actix::Context;
use rusd_messages::Moment;
use rusd_messages::ticker::{Ticker, Ticking};

impl Mvcc {
    pub(super) fn measure_index(&mut self, now_ms: u64) {
        if let Some(connected) = &mut self.connected
            && let Some(bytes) = connected.index.measure(&self.views.peek(), now_ms)
        {
            connected.status.apply_load.set_index_bytes(bytes);
        }
    }
}

impl Ticking for Mvcc {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.ticked.set(Some(now_ms));
        self.drive(|core, effects| core.tick(now_ms, effects));
        self.measure_index(now_ms);
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.connected.as_ref()?.core.next_tick_ms()
    }

    /// Half of a batch interval. Each tick after a write wakes the compactor's thread.
    fn period_ms(&self) -> u64 {
        50
    }

    fn waited_for(&self) -> Option<&Moment> {
        Some(&self.ticked)
    }
}
