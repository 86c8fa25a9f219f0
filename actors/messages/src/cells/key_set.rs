//! A set of keys, as a union of intervals.

use bytes::Bytes;

/// The keys from the first through the second. None is unbounded.
pub type Interval = (Bytes, Option<Bytes>);

/// A union of closed intervals of keys.
#[derive(Debug, Default)]
pub struct KeySet {
    /// Ascending and disjoint.
    intervals: Vec<Interval>,
    has_ranges: bool,
}

impl KeySet {
    /// The union of the intervals.
    pub fn new(mut intervals: Vec<Interval>) -> Self {
        intervals.sort_unstable();
        intervals.dedup_by(|(first, last), (_, kept)| {
            let overlaps = kept.as_ref().is_none_or(|kept| *first <= *kept);
            if overlaps {
                *kept = kept.take().zip(last.take()).map(|(a, b)| a.max(b));
            }
            overlaps
        });
        let has_ranges = intervals
            .iter()
            .any(|(first, last)| Some(first) != last.as_ref());
        Self {
            intervals,
            has_ranges,
        }
    }

    /// Whether any interval is more than a single key.
    pub fn has_ranges(&self) -> bool {
        self.has_ranges
    }

    /// Whether it has every key from `first` through `last`. None is unbounded.
    pub fn covers(&self, first: &[u8], last: Option<&[u8]>) -> bool {
        let after = self
            .intervals
            .partition_point(|(start, _)| &start[..] <= first);
        match self.intervals[..after].last() {
            None => false,
            Some((_, None)) => true,
            Some((_, Some(end))) => last.is_some_and(|last| last <= &end[..]),
        }
    }

    /// Whether it has the key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.covers(key, Some(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_intervals_merge_and_the_keys_between_others_stay_out() {
        let intervals = [
            ("x", None),
            ("c", Some("f")),
            ("a", Some("d")),
            ("b", Some("b")),
            ("y", Some("z")),
        ];
        let intervals = intervals.map(|(first, last): (&'static str, Option<&'static str>)| {
            (Bytes::from(first), last.map(Bytes::from))
        });
        let keys = KeySet::new(intervals.to_vec());
        assert!(keys.covers(b"a", Some(&b"f"[..])) && keys.covers(b"zz", None));
        assert!(!keys.covers(b"a", None) && !keys.covers(b"e", Some(&b"x"[..])));
        assert!(!keys.contains(b"0") && !keys.contains(b"g"));
    }
}
