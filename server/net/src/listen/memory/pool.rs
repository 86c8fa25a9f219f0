//! Memory that may be held at a time: one pool for all connections, and a part of it for each.

use super::lanes::Lanes;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use rusd_messages::metrics::{counters, gauges};
use rusd_messages::{Clock, Overload};
use rusd_process::{MemoryUse, Work};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedSemaphorePermit};

static HELD: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "rusd_message_memory_bytes",
        "Memory of large messages on their way from and to clients.",
        &["pool"],
    )
});
static REFUSALS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "rusd_message_memory_refusals_total",
        "Messages refused because others held as much memory as they may.",
        &["pool"],
    )
});
static EVICTIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "rusd_message_memory_evictions_total",
        "Connections and streams that were closed because they held memory and made no progress.",
        &["pool"],
    )
});

/// How often somebody who waits for what others hold shows that he still does.
const SIGN_INTERVAL: Duration = Duration::from_secs(1);

/// What a response takes that is expected not to fit.
const UNFITTING_BYTES: usize = 4 << 20;
/// How often the first in line looks for spare memory. Nothing announces that.
const SPARE_INTERVAL: Duration = Duration::from_millis(2);
/// It looks this many times. Then it passes, and its request is rejected if it still does not fit.
const SPARE_LOOKS: usize = 500;

/// The copies of a large message in the log, the engine and the hub may outlive it by this long.
const LARGE_LINGERS_MS: u64 = 5_000;
static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::start);
static LARGE_UNTIL_MS: AtomicU64 = AtomicU64::new(0);

/// Whether a large message was admitted so recently that it may still take memory.
pub fn had_large_message() -> bool {
    CLOCK.now_ms() < LARGE_UNTIL_MS.load(Ordering::Relaxed)
}

/// Counts a response that was rejected for its size, outside of the pool.
pub fn count_refused_reply() {
    REFUSALS.with_label_values(&["replies"]).inc();
}

/// Counts a stream that was ended because its client or the memory for it took too long.
pub fn count_evicted_stream() {
    EVICTIONS.with_label_values(&["streams"]).inc();
}

/// The bounds of a pool.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes that all may hold.
    pub bytes: usize,
    /// Bytes that one connection may hold.
    pub part_bytes: usize,
    /// How many of one connection may wait.
    pub part_waiting: usize,
    /// How many of all connections may wait. A connection that has none waiting may always add one.
    pub waiting: usize,
    /// While the pool holds no more than this, it admits a message without spare memory. Pressure lowers it.
    pub always_bytes: usize,
    /// What its refusals count as.
    pub reason: Overload,
}

/// All memory of a kind.
#[derive(Debug)]
pub struct Pool {
    limits: Limits,
    lanes: Lanes,
    /// How many wait for some that others hold.
    waiting: AtomicUsize,
    /// How many wait, also for their own part.
    queued: AtomicUsize,
    /// Those who have their units and wait for spare memory, in order of arrival.
    line: Mutex<()>,
    in_line: AtomicUsize,
    held_bytes: AtomicUsize,
    held: IntGauge,
    refusals: IntCounter,
    evictions: IntCounter,
}

/// What one connection may take of it.
#[derive(Debug)]
pub struct Part {
    whole: Arc<Pool>,
    lanes: Lanes,
    waiting: AtomicUsize,
}

/// No memory is left, and too many wait for some already, or one has waited too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

/// Memory of a part. Given back when dropped.
#[derive(Debug)]
pub struct Held {
    _whole: PoolBytes,
    _part: OwnedSemaphorePermit,
}

/// Bytes that count as held in a pool.
#[derive(Debug)]
struct PoolBytes {
    pool: Arc<Pool>,
    bytes: usize,
    _permit: OwnedSemaphorePermit,
}

impl Drop for PoolBytes {
    fn drop(&mut self) {
        self.pool.held.sub(self.bytes as i64);
        self.pool
            .held_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// One of those who wait.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::Relaxed);
        Self(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits in a queue. Once a second it tries the express lane instead, which may have got room meanwhile.
async fn queue_or_express<T>(
    queue: impl Future<Output = Result<T, Full>>,
    express: impl Fn() -> Option<T>,
    sign: impl Fn(),
) -> Result<T, Full> {
    let mut queue = std::pin::pin!(queue);
    loop {
        if let Some(taken) = express() {
            return Ok(taken);
        }
        if let Ok(taken) = tokio::time::timeout(SIGN_INTERVAL, queue.as_mut()).await {
            return taken;
        }
        sign();
    }
}

impl Pool {
    /// A pool whose metrics are labelled `name`.
    pub fn new(name: &'static str, limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            lanes: Lanes::new(limits.bytes),
            waiting: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            line: Mutex::new(()),
            in_line: AtomicUsize::new(0),
            held_bytes: AtomicUsize::new(0),
            held: HELD.with_label_values(&[name]),
            evictions: EVICTIONS.with_label_values(&[name]),
            refusals: REFUSALS.with_label_values(&[name]),
        })
    }

    /// Whether the process has memory to spare for one more message. What was `admitted` before it may not be allocated
    /// yet, so that counts again.
    fn has_spare_for(&self, bytes: usize, admitted_bytes: usize) -> bool {
        let memory = MemoryUse::now();
        let always_bytes = match memory.pressure() {
            level if level.allows(Work::MessagesBeyondSpare) => self.limits.always_bytes,
            level if level.allows(Work::FewMessagesBeyondSpare) => self.limits.always_bytes / 4,
            _ => 0,
        };
        self.held_bytes() <= always_bytes
            || admitted_bytes.saturating_add(bytes) as u64 <= memory.spare_bytes()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Waits for room in the pool, and then for spare memory.
    async fn queue(self: &Arc<Self>, bytes: usize) -> Result<PoolBytes, Full> {
        let permit = self.lanes.queue(bytes).await?;
        let _in_line = Waiting::new(&self.in_line);
        let _first = self.line.lock().await;
        for _ in (0..SPARE_LOOKS).take_while(|_| !self.has_spare_for(bytes, self.held_bytes())) {
            tokio::time::sleep(SPARE_INTERVAL).await;
        }
        Ok(self.count(bytes, permit))
    }

    fn try_queue(self: &Arc<Self>, bytes: usize) -> Option<PoolBytes> {
        let is_first = self.in_line.load(Ordering::Relaxed) == 0;
        let has_spare = is_first && self.has_spare_for(bytes, self.held_bytes());
        let permit = has_spare.then(|| self.lanes.try_queue(bytes))??;
        Some(self.count(bytes, permit))
    }

    /// The messages of the queue do not count again here, or slow clients would close this lane too.
    fn try_express(self: &Arc<Self>, bytes: usize) -> Option<PoolBytes> {
        let has_spare = self.has_spare_for(bytes, self.lanes.express_bytes());
        let permit = has_spare.then(|| self.lanes.try_express(bytes))??;
        Some(self.count(bytes, permit))
    }

    fn count(self: &Arc<Self>, bytes: usize, permit: OwnedSemaphorePermit) -> PoolBytes {
        let bytes = bytes.min(u32::MAX as usize);
        LARGE_UNTIL_MS.store(CLOCK.now_ms() + LARGE_LINGERS_MS, Ordering::Relaxed);
        self.held.add(bytes as i64);
        self.held_bytes.fetch_add(bytes, Ordering::Relaxed);
        PoolBytes {
            pool: self.clone(),
            bytes,
            _permit: permit,
        }
    }

    /// The part of a connection.
    pub fn part(self: &Arc<Self>) -> Part {
        Part {
            whole: self.clone(),
            lanes: Lanes::new(self.limits.part_bytes),
            waiting: AtomicUsize::new(0),
        }
    }
}

impl Part {
    /// Takes memory, in turn unless the express lane has room. `sign` is called every second while it waits for what other connections hold.
    pub async fn take(
        &self,
        bytes: usize,
        patience: Duration,
        sign: impl Fn(),
    ) -> Result<Held, Full> {
        if let Ok(held) = self.try_take(bytes) {
            return Ok(held);
        }
        let (limits, own) = (self.whole.limits, self.waiting.load(Ordering::Relaxed));
        let all = self.whole.queued.load(Ordering::Relaxed);
        if own >= limits.part_waiting || (own > 0 && all >= limits.waiting) {
            return self.refuse();
        }
        let _waiting = [&self.waiting, &self.whole.queued].map(Waiting::new);
        let taken = tokio::time::timeout(patience, self.take_in_turn(bytes, sign));
        taken
            .await
            .unwrap_or(Err(Full))
            .or_else(|Full| self.refuse())
    }

    async fn take_in_turn(&self, bytes: usize, sign: impl Fn()) -> Result<Held, Full> {
        let (lanes, pool) = (&self.lanes, &self.whole);
        let part = queue_or_express(lanes.queue(bytes), || lanes.try_express(bytes), || {}).await?;
        let _waiting = Waiting::new(&pool.waiting);
        let whole = queue_or_express(pool.queue(bytes), || pool.try_express(bytes), sign).await?;
        Ok(Held {
            _whole: whole,
            _part: part,
        })
    }

    /// Takes memory if that needs no wait.
    pub(crate) fn try_take(&self, bytes: usize) -> Result<Held, Full> {
        let (lanes, pool) = (&self.lanes, &self.whole);
        let part = lanes.try_queue(bytes).or_else(|| lanes.try_express(bytes));
        let part = part.ok_or(Full)?;
        let whole = pool.try_queue(bytes).or_else(|| pool.try_express(bytes));
        Ok(Held {
            _whole: whole.ok_or(Full)?,
            _part: part,
        })
    }

    /// What to take for a response that is estimated at `bytes`. One that cannot fit takes little, so that nobody waits
    /// behind it: it will be rejected, unless the estimate is too high. No response waits for the whole pool.
    pub(super) fn bytes_to_reserve(&self, bytes: usize) -> usize {
        let held_bytes = self.whole.held_bytes() as u64;
        match bytes > UNFITTING_BYTES
            && bytes as u64 > MemoryUse::now().spare_bytes().saturating_add(held_bytes)
        {
            true => UNFITTING_BYTES,
            false => bytes.min(self.whole.limits.bytes - self.whole.limits.part_bytes),
        }
    }

    /// Counts a refusal.
    pub fn refuse<T>(&self) -> Result<T, Full> {
        self.whole.refusals.inc();
        self.whole.limits.reason.count();
        Err(Full)
    }

    /// Counts the closing of its connection.
    pub(super) fn count_eviction(&self) {
        self.whole.evictions.inc();
    }

    /// Whether anything is held.
    pub(crate) fn holds_any(&self) -> bool {
        self.lanes.is_used()
    }

    /// Whether something is held that others wait for.
    pub(crate) fn withholds(&self) -> bool {
        self.holds_any() && self.whole.waiting.load(Ordering::Relaxed) > 0
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const KIB: usize = 1024;
    const PATIENCE: Duration = Duration::from_secs(10);

    fn pool() -> Arc<Pool> {
        Pool::new(
            "test",
            Limits {
                bytes: 10 * KIB,
                part_bytes: 6 * KIB,
                part_waiting: 1,
                waiting: 100,
                always_bytes: 0,
                reason: Overload::RequestMemory,
            },
        )
    }

    #[tokio::test(start_paused = true)]
    async fn who_finds_none_left_waits_in_turn_and_not_for_ever() {
        let part = pool().part();
        let first = part.take(4 * KIB, PATIENCE, || {}).await.unwrap();
        let mut second = Box::pin(part.take(4 * KIB, PATIENCE, || {}));
        assert!(second.as_mut().now_or_never().is_none());
        let third = part.take(4 * KIB, PATIENCE, || {}).now_or_never();
        assert_eq!(third.unwrap().unwrap_err(), Full, "too many wait");
        drop(first);
        let second = second.await.unwrap();
        assert_eq!(part.take(4 * KIB, PATIENCE, || {}).await.unwrap_err(), Full);
        drop(second);
        assert!(!part.holds_any());
    }

    #[tokio::test(start_paused = true)]
    async fn when_too_many_wait_in_all_only_a_connection_with_none_may_wait() {
        let limits = Limits {
            part_waiting: 100,
            waiting: 2,
            ..pool().limits
        };
        let pool = Pool::new("test", limits);
        let (flood, quiet) = (pool.part(), pool.part());
        let _everything = flood.try_take(10 * KIB).unwrap();
        let mut takes =
            [&flood, &flood, &flood, &quiet].map(|part| Box::pin(part.take(KIB, PATIENCE, || {})));
        let is_refused = takes.each_mut().map(|take| take.now_or_never().is_some());
        assert_eq!(is_refused, [false, false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn parts_are_bounded_and_so_is_the_whole() {
        let pool = pool();
        let (one, other) = (pool.part(), pool.part());
        let held = one.take(6 * KIB, PATIENCE, || {}).await.unwrap();
        assert!(one.try_take(1).is_err());
        let mut waits = Box::pin(other.take(6 * KIB, PATIENCE, || {}));
        assert!(!one.withholds());
        assert!(waits.as_mut().now_or_never().is_none());
        assert!(one.withholds());
        drop(held);
        assert!(waits.await.is_ok() && !one.holds_any() && !other.holds_any());
        assert!(!pool.lanes.is_used());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_larger_than_everything_goes_alone() {
        let pool = pool();
        let (one, other) = (pool.part(), pool.part());
        let small = other.take(1, PATIENCE, || {}).await.unwrap();
        assert!(one.try_take(100 * KIB).is_err());
        drop(small);
        let large = one.take(100 * KIB, PATIENCE, || {}).await.unwrap();
        assert!(other.try_take(1).is_err());
        drop(large);
        assert!(other.try_take(1).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_message_passes_large_ones_that_wait_and_does_not_starve_them() {
        let limits = Limits {
            bytes: 800 * KIB,
            part_bytes: 400 * KIB,
            ..pool().limits
        };
        let pool = Pool::new("test", limits);
        let [one, two, waits, quiet] = [(); 4].map(|()| pool.part());
        let [first, _second] = [&one, &two].map(|it| it.try_take(350 * KIB).unwrap());
        let mut large = Box::pin(waits.take(350 * KIB, PATIENCE, || {}));
        assert!(large.as_mut().now_or_never().is_none());
        // Also on a connection that has large messages itself.
        for part in [&quiet, &one, &waits] {
            let small = part.take(20 * KIB, PATIENCE, || {}).now_or_never();
            assert!(small.is_some_and(|it| it.is_ok()));
        }
        let flood = Vec::from_iter(std::iter::from_fn(|| quiet.try_take(20 * KIB).ok()));
        assert_eq!(flood.len(), 4);
        assert!(two.try_take(5 * KIB).is_ok(), "a smaller one still fits");
        drop(first);
        assert!(large.now_or_never().is_some_and(|it| it.is_ok()));
    }
}
