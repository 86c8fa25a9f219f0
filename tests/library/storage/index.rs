use proptest::prelude::*;
use rusd::storage::index::{KeyIndex, Revision};
use std::collections::BTreeSet;

#[test]
fn compaction_removes_old_revisions_and_deleted_keys() {
    let mut index = KeyIndex::new();
    for main in 1..=3 {
        index.put(b"a", Revision { main, sub: 0 });
    }
    index.put(b"b", Revision::new(3, 1));
    index.tombstone(b"b", Revision::new(4, 0));
    index.tombstone(b"absent", Revision::new(5, 0));
    let counts = |index: &KeyIndex| [b"a", b"b"].map(|key| index.count_revisions(key));
    assert_eq!((counts(&index), index.len()), ([3, 2], 2));
    assert_eq!(index.keys(), [b"a", b"b"]);
    let (a, b) = (
        (b"a".to_vec(), Revision::new(3, 0)),
        (b"b".to_vec(), Revision::new(3, 1)),
    );
    assert_eq!(index.range(b"a", b"z", 3), [a.clone(), b]);
    assert_eq!(index.range(b"a", b"\0", 0), [a]);
    index.compact(2);
    assert_eq!(
        (counts(&index), index.get(b"a", 2)),
        ([2, 2], Some(Revision::new(2, 0)))
    );
    index.compact(i64::MAX);
    assert_eq!((counts(&index), index.len()), ([1, 0], 1));
    index.clear();
    assert!(index.is_empty() && index.keys().is_empty());
}

proptest! {
    #[test]
    fn puts_may_come_in_any_order(puts in prop::collection::vec((0..3u8, 1..9i64, 0..2i64), 0..30), limit in 1..9i64) {
        let mut index = KeyIndex::new();
        for &(key, main, sub) in &puts {
            index.put(&[key], Revision { main, sub });
        }
        let puts = BTreeSet::from_iter(puts);
        prop_assert_eq!(index.len(), BTreeSet::from_iter(puts.iter().map(|it| it.0)).len());
        for key in 0..3 {
            prop_assert_eq!(index.count_revisions(&[key]), puts.iter().filter(|it| it.0 == key).count());
        }
        index.compact(limit);
        for (key, at) in (0..3).flat_map(|key| (limit..9).map(move |at| (key, at))) {
            let last = puts.iter().rfind(|it| it.0 == key && it.1 <= at);
            prop_assert_eq!(index.get(&[key], at), last.map(|it| Revision::new(it.1, it.2)));
        }
    }
}
