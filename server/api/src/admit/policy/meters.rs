//! What this member keeps for each policy: its token buckets, its writes in flight, and how often it was exceeded.

use prometheus::{IntCounter, IntCounterVec};
use rusd_messages::metrics::counters;
use rusd_state::policy::rate::Buckets;
use rusd_state::policy::{Policies, address};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

/// No label names a prefix or a user, because `/metrics` needs no login.
static EXCEEDED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "rusd_policy_exceeded_total",
        "Requests that exceeded a quota or a rate limit, counted once for each policy that they exceeded.",
        &["kind", "mode"],
    )
});

fn series(kind: &str, is_dry_run: bool) -> IntCounter {
    EXCEEDED.with_label_values(&[kind, if is_dry_run { "dry-run" } else { "enforce" }])
}

/// Exports every series before its first update.
pub(super) fn init_metrics() {
    for kind in ["quota", "limit"] {
        series(kind, false);
        series(kind, true);
    }
}

/// How often one policy was exceeded.
#[derive(Debug)]
pub(super) struct Count {
    own: AtomicU64,
    series: IntCounter,
}

impl Count {
    fn new(kind: &str, is_dry_run: bool) -> Self {
        Self {
            own: AtomicU64::new(0),
            series: series(kind, is_dry_run),
        }
    }

    pub(super) fn increment(&self) {
        self.own.fetch_add(1, Ordering::Relaxed);
        self.series.inc();
    }

    pub(super) fn get(&self) -> u64 {
        self.own.load(Ordering::Relaxed)
    }
}

/// The bytes of the writes that are admitted and not answered yet.
#[derive(Debug, Default)]
pub(super) struct InFlight(Arc<AtomicU64>);

/// One write's part of an [`InFlight`], until it is dropped.
#[derive(Debug)]
pub(crate) struct Held(Arc<AtomicU64>, u64);

impl InFlight {
    pub(super) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn hold(&self, bytes: u64) -> Held {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Held(self.0.clone(), bytes)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct QuotaMeter {
    pub(super) in_flight: InFlight,
    pub(super) exceeded: Count,
}

#[derive(Debug)]
pub(super) struct LimitMeter {
    buckets: Mutex<Buckets>,
    pub(super) exceeded: Count,
}

impl LimitMeter {
    pub(super) fn buckets(&self) -> MutexGuard<'_, Buckets> {
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One version of the policies, with a meter at the position of each.
#[derive(Debug, Default)]
pub(super) struct Meters {
    pub(super) policies: Arc<Policies>,
    pub(super) quotas: Vec<Arc<QuotaMeter>>,
    pub(super) limits: Vec<Arc<LimitMeter>>,
    /// The position of each limit that has an address, by address and user, so that no request formats its address.
    /// The user of an address alone is empty.
    pub(super) addresses: BTreeMap<IpAddr, BTreeMap<String, usize>>,
}

impl Meters {
    /// The meters for another version. A policy that has not changed keeps its meter.
    pub(super) fn follow(&self, policies: Arc<Policies>) -> Self {
        let old = &self.policies;
        let has_same_bound =
            |prefix: &[u8]| old.max_history_bytes(prefix) == policies.max_history_bytes(prefix);
        let mut next = 0;
        let quotas = policies.quotas().iter().map(|quota| {
            match unchanged(old.quotas(), quota, &mut next, || {
                old.find_quota(&quota.prefix)
            }) {
                Some(at) if has_same_bound(&quota.prefix) => self.quotas[at].clone(),
                _ => Arc::new(QuotaMeter {
                    in_flight: InFlight::default(),
                    exceeded: Count::new("quota", quota.dry_run),
                }),
            }
        });
        let mut next = 0;
        let limits = policies.limits().iter().map(|limit| {
            let find = || old.find_limit(&limit.user, &limit.prefix);
            match unchanged(old.limits(), limit, &mut next, find) {
                Some(at) => self.limits[at].clone(),
                None => Arc::new(LimitMeter {
                    buckets: Mutex::default(),
                    exceeded: Count::new("limit", limit.dry_run),
                }),
            }
        });
        let (quotas, limits) = (quotas.collect(), limits.collect());
        let mut addresses = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (at, limit) in policies.limits().iter().enumerate() {
            if let Some((address, user)) = address::of(&limit.user) {
                addresses
                    .entry(address)
                    .or_default()
                    .insert(user.to_owned(), at);
            }
        }
        Self {
            addresses,
            policies,
            quotas,
            limits,
        }
    }
}

/// Where `old` has the same policy. Both versions are sorted, so most are at `next` and need no search.
fn unchanged<T: PartialEq>(
    old: &[T],
    policy: &T,
    next: &mut usize,
    find: impl FnOnce() -> Result<usize, usize>,
) -> Option<usize> {
    let is_at = |at: &usize| old.get(*at) == Some(policy);
    let at = Some(*next)
        .filter(is_at)
        .or_else(|| find().ok().filter(is_at))?;
    *next = at + 1;
    Some(at)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_policies_at_a_change_are_searched_for() {
        let (old, mut next, mut searches) = (Vec::from_iter((0..1_000).map(|n| 2 * n)), 0, 0);
        for new in (0..2_000).filter(|n| n % 2 == 0 && *n != 600 || *n == 901) {
            let at = super::unchanged(&old, &new, &mut next, || {
                searches += 1;
                old.binary_search(&new)
            });
            assert_eq!(at, old.binary_search(&new).ok());
        }
        assert_eq!(searches, 2);
    }
}
