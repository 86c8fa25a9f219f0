//! Decides whether a cluster still uploads to a timeline.
//!
//! A running cluster uploads even while it is idle. A timeline is *live* if its last upload is younger than the longest
//! pause of such a cluster. Both times are by the store's clock. A silent timeline may belong to a cluster that is
//! only stopped or cut off, so silence alone never justifies a deletion.

use crate::{Catalog, Lines};

/// A longer upload interval does not lengthen the pauses, because heartbeats fill them.
const PACE_MS_MAX: u64 = 1_000;
const SILENT_PACES: u64 = 125;

/// A running cluster with this upload interval changes its archive within this time, even if it is idle.
pub const fn silence_ms(interval_ms: u64) -> u64 {
    match interval_ms < PACE_MS_MAX {
        true => SILENT_PACES * interval_ms,
        false => SILENT_PACES * PACE_MS_MAX,
    }
}

/// A line of the archive that is not a cluster's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherLine {
    /// Its open timeline.
    pub timeline: u32,
    /// The cluster ID in that timeline's claim, or 0 if the claim is lost.
    pub cluster: u64,
    /// Whether it is live, and has uploaded since the cluster's own timeline began. Two clusters then share the archive.
    pub is_shared: bool,
}

impl Lines {
    /// For how much longer a timeline counts as live if it gets no further upload. None if it is not live.
    pub(crate) fn live_for_ms(&self, catalog: &Catalog, timeline: u32, now_ms: u64) -> Option<u64> {
        let silence_ms = silence_ms(self.interval_ms(timeline).unwrap_or(u64::MAX));
        let uploaded_ms = catalog.timeline(timeline).uploaded_ms?;
        uploaded_ms.saturating_add(silence_ms).checked_sub(now_ms)
    }

    /// A line beside that of `own`. It prefers one that another cluster uses now, and then the newest.
    pub fn other_line(&self, catalog: &Catalog, own: u32, now_ms: u64) -> Option<OtherLine> {
        let describe = |timeline| OtherLine {
            timeline,
            cluster: self.claim(timeline).map_or(0, |it| it.cluster),
            is_shared: self.live_for_ms(catalog, timeline, now_ms).is_some()
                && catalog.timeline(timeline).uploaded_ms > catalog.timeline(own).claimed_ms,
        };
        let others = self.others(catalog, own).map(describe);
        others.max_by_key(|it| (it.is_shared, it.timeline))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::names::{Named, claim_name};
    use crate::{Access, Claim, Descent, LogObject, Objects, Shape, Store, Tip};

    /// Claims as they are stored: that of timeline 1 by release 2.0.0's format, and that of 2 with an interval.
    fn lines(catalog: &Catalog) -> Lines {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("file://{}", directory.path().display());
        let store = Store::open(&url.parse().unwrap(), Access::Upload).unwrap();
        for (timeline, interval_ms) in [(1, None), (2, Some(100))] {
            let claim = Claim {
                timeline,
                id: 1,
                cluster: 0xa0 + u64::from(timeline),
                member: 1,
                is_restored: false,
                start: Tip::default(),
            };
            let descent = Descent::new(None, interval_ms);
            claim.write_with_descent(&store, &descent).unwrap();
            let stored = store.read(&claim_name(timeline), None).unwrap();
            assert_eq!(stored.ends_with(br#"],"interval_ms":100}"#), timeline == 2);
        }
        Lines::read(&store, catalog, &Lines::default()).unwrap()
    }

    fn log(timeline: u32, shape: Shape, time_ms: u64) -> Named {
        let mut tip = Tip::default();
        (tip.point.index, tip.point.time_ms) = (5, time_ms);
        Named::Log(LogObject {
            timeline,
            after: 0,
            tip,
            shape,
            writer: 1,
            crc: 0,
            bytes: 1,
        })
    }

    fn forked() -> Catalog {
        let mut catalog = Catalog::default();
        catalog.add(Named::Claim(1), 1_000);
        catalog.add(log(1, Shape::Segment, 2_000), 2_000);
        catalog.add(Named::Claim(2), 3_000);
        catalog.add(log(2, Shape::Segment, 4_000), 4_000);
        catalog
    }

    #[test]
    fn a_timeline_is_live_for_125_intervals_and_at_most_125_seconds() {
        let mut catalog = forked();
        let lines = lines(&catalog);
        catalog.add(log(1, Shape::Pack, 2_000), 100_000);
        for (timeline, now_ms, expected) in [
            (1, 126_000, Some(1_000)),
            (1, 127_001, None),
            (2, 16_000, Some(500)),
            (2, 16_501, None),
            (3, 0, None),
        ] {
            assert_eq!(lines.live_for_ms(&catalog, timeline, now_ms), expected);
        }
        assert_eq!(silence_ms(3_600_000), 125_000);
    }

    #[test]
    fn an_archive_is_shared_only_while_the_other_line_goes_on_beside_the_own() {
        let mut catalog = forked();
        let lines = lines(&catalog);
        let other = |catalog: &Catalog, own, now_ms| {
            let line = lines.other_line(catalog, own, now_ms).unwrap();
            (line.timeline, line.cluster, line.is_shared)
        };
        assert_eq!(other(&catalog, 1, 5_000), (2, 0xa2, true));
        assert_eq!(other(&catalog, 1, 20_000), (2, 0xa2, false));
        // As after a forced start: the old cluster has stopped before the new timeline began.
        assert_eq!(other(&catalog, 2, 5_000), (1, 0xa1, false));
        catalog.add(log(1, Shape::Idle, 5_000), 5_000);
        assert_eq!(other(&catalog, 2, 5_000), (1, 0xa1, true));
    }
}
