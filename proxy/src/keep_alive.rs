//! Merges concurrent keep-alives that have the same lease and credentials.
//!
//! One renewal of a lease is in flight at a time. Keep-alives that arrive meanwhile share the next one. So no client
//! gets a TTL that began before its request.

use crate::cluster::{Caller, Cluster};
use crate::wire::{self, Requests};
use crate::{methods, metrics};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use rusd_messages::Pipelines;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::Status;

/// Keep-alives in flight, beside one for each stream. Each is a call, and a member with 128 MiB accepts 3,125 in all.
const RUNNING_MAX: usize = 2_048;
/// Leases that are being renewed.
const RENEWALS_MAX: usize = 50_000;

type Key = (i64, Caller);
type Waiter = oneshot::Sender<Result<Bytes, Status>>;

pub(crate) struct KeepAlives {
    cluster: Arc<Cluster>,
    pipelines: Arc<Pipelines>,
    /// Who waits for the next renewal. Each entry has a task.
    waiting: Mutex<HashMap<Key, Vec<Waiter>>>,
}

impl KeepAlives {
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            pipelines: Pipelines::new(RUNNING_MAX),
            waiting: Mutex::default(),
        }
    }

    pub fn serve(
        self: &Arc<Self>,
        caller: Caller,
        requests: Requests,
    ) -> BoxStream<'static, Result<Bytes, Status>> {
        let this = self.clone();
        let mut renewals = requests
            .into_stream()
            .map(move |request| this.clone().answer(caller.clone(), request))
            .boxed();
        let mut pipeline = self.pipelines.open();
        stream::poll_fn(move |task| pipeline.poll_next(task, |task| renewals.poll_next_unpin(task)))
            .boxed()
    }

    async fn answer(
        self: Arc<Self>,
        caller: Caller,
        request: Result<Bytes, Status>,
    ) -> Result<Bytes, Status> {
        let LeaseKeepAliveRequest { id } = wire::decode(&request?)?;
        let (waiter, response) = oneshot::channel();
        self.enqueue((id, caller), waiter);
        response
            .await
            .map_err(|_| wire::status(EtcdError::TooManyRequests))?
    }

    /// Drops the waiter if there is no room.
    fn enqueue(self: &Arc<Self>, key: Key, waiter: Waiter) {
        let mut waiting = self.waiting.lock();
        if let Some(waiters) = waiting.get_mut(&key) {
            waiters.push(waiter);
        } else if waiting.len() < RENEWALS_MAX {
            waiting.insert(key.clone(), vec![waiter]);
            rusd_messages::spawn(self.clone().renew(key));
        }
    }

    /// Removes the entry if nobody waits.
    fn take_waiters(&self, key: &Key) -> Option<Vec<Waiter>> {
        let mut waiting = self.waiting.lock();
        let mut waiters = std::mem::take(waiting.get_mut(key)?);
        waiters.retain(|it| !it.is_closed());
        if waiters.is_empty() {
            waiting.remove(key);
            return None;
        }
        Some(waiters)
    }

    async fn renew(self: Arc<Self>, key: Key) {
        let renewal = LeaseKeepAliveRequest { id: key.0 };
        while let Some(waiters) = self.take_waiters(&key) {
            metrics::RENEWALS_COALESCED.inc_by(waiters.len() as u64 - 1);
            let request = key.1.request(methods::KEEP_ALIVE, &renewal);
            let response = self.cluster.ask(request).await;
            let response = response.map(|it: LeaseKeepAliveResponse| wire::encode(&it));
            for waiter in waiters {
                let _gone = waiter.send(response.clone());
            }
        }
    }
}
