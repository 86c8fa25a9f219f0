//! The leases that one connection has renewed. Each counts until the TTL of its last renewal has passed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most leases in the tables of all connections, and in that of one.
const ALL_MAX: usize = 50_000;
const OWN_MAX: usize = 1_000;
/// The shortest time between two searches for expired leases.
const SWEEP_SECONDS: u64 = 10;

/// Times are in seconds since the connection was opened.
#[derive(Debug)]
pub(super) struct Renewed {
    expiries: BTreeMap<i64, u64>,
    /// The last expiry of a lease that did not fit.
    omitted_until: u64,
    swept: u64,
    /// The number of leases in all tables.
    all: Arc<AtomicUsize>,
}

impl Renewed {
    pub(super) fn new(all: Arc<AtomicUsize>) -> Self {
        Self {
            expiries: BTreeMap::new(),
            omitted_until: 0,
            swept: 0,
            all,
        }
    }

    /// Records the response to a renewal. A lease that does not exist has the TTL 0.
    pub(super) fn note(&mut self, lease: i64, ttl: i64, now: u64) {
        if now >= self.swept + SWEEP_SECONDS {
            self.sweep(now);
        }
        // `now` is rounded down.
        let expiry = match u64::try_from(ttl) {
            Ok(ttl @ 1..) => now.saturating_add(ttl + 1),
            _ => 0,
        };
        if let Some(known) = self.expiries.get_mut(&lease) {
            *known = expiry;
        } else if expiry > 0 && self.reserve() {
            self.expiries.insert(lease, expiry);
        } else {
            self.omitted_until = self.omitted_until.max(expiry);
        }
    }

    fn reserve(&self) -> bool {
        let one_more = |all| (all < ALL_MAX).then_some(all + 1);
        self.expiries.len() < OWN_MAX
            && (self
                .all
                .try_update(Ordering::Relaxed, Ordering::Relaxed, one_more))
            .is_ok()
    }

    fn sweep(&mut self, now: u64) {
        let before = self.expiries.len();
        self.expiries.retain(|_, expiry| *expiry > now);
        self.all
            .fetch_sub(before - self.expiries.len(), Ordering::Relaxed);
        self.swept = now;
    }

    /// The IDs in ascending order, and whether there are more.
    pub(super) fn list(&mut self, now: u64) -> (Vec<i64>, bool) {
        self.sweep(now);
        (
            self.expiries.keys().copied().collect(),
            self.omitted_until > now,
        )
    }
}

impl Drop for Renewed {
    fn drop(&mut self) {
        self.all.fetch_sub(self.expiries.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_until_its_ttl_has_passed_or_it_is_gone() {
        let mut renewed = Renewed::new(Arc::default());
        for (lease, ttl) in [(3, 5), (1, 60), (2, 60), (2, 0), (4, 0), (5, i64::MAX)] {
            renewed.note(lease, ttl, 0);
        }
        assert_eq!(renewed.list(5), (vec![1, 3, 5], false));
        renewed.note(1, 60, 50);
        assert_eq!(renewed.list(100), (vec![1, 5], false));
    }

    #[test]
    fn the_tables_are_bounded_and_say_when_they_omit_a_lease() {
        let all = Arc::new(AtomicUsize::new(ALL_MAX - OWN_MAX - 1));
        let [mut first, mut second] = [(); 2].map(|()| Renewed::new(all.clone()));
        for (table, fitting) in [(&mut first, OWN_MAX), (&mut second, 1)] {
            (0..2_000).for_each(|lease| table.note(lease, 5, 0));
            assert_eq!(table.list(0), (Vec::from_iter(0..fitting as i64), true));
        }
        first.note(7, 5, SWEEP_SECONDS);
        assert_eq!(first.list(SWEEP_SECONDS), (vec![7], false));
        drop((first, second));
        assert_eq!(all.load(Ordering::Relaxed), ALL_MAX - OWN_MAX - 1);
    }
}
