//! The core under a small memory budget.

use crate::entries::entry;
use rusd_messages::mvcc::CommittedEntry;
use rusd_messages::{Index, MemoryBudget, Term};
use rusd_mvcc::core::batching::BATCH_INTERVAL_MS;
use rusd_mvcc::{Core, Effect};
use rusd_state::StateMachine;
use rusd_storage::engine::{Engine, Memory};
use rusd_storage::{MvccOptions, MvccStore};
use std::sync::Arc;

#[test]
fn entries_wait_in_order_while_the_engine_is_full() {
    let engine = Arc::new(Memory::new());
    let store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
    let mut budget = MemoryBudget::AMPLE;
    budget.store.unwritten = 10_000;
    let (machine, effects) = (StateMachine::open(store).unwrap(), &mut Vec::new());
    let mut core = Core::new(
        machine,
        Arc::default(),
        Arc::default(),
        Arc::default(),
        &budget,
    );
    let puts = |indexes: std::ops::RangeInclusive<u64>| {
        let put = |index| {
            let (kind, data) = entry("big", "20000");
            CommittedEntry {
                index: Index(index),
                term: Term(1),
                kind,
                data,
                reply: None,
            }
        };
        indexes.map(put).collect()
    };
    assert_eq!(core.apply(puts(1..=2), |_, _| {}, effects), 1);
    assert_eq!(core.apply(puts(3..=3), |_, _| {}, effects), 0);
    for (ticks, expected, applied) in [(1, 1, 2), (2, 1, 3), (3, 0, 3)] {
        core.tick(ticks * BATCH_INTERVAL_MS, effects);
        for effect in std::mem::take(effects) {
            if let Effect::Write(write) = effect {
                write
                    .batch
                    .write_in_parts(|part| engine.write(part))
                    .unwrap();
                core.engine_wrote(write.batch.seq, effects);
            }
        }
        assert_eq!(core.apply(Vec::new(), |_, _| {}, effects), expected);
        assert_eq!(core.machine().applied().0, Index(applied));
    }
}
