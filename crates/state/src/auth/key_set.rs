//! The union of the ranges that a user's roles grant.

use bytes::Bytes;
use rusd_proto::authpb::Permission;

/// Where an interval ends. The derived order is the right one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Never,
}

/// Intervals in order, no two of which touch: a range is covered by one of them, or not at all.
#[derive(PartialEq)]
pub(super) struct KeySet(Vec<(Bytes, End)>);

impl KeySet {
    /// A permission with an empty key grants nothing: etcd orders that key after all others. Releases before 3.4.25
    /// and 3.5.8 stored such permissions, and ranges that end before they begin.
    pub(super) fn of<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Self {
        let mut intervals: Vec<_> = permissions.map(interval).collect();
        intervals.retain(|(start, end)| !start.is_empty() && End::Before(start.clone()) < *end);
        intervals.sort();
        intervals.dedup_by(|(start, end), (_, end_so_far)| {
            let touches = End::Before(start.clone()) <= *end_so_far;
            if touches && end > end_so_far {
                std::mem::swap(end, end_so_far);
            }
            touches
        });
        Self(intervals)
    }

    /// Whether all keys of an ordered set are in this one. `first_from` gives its first key at or after a bound. That
    /// is called once for each interval that has keys, and once more at most.
    pub(super) fn covers_all<'k>(
        &self,
        mut first_from: impl FnMut(Bytes) -> Option<&'k Bytes>,
    ) -> bool {
        let mut from = Bytes::new();
        while let Some(key) = first_from(from) {
            match self.last_end_from(key) {
                Some(End::Before(end)) if key < end => from = end.clone(),
                end => return end == Some(&End::Never),
            }
        }
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all keys of `other` are in this set.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let mut intervals = other.0.iter();
        intervals.all(|(start, end)| self.last_end_from(start).is_some_and(|own| own >= end))
    }

    /// The end of the last interval that begins at or before `key`.
    fn last_end_from(&self, key: &[u8]) -> Option<&End> {
        let begun = self.0.partition_point(|(start, _)| **start <= *key);
        self.0[..begun].last().map(|(_, end)| end)
    }

    /// Whether all of a range is in the set. One that ends before it begins needs its first key.
    pub(super) fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        match self.last_end_from(key) {
            None => false,
            Some(End::Never) => true,
            Some(End::Before(end)) => *key < **end && range_end != b"\0" && *range_end <= **end,
        }
    }
}

fn interval(Permission { key, range_end, .. }: &Permission) -> (Bytes, End) {
    let end = match range_end.as_ref() {
        b"" => End::Before([key.as_ref(), b"\0"].concat().into()),
        b"\0" => End::Never,
        _ => End::Before(range_end.clone()),
    };
    (key.clone(), end)
}
