//! Truncated entries that raft-engine finds again in its rewrite queue.

use crate::common::*;
use raft::Storage;
use rusd_messages::Index;
use rusd_raft::log::{Append, Conf, Truncated, Vote};
use rusd_raft::{Log, LogConfig};
use std::path::Path;

const SEGMENT_BYTES: usize = 8 << 10;

fn open(dir: &Path) -> Log {
    let config = LogConfig {
        segment_bytes: SEGMENT_BYTES as u64,
        purge_threshold_bytes: 0,
        ..LogConfig::new(dir)
    };
    Log::open(config).unwrap()
}

/// Fills segments with records that have no entries, and purges all that came before.
fn purge_all(log: &Log, dir: &Path) {
    let older = segments(dir);
    let mut writer = log.writer();
    for _ in 0..20 {
        for lost in ["x".repeat(SEGMENT_BYTES), String::new()] {
            let filler = Append {
                lost: Some(lost),
                ..Append::default()
            };
            writer.write(&filler).unwrap();
        }
    }
    writer.purge().unwrap();
    assert!(older.iter().all(|segment| !segment.exists()));
}

/// The entries through 11 are in the rewrite queue.
fn rewritten(dir: &Path) -> Log {
    let mut log = open(dir);
    log.bootstrap(&bootstrap(), Default::default()).unwrap();
    log.writer().write(&append(entries(2, 10, 10))).unwrap();
    purge_all(&log, dir);
    log
}

#[test]
fn a_truncation_outlives_the_segment_that_recorded_it() {
    for (index, last) in [(5, 12), (11, 12), (12, 12)] {
        let dir = tempfile::tempdir().unwrap();
        let log = rewritten(dir.path());
        let truncating = Append {
            truncate: Some(Truncated { index, term: 2 }),
            ..append(entries(12, 1, 10))
        };
        log.writer().write(&truncating).unwrap();
        purge_all(&log, dir.path());
        drop(log);
        assert_eq!(Log::open_read_only(dir.path()).unwrap().last_index(), last);
        let log = open(dir.path());
        log.writer().write(&append(entries(13, 1, 10))).unwrap();
        assert_eq!(log.reader().begins_after(), Some(Index(index)));
        drop(log);
        let tail = open(dir.path()).into_tail();
        assert_eq!((tail.first_index().unwrap(), tail.last()), (index + 1, 13));
        assert_eq!(read(&tail, index + 1).len() as u64, 13 - index);
    }
}

#[test]
fn entries_that_a_snapshot_has_replaced_stay_away() {
    let dir = tempfile::tempdir().unwrap();
    let log = rewritten(dir.path());
    let after = Truncated { index: 5, term: 2 };
    let reset = Append::reset(after, Vote::default(), Conf::default());
    log.writer().write(&reset).unwrap();
    log.writer().write(&append(entries(6, 1, 10))).unwrap();
    let truncation = Append {
        truncate: Some(Truncated { index: 6, term: 2 }),
        ..Append::default()
    };
    log.writer().write(&truncation).unwrap();
    purge_all(&log, dir.path());
    drop(log);
    assert_eq!(open(dir.path()).last_index(), 6);
}
