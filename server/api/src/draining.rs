//! Lets unary calls finish at a shutdown, and ends the streams that share their connections.

use super::Api;
use super::consensus::Consensus;
use rusd_proto::EtcdError;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Draining {
    unary_calls: AtomicIsize,
    streams_end: watch::Sender<bool>,
}

/// Counts as so many open unary calls until it is dropped.
pub struct Counted<'a, const CALLS: isize>(&'a AtomicIsize);

impl<'a, const CALLS: isize> Counted<'a, CALLS> {
    fn new(calls: &'a AtomicIsize) -> Self {
        calls.fetch_add(CALLS, Ordering::Relaxed);
        Self(calls)
    }
}

impl<const CALLS: isize> Drop for Counted<'_, CALLS> {
    fn drop(&mut self) {
        self.0.fetch_sub(CALLS, Ordering::Relaxed);
    }
}

impl Api {
    /// A shutdown waits for the call until the result is dropped.
    pub fn count_unary_call(&self) -> Counted<'_, 1> {
        Counted::new(&self.draining.unary_calls)
    }

    /// Makes one unary call that no client waits for, so a shutdown does not wait for it either.
    pub(super) async fn in_background<T>(&self, call: impl Future<Output = T>) -> T {
        let _offset = Counted::<-1>::new(&self.draining.unary_calls);
        call.await
    }

    /// Resolves with the error that ends a stream: the member stops, or it has no leader and the caller requires one.
    pub fn stream_end(
        &self,
        requires_leader: bool,
    ) -> impl Future<Output = EtcdError> + Send + use<> {
        let (context, mut stops) = (self.context.clone(), self.draining.streams_end.subscribe());
        async move {
            // Without an `Api`, nobody can ask for the end.
            let stopped = async { stops.wait_for(|it| *it).await.is_ok() };
            tokio::select! {
                biased;
                true = stopped => EtcdError::Stopped,
                error = Consensus::of(&context).until_leaderless(), if requires_leader => error,
                else => std::future::pending().await,
            }
        }
    }

    /// If unary calls are open, ends all streams, and waits for those calls while there is a leader or an election.
    /// True if it waited.
    pub async fn finish_unary_calls(&self, deadline: Instant) -> bool {
        let is_waiting = || {
            self.draining.unary_calls.load(Ordering::Relaxed) > 0
                && Consensus::of(&self.context).expects_leader()
                && Instant::now() < deadline
        };
        if !is_waiting() {
            return false;
        }
        self.draining.streams_end.send_replace(true);
        tracing::info!("waiting for the unary calls in flight");
        while is_waiting() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }
}
