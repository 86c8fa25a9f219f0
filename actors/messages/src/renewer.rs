//! How a lease is renewed: in place if possible, by the lease timer otherwise.

use crate::lease::KeepAlive;
use crate::live_leases::InPlace;
use crate::metrics::counter;
use crate::{LeaseId, LiveLeases, Port, Reply};
use prometheus::IntCounter;
use rusd_proto::EtcdError;
use std::sync::{Arc, LazyLock};
use tokio::sync::Semaphore;

/// Renewals at the lease timer. It has room for twice as many, because abandoned ones stay until its next tick.
const AT_TIMER_MAX: usize = 8_192;

/// Renewals that succeeded on the leader: counted by the lease timer and by those who renew in place.
pub static RENEWED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_debugging_lease_renewed_total",
        "The number of renewed leases seen by the leader.",
    )
});

/// Renews leases. Whoever asks has made sure that this member leads, and has applied all that was acknowledged.
#[derive(Clone, Debug)]
pub struct Renewer {
    live: Arc<LiveLeases>,
    keep_alive: Port<KeepAlive>,
    at_timer: Arc<Semaphore>,
}

impl Renewer {
    /// Over the table that the state machine publishes, and the port of the lease timer.
    pub fn new(live: Arc<LiveLeases>, keep_alive: Port<KeepAlive>) -> Self {
        Self {
            live,
            keep_alive,
            at_timer: Arc::new(Semaphore::new(AT_TIMER_MAX)),
        }
    }

    /// The granted time, or 0 for an unknown lease. None if the lease timer has to be asked.
    pub fn renew_in_place(&self, id: LeaseId, at_ms: u64) -> Option<i64> {
        match self.live.renew(id, at_ms) {
            InPlace::Renewed(ttl_s) => {
                RENEWED.inc();
                Some(ttl_s)
            }
            InPlace::Unknown => Some(0),
            InPlace::Closed => None,
        }
    }

    /// Waits for room at the lease timer, and then for its answer.
    pub async fn renew_at_timer(&self, id: LeaseId, at_ms: u64) -> Result<i64, EtcdError> {
        let _place = self.at_timer.acquire().await;
        let (reply, pending) = Reply::channel();
        let sent = self.keep_alive.send(KeepAlive { id, at_ms, reply }).await;
        sent.map_err(|_| EtcdError::Stopped)?;
        pending.await.unwrap_or(Err(EtcdError::Stopped))
    }
}
