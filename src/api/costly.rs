//! Writes that are costly to apply: deletes of many keys, compares over many.
//!
//! The log is applied by one thread, in order, so that whatever comes behind such a write waits for it. They go into
//! the log one at a time: then another write waits for one of them at most, however many there are. Connections take
//! turns with theirs.

use super::auth::Principal;
use super::consensus::Consensus;
use super::proposal::Proposal;
use super::reading::reader;
use super::{Api, Caller};
use rusd_messages::Turn;
use rusd_messages::reader::ReaderId;
use rusd_proto::EtcdError;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, Semaphore};

/// What costs more takes its turn, in the nominal nanoseconds of [`cost`](rusd_state::kv::cost): far more than an
/// ordinary write, and too little to be noticed.
const COSTLY_NS: u64 = 2_000_000;

/// Who may put a costly write into the log. Semaphores let in who came first.
#[derive(Debug)]
pub(super) struct CostlyWrites {
    log: Arc<Semaphore>,
    /// Which write of a connection waits for the log. An entry lives for as long as one does.
    connections: Mutex<HashMap<ReaderId, Weak<Semaphore>>>,
}

impl Default for CostlyWrites {
    fn default() -> Self {
        Self {
            log: one(),
            connections: Mutex::default(),
        }
    }
}

fn one() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(1))
}

impl CostlyWrites {
    async fn turn(&self, caller: &Caller) -> Result<Turn, EtcdError> {
        let connection = self.connection(caller).await;
        let _first_of_its_connection = connection.acquire().await;
        let turn = self.log.clone().acquire_owned().await;
        turn.map_err(|_closed| EtcdError::Stopped)
    }

    async fn connection(&self, caller: &Caller) -> Arc<Semaphore> {
        let mut connections = self.connections.lock().await;
        connections.retain(|_, waiting| waiting.strong_count() > 0);
        let known = connections.entry(reader(caller)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let new = one();
            *known = Arc::downgrade(&new);
            new
        })
    }
}

impl Api {
    /// Proposes a write that costs so much to apply, when it is its turn.
    pub(super) async fn propose_costing<P: Proposal>(
        &self,
        caller: &Caller,
        who: &Principal,
        cost_ns: u64,
        request: P,
    ) -> Result<P::Reply, EtcdError> {
        let turn = if cost_ns > COSTLY_NS {
            let turn = Box::pin(self.costly_writes.turn(caller));
            let limit = self.context.limits.request_timeout;
            let turn = tokio::time::timeout(limit, turn).await;
            Some(turn.unwrap_or(Err(EtcdError::TooManyRequests))?)
        } else {
            None
        };
        let consensus = Consensus::of(&self.context);
        consensus.propose_for(who, request, turn).await
    }
}
