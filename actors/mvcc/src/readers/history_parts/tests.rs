use super::*;
use crate::readers::history;
use proptest::collection::vec;
use proptest::prelude::*;
use rusd_messages::Port;
use rusd_storage::engine::Memory;
use rusd_storage::{KeyRange, LogPosition, MvccOptions, MvccStore};

/// Each write is a transaction on a range of keys: it puts values of a size, or deletes. The engine gets `written` of
/// them.
fn store(writes: &[(u8, u8, Option<usize>)], written: usize) -> MvccStore {
    let options = MvccOptions {
        ring_bytes: 0,
        ..MvccOptions::default()
    };
    let mut store = MvccStore::open(Arc::new(Memory::new()), options).unwrap();
    store.enable_bulk_deletes(3);
    for (number, &(first, count, bytes)) in writes.iter().enumerate() {
        let mut txn = store.begin();
        if let Some(bytes) = bytes {
            for key in first..first + count {
                txn.put(&[key], &vec![number as u8; bytes], 0);
            }
        } else {
            let keys = KeyRange::Between(vec![first].into(), vec![first + count].into());
            txn.delete(&keys).unwrap();
        }
        txn.end();
        if number < written {
            store.seal(LogPosition::default());
            let sealed = store.take_sealed().unwrap();
            store.engine().write(&sealed.batch).unwrap();
            store.wrote(sealed.seq);
        }
    }
    store.publish();
    store
}

fn request(revisions: Range<i64>, max_bytes: usize, with_previous: bool) -> History {
    History {
        token: 0,
        from_revision: revisions.start,
        through_revision: revisions.end - 1,
        max_bytes,
        with_previous,
        reply: Port::probe(1).0,
    }
}

fn sequential(
    store: &MvccStore,
    mut revisions: Range<i64>,
    with_previous: bool,
) -> Vec<RevisionEvents> {
    let mut all = Vec::new();
    while !revisions.is_empty() {
        let request = request(revisions.clone(), usize::MAX, with_previous);
        let page = history(&store.views(), &request).unwrap().unwrap();
        assert!(page.next_revision > revisions.start);
        all.extend(page.revisions);
        revisions.start = page.next_revision;
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(rusd_kit::test_size(64, 3000)))]

    #[test]
    fn w_12_a_split_page_has_the_events_of_a_sequential_read_whatever_the_estimate(
        writes in vec((1..12_u8, 1..6_u8, prop::option::weighted(0.8, 0..300_usize)), 20..50),
        (written, compacted) in (0..60_usize, 0..8_i64),
        (threads, event_bytes_max) in (2..6_usize, 2000..100_000_usize),
        pages in vec((0..30_i64, 1..40_i64, 300..9000_usize, any::<bool>(), 1..600_usize), 8),
    ) {
        let mut store = store(&writes, written);
        store.compact(compacted.min(store.revision().0)).unwrap();
        store.compact_step(1000).unwrap();
        store.publish();
        let mut splitter = Splitter::new(threads, event_bytes_max);
        splitter.part_bytes_min = 1;
        for (from, count, max_bytes, with_previous, estimate) in pages {
            splitter.revision_bytes = Some(estimate);
            let request = request(from..from + count, max_bytes, with_previous);
            if let Some(page) = splitter.read(&store.views().load(), &request) {
                prop_assert!(page.next_revision <= from + count);
                prop_assert!(page.revisions.iter().rev().skip(1).map(page_bytes).sum::<usize>() <= max_bytes);
                prop_assert_eq!(page.revisions, sequential(&store, from..page.next_revision, with_previous));
            }
        }
    }
}

#[test]
fn the_other_parts_are_read_while_one_thread_is_blocked() {
    let store = store(&[(1, 1, Some(15_000)); 50], 50);
    let mut splitter = Splitter::new(4, usize::MAX);
    splitter.observe(
        &history(&store.views(), &request(2..5, 1 << 20, true))
            .unwrap()
            .unwrap(),
    );
    // This test is the first worker. It holds its part until the later ones have been read.
    let ((parts, queue), (done, results)) = (flume::bounded(1), flume::bounded(1));
    splitter.workers.push(Worker { parts, results });
    assert_eq!(splitter.plan(5, 51, 1 << 20).unwrap().len(), 4);
    let later = [1, 2].map(|worker| splitter.workers[worker].results.clone());
    let view = store.views().load();
    let reading = std::thread::spawn(move || splitter.read(&view, &request(5..52, 1 << 20, true)));
    let held = queue.recv().unwrap();
    while later.iter().any(flume::Receiver::is_empty) {
        std::thread::yield_now();
    }
    done.send(held.read()).unwrap();
    assert!(reading.join().unwrap().unwrap().revisions == sequential(&store, 5..52, true));
}
