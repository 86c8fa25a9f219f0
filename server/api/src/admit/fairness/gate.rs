//! The shell of the scheduler: its lock, its clock, and the wake-ups of waiting writes.

use super::cost::{KEY_COST, Weight};
use super::metrics::METRICS;
use super::rations::Rations;
use super::{Bounds, Sample, Scheduler, Ticket};
use crate::{ClientKey, ConnectionId};
use rusd_messages::{Index, MemberStatus, MemoryBudget, Overload};
use rusd_net::listen::memory::had_large_message;
use rusd_process::{Pressure, Work};
use rusd_proto::EtcdError;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

/// Under memory pressure, waiting writes that it need not hold get a turn while less than this is in flight.
const SMALL_WINDOW_COST: u64 = 64 << 10;
/// All writes wait here while more committed entries are unapplied. At twice as many, Raft would refuse them.
const UNAPPLIED_MAX: u64 = 2_500;
/// While writes wait, the scheduler gets the time this often. An idle or uncontended member has no timer.
const TICK: Duration = Duration::from_millis(5);

#[derive(Debug)]
struct State {
    scheduler: Scheduler<oneshot::Sender<Ticket>>,
    is_ticking: bool,
}

/// Every scheduled write passes it.
#[derive(Debug)]
pub(crate) struct Gate {
    state: Mutex<State>,
    status: MemberStatus,
    applied: watch::Receiver<Index>,
    rations: Rations,
    /// Each waiting write that adds data holds a clone.
    growing: Arc<()>,
    started: Instant,
    /// The wall-clock time at `started`.
    started_us: u64,
}

impl Gate {
    pub(crate) fn new(
        status: MemberStatus,
        applied: watch::Receiver<Index>,
        memory: &MemoryBudget,
    ) -> Arc<Self> {
        let scheduler = Scheduler::new(Bounds {
            window_max: memory.clients.write_window as u64,
            places: memory.clients.write_places as u64,
        });
        METRICS.publish(scheduler.status());
        Arc::new(Self {
            state: Mutex::new(State {
                scheduler,
                is_ticking: false,
            }),
            status,
            applied,
            rations: Rations::new(memory),
            growing: Arc::default(),
            started: Instant::now(),
            started_us: UNIX_EPOCH.elapsed().map_or(0, micros),
        })
    }

    /// Admits a write if there is no contention.
    pub(super) fn try_enter(&self, weight: Weight) -> Option<Pass<'_>> {
        self.rations.refresh();
        let is_held =
            self.is_held(Work::ConcurrentWrites) || self.has_unapplied_over(UNAPPLIED_MAX);
        let ticket = self.lock().scheduler.admit(weight.cost, is_held)?;
        Some(self.pass(ticket))
    }

    /// Waits for the turn of a write. The caller sets the timeout.
    pub(super) async fn enter(
        self: &Arc<Self>,
        key: ClientKey,
        weight: Weight,
        members: usize,
    ) -> Result<Pass<'_>, EtcdError> {
        let arrived_us = self.now_us();
        match weight.grows {
            true => self.check_memory(key.connection, weight.cost)?,
            false => _ = self.review_memory(),
        }
        let _growing = weight.grows.then(|| Arc::clone(&self.growing));
        let mut waiter = {
            let mut state = self.lock();
            state.scheduler.set_members(members);
            state.scheduler.tick(arrived_us);
            if !self.has_unapplied_over(UNAPPLIED_MAX)
                && let Some(ticket) = state.scheduler.admit_express(key, weight.cost)
            {
                drop(state);
                return Ok(self.pass(ticket));
            }
            let (sender, turn) = oneshot::channel();
            if state.scheduler.enqueue(key, weight.cost, sender).is_err() {
                return Err(refuse_for_queue());
            }
            let is_ticking = std::mem::replace(&mut state.is_ticking, true);
            self.give_turns(state);
            if !is_ticking {
                rusd_messages::spawn(Ticker(Some(self.clone())).run());
            }
            Waiter { gate: self, turn }
        };
        let ticket = (&mut waiter.turn).await.map_err(|_| EtcdError::Stopped)?;
        let waited_us = self.now_us().saturating_sub(arrived_us);
        METRICS.waited.observe(waited_us as f64 / 1e6);
        Ok(self.pass(ticket))
    }

    /// Waits for `turn` while a write could still commit within `time`. A later one would be applied, and still fail.
    pub(super) async fn in_time<T>(
        &self,
        time: Duration,
        turn: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        let (mut turn, half) = (std::pin::pin!(turn), time / 2);
        let arrived_us = self.now_us();
        if let Ok(turn) = timeout(half, &mut turn).await {
            return turn;
        }
        let latency = Duration::from_micros(self.lock().scheduler.latency_since(arrived_us));
        let reserve = (2 * latency).max(time / 10);
        (timeout(half.saturating_sub(reserve), turn).await)
            .unwrap_or_else(|_| Err(refuse_for_queue()))
    }

    /// Refuses a write that adds data, if there is no memory for it.
    pub(crate) fn check_memory(
        &self,
        connection: ConnectionId,
        cost: u64,
    ) -> Result<(), EtcdError> {
        let pressure = self.review_memory();
        if self
            .rations
            .admits(pressure, connection, cost, self.now_us())
        {
            return Ok(());
        }
        METRICS.refused_by_memory.inc();
        Err(Overload::WriteMemory.refuse())
    }

    /// Reads the memory use, and what causes any pressure.
    fn review_memory(&self) -> Pressure {
        let pressure = self.rations.refresh();
        if !pressure.allows(Work::ConcurrentWrites) {
            let index_bytes = self.status.apply_load.index_bytes();
            self.rations.attribute(index_bytes, had_large_message());
        }
        pressure
    }

    fn pass(&self, ticket: Ticket) -> Pass<'_> {
        Pass {
            gate: self,
            proposed_us: ticket.is_timed().then(|| self.now_us()),
            ticket: Some(ticket),
        }
    }

    fn finish(&self, ticket: Ticket, sample: Option<Sample>) {
        let mut state = self.lock();
        state.scheduler.finish(ticket, sample);
        self.give_turns(state);
    }

    /// Wakes the writes that may be proposed. The lock is not held during a wake-up, which can be a system call.
    fn give_turns<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        while let is_held = self.holds_queue(&state)
            && let Some((caller, ticket)) = state.scheduler.next(is_held, |it| !it.is_closed())
        {
            drop(state);
            let sent = caller.send(ticket);
            state = self.lock();
            if let Err(unused) = sent {
                state.scheduler.finish(unused, None);
            }
        }
    }

    /// Under the lowest memory pressure, waiting writes go one at a time. If large messages cause the pressure, that
    /// applies to large writes only, and up to the last level. Deletes end a pressure, so they go on at any level.
    fn holds_queue(&self, state: &State) -> bool {
        if self.has_unapplied_over(UNAPPLIED_MAX) {
            return true;
        }
        if !self.is_held(Work::ConcurrentWrites) {
            return false;
        }
        let in_flight = state.scheduler.status().in_flight;
        let (window, work) = match Arc::strong_count(&self.growing) {
            1 => (SMALL_WINDOW_COST, Work::ShrinkingWrite),
            _ if self.rations.is_transient() => {
                (SMALL_WINDOW_COST, Work::SmallWriteBesideLargeMessages)
            }
            _ => (1, Work::GrowingWrite),
        };
        in_flight >= window || self.is_held(work)
    }

    /// Whether more committed entries than these are unapplied. Raft's own figure is cheaper to read, but is stale
    /// while a sole voter syncs.
    pub(super) fn has_unapplied_over(&self, entries: u64) -> bool {
        let needed = self.status.raft.committed().0.saturating_sub(entries);
        self.status.raft.applied().0 < needed && self.applied.borrow().0 < needed
    }

    fn is_held(&self, work: Work) -> bool {
        self.status.apply_load.is_engine_behind() || self.rations.stops(work)
    }

    fn now_us(&self) -> u64 {
        self.started_us + micros(self.started.elapsed())
    }

    /// A panic ends the process, so nobody finds the lock poisoned.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refuse_for_queue() -> EtcdError {
    METRICS.refused_by_queue.inc();
    Overload::WriteQueue.refuse()
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(0)
}

/// Ticks until no write waits. If its runtime drops it before that, the next waiting write starts another.
struct Ticker(Option<Arc<Gate>>);

impl Ticker {
    async fn run(mut self) {
        while let Some(gate) = self.0.clone() {
            tokio::time::sleep(TICK).await;
            let now_us = gate.now_us();
            gate.review_memory();
            let mut state = gate.lock();
            state.scheduler.tick(now_us);
            let status = state.scheduler.status();
            METRICS.publish(status);
            if status.waiting == 0 {
                state.is_ticking = false;
                self.0 = None;
            }
            gate.give_turns(state);
        }
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        if let Some(gate) = &self.0 {
            gate.lock().is_ticking = false;
        }
    }
}

/// A waiting write. If it is canceled just after its turn has come, it returns the ticket.
struct Waiter<'a> {
    gate: &'a Gate,
    turn: oneshot::Receiver<Ticket>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.turn.close();
        if let Ok(unused) = self.turn.try_recv() {
            self.gate.finish(unused, None);
        }
    }
}

/// An admitted write. Dropping it without [`Pass::finish`] means that its caller has gone.
pub(super) struct Pass<'a> {
    gate: &'a Gate,
    ticket: Option<Ticket>,
    proposed_us: Option<u64>,
}

impl Pass<'_> {
    /// The write has its reply. A failure may come at once and a costly write late, so neither shows commit latency.
    pub(super) fn finish(mut self, shows_latency: bool) {
        let gate = self.gate;
        let sample = self.proposed_us.filter(|_| shows_latency).map(|since_us| {
            let (now_us, load) = (gate.now_us(), &gate.status.apply_load);
            Sample {
                now_us,
                latency_us: now_us.saturating_sub(since_us),
                applied_cost: load.bytes() + load.entries() * KEY_COST,
            }
        });
        if let Some(ticket) = self.ticket.take() {
            gate.finish(ticket, sample);
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            let now_us = self.gate.now_us();
            self.gate.lock().scheduler.abandon(ticket, now_us);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{ClientId, ConnectionId};
    use futures_util::FutureExt;
    use rusd_messages::MemoryLimit;
    use rusd_messages::Writer;

    const KEY: ClientKey = ClientKey {
        client: ClientId(1),
        connection: ConnectionId(1),
    };
    /// The largest window.
    const LARGE: Weight = Weight {
        cost: 32 << 20,
        costly_ns: None,
        grows: true,
    };

    fn gate(memory: MemoryLimit) -> Arc<Gate> {
        Gate::new(
            MemberStatus::default(),
            watch::channel(Index(0)).1,
            &MemoryBudget::of(memory),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_is_canceled_at_its_turn_passes_the_turn_on() {
        let gate = gate(MemoryLimit::NONE);
        let first = gate.try_enter(LARGE).unwrap();
        let [mut second, mut third] = [(); 2].map(|()| Box::pin(gate.enter(KEY, LARGE, 1)));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(third.as_mut().now_or_never().is_none());
        first.finish(false);
        assert!(third.as_mut().now_or_never().is_none());
        drop(second);
        third.now_or_never().unwrap().unwrap().finish(false);
        assert_eq!(gate.lock().scheduler.status().in_flight, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn held_writes_resume_when_the_engine_has_caught_up_and_then_the_timer_stops() {
        let gate = gate(MemoryLimit::NONE);
        Writer::of(&gate.status.apply_load).set_engine_behind(true);
        assert!(gate.try_enter(LARGE).is_none());
        let mut held = Box::pin(gate.enter(KEY, LARGE, 1));
        assert!(tokio::time::timeout(4 * TICK, &mut held).await.is_err());
        Writer::of(&gate.status.apply_load).set_engine_behind(false);
        let resumed = tokio::time::timeout(2 * TICK, held).await;
        resumed.unwrap().unwrap().finish(true);
        let stopped = tokio::time::timeout(4 * TICK, std::future::pending::<()>()).await;
        assert!(stopped.is_err() && !gate.lock().is_ticking);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_is_refused_only_when_it_can_no_longer_commit_in_time() {
        let never = std::future::pending::<Result<(), EtcdError>>;
        for (latency_ms, age_ms, waits_ms) in [
            (10, 0, 6_300),
            (1_000, 0, 5_000),
            (3_000, 0, 3_500),
            // A slow commit before the write arrived says nothing about its own.
            (3_000, 1, 6_300),
        ] {
            let gate = gate(MemoryLimit::NONE);
            let pass = gate.try_enter(LARGE).unwrap();
            tokio::time::advance(Duration::from_millis(latency_ms)).await;
            pass.finish(true);
            tokio::time::advance(Duration::from_millis(age_ms)).await;
            let arrived = Instant::now();
            let refused = gate.in_time(Duration::from_secs(7), never()).await;
            assert_eq!(refused, Err(EtcdError::TooManyRequests));
            assert_eq!(arrived.elapsed().as_millis(), waits_ms);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_keep_waiting_while_raft_might_refuse_them_for_its_backlog() {
        let ((applied, receiver), last) = (watch::channel(Index(0)), Index(UNAPPLIED_MAX + 1));
        let gate = Gate::new(MemberStatus::default(), receiver, &MemoryBudget::AMPLE);
        Writer::of(&gate.status.raft).set_committed(last);
        assert!(gate.try_enter(Weight::LEASE_GRANT).is_none());
        let mut held = Box::pin(gate.enter(KEY, Weight::LEASE_GRANT, 1));
        assert!(timeout(4 * TICK, &mut held).await.is_err());
        applied.send_replace(last);
        assert!(timeout(2 * TICK, held).await.unwrap().is_ok());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(start_paused = true)]
    async fn without_memory_only_writes_that_add_nothing_are_admitted() {
        let gate = gate(MemoryLimit::of_bytes(1));
        // No earlier write has read the memory use.
        assert!(gate.try_enter(Weight::LEASE_GRANT).is_none());
        let refused = gate.enter(KEY, Weight::LEASE_GRANT, 1).await;
        assert_eq!(refused.err(), Some(EtcdError::TooManyRequests));
        assert!(gate.try_enter(Weight::LEASE_GRANT).is_none());
        assert!(gate.enter(KEY, Weight::LEASE_REVOKE, 1).await.is_ok());
        // It is too large for the express lane, and needs no timer.
        let delete = Weight::LEASE_REVOKE.plus(32 << 10);
        assert!(gate.enter(KEY, delete, 1).now_or_never().unwrap().is_ok());
    }
}
