//! What opening the log does to the end of its newest segment.

use crate::common::*;
use rusd_raft::{Log, LogConfig, LogError};
use std::fs;
use std::path::Path;

fn open(dir: &Path) -> Log {
    Log::open(LogConfig::new(dir)).unwrap()
}

/// Appends the beginning of a record. Returns the segment before that, and the torn bytes.
fn tear(dir: &Path, bytes: usize) -> (Vec<u8>, Vec<u8>) {
    let path = segments(dir).pop().unwrap();
    let (whole, torn) = (fs::read(&path).unwrap(), vec![0x55; bytes]);
    fs::write(path, [&whole[..], &torn, &[0; 4096]].concat()).unwrap();
    (whole, torn)
}

#[test]
fn the_newest_torn_tails_are_kept_in_files() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    drop(new_log(dir));
    fs::write(dir.join("torn-tail-1"), "an operator's").unwrap();
    let copy = |number: usize| dir.join(format!("torn-tail-{number:08}"));
    for number in 1..=10 {
        let (whole, torn) = tear(dir, 100 + number);
        drop(Log::open_read_only(dir).unwrap());
        assert!(!copy(number).exists());
        drop(open(dir));
        assert_eq!(fs::read(copy(number)).unwrap(), torn);
        assert_eq!(fs::read(&segments(dir)[0]).unwrap(), whole);
    }
    assert!((1..=10).filter(|it| copy(*it).exists()).eq(3..=10));
    assert!(dir.join("torn-tail-1").exists());
}

#[test]
fn a_log_that_is_refused_keeps_its_tail() {
    let dir = tempfile::tempdir().unwrap();
    let mut beyond = append(entries(2, 1, 10));
    beyond.vote.as_mut().unwrap().commit = 9;
    new_log(dir.path()).writer().write(&beyond).unwrap();
    tear(dir.path(), 100);
    let content = || fs::read(&segments(dir.path())[0]).unwrap();
    let before = content();
    let refused = Log::open(LogConfig::new(dir.path()));
    assert!(matches!(refused, Err(LogError::Damaged { .. })));
    assert_eq!(content(), before);
}

#[test]
fn a_segment_that_a_crash_has_left_without_a_header_takes_entries() {
    for content in [&[][..], &[0; 69], &[0; 4096], b"RAFT-LOG"] {
        let dir = tempfile::tempdir().unwrap();
        drop(new_log(dir.path()));
        for name in ["0000000000000002.raftlog", "0000000000000002.rewrite"] {
            fs::write(dir.path().join(name), content).unwrap();
        }
        assert_eq!(Log::open_read_only(dir.path()).unwrap().last_index(), 1);
        let written = entries(2, 3, 100);
        open(dir.path())
            .writer()
            .write(&append(written.clone()))
            .unwrap();
        assert_eq!(read(&open(dir.path()).into_tail(), 2), written);
    }
}
