//! Replicated leases: which exist, and which keys hang on them.
//!
//! Deadlines are no business of the state machine: the lease actor of the leader counts them, and proposes the
//! revocation. Here a lease is an id, a time to live in seconds, the last checkpoint of its remaining time, and
//! the keys attached to it.
//!
//! A lease is stored in the lease tree, under its id as eight big-endian bytes, as etcd stores it. Attachments are
//! not stored a second time: the record of a key names its lease, and at open the attachments are gathered
//! from the records. So a key without a lease costs nothing, and one with a lease only memory:
//!
//! ```text
//!   of_key:  key -> lease          what a put or delete has to detach; not even asked while it is empty
//!   keys:    (lease, key)          one ordered set for all leases: a revocation walks a slice of it, in key order
//! ```

mod record;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use rusd_proto::EtcdError;
use rusd_proto::ids::LeaseId;
use rusd_storage::engine::{Direction, Engine, Tally, Tree, WriteBatch};
use rusd_storage::mvcc::{LeasedKeys, Snapshot};
use rusd_storage::reclaim::free_in_background;
use rusd_storage::{BulkDelete, Change, ChangeKind, MvccStore, TxnEnd};

use crate::error::StateError;
use record::{LeaseRecord, key_and_lease};

/// The longest time to live that may be granted, in seconds (L-01).
pub const MAX_TTL_S: i64 = 9_000_000_000;

/// Looking up one attachment costs about as much as passing over this many.
const PASSED_PER_LOOKUP: usize = 8;

/// A lease as it is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// Seconds granted.
    pub ttl_s: i64,
    /// Seconds that remained at the last checkpoint; 0 means all of them.
    pub remaining_ttl_s: i64,
}

/// The leases of a snapshot.
pub fn granted_in(snapshot: &Snapshot) -> HashSet<LeaseId> {
    let ids = snapshot
        .small_tree(Tree::Lease)
        .filter_map(|(id, _)| id.try_into().ok());
    ids.map(i64::from_be_bytes).map(LeaseId).collect()
}

/// All leases and their attachments.
#[derive(Debug, Default)]
pub struct Leases {
    leases: HashMap<LeaseId, LeaseInfo>,
    of_key: HashMap<Bytes, LeaseId>,
    keys: BTreeSet<(LeaseId, Bytes)>,
    tally: Tally,
    /// The shortest that is granted, in seconds.
    pub(crate) ttl_min_s: i64,
}

impl Leases {
    /// Whether the lease exists.
    pub fn contains(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// The lease, if it exists.
    pub fn get(&self, id: LeaseId) -> Option<LeaseInfo> {
        self.leases.get(&id).copied()
    }

    /// How many leases exist.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there is no lease at all.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Every lease, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (LeaseId, LeaseInfo)> {
        self.leases.iter().map(|(&id, &lease)| (id, lease))
    }

    /// What the records of all leases add up to. Kept up to date, as there may be very many.
    pub(crate) fn tally(&self) -> Tally {
        self.tally
    }

    /// The keys attached to the lease, in order; None if it does not exist.
    pub fn keys(&self, id: LeaseId) -> Option<impl Iterator<Item = &Bytes>> {
        self.keys_from(id, Bytes::new())
    }

    /// As [`keys`](Self::keys), from one key on.
    pub fn keys_from(&self, id: LeaseId, from: Bytes) -> Option<impl Iterator<Item = &Bytes>> {
        self.contains(id).then(|| self.attached(id, from))
    }

    /// L-01. Below one second there is nothing to count, whatever is configured.
    pub(crate) fn grant(
        &mut self,
        id: LeaseId,
        ttl_s: i64,
        batch: &mut WriteBatch,
    ) -> Result<LeaseInfo, EtcdError> {
        if !id.is_some() {
            return Err(EtcdError::LeaseNotFound);
        }
        if ttl_s > MAX_TTL_S {
            return Err(EtcdError::LeaseTtlTooLarge);
        }
        if self.contains(id) {
            return Err(EtcdError::LeaseExists);
        }
        let lease = LeaseInfo {
            ttl_s: ttl_s.max(self.ttl_min_s).max(1),
            remaining_ttl_s: 0,
        };
        self.store(id, lease, batch);
        Ok(lease)
    }

    /// Notes what remains of a lease. False if it does not exist.
    pub(crate) fn checkpoint(
        &mut self,
        id: LeaseId,
        remaining_ttl_s: i64,
        batch: &mut WriteBatch,
    ) -> bool {
        let Some(lease) = self.get(id) else {
            return false;
        };
        self.store(
            id,
            LeaseInfo {
                remaining_ttl_s,
                ..lease
            },
            batch,
        );
        true
    }

    /// Removes a lease whose keys have been deleted and detached.
    pub(crate) fn remove(&mut self, id: LeaseId, batch: &mut WriteBatch) {
        if let Some(removed) = self.leases.remove(&id) {
            let (key, value) = record::summand(id, removed);
            self.tally.remove(&key, &value);
            batch.delete(key);
        }
    }

    fn store(&mut self, id: LeaseId, lease: LeaseInfo, batch: &mut WriteBatch) {
        let (key, value) = record::summand(id, lease);
        self.tally.add(&key, &value);
        if let Some(before) = self.leases.insert(id, lease) {
            let (key, value) = record::summand(id, before);
            self.tally.remove(&key, &value);
        }
        let (key, value) = record::write(id, lease);
        batch.put(key, value);
    }

    /// Follows the changes of a transaction. `leased` names the changes that are puts with a lease, in order; any
    /// other put detaches its key (KV-P02), and so does a delete.
    pub(crate) fn follow(&mut self, changes: &[Change], leased: &[(usize, LeaseId)]) {
        self.follow_with(changes, leased, &[]);
    }

    /// As [`follow`](Self::follow), for a transaction of `store` that may have bulk deletes.
    pub(crate) fn follow_in(
        &mut self,
        store: &MvccStore,
        end: &TxnEnd,
        leased: &[(usize, LeaseId)],
    ) {
        let bulk_deletes = match end.changes.last() {
            Some(last) if last.revision.sub >= end.changes.len() as i64 => {
                store.bulk_deletes(last.revision.main)
            }
            _ => Vec::new(),
        };
        self.follow_with(&end.changes, leased, &bulk_deletes);
    }

    fn follow_with(
        &mut self,
        changes: &[Change],
        leased: &[(usize, LeaseId)],
        bulk_deletes: &[Arc<BulkDelete>],
    ) {
        if leased.is_empty() && self.of_key.is_empty() {
            return;
        }
        let mut leased = leased.iter().copied().peekable();
        for (n, change) in changes.iter().enumerate() {
            if let Some(bulk) = bulk_deletes
                .iter()
                .find(|bulk| bulk.end() == change.revision)
            {
                self.detach_deleted(bulk);
            }
            let lease = leased
                .next_if(|&(at, _)| at == n)
                .map_or(LeaseId::NONE, |(_, lease)| lease);
            debug_assert!(change.kind == ChangeKind::Put || !lease.is_some());
            self.attach(&change.key, lease);
        }
    }

    fn detach_deleted(&mut self, bulk: &BulkDelete) {
        if self.is_cheaper_to_scan(bulk.count() as usize) {
            self.of_key.retain(|key, _| !bulk.deletes(key));
            self.keys.retain(|(_, key)| !bulk.deletes(key));
            self.release_memory();
        } else {
            bulk.for_each_key(&mut |key| self.attach(key, LeaseId::NONE));
        }
    }

    /// Detaches the keys of a lease and returns them in order; None if it does not exist.
    pub(crate) fn detach_all(&mut self, id: LeaseId) -> Option<Vec<Bytes>> {
        if !self.contains(id) {
            return None;
        }
        let start = (id, Bytes::new());
        let end =
            id.0.checked_add(1)
                .map(|next| (LeaseId(next), Bytes::new()));
        let few = self.of_key.capacity() / PASSED_PER_LOOKUP;
        if self.attached(id, Bytes::new()).nth(few).is_none() {
            let attached = (
                Bound::Included(start),
                end.map_or(Bound::Unbounded, Bound::Excluded),
            );
            let attached = self.keys.extract_if(attached, |_| true);
            let keys: Vec<Bytes> = attached.map(|(_, key)| key).collect();
            for key in &keys {
                self.of_key.remove(key);
            }
            return Some(keys);
        }
        // Nothing below looks at the bytes of these keys or at their reference counts: each look is a cache miss.
        let mut attached = self.keys.split_off(&start);
        if let Some(end) = end {
            self.keys.append(&mut attached.split_off(&end));
        }
        let count = attached.len();
        if self.is_cheaper_to_scan(self.keys.len()) {
            let detached: Vec<_> = self.of_key.extract_if(|_, lease| *lease == id).collect();
            free_in_background(count, detached);
        } else {
            let others = self.keys.iter().map(|(lease, key)| (key.clone(), *lease));
            free_in_background(count, std::mem::replace(&mut self.of_key, others.collect()));
        }
        Some(attached.into_iter().map(|(_, key)| key).collect())
    }

    /// Whether one pass over all attachments costs less than so many lookups.
    fn is_cheaper_to_scan(&self, lookups: usize) -> bool {
        lookups.saturating_mul(PASSED_PER_LOOKUP) >= self.of_key.capacity()
    }

    /// Shrinks a table that is almost empty. Shrinking hashes every key that is left.
    fn release_memory(&mut self) {
        if self.of_key.len() < self.of_key.capacity() / 64 {
            self.of_key.shrink_to_fit();
        }
    }

    /// Attaches `key` to `lease`, and only to it; to none if the lease does not exist.
    pub(crate) fn attach(&mut self, key: &[u8], lease: LeaseId) {
        match self.of_key.get_key_value(key) {
            Some((_, &now)) if now == lease => return,
            Some((kept, &now)) => {
                let kept = kept.clone();
                self.keys.remove(&(now, kept.clone()));
                self.of_key.remove(&kept);
            }
            None => {}
        }
        if self.contains(lease) {
            // A copy: the change's key would keep its whole record in memory.
            let key = Bytes::copy_from_slice(key);
            self.of_key.insert(key.clone(), lease);
            self.keys.insert((lease, key));
        }
    }

    /// The lease that the key is attached to.
    pub(crate) fn of_key(&self, key: &[u8]) -> LeaseId {
        self.of_key.get(key).copied().unwrap_or(LeaseId::NONE)
    }

    /// How many keys are attached to a lease.
    pub(crate) fn attachments(&self) -> usize {
        self.of_key.len()
    }

    /// Panics unless keys and leases name each other, and every lease was granted as L-01 allows.
    pub(crate) fn check(&self) {
        assert_eq!(self.of_key.len(), self.keys.len(), "attachments");
        for (lease, key) in &self.keys {
            assert_eq!(self.of_key(key), *lease, "a key does not know its lease");
            assert!(self.contains(*lease), "a key is attached to no lease");
        }
        let mut tally = Tally::default();
        for (id, lease) in &self.leases {
            let (key, value) = record::summand(*id, *lease);
            tally.add(&key, &value);
            assert!(id.is_some(), "a lease without an id");
            assert!(
                (1..=MAX_TTL_S).contains(&lease.ttl_s),
                "a time to live that cannot be granted"
            );
        }
        assert_eq!(self.tally, tally, "the leases add up to something else");
    }

    fn attached(&self, id: LeaseId, from: Bytes) -> impl Iterator<Item = &Bytes> {
        self.keys
            .range((id, from)..)
            .take_while(move |(lease, _)| *lease == id)
            .map(|(_, key)| key)
    }

    /// Reads the leases, and gathers the attachments from the history of records, whose last word on a key counts. The
    /// history is only read if there are leases, and the stored key index has not supplied `leased`.
    pub(crate) fn load(
        engine: &dyn Engine,
        leased: Option<LeasedKeys>,
    ) -> Result<Self, StateError> {
        let mut leases = Self::default();
        let mut failure = None;
        let (start, end) = Tree::Lease.range();
        engine.scan(
            &start,
            &end,
            Direction::Forward,
            &mut |key, value| match LeaseRecord::read(key, value) {
                Ok(record) => {
                    let id = LeaseId(record.id);
                    let lease = LeaseInfo {
                        ttl_s: record.ttl_s,
                        remaining_ttl_s: record.remaining_ttl_s,
                    };
                    let (key, value) = record::summand(id, lease);
                    leases.tally.add(&key, &value);
                    leases.leases.insert(id, lease);
                    ControlFlow::Continue(())
                }
                Err(reason) => {
                    failure = Some(StateError::Damaged {
                        tree: "lease",
                        reason,
                    });
                    ControlFlow::Break(())
                }
            },
        )?;
        if let Some(failure) = failure {
            return Err(failure);
        }
        if let Some(leased) = leased {
            // The list is freed before the table is allocated, so a start takes no more memory than the member had.
            for (key, lease) in leased {
                if leases.contains(lease) {
                    leases.keys.insert((lease, key));
                }
            }
            let attached = leases.keys.iter().map(|(lease, key)| (key.clone(), *lease));
            leases.of_key = attached.collect();
        } else if !leases.is_empty() {
            leases.gather_attachments(engine)?;
        }
        Ok(leases)
    }

    fn gather_attachments(&mut self, engine: &dyn Engine) -> Result<(), StateError> {
        let mut failure = None;
        let (start, end) = Tree::KvRev.range();
        engine.scan(&start, &end, Direction::Forward, &mut |_, value| {
            // A tombstone holds a key only: its lease reads as none, which detaches the key.
            match key_and_lease(value) {
                Ok((key, lease)) => {
                    if lease.is_some() || !self.of_key.is_empty() {
                        self.attach(key, lease);
                    }
                    ControlFlow::Continue(())
                }
                Err(reason) => {
                    failure = Some(StateError::Damaged {
                        tree: "kv_rev",
                        reason,
                    });
                    ControlFlow::Break(())
                }
            }
        })?;
        match failure {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attached(leases: &Leases, id: i64) -> Vec<&[u8]> {
        leases
            .attached(LeaseId(id), Bytes::new())
            .map(|key| key.as_ref())
            .collect()
    }

    /// The sizes select each of the three ways to detach.
    #[test]
    fn l_03_detaching_a_lease_leaves_the_others_whatever_their_sizes() {
        for sizes in [
            [300, 2, 300],
            [300, 300, 300],
            [2, 300, 2],
            [0, 300, 0],
            [9, 0, 9],
        ] {
            let (mut leases, ids) = (Leases::default(), [-1, 2, i64::MAX]);
            let key = |id: i64, n: usize| Bytes::from(format!("{n:03}/{id}"));
            for (id, size) in ids.into_iter().zip(sizes) {
                assert!(
                    leases
                        .grant(LeaseId(id), 10, &mut WriteBatch::new())
                        .is_ok()
                );
                (0..size).for_each(|n| leases.attach(&key(id, n), LeaseId(id)));
            }
            for at in [1, 2, 0] {
                let expected = (0..sizes[at]).map(|n| key(ids[at], n)).collect();
                assert_eq!(leases.detach_all(LeaseId(ids[at])), Some(expected));
                leases.check();
            }
            assert_eq!(leases.attachments(), 0);
        }
    }

    #[test]
    fn kv_p02_a_key_hangs_on_one_lease_at_most() {
        let mut leases = Leases::default();
        let mut batch = WriteBatch::new();
        for id in [1, 2] {
            assert!(leases.grant(LeaseId(id), 10, &mut batch).is_ok());
        }
        leases.attach(b"b", LeaseId(1));
        leases.attach(b"a", LeaseId(1));
        leases.attach(b"a", LeaseId(1));
        assert_eq!(attached(&leases, 1), [&b"a"[..], b"b"]);
        leases.attach(b"a", LeaseId(2));
        assert_eq!(attached(&leases, 1), [b"b"]);
        assert_eq!(attached(&leases, 2), [b"a"]);
        leases.attach(b"a", LeaseId::NONE);
        leases.attach(b"b", LeaseId(3));
        assert_eq!((leases.of_key.len(), leases.keys.len()), (0, 0));
    }

    #[test]
    #[should_panic(expected = "a key does not know its lease")]
    fn an_attachment_that_is_known_on_one_side_is_seen() {
        let mut leases = Leases::default();
        let mut batch = WriteBatch::new();
        for id in [1, 2] {
            assert!(leases.grant(LeaseId(id), 10, &mut batch).is_ok());
        }
        leases.attach(b"a", LeaseId(1));
        leases.check();
        leases.of_key.insert("a".into(), LeaseId(2));
        leases.check();
    }

    #[test]
    fn l_01_what_cannot_be_granted() {
        let mut leases = Leases::default();
        let mut batch = WriteBatch::new();
        assert_eq!(
            leases.grant(LeaseId(0), 10, &mut batch),
            Err(EtcdError::LeaseNotFound)
        );
        assert_eq!(
            leases.grant(LeaseId(1), MAX_TTL_S + 1, &mut batch),
            Err(EtcdError::LeaseTtlTooLarge)
        );
        assert!(batch.is_empty());
        assert_eq!(
            leases
                .grant(LeaseId(1), -5, &mut batch)
                .map(|lease| lease.ttl_s),
            Ok(1)
        );
        assert_eq!(
            leases.grant(LeaseId(1), 10, &mut batch),
            Err(EtcdError::LeaseExists)
        );
        assert_eq!(batch.len(), 1);
    }
}
