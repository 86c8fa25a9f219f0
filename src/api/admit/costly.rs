//! Writes that are costly to apply: deletes of many keys, compares over many.
//!
//! The log is applied by one thread, in order, so that whatever comes behind such a write waits for it. They go into
//! the log one at a time: then another write waits for one of them at most, however many there are. Clients take turns
//! with theirs, and so do the connections of a client.

use crate::api::{ClientId, ClientKey, ConnectionId};
use rusd_messages::Turn;
use rusd_proto::EtcdError;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, Semaphore};

/// What costs more takes its turn, in the nominal nanoseconds of [`cost`](rusd_state::kv::cost): far more than an
/// ordinary write, and too little to be noticed.
pub(in crate::api) const COSTLY_NS: u64 = 2_000_000;

/// Who may put a costly write into the log. Semaphores let in who came first.
#[derive(Debug)]
pub(in crate::api) struct CostlyWrites {
    log: Arc<Semaphore>,
    clients: Lines<ClientId>,
    connections: Lines<ConnectionId>,
}

impl Default for CostlyWrites {
    fn default() -> Self {
        Self {
            log: one(),
            clients: Lines(Mutex::default()),
            connections: Lines(Mutex::default()),
        }
    }
}

fn one() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(1))
}

impl CostlyWrites {
    /// Waits until the write is the first of its connection, then of its client, then of all.
    pub(in crate::api) async fn turn(&self, key: ClientKey) -> Result<Turn, EtcdError> {
        let connection = self.connections.of(key.connection).await;
        let _first_of_its_connection = connection.acquire().await;
        let client = self.clients.of(key.client).await;
        let _first_of_its_client = client.acquire().await;
        let turn = self.log.clone().acquire_owned().await;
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
            let new = one();
            *known = Arc::downgrade(&new);
            new
        })
    }
}
