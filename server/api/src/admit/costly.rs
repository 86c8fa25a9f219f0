//! Writes that are costly to apply: deletes of many keys, compares over many.
//!
//! The log is applied by one thread, in order, so that whatever comes behind such a write waits for it. So the next
//! one goes into the log when the earlier ones are applied, or when the state machine is idle although the previous
//! one's apply time has passed. Writes that wait for a slow commit thus share the next one, and add about as much apply
//! time as that commit takes. Clients take turns with theirs, and so do the connections of a client.

use crate::{ClientId, ClientKey, ConnectionId};
use rusd_messages::Turn;
use rusd_proto::EtcdError;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout_at};

/// What costs more takes its turn, in the nominal nanoseconds of [`cost`](rusd_state::kv::cost): far more than an
/// ordinary write, and too little to be noticed.
pub(crate) const COSTLY_NS: u64 = 2_000_000;
/// The apply time of a member's costly writes in the log, however long a commit takes. A longer write goes alone.
const IN_LOG_US_MAX: u32 = 250_000;

/// Who may put a costly write into the log. Semaphores let in who came first.
#[derive(Debug)]
pub(crate) struct CostlyWrites {
    /// A permit is a microsecond of apply time.
    log: Arc<Semaphore>,
    /// When the last write would be applied if its commit took no time. The first of all waiting writes locks it.
    due: Mutex<Instant>,
    clients: Lines<ClientId>,
    connections: Lines<ConnectionId>,
}

impl Default for CostlyWrites {
    fn default() -> Self {
        Self {
            log: Arc::new(Semaphore::new(IN_LOG_US_MAX as usize)),
            due: Mutex::new(Instant::now()),
            clients: Lines(Mutex::default()),
            connections: Lines(Mutex::default()),
        }
    }
}

impl CostlyWrites {
    /// Waits until the write is the first of its connection, then of its client, then of all.
    pub(crate) async fn turn(
        &self,
        key: ClientKey,
        apply_ns: u64,
        is_applying: impl Fn() -> bool,
    ) -> Result<Turn, EtcdError> {
        let connection = self.connections.of(key.connection).await;
        let _first_of_its_connection = connection.acquire().await;
        let client = self.clients.of(key.client).await;
        let _first_of_its_client = client.acquire().await;
        let mut due = self.due.lock().await;
        let all_applied = || self.log.acquire_many(IN_LOG_US_MAX);
        while timeout_at(*due, all_applied()).await.is_err() && is_applying() {
            *due = Instant::now() + Duration::from_nanos(COSTLY_NS);
        }
        let apply_us =
            u32::try_from(apply_ns / 1000).map_or(IN_LOG_US_MAX, |us| us.min(IN_LOG_US_MAX));
        let turn = self.log.clone().acquire_many_owned(apply_us).await;
        *due = Instant::now() + Duration::from_micros(apply_us.into());
        turn.map_err(|_closed| EtcdError::Stopped)
    }
}

/// A semaphore for each party. It lives for as long as a write of that party waits.
#[derive(Debug)]
struct Lines<K>(Mutex<HashMap<K, Weak<Semaphore>>>);

impl<K: Eq + Hash> Lines<K> {
    async fn of(&self, party: K) -> Arc<Semaphore> {
        let mut lines = self.0.lock().await;
        lines.retain(|_, waiting| waiting.strong_count() > 0);
        let known = lines.entry(party).or_default();
        known.upgrade().unwrap_or_else(|| {
            let new = Arc::new(Semaphore::new(1));
            *known = Arc::downgrade(&new);
            new
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// A delete of 1,100 keys.
    const DELETE_NS: u64 = 2_200_000;

    /// The turns that writes get during one commit.
    async fn turns(
        writes: &CostlyWrites,
        apply_ns: u64,
        is_applying: bool,
        commit_ms: u64,
    ) -> Vec<Turn> {
        let key = ClientKey {
            client: ClientId(1),
            connection: ConnectionId(1),
        };
        let (mut turns, end) = (
            Vec::new(),
            Instant::now() + Duration::from_millis(commit_ms),
        );
        while let Ok(turn) = timeout_at(end, writes.turn(key, apply_ns, || is_applying)).await {
            turns.push(turn.unwrap());
        }
        turns
    }

    #[tokio::test(start_paused = true)]
    async fn writes_share_a_slow_commit_up_to_a_bound_on_their_apply_time() {
        let writes = CostlyWrites::default();
        for (apply_ns, commit_ms, expected) in [
            (DELETE_NS, 1, 1..=1),
            (DELETE_NS, 100, 30..=46),
            (DELETE_NS, 5_000, 113..=113),
            (u64::MAX, 5_000, 1..=1),
        ] {
            let count = turns(&writes, apply_ns, false, commit_ms).await.len();
            assert!(expected.contains(&count), "{count} in {commit_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_takes_longer_than_its_estimate_holds_back_the_next() {
        let writes = CostlyWrites::default();
        assert_eq!(turns(&writes, DELETE_NS, true, 1_000).await.len(), 1);
    }
}
