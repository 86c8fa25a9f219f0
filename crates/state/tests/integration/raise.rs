//! Raises of the revision: the mark, the entry, and the gaps in the history.

use crate::common::Node;
use prost::Message;
use rusd_model::request;
use rusd_proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};
use rusd_proto::ids::{Index, Revision};
use rusd_proto::raise::{Raise, clock_revision};
use rusd_state::EntryKind;
use rusd_state::kv::gaps::compacted_for_watch;
use rusd_state::raise::{Mark, RaiseState, Restore, never_had_keys};
use rusd_storage::{At, KeyRange, ReadAt};

/// One second after the start of 2026.
const NOW_MS: u64 = 1_767_225_601_000;
const CLOCK: i64 = 100_000;
const BILLION: i64 = 1_000_000_000;

impl Node {
    fn put(&mut self, key: &'static str) {
        let put = PutRequest {
            key: key.into(),
            ..PutRequest::default()
        };
        self.apply(request::put(put)).unwrap();
    }

    fn compact(&mut self, revision: i64) {
        let physical = false;
        let request = request::compact(CompactionRequest { revision, physical });
        self.apply(request).unwrap().result.unwrap();
        self.flush();
        while !self.machine.compact_step(100).unwrap().finished {}
        self.flush();
    }

    fn revision(&self) -> i64 {
        self.machine.keys().revision().0
    }

    fn propose(&mut self, raise: Raise) {
        let (carrier, extension) = raise.entry();
        let data = [carrier.encode_to_vec(), extension].concat();
        self.apply_data(EntryKind::Request, data.into()).unwrap();
        self.machine.seal();
        self.machine.publish();
    }

    fn raise_to(&mut self, to: i64) {
        let (from, compacts) = (self.revision(), false);
        self.propose(Raise { from, to, compacts });
    }

    fn state(&self) -> RaiseState {
        **self.machine.raise_view().load()
    }

    /// The revisions up to 40 that lie in a gap.
    fn skipped(&self) -> Vec<i64> {
        let view = self.machine.views().load();
        let readable = view.compacted_revision().0.max(0)..=40;
        Vec::from_iter(readable.filter(|it| view.gap_end(Revision(*it)).is_some()))
    }

    /// The revisions that a watcher from `from` on reads, in small pages.
    fn history(&self, from: i64) -> Vec<i64> {
        let (view, mut next, mut found) = (self.machine.views().load(), Revision(from), Vec::new());
        while next <= view.revision() {
            let page = view.history(next, view.revision(), 1, true).unwrap();
            found.extend(page.changes.iter().map(|(revision, _)| revision.0));
            next = page.next_revision;
        }
        found
    }
}

/// Writes at 2, 3, 8 and 12, and raises to 7 and 11.
fn raised_twice() -> Node {
    let mut node = Node::new();
    node.put("a");
    node.put("a");
    node.raise_to(7);
    node.put("a");
    node.raise_to(11);
    node.put("b");
    node.machine.seal();
    node.machine.publish();
    node
}

#[test]
fn gaps_and_history_are_the_same_in_the_ring_in_the_engine_and_after_a_restart() {
    let mut node = raised_twice();
    let hashes = |node: &mut Node| [3, 5, 7, 12].map(|it| node.hash_kv(At::Revision(Revision(it))));
    let before = hashes(&mut node);
    for step in [|_: &mut Node| {}, Node::flush, Node::restart] {
        step(&mut node);
        assert_eq!(node.skipped(), [4, 5, 6, 9, 10]);
        assert_eq!(node.history(1), [2, 3, 7, 8, 11, 12]);
        assert_eq!(node.history(5), [7, 8, 11, 12]);
        assert_eq!(hashes(&mut node), before);
        let at = At::Revision(Revision(8));
        assert_eq!(node.machine.keys().count(&KeyRange::all(), at).unwrap(), 2);
    }
}

#[test]
fn a_gap_lasts_until_a_compaction_reaches_its_end() {
    for (compacted, skipped, for_old_watch) in [
        (3, &[4, 5, 6, 9, 10][..], 3),
        (5, &[5, 6, 9, 10], 7),
        (7, &[9, 10], 7),
        (10, &[10], 11),
        (11, &[], 11),
    ] {
        let mut node = raised_twice();
        node.compact(compacted);
        for step in [Node::flush, Node::restart] {
            step(&mut node);
            assert_eq!(node.skipped(), skipped, "compacted at {compacted}");
            let view = node.machine.views().load();
            assert_eq!(view.has_gaps(), !skipped.is_empty());
            assert_eq!(compacted_for_watch(&view, Revision(2)).0, for_old_watch);
        }
    }
}

#[test]
fn only_the_first_raise_after_the_mark_ends_it() {
    let mut node = Node::new();
    node.put("a");
    node.flush();
    // The log has one more entry, which is the raise of an earlier recovery.
    node.machine.mark_for_raise(Index(2)).unwrap();
    node.restart();
    node.raise_to(50);
    let raise = node
        .state()
        .due()
        .unwrap()
        .raise(node.machine.keys(), NOW_MS);
    node.put("a");
    node.propose(raise);
    assert!(node.state().due().is_some() && node.revision() == 51);
    let raise = Raise { from: 51, ..raise };
    node.propose(raise);
    node.propose(Raise {
        to: BILLION,
        ..raise
    });
    assert_eq!((node.state(), node.revision()), (RaiseState::Raised, CLOCK));
    node.flush();
    node.restart();
    assert_eq!(node.state(), RaiseState::Unmarked);
}

#[test]
fn a_mark_is_in_the_fingerprint_and_can_be_dropped() {
    let mut node = Node::new();
    let unmarked = node.machine.fingerprint().unwrap();
    node.machine.mark_for_raise(Index(0)).unwrap();
    assert_ne!(node.machine.fingerprint().unwrap(), unmarked);
    node.propose(Raise::SKIP);
    assert_eq!((node.state(), node.revision()), (RaiseState::Skipped, 1));
}

#[test]
fn a_raise_takes_the_clock_or_passes_the_highest_known_revision_by_it() {
    let mut node = Node::new();
    node.put("a");
    for (reached, unix_ms, to) in [
        (0, NOW_MS, CLOCK),
        (CLOCK - 1, NOW_MS, CLOCK),
        (CLOCK, NOW_MS, CLOCK + BILLION + CLOCK),
        (CLOCK + 100, NOW_MS + 1, CLOCK + 100 + BILLION + CLOCK + 100),
        (0, 0, BILLION),
        (i64::MAX, NOW_MS, Raise::SKIP.to),
    ] {
        let is_blank = false;
        let restore = Some(Restore { reached, is_blank });
        let mark = Mark {
            log_end: 0,
            restore,
        };
        assert_eq!(mark.raise(node.machine.keys(), unix_ms).to, to, "{reached}");
    }
    assert!(clock_revision(u64::MAX).0 < 100_000_000_000_000);
}

#[test]
fn a_store_without_keys_counts_as_new_only_if_it_never_had_any() {
    for is_restored in [false, true] {
        for was_written in [false, true] {
            let mut node = Node::new();
            if was_written {
                node.put("a");
                let delete = DeleteRangeRequest {
                    key: "a".into(),
                    ..DeleteRangeRequest::default()
                };
                node.apply(request::delete(delete)).unwrap();
                node.compact(3);
            }
            for unix_ms in [NOW_MS, NOW_MS + 1, 0] {
                let (reached, is_blank) = (0, never_had_keys(node.machine.keys()));
                assert_eq!(is_blank, !was_written);
                let restore = is_restored.then_some(Restore { reached, is_blank });
                node.propose(
                    Mark {
                        log_end: 0,
                        restore,
                    }
                    .raise(node.machine.keys(), unix_ms),
                );
                let compacted = node.machine.keys().compacted_revision().0;
                assert_eq!(compacted == node.revision(), is_restored);
            }
            assert_eq!(never_had_keys(node.machine.keys()), !was_written);
        }
    }
    // The default bump of a restore, in a cluster that skips the raise.
    for (revision, has_key, is_new) in [(1, false, true), (1, true, false), (3, false, false)] {
        let mut node = Node::new();
        if has_key {
            node.put("a");
        }
        node.raise_to(2 * BILLION + revision);
        assert_eq!(never_had_keys(node.machine.keys()), is_new);
    }
}
