//! No lease ends before the time that its owner was told, and none is renewed after its end.

use crate::clock::{DRIFT_PER_MILLE_MAX, Micros};
use rusd_messages::RequestId;
use std::collections::{BTreeMap, BTreeSet};

/// What owners were told, by whichever member, in true time.
#[derive(Default)]
pub struct Promises {
    until_us: BTreeMap<i64, Micros>,
    /// Revocations proposed by lease timers.
    expiries: BTreeSet<RequestId>,
    /// The entry that revoked a lease, and when that was if it had expired.
    ended: BTreeMap<i64, (u64, Option<Micros>)>,
}

impl Promises {
    /// A lease is granted now, or renewed for an owner who asked at that time and knew of the log through `known`.
    pub fn lasts(&mut self, lease: i64, ttl_s: i64, from_us: Micros, known: u64) {
        // By the fastest clock, which shows milliseconds.
        let ttl_us = (ttl_s as u64 * 1_000 - 1) * 1_000_000 / (1_000 + DRIFT_PER_MILLE_MAX);
        let until_us = self.until_us.entry(lease).or_default();
        *until_us = (from_us + ttl_us).max(*until_us);
        let is_gone = self
            .ended
            .get(&lease)
            .is_some_and(|(index, _)| *index <= known);
        assert!(!is_gone, "lease {lease} is renewed after its end");
        self.check(lease);
    }

    /// The ID of a lease that may have ended is granted again.
    pub(crate) fn reuses(&mut self, lease: i64) {
        self.ended.remove(&lease);
    }

    /// A lease timer proposes a revocation.
    pub fn expires(&mut self, id: RequestId) {
        self.expiries.insert(id);
    }

    /// An entry revokes a lease.
    pub fn revoked(&mut self, lease: i64, id: RequestId, index: u64, now_us: Micros) {
        self.ended.insert(
            lease,
            (index, self.expiries.contains(&id).then_some(now_us)),
        );
        self.check(lease);
    }

    fn check(&self, lease: i64) {
        if let Some((_, Some(expired_us))) = self.ended.get(&lease) {
            let early_us = self.until_us[&lease].saturating_sub(*expired_us);
            assert!(early_us == 0, "lease {lease} ends {early_us} us early");
        }
    }
}

/// Until when one timer may renew each lease at most, by the clock of its own member.
#[derive(Default)]
pub struct Deadlines(BTreeMap<i64, Deadline>);

struct Deadline {
    ttl_ms: u64,
    /// None once its revocation is proposed.
    at_ms: Option<u64>,
}

impl Deadlines {
    /// The timer learns of a lease, whose time runs from then on.
    pub fn begins(&mut self, lease: i64, ttl_s: i64, from_ms: u64) {
        let ttl_ms = ttl_s as u64 * 1_000;
        self.0.insert(
            lease,
            Deadline {
                ttl_ms,
                at_ms: Some(from_ms + ttl_ms),
            },
        );
    }

    /// Its member begins to lead, and gives every lease its time from then on.
    pub fn inherited(&mut self, from_ms: u64) {
        for deadline in self.0.values_mut() {
            deadline.at_ms = Some(from_ms + deadline.ttl_ms);
        }
    }

    /// The timer proposes to revoke a lease.
    pub fn expires(&mut self, lease: i64) {
        self.0.get_mut(&lease).unwrap().at_ms = None;
    }

    /// A lease is renewed for an owner who asked at that time.
    pub fn renewed(&mut self, lease: i64, asked_ms: u64) {
        let Deadline { ttl_ms, at_ms } = self.0.get_mut(&lease).unwrap();
        assert!(
            Some(asked_ms) <= *at_ms,
            "lease {lease} is renewed after its time, {at_ms:?} ms"
        );
        *at_ms = Some(asked_ms + *ttl_ms).max(*at_ms);
    }
}
