//! What the actor does at a tick, and when it needs the next one.

use super::Raft;
use actix::Context;
use rusd_messages::Moment;
use rusd_messages::ticker::{Ticker, Ticking};
use tokio::runtime::Handle;

impl Ticking for Raft {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>) {
        // Before the deferred inputs, which are dated by the last tick.
        if let Some(running) = &mut self.running {
            running.deferring.give_commands(&mut running.core);
            running.core.tick(now_ms);
            let busy = Handle::current().metrics().worker_total_busy_duration(0);
            let succession = &running.core.status().succession;
            succession.set_busy_ms(busy.as_millis() as u64);
        }
        self.releasing().input(0, context, |_| {});
    }

    fn next_tick_ms(&self) -> Option<u64> {
        let core = &self.running.as_ref()?.core;
        core.next_tick_ms()
    }

    fn period_ms(&self) -> u64 {
        self.running
            .as_ref()
            .map_or(Self::SLEEP_MS_MAX, |it| it.core.tick_period_ms())
    }

    fn waited_for(&self) -> Option<&Moment> {
        Some(&self.running.as_ref()?.core.status().ticked)
    }
}

impl Raft {
    /// None once it has stopped.
    pub(crate) fn deferring(&self) -> Option<crate::deferring::Deferring> {
        Some(self.running.as_ref()?.deferring.clone())
    }

    /// Makes the next input take all deferred ones with it.
    pub(crate) fn releasing(&mut self) -> &mut Self {
        if let Some(running) = &self.running {
            running.deferring.release();
        }
        self
    }
}
