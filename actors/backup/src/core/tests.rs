#![allow(clippy::unwrap_used)]

use super::*;
use crate::job::Survey;
use crate::relation::Relation;
use rusd_backup_archive::ArchiveError;

const INTERVAL_MS: u64 = 100;
const EPOCH_MS: u64 = 1_800_000_000_000;

fn config(interval_ms: u64) -> Config {
    let policy = Policy {
        interval_ms,
        retention_ms: None,
    };
    Config {
        member: 1,
        cluster: 2,
        claim_id: 3,
        restored_from: None,
        policy,
    }
}

#[test]
fn the_pause_of_maintenance_depends_on_the_failure_and_on_its_cost() {
    for (kind, took_s, expected_s) in [
        (Kind::Unavailable, 0, [5, 10, 20, 40, 60, 60, 60, 60, 60]),
        (Kind::Unavailable, 9, [5, 10, 20, 40, 80, 90, 90, 90, 90]),
        (
            Kind::Unavailable,
            99,
            [5, 10, 20, 40, 80, 160, 320, 600, 600],
        ),
        (Kind::Denied, 0, [5, 10, 20, 40, 80, 160, 320, 600, 600]),
    ] {
        let mut core = Core::new(config(1_000), Options::default(), 0);
        core.now_ms = took_s * 1_000;
        let pauses_s = expected_s.map(|_| {
            core.end_maintenance(Err(ArchiveError::new(kind, "injected")));
            (core.maintenance.due_ms - core.now_ms) / 1_000
        });
        assert_eq!(pauses_s, expected_s, "{kind:?} after {took_s} s");
    }
}

#[test]
fn marks_are_thinned_evenly_during_a_long_outage() {
    let config = config(INTERVAL_MS);
    let (mut core, mut sample) = (Core::new(config, Options::default(), 0), Sample::default());
    sample.leader = Some(1);
    // Eight hours, during which the first survey gets no answer.
    for index in 1..=288_000 {
        (sample.mark.index, sample.mark.time_ms) = (index, EPOCH_MS + index * INTERVAL_MS);
        core.tick(index * INTERVAL_MS, sample, Surroundings::default());
    }
    let mut head = Head {
        timeline: 1,
        ..Head::default()
    };
    head.claim = Some(Claim {
        timeline: 1,
        id: config.claim_id,
        cluster: config.cluster,
        member: 1,
        is_restored: false,
        start: head.tip,
    });
    for _ in 0..2 {
        let survey = Survey {
            head,
            relation: Relation::Own,
            news: News::default(),
            store_clock: None,
            overview: None,
        };
        core.done(Outcome::Surveyed {
            survey: Ok(Box::new(survey)),
            commit: Some((core.now_ms, core.applied())),
            pages: 0,
        });
    }
    let marks = core.tasks.into_iter().find_map(|task| match task {
        Task::Upload { marks, .. } => Some(marks),
        _ => None,
    });
    for pair in marks.unwrap().windows(2) {
        let (before_ms, mark) = (pair[0].time_ms, pair[1]);
        assert!(mark.time_ms - before_ms <= 2_100, "{pair:?}");
        let is_merged = mark.index > pair[0].index + 1;
        assert_eq!(
            mark.since_ms,
            u64::from(is_merged) * (before_ms + INTERVAL_MS)
        );
    }
}
