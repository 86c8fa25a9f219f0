//! The peak memory of bulk work, counted by the allocator at two sizes a factor of ten apart. The state machine's core
//! and the engine's writes run on the test's thread, so the counts do not depend on timing.
//!
//! This is a binary of its own, because it replaces the global allocator.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use prost::Message;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::watch::WatchDemand;
use rusd_messages::{Index, MemoryBudget, Term};
use rusd_mvcc::{Core, Effect};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_state::StateMachine;
use rusd_storage::engine::{self, EngineKind, EngineOptions};
use rusd_storage::{MvccOptions, MvccStore, ReadAt};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::Arc;

const SMALL: i64 = 10_000;
const LARGE: i64 = 10 * SMALL;

thread_local! {
    /// The bytes that this thread has allocated and not freed, and their peak.
    static HELD: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count(bytes: i64) {
    let (held, peak) = HELD.get();
    HELD.set((held + bytes, peak.max(held + bytes)));
}

// SAFETY: every call is passed to the system's allocator unchanged, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as i64));
        // SAFETY: the caller keeps the contract of `dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// How far the memory rises above its level before `work`.
fn growth(work: impl FnOnce()) -> i64 {
    let (before, _) = HELD.get();
    HELD.set((before, before));
    work();
    HELD.get().1 - before
}

struct Member {
    core: Core,
    now_ms: u64,
    _dir: tempfile::TempDir,
}

impl Member {
    /// A member with watchers and with so many keys. Key n is attached to the lease `lease(n)`.
    fn filled(keys: i64, leases: i64, lease: impl Fn(i64) -> i64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = EngineOptions {
            kind: EngineKind::Redb,
            cache_bytes: 256 << 10,
        };
        let engine = engine::open(dir.path(), &options).unwrap();
        let options = MvccOptions {
            ring_bytes: 64 << 10,
            births_max: 0,
        };
        let mut store = MvccStore::open(engine, options).unwrap();
        store.limit_compaction(4096);
        let demand = Arc::<WatchDemand>::default();
        let mut member = Self {
            core: Core::new(
                StateMachine::open(store).unwrap(),
                Arc::default(),
                Arc::default(),
                demand.clone(),
                &MemoryBudget::AMPLE,
            ),
            now_ms: 0,
            _dir: dir,
        };
        member.apply((1..=leases).map(|id| InternalRaftRequest {
            lease_grant: Some(pb::LeaseGrantRequest { id, ttl: 60 }),
            ..Default::default()
        }));
        member.apply((0..keys).map(|n| InternalRaftRequest {
            put: Some(pb::PutRequest {
                key: format!("/registry/pods/default/{n:012}").into(),
                lease: lease(n),
                ..Default::default()
            }),
            ..Default::default()
        }));
        demand.set(1, 1);
        member
    }

    /// Applies requests in groups, as large as the lease timer proposes them, and writes them to the engine.
    fn apply(&mut self, requests: impl IntoIterator<Item = InternalRaftRequest>) {
        let mut requests = requests.into_iter().peekable();
        while requests.peek().is_some() {
            let group = requests.by_ref().take(512);
            let entries = group.zip(self.core.machine().applied().0.0 + 1..);
            let entries = entries.map(|(request, index)| CommittedEntry {
                index: Index(index),
                term: Term(1),
                kind: EntryKind::Request,
                data: request.encode_to_vec().into(),
                reply: None,
            });
            let entries = entries.collect();
            self.drive(|core, effects| _ = core.apply(entries, |_, _| {}, effects));
        }
    }

    fn drive(&mut self, input: impl FnOnce(&mut Core, &mut Vec<Effect>)) {
        let mut effects = Vec::new();
        input(&mut self.core, &mut effects);
        self.now_ms += 1000;
        self.core.tick(self.now_ms, &mut effects);
        for effect in effects {
            match effect {
                Effect::Write(write) => {
                    let engine = self.core.machine().engine();
                    write
                        .batch
                        .write_in_parts(|part| engine.write(part))
                        .unwrap();
                    self.core.engine_wrote(write.batch.seq, &mut Vec::new());
                }
                Effect::Hash(hash) => drop(hash.run().unwrap()),
                _ => {}
            }
        }
        assert_eq!(self.core.machine().unwritten_bytes(), 0);
    }

    fn delete_all(&mut self) {
        self.apply([InternalRaftRequest {
            delete_range: Some(pb::DeleteRangeRequest {
                key: "/".into(),
                range_end: "0".into(),
                prev_kv: false,
            }),
            ..Default::default()
        }]);
    }

    fn revoke(&mut self, leases: i64) {
        self.apply((1..=leases).map(|id| InternalRaftRequest {
            lease_revoke: Some(pb::LeaseRevokeRequest { id }),
            ..Default::default()
        }));
    }

    fn compact(&mut self) {
        let revision = self.core.machine().keys().revision().0;
        self.apply([InternalRaftRequest {
            compaction: Some(pb::CompactionRequest {
                revision,
                physical: false,
            }),
            ..Default::default()
        }]);
        while self.core.machine().compaction_pending().is_some() {
            self.drive(|core, effects| core.compact_step(1000, effects));
        }
    }

    fn keys(&self) -> i64 {
        self.core.machine().sizes().keys as i64
    }
}

/// The bytes by which the peak grows for each further key.
fn per_key(work: &str, small: i64, large: i64) -> i64 {
    println!("{work}: {small} bytes for {SMALL} keys, {large} for {LARGE}");
    (large - small) / (LARGE - SMALL)
}

#[test]
fn p6_deleting_a_range_takes_no_memory_for_each_key() {
    let [small, large] = [SMALL, LARGE].map(|keys| {
        let mut member = Member::filled(keys, 0, |_| 0);
        let delete = growth(|| member.delete_all());
        assert_eq!(member.keys(), 0);
        (delete, growth(|| member.compact()))
    });
    assert!(per_key("delete", small.0, large.0) <= 2);
    assert!(large.0 < 4 << 20);
    // The tombstones at the compacted revision are noted until the next compaction.
    assert!(per_key("compaction", small.1, large.1) <= 32);
}

#[test]
fn p6_deleting_keys_one_by_one_takes_no_memory_for_each_key() {
    let [small, large] = [SMALL, LARGE].map(|keys| {
        let mut member = Member::filled(keys, 0, |_| 0);
        let deletes = (0..keys).map(|n| InternalRaftRequest {
            delete_range: Some(pb::DeleteRangeRequest {
                key: format!("/registry/pods/default/{n:012}").into(),
                ..Default::default()
            }),
            ..Default::default()
        });
        (
            growth(|| member.apply(deletes)),
            growth(|| member.compact()),
        )
    });
    assert!(per_key("deletes", small.0, large.0) <= 4);
    assert!(per_key("compaction", small.1, large.1) <= 4);
}

/// Every other key stays, so that the index can skip no subtree.
#[test]
fn p6_revoking_a_lease_adds_less_than_a_third_to_the_memory() {
    const KEYS: i64 = 4 * SMALL;
    let (empty, _) = HELD.get();
    let mut member = Member::filled(KEYS, 2, |n| 1 + n % 2);
    let before = HELD.get().0 - empty;
    let grown = growth(|| member.revoke(1));
    assert_eq!(member.keys(), KEYS / 2);
    assert!(grown < before / 3, "{grown} bytes on top of {before}");
}

#[test]
fn p6_leases_that_expire_together_add_less_than_a_tenth_to_the_memory() {
    const LEASES: i64 = 2 * SMALL;
    let (empty, _) = HELD.get();
    let mut member = Member::filled(LEASES, LEASES, |n| 1 + n);
    let before = HELD.get().0 - empty;
    let grown = growth(|| member.revoke(LEASES));
    assert_eq!(member.keys(), 0);
    assert!(grown < before / 10, "{grown} bytes on top of {before}");
}
