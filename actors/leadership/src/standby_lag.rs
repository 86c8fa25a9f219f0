//! Measures how many seconds of writes each [standby](rusd_proto::standby) may lack.
//!
//! The *lag* is the time since the last moment for which a standby has reported every committed entry. So it also grows
//! while the standby is silent. It needs only this member's clock. Every member measures it, so a new leader knows it.

use rusd_messages::MemberId;
use rusd_messages::cells::peer_health::Reports;
use std::collections::BTreeMap;

/// At this number, every second sample is dropped. The lag is then too high, and never too low.
const SAMPLES_MAX: usize = 1_024;

/// See the module.
#[derive(Default)]
pub(crate) struct StandbyLag {
    /// The commit index at some times, in ascending order of both.
    samples: Vec<(u64, u64)>,
    /// For each standby, the moment of the module's comment. None until this member has seen such a moment.
    current_ms: BTreeMap<MemberId, Option<u64>>,
}

impl StandbyLag {
    /// The standbys are now these.
    pub(crate) fn track(&mut self, standbys: impl Iterator<Item = MemberId>) {
        let known = |id| (id, self.current_ms.get(&id).copied().flatten());
        self.current_ms = standbys.map(known).collect();
    }

    /// Returns the lag of each standby, in milliseconds. None if it may be older than this member's start.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        committed: u64,
        reports: &Reports,
    ) -> BTreeMap<MemberId, Option<u64>> {
        if self.samples.len() >= SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        // Raft has published no commit index before its first round.
        self.samples
            .extend((committed > 0).then_some((now_ms, committed)));
        let (mut lags, mut oldest_ms) = (BTreeMap::new(), now_ms);
        for (id, current_ms) in &mut self.current_ms {
            if let Some((arrived_ms, report)) = reports.get(id)
                && let Some((at_ms, _)) = self.samples.iter().rfind(|it| it.1 <= report.applied)
            {
                *current_ms = Some((*at_ms).min(*arrived_ms)).max(*current_ms);
            }
            oldest_ms = oldest_ms.min(current_ms.unwrap_or_default());
            lags.insert(*id, current_ms.map(|it| now_ms.saturating_sub(it)));
        }
        self.samples.retain(|it| it.0 >= oldest_ms);
        lags
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_messages::health::Report;

    const STANDBY: MemberId = MemberId(4);

    /// The lag after these seconds. `applied` is what the standby reports in a second, if anything.
    fn run(
        lag: &mut StandbyLag,
        seconds: std::ops::RangeInclusive<u64>,
        committed: impl Fn(u64) -> u64,
        applied: impl Fn(u64) -> Option<u64>,
    ) -> Option<u64> {
        lag.track([STANDBY].into_iter());
        let mut last = None;
        for second in seconds {
            let report = |applied| Report {
                applied,
                ..Report::default()
            };
            let reports = Reports::from_iter(
                applied(second).map(|it| (STANDBY, (second * 1_000, report(it)))),
            );
            last = lag.tick(second * 1_000, committed(second), &reports)[&STANDBY]
                .map(|it| it / 1_000);
            assert!(lag.samples.len() <= SAMPLES_MAX);
        }
        last
    }

    #[test]
    fn the_lag_is_the_age_of_the_newest_state_that_the_standby_has_reported() {
        let (lag, busy) = (&mut StandbyLag::default(), |second| second * 100);
        assert_eq!(run(lag, 1..=10, busy, |it| Some(busy(it))), Some(0));
        assert_eq!(run(lag, 11..=40, busy, |it| Some(busy(it - 7))), Some(7));
        assert_eq!(run(lag, 41..=3_633, busy, |_| None), Some(3_600));
        assert!(run(lag, 3_634..=3_634, busy, |_| Some(busy(3_534))) >= Some(100));
        assert_eq!(run(lag, 3_635..=3_635, busy, |it| Some(busy(it))), Some(0));
    }

    #[test]
    fn a_standby_that_was_behind_before_the_start_has_no_known_lag() {
        let lag = &mut StandbyLag::default();
        assert_eq!(run(lag, 1..=1, |_| 0, |_| Some(5)), None);
        assert_eq!(run(lag, 2..=5, |_| 7, |_| None), None);
        assert_eq!(run(lag, 6..=9, |_| 7, |_| Some(5)), None);
        assert_eq!(run(lag, 10..=10, |_| 7, |_| Some(7)), Some(0));
    }

    #[test]
    fn an_idle_cluster_has_a_lag_only_while_its_standby_is_silent() {
        let lag = &mut StandbyLag::default();
        assert_eq!(run(lag, 1..=100, |_| 7, |_| Some(7)), Some(0));
        assert_eq!(run(lag, 101..=160, |_| 7, |_| None), Some(60));
    }
}
