//! Sorted walks against a sort of all keys, in trees of several levels.

#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use proptest::sample::select;
use rusd_proto::ids::Revision;

use super::*;
use crate::index::{KeyIndex, Selection};
use crate::revision::RecordRevision;

const ORDERS: &[SortBy] = &[SortBy::Key, SortBy::Create, SortBy::Mod, SortBy::Version];
const KEYS: u32 = 3_000;

fn key(n: u32) -> Vec<u8> {
    format!("{n:05}").into_bytes()
}

fn revision(main: i64, sub: u32) -> RecordRevision {
    let (main, sub) = (Revision(main), sub.into());
    RecordRevision { main, sub }
}

/// Ten keys share each of the revisions 1 to 300, in scattered order.
fn filled() -> KeyIndex {
    let mut index = KeyIndex::new();
    for n in 0..KEYS {
        let at = revision(i64::from(n / 10) + 1, n);
        index.put(&key(n * 1_009 % KEYS), at, |_, _| 1);
    }
    index
}

fn sorted_by_hand(view: &IndexView, walk: &SortedWalk, at: At) -> Vec<(Vec<u8>, KeyMeta)> {
    let mut all = Vec::new();
    view.walk(&walk.range, at, &mut |key, meta| {
        all.extend(walk.filter.passes(meta).then(|| (key.to_vec(), *meta)));
        std::ops::ControlFlow::Continue(())
    });
    all.sort_by(|a, b| {
        let (a, b) = if walk.descending { (b, a) } else { (a, b) };
        match walk.by {
            SortBy::Key => a.0.cmp(&b.0),
            SortBy::Create => a.1.create_revision.cmp(&b.1.create_revision),
            SortBy::Mod => a.1.mod_revision.main.cmp(&b.1.mod_revision.main),
            SortBy::Version => a.1.version.cmp(&b.1.version),
        }
    });
    all.truncate(walk.wanted);
    all
}

fn range() -> impl Strategy<Value = KeyRange> {
    let key = || (0..KEYS).prop_map(|n| key(n).into());
    prop_oneof![
        2 => Just(KeyRange::all()),
        1 => key().prop_map(KeyRange::One),
        2 => key().prop_map(KeyRange::From),
        4 => (key(), key()).prop_map(|(start, end)| KeyRange::Between(start, end)),
    ]
}

fn filter() -> impl Strategy<Value = Filter> {
    let bounded = || (0..340_i64, 0..200_i64).prop_map(|(low, length)| low..=low + length);
    let span = || prop_oneof![2 => Just(i64::MIN..=i64::MAX), 1 => bounded()];
    (span(), span()).prop_map(|(created, modified)| Filter { created, modified })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn kv_r05_a_sorted_walk_is_a_sort_of_all_keys_after_any_change(
        steps in prop::collection::vec((
            (0..6, 0..KEYS, 1..400_u32, any::<bool>()),
            (range(), select(ORDERS), any::<bool>(), filter(), select(&[1, 2, 70, usize::MAX][..])),
            (0..12_i64, select(&[1, 3_000, u64::MAX][..])),
        ), 30),
    ) {
        let (mut index, mut compacted) = (filled(), 0);
        for (main, ((change, first, count, is_shared), walk, (back, slice_ns))) in (301..).zip(steps) {
            let _shared = is_shared.then(|| index.view().clone());
            let keys = (first..first + count).step_by(7);
            match change {
                0 => keys.for_each(|n| _ = index.tombstone(&key(n), revision(main, n), 1)),
                1 => {
                    let (start, end) = (key(first), key(first + count));
                    index.tombstone_all(Selection::Between(Some(&start), Some(&end)), revision(main, 0));
                }
                2 => {
                    compacted = main - 3;
                    index.compact_fully(Revision(compacted));
                }
                _ => keys.for_each(|n| _ = index.put(&key(n), revision(main, n), |_, _| 1)),
            }
            index.view.tree.check();
            let at = if back < 6 { At::Newest } else { At::Revision(Revision(compacted.max(main + 5 - back))) };
            let mut walk = SortedWalk::new(walk.0, walk.1, walk.2, walk.3, walk.4);
            let (expected, mut found) = (sorted_by_hand(index.view(), &walk, at), Vec::new());
            let mut visit = |key: &[u8], meta: &KeyMeta| found.push((key.to_vec(), *meta));
            while !index.view().walk_sorted(&mut walk, at, &Budget::of_ns(slice_ns), &mut visit) {}
            prop_assert_eq!(found, expected);
        }
    }
}
