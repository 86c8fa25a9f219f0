#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::*;
use crate::log::{Append, Bootstrap, Identity, Log, LogConfig, LogError, segment};
use raft::eraftpb::Entry;
use rusd_messages::{ClusterId, MemberId};
use tempfile::TempDir;

const SEGMENT_BYTES: u64 = CHUNK_BYTES + 5_000;
const SECTOR_BYTES: usize = 512;

struct Disk(TempDir);

impl Disk {
    /// A log whose next append begins the second segment.
    fn new() -> (Self, Log) {
        let disk = Self(tempfile::tempdir().unwrap());
        let mut log = disk.open().unwrap();
        let (cluster, member) = (ClusterId(1), MemberId(1));
        let (identity, members) = (Identity { cluster, member }, Vec::new());
        (log.bootstrap(&Bootstrap { identity, members }, Default::default())).unwrap();
        append(&log, 1, SEGMENT_BYTES);
        (disk, log)
    }

    /// A closed log whose second segment is prewritten, and has the entries 2 to 4. Also where each of them ends.
    fn prewritten() -> (Self, [usize; 3]) {
        let (disk, log) = Self::new();
        grow(&log, 2);
        let ends = [2, 3, 4].map(|index| {
            append(&log, index, 1_500);
            let verified = segment::verify(&disk.read(2), 2, true);
            verified.unwrap().valid_bytes
        });
        (disk, ends)
    }

    fn open_with(&self, segment_bytes: u64) -> Result<Log, LogError> {
        let usual = LogConfig::new(self.0.path());
        Log::open(LogConfig {
            segment_bytes,
            ..usual
        })
    }

    fn open(&self) -> Result<Log, LogError> {
        self.open_with(SEGMENT_BYTES)
    }

    fn last_index(&self) -> u64 {
        self.open().unwrap().last_index()
    }

    fn spare(&self) -> PathBuf {
        self.0.path().join(SPARE_FILE)
    }

    fn segment(&self, number: u64) -> PathBuf {
        self.0.path().join(format!("{number:016}.raftlog"))
    }

    fn read(&self, number: u64) -> Vec<u8> {
        fs::read(self.segment(number)).unwrap()
    }
}

fn append(log: &Log, index: u64, bytes: u64) {
    let entry = Entry {
        index,
        data: vec![7; bytes as usize].into(),
        ..Entry::default()
    };
    let append = Append {
        entries: vec![entry],
        ..Append::default()
    };
    log.writer().write(&append).unwrap();
}

fn grow(log: &Log, chunks: usize) {
    (0..chunks).for_each(|_| log.spare.zeros.work(true, true));
}

#[test]
fn a_prewritten_segment_keeps_its_zeros_until_the_next_one_begins() {
    let (disk, _) = Disk::prewritten();
    assert!(!disk.spare().exists());
    for index in 5..8 {
        let mut log = disk.open().unwrap();
        assert_eq!(
            (log.last_index(), log.spare.newest().segment),
            (index - 1, 2)
        );
        log.begin_incarnation(1).unwrap();
        append(&log, index, 100);
        drop(log);
        assert_eq!(disk.read(2).len() as u64, SEGMENT_BYTES);
    }
    let log = disk.open().unwrap();
    append(&log, 8, SEGMENT_BYTES);
    append(&log, 9, 100);
    drop(log);
    assert!(disk.segment(3).exists());
    assert_eq!(disk.last_index(), 9);
}

#[test]
fn a_smaller_segment_size_leaves_no_zeros_before_the_next_segment() {
    let (disk, ends) = Disk::prewritten();
    append(&disk.open_with(1_000).unwrap(), 5, 100);
    assert_eq!((disk.read(2).len(), disk.last_index()), (ends[2], 5));
}

/// A power loss during the repair leaves another subset of the same sectors.
#[test]
fn any_subset_of_the_sectors_of_a_write_is_repaired_with_zeros() {
    let (disk, [_, start, end]) = Disk::prewritten();
    let whole = disk.read(2);
    let mut repaired = whole.clone();
    repaired[start..].fill(0);
    let sectors = Vec::from_iter(start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
    for lost in 1..1 << sectors.len() {
        let mut torn = whole.clone();
        for (_, sector) in (0..).zip(&sectors).filter(|(bit, _)| lost >> bit & 1 == 1) {
            torn[(sector * SECTOR_BYTES).max(start)..(sector + 1) * SECTOR_BYTES].fill(0);
        }
        // A lost sector may have held only the leading zeros of the length.
        if torn != whole {
            fs::write(disk.segment(2), torn).unwrap();
            assert_eq!(disk.last_index(), 3, "{lost:b}");
            assert!(disk.read(2) == repaired, "{lost:b}");
        }
    }
}

#[test]
fn a_power_loss_before_or_after_the_rename_loses_nothing() {
    for is_renamed in [false, true] {
        let (disk, log) = Disk::new();
        grow(&log, 2);
        drop(log);
        if is_renamed {
            fs::rename(disk.spare(), disk.segment(2)).unwrap();
        }
        append(&disk.open().unwrap(), 2, 100);
        assert_eq!((disk.last_index(), disk.spare().exists()), (2, false));
    }
}

#[test]
fn a_prewritten_segment_that_ends_inside_a_record_is_refused() {
    let (disk, [_, start, end]) = Disk::prewritten();
    let whole = disk.read(2);
    for cut in [start + 1, start + 15, start + 16, start + 700, end - 1] {
        fs::write(disk.segment(2), &whole[..cut]).unwrap();
        let error = disk.open().unwrap_err().to_string();
        let reason = format!(
            "inside the record at byte {start}, but it was synced with {SEGMENT_BYTES} bytes"
        );
        assert!(error.contains(&reason), "{error}");
        assert_eq!(disk.read(2).len(), cut);
    }
}

#[test]
fn a_start_records_the_length_again() {
    let (disk, _) = Disk::prewritten();
    disk.open().unwrap().begin_incarnation(1).unwrap();
    let whole = disk.read(2);
    let end = segment::verify(&whole, 2, true).unwrap().valid_bytes;
    fs::write(disk.segment(2), &whole[..end + 1]).unwrap();
    assert!(matches!(disk.open(), Err(LogError::Damaged { .. })));
}

#[test]
fn an_append_does_without_a_spare_that_is_incomplete_busy_deleted_or_replaced() {
    for case in ["incomplete", "busy", "deleted", "replaced", "no room"] {
        let (disk, log) = Disk::new();
        grow(&log, if case == "incomplete" { 1 } else { 2 });
        let busy = (case == "busy").then(|| log.spare.zeros.state.lock());
        if matches!(case, "deleted" | "replaced") {
            fs::remove_file(disk.spare()).unwrap();
        }
        if case == "replaced" {
            fs::write(disk.spare(), vec![1; SEGMENT_BYTES as usize]).unwrap();
        }
        if case == "no room" {
            log.spare.zeros.work(true, false);
        }
        append(&log, 2, SEGMENT_BYTES);
        drop(busy);
        assert_eq!(log.spare.newest().segment, 0, "{case}");
        assert_eq!(
            disk.spare().exists(),
            matches!(case, "incomplete" | "busy"),
            "{case}"
        );
        grow(&log, 2);
        append(&log, 3, 100);
        assert_eq!(log.spare.newest().segment, 3, "{case}");
        drop(log);
        assert_eq!(disk.last_index(), 3, "{case}");
    }
}

/// It could be a second name of a segment, after a crash of a file system without a journal.
#[test]
fn a_file_with_the_name_of_the_spare_is_never_written() {
    let (disk, log) = Disk::new();
    fs::hard_link(disk.segment(1), disk.spare()).unwrap();
    let before = disk.read(1);
    grow(&log, 3);
    assert!(disk.read(1) == before && !disk.spare().exists());
}
