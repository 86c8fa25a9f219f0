//! The log on disk across restarts, crashes and damage.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::*;
use raft::Storage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_messages::ClusterId;
use rusd_raft::log::{Append, Conf, LogTail, Truncated, segment};
use rusd_raft::{Identity, Log, LogConfig, LogError, StartError};
use std::fs;
use std::path::Path;

#[test]
fn a_new_log_begins_as_etcds_does() {
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    drop(log);
    let log = Log::open(LogConfig::new(dir.path())).unwrap();
    let identity = Identity {
        cluster: ClusterId(0xc1),
        member: MEMBER,
    };
    assert_eq!(log.identity(), Some(identity));
    let tail = log.into_tail();
    let state = tail.initial_state().unwrap();
    assert_eq!((state.hard_state.term, state.hard_state.commit), (1, 1));
    assert_eq!(state.conf_state.voters, [MEMBER.0]);
    let entries = read(&tail, 1);
    assert_eq!(
        (entries.len(), entries[0].term, entries[0].index),
        (1, 1, 1)
    );
    let json = br#"{"id":161,"peerURLs":null}"#;
    let expected = [&[0x10, 0, 0x18, 0xa1, 0x01, 0x22, 26], json.as_slice()].concat();
    assert_eq!(entries[0].data, expected);
}

#[test]
fn a_log_is_set_up_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = new_log(dir.path());
    assert!(matches!(
        log.bootstrap(&bootstrap(), Default::default()),
        Err(LogError::AlreadyBootstrapped { .. })
    ));
}

#[test]
fn entries_vote_and_configuration_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    let mut writer = log.writer();
    writer.write(&append(entries(2, 50, 300))).unwrap();
    writer.write(&append(entries(52, 1, 70_000))).unwrap();
    drop((log, writer));
    let tail = Log::open(LogConfig::new(dir.path())).unwrap().into_tail();
    assert_eq!(tail.last(), 52);
    assert_eq!(tail.vote().commit, 51);
    assert_eq!(tail.term(30).unwrap(), 2);
    for entry in read(&tail, 2) {
        let bytes = if entry.index == 52 { 70_000 } else { 300 };
        assert_eq!(entry.data, content(entry.index, bytes));
    }
}

#[test]
fn a_later_append_replaces_the_end_of_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    let mut writer = log.writer();
    writer.write(&append(entries(2, 10, 10))).unwrap();
    let mut other = entries(5, 2, 20);
    other.iter_mut().for_each(|entry| entry.term = 3);
    writer.write(&append(other)).unwrap();
    drop((log, writer));
    let tail = Log::open(LogConfig::new(dir.path())).unwrap().into_tail();
    let terms: Vec<(u64, u64)> = read(&tail, 2).iter().map(|e| (e.index, e.term)).collect();
    assert_eq!(terms, [(2, 2), (3, 2), (4, 2), (5, 3), (6, 3)]);
}

#[test]
fn pr_11_a_log_in_use_is_refused_with_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let _open = new_log(dir.path());
    let error = Log::open(LogConfig::new(dir.path())).unwrap_err();
    assert!(matches!(error, LogError::InUse { .. }), "{error}");
    assert!(error.to_string().contains(dir.path().to_str().unwrap()));
}

/// What a crash that stops at byte `cut` may leave of what comes behind. A disk writes whole sectors.
fn tear(bytes: &mut Vec<u8>, cut: usize, tail: &str, synced: &[(usize, u64)]) {
    const SECTOR_BYTES: usize = 512;
    let end = synced.last().unwrap().0;
    let ends = || synced.iter().map(|(at, _)| *at);
    // A record that was complete before the crash is there whole; nothing is behind the torn one.
    let torn_start = ends().rfind(|at| *at <= cut).unwrap();
    let torn_end = ends().find(|at| *at > cut).unwrap_or(end);
    match tail {
        "gone" => bytes.truncate(cut),
        "zeros" => bytes[(cut / SECTOR_BYTES * SECTOR_BYTES).max(torn_start)..].fill(0),
        // Pages of one write may reach the disk in any order: its start may be what is missing.
        _ => {
            bytes[torn_end..].fill(0);
            // The first bytes of a length are zero anyway: at least its header is missing.
            let missing = cut.max(torn_start + 16).next_multiple_of(SECTOR_BYTES);
            bytes[torn_start..missing.min(torn_end)].fill(0);
        }
    }
}

/// Whatever byte a crash stops at, the log is a prefix of what was written with every synced batch in it.
#[test]
fn a_crash_at_any_byte_leaves_a_prefix() {
    crash_at_any_byte(new_log, 400);
}

#[test]
fn a_crash_at_any_byte_of_compressed_records_leaves_a_prefix() {
    crash_at_any_byte(new_compressed_log, 20_000);
}

/// Each repeats its first tenth.
fn compressible(first: u64, count: u64, bytes: usize) -> Vec<raft::eraftpb::Entry> {
    let mut entries = entries(first, count, bytes / 10);
    for entry in &mut entries {
        entry.data = entry.data.repeat(10).into();
    }
    entries
}

fn new_compressed_log(dir: &Path) -> Log {
    let mut log = Log::open(LogConfig {
        compresses: Some(true),
        ..LogConfig::new(dir)
    })
    .unwrap();
    log.bootstrap(&bootstrap(), Default::default()).unwrap();
    log
}

#[test]
fn a_log_keeps_its_format_until_a_start_asks_for_compression() {
    let dir = tempfile::tempdir().unwrap();
    drop(new_log(dir.path()));
    // A start that is refused begins no incarnation.
    drop(
        Log::open(LogConfig {
            compresses: Some(true),
            ..LogConfig::new(dir.path())
        })
        .unwrap(),
    );
    let stored_bytes = || {
        let bytes = fs::read(&segments(dir.path())[0]).unwrap();
        segment::verify(&bytes, 1, true).unwrap().valid_bytes
    };
    let mut written = Vec::new();
    let shrinks = [None, Some(true), None, Some(false), None].map(|compresses| {
        let mut log = Log::open(LogConfig {
            compresses,
            ..LogConfig::new(dir.path())
        })
        .unwrap();
        log.begin_incarnation(7).unwrap();
        let (before, batch) = (
            stored_bytes(),
            compressible(log.last_index() + 1, 3, 15_000),
        );
        written.extend(batch.clone());
        log.writer().write(&append(batch)).unwrap();
        stored_bytes() - before < 15_000
    });
    assert_eq!(shrinks, [false, true, true, false, true]);
    assert!(read(&Log::open_read_only(dir.path()).unwrap().into_tail(), 2) == written);
}

#[test]
fn compressed_entries_and_the_format_survive_a_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    drop(new_compressed_log(dir.path()));
    let config = LogConfig {
        segment_bytes: 1024,
        purge_threshold_bytes: 0,
        ..LogConfig::new(dir.path())
    };
    let mut writer = Log::open(config.clone()).unwrap().writer();
    for index in 2..22 {
        writer
            .write(&append(compressible(index, 1, 15_000)))
            .unwrap();
    }
    writer.purge().unwrap();
    drop(writer);
    assert!(!dir.path().join("0000000000000001.raftlog").exists());
    let log = Log::open(config).unwrap();
    assert!(log.compresses());
    assert!(read(&log.into_tail(), 2) == compressible(2, 20, 15_000));
}

fn crash_at_any_byte(new_log: fn(&Path) -> Log, entry_bytes_max: usize) {
    let dir = tempfile::tempdir().unwrap();
    let crashed = dir.path().join("crashed");
    let live = dir.path().join("live");
    let log = new_log(&live);
    let mut writer = log.writer();
    let mut rng = StdRng::seed_from_u64(1);
    let segment = live.join("0000000000000001.raftlog");
    let valid = |path: &Path| {
        segment::verify(&fs::read(path).unwrap(), 1, true)
            .unwrap()
            .valid_bytes
    };

    // (bytes on disk, last index) after each batch.
    let mut synced = vec![(valid(&segment), 1)];
    for _ in 0..25 {
        let last = synced.last().unwrap().1;
        let count = rng.random_range(1..6);
        let bytes = rng.random_range(0..entry_bytes_max);
        writer
            .write(&append(compressible(last + 1, count, bytes)))
            .unwrap();
        synced.push((valid(&segment), last + count));
    }
    let end = synced.last().unwrap().0;
    let first = synced[0].0;
    let mut cuts: Vec<usize> = synced
        .iter()
        .step_by(4)
        .flat_map(|(at, _)| [at - 1, *at, at + 1])
        .collect();
    cuts.extend((0..20).map(|_| rng.random_range(first..end)));
    for cut in cuts.into_iter().filter(|cut| *cut >= first) {
        for tail in ["gone", "zeros", "old"] {
            snapshot_of(&live, &crashed);
            let path = crashed.join("0000000000000001.raftlog");
            let mut bytes = fs::read(&path).unwrap();
            bytes.truncate(end + 4096);
            tear(&mut bytes, cut, tail, &synced);
            fs::write(&path, bytes).unwrap();
            let expected = synced.iter().rev().find(|(at, _)| *at <= cut).unwrap().1;
            let tail_log = Log::open(LogConfig::new(&crashed))
                .unwrap_or_else(|error| panic!("cut at {cut}, {tail}: {error}"))
                .into_tail();
            assert_eq!(tail_log.last(), expected, "cut at {cut}, {tail}");
            assert_eq!(read(&tail_log, 1).len() as u64, tail_log.last());
        }
    }
}

#[test]
fn a_flipped_bit_is_refused_with_path_and_remedy() {
    flip_bits(new_log, 100);
    flip_bits(new_compressed_log, 15_000);
}

fn flip_bits(new_log: fn(&Path) -> Log, entry_bytes: usize) {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let damaged = dir.path().join("damaged");
    let log = new_log(&live);
    let mut writer = log.writer();
    for batch in 0..10 {
        writer
            .write(&append(compressible(2 + batch * 3, 3, entry_bytes)))
            .unwrap();
    }
    let name = "0000000000000001.raftlog";
    let bytes = fs::read(live.join(name)).unwrap();
    let valid = segment::verify(&bytes, 1, true).unwrap().valid_bytes;
    let mut rng = StdRng::seed_from_u64(2);
    for _ in 0..60 {
        snapshot_of(&live, &damaged);
        let at = rng.random_range(0..valid);
        let mut bytes = bytes.clone();
        bytes[at] ^= 1 << rng.random_range(0..8);
        fs::write(damaged.join(name), &bytes).unwrap();
        let error = Log::open(LogConfig::new(&damaged)).unwrap_err();
        assert!(
            matches!(error, LogError::Damaged { .. }),
            "byte {at}: {error}"
        );
        let text = error.to_string();
        assert!(
            text.contains(name) && text.contains("backup of the whole data directory"),
            "{text}"
        );
        assert_eq!(
            fs::read(damaged.join(name)).unwrap(),
            bytes,
            "the evidence must not be touched"
        );
    }
}

/// A server of format 1 was killed after five puts.
const FORMAT_1: &[u8] = include_bytes!("../data/format-1.raftlog");

#[test]
fn a_torn_tail_of_format_1_is_cut_off_and_damage_is_refused() {
    let verify = |bytes: &[u8]| segment::verify(bytes, 1, true);
    let whole = verify(FORMAT_1).unwrap();
    let last = verify(&FORMAT_1[..whole.valid_bytes - 9])
        .unwrap()
        .valid_bytes;
    for end in last..whole.valid_bytes {
        for zeros in [0, 5000] {
            let torn = verify(&[&FORMAT_1[..end], &vec![0; zeros]].concat()).unwrap();
            assert_eq!((torn.records, torn.valid_bytes), (whole.records - 1, last));
        }
    }
    // In the record before the last, also its length; and in the content of the last.
    let before = verify(&FORMAT_1[..last - 9]).unwrap().valid_bytes;
    for at in (before..last).chain(last + 16..whole.valid_bytes - 1) {
        let mut damaged = FORMAT_1.to_vec();
        damaged[at] ^= 0x10;
        assert!(verify(&damaged).is_err(), "byte {at}");
    }

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0000000000000001.raftlog");
    let open = || Log::open(LogConfig::new(dir.path())).unwrap();
    fs::write(&path, &FORMAT_1[..last]).unwrap();
    let expected = open().last_index();
    fs::write(&path, &FORMAT_1[..whole.valid_bytes - 9]).unwrap();
    open().begin_incarnation(7).unwrap();
    assert_eq!(open().last_index(), expected);
}

#[test]
fn a_log_of_the_format_before_is_taken_over() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0000000000000001.raftlog");
    let open = || Log::open(LogConfig::new(dir.path()));

    fs::write(&path, [FORMAT_1, &[0; 5000]].concat()).unwrap();
    let mut log = open().unwrap();
    log.begin_incarnation(7).unwrap();
    let last = log.last_index();
    assert!(last > 5);
    log.writer()
        .write(&append(entries(last + 1, 3, 10)))
        .unwrap();
    drop(log);
    // From here on damage at the end is noticed.
    let bytes = fs::read(&path).unwrap();
    let end = segment::verify(&bytes, 1, true).unwrap().valid_bytes;
    let mut damaged = bytes.clone();
    damaged[end - 100] ^= 1;
    fs::write(&path, damaged).unwrap();
    assert!(matches!(open(), Err(LogError::Damaged { .. })));
    fs::write(&path, bytes).unwrap();
    assert_eq!(open().unwrap().last_index(), last + 3);
}

/// A client stores copies of the log itself; the write after which the power fails is such a value.
#[test]
fn a_torn_value_made_of_records_of_the_log_is_cut_off() {
    const SEGMENT: &str = "0000000000000001.raftlog";
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    let mut writer = log.writer();
    writer.write(&append(entries(2, 20, 100))).unwrap();
    let path = dir.path().join(SEGMENT);
    let before = fs::read(&path).unwrap();
    let valid = segment::verify(&before, 1, true).unwrap().valid_bytes;
    let mut value = entries(22, 1, 0);
    value[0].data = before[segment::SEGMENT_HEADER_BYTES..valid]
        .repeat(100)
        .into();
    writer.write(&append(value)).unwrap();
    drop((log, writer));
    let mut bytes = fs::read(&path).unwrap();
    let end = segment::verify(&bytes, 1, true).unwrap().valid_bytes;
    // The end of the write is what is missing.
    bytes[(valid + end) / 2 / 512 * 512..].fill(0);
    fs::write(&path, bytes).unwrap();
    assert_eq!(
        Log::open(LogConfig::new(dir.path())).unwrap().last_index(),
        21
    );
}

#[test]
fn a_segment_of_any_size_is_read() {
    const BYTES: u64 = 1200 << 20;
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    log.writer().write(&append(entries(2, 5, 10))).unwrap();
    drop(log);
    // As if it were preallocated: it takes no room on the disk.
    let segment = fs::File::options()
        .write(true)
        .open(&segments(dir.path())[0]);
    segment.unwrap().set_len(BYTES).unwrap();
    assert_eq!(
        Log::open(LogConfig::new(dir.path())).unwrap().last_index(),
        6
    );
}

#[test]
fn a_configuration_of_an_entry_that_the_log_does_not_have_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    let mut conf = Conf {
        index: u64::MAX,
        ..Conf::default()
    };
    conf.state.voters = vec![MEMBER.0];
    let append = Append {
        conf: Some(Box::new(conf)),
        must_sync: true,
        ..Append::default()
    };
    log.writer().write(&append).unwrap();
    drop(log);
    let error = Log::open(LogConfig::new(dir.path())).unwrap_err();
    assert!(matches!(error, LogError::Damaged { .. }), "{error}");
}

/// Writes through several segments.
fn many_segments(dir: &Path) -> u64 {
    let config = LogConfig {
        segment_bytes: 64 << 10,
        purge_threshold_bytes: 128 << 10,
        ..LogConfig::new(dir)
    };
    let mut log = Log::open(config).unwrap();
    log.bootstrap(&bootstrap(), Default::default()).unwrap();
    let mut writer = log.writer();
    for batch in 0..40 {
        writer
            .write(&append(entries(2 + batch * 10, 10, 1_000)))
            .unwrap();
    }
    401
}

#[test]
fn a_missing_or_shortened_segment_in_the_middle_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let damaged = dir.path().join("damaged");
    many_segments(&live);
    assert!(segments(&live).len() > 4);

    snapshot_of(&live, &damaged);
    fs::remove_file(&segments(&damaged)[2]).unwrap();
    assert!(matches!(
        Log::open(LogConfig::new(&damaged)),
        Err(LogError::Damaged { .. })
    ));

    snapshot_of(&live, &damaged);
    fs::remove_file(&segments(&damaged)[0]).unwrap();
    let error = Log::open(LogConfig::new(&damaged)).unwrap_err();
    assert!(matches!(error, LogError::Damaged { .. }), "{error}");

    snapshot_of(&live, &damaged);
    let third = segments(&damaged)[2].clone();
    let bytes = fs::read(&third).unwrap();
    fs::write(&third, &bytes[..bytes.len() - 10]).unwrap();
    assert!(matches!(
        Log::open(LogConfig::new(&damaged)),
        Err(LogError::Damaged { .. })
    ));
}

#[test]
fn a_log_whose_newest_segments_are_gone_does_not_start_below_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let last = many_segments(dir.path());
    fs::remove_file(segments(dir.path()).last().unwrap()).unwrap();
    let tail = Log::open(LogConfig::new(dir.path())).unwrap().into_tail();
    assert!(tail.last() < last);
    let error = start_error(last, tail);
    assert!(matches!(error, StartError::LostEntries { .. }), "{error}");
}

fn start_error(applied: u64, tail: LogTail) -> StartError {
    let log = (tail, Default::default());
    admitted_core(core_config(applied, 1), log, Default::default(), 0).unwrap_err()
}

#[test]
fn truncation_removes_segments_and_survives_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig {
        segment_bytes: 64 << 10,
        purge_threshold_bytes: 128 << 10,
        ..LogConfig::new(dir.path())
    };
    let mut log = Log::open(config.clone()).unwrap();
    log.bootstrap(&bootstrap(), Default::default()).unwrap();
    let mut writer = log.writer();
    let mut most = 0;
    for batch in 0..100u64 {
        let first = 2 + batch * 10;
        let mut append = append(entries(first, 10, 1_000));
        if batch % 5 == 4 {
            append.truncate = Some(Truncated {
                index: first - 1,
                term: 2,
            });
        }
        writer.write(&append).unwrap();
        writer.purge().unwrap();
        most = most.max(segments(dir.path()).len());
    }
    assert!(most <= 5, "{most} segments");
    drop((log, writer));
    let log = Log::open(config).unwrap();
    let tail = log.into_tail();
    assert_eq!(
        tail.truncated(),
        Truncated {
            index: 991,
            term: 2
        }
    );
    assert_eq!((tail.first_index().unwrap(), tail.last()), (992, 1001));
    assert_eq!(read(&tail, 992).len(), 10);
    assert_eq!(tail.term(991).unwrap(), 2);

    let error = start_error(500, tail);
    assert!(
        matches!(
            error,
            StartError::StoreTooOld {
                applied: 500,
                truncated: 991
            }
        ),
        "{error}"
    );
}

#[test]
fn a_log_truncated_to_its_end_goes_on_from_there() {
    let dir = tempfile::tempdir().unwrap();
    let log = new_log(dir.path());
    let mut writer = log.writer();
    writer.write(&append(entries(2, 10, 10))).unwrap();
    let mut truncation = append(Vec::new());
    truncation.vote = None;
    truncation.truncate = Some(Truncated { index: 11, term: 2 });
    writer.write(&truncation).unwrap();
    drop((log, writer));
    let log = Log::open(LogConfig::new(dir.path())).unwrap();
    assert_eq!(log.last_index(), 11);
    let mut writer = log.writer();
    writer.write(&append(entries(12, 1, 10))).unwrap();
    drop((log, writer));
    let tail = Log::open(LogConfig::new(dir.path())).unwrap().into_tail();
    assert_eq!((tail.first_index().unwrap(), tail.last()), (12, 12));
}

#[test]
fn a_log_without_sync_is_as_good_after_a_killed_process() {
    let dir = tempfile::tempdir().unwrap();
    let (live, killed) = (dir.path().join("live"), dir.path().join("killed"));
    let mut log = Log::open(LogConfig {
        fsync: false,
        ..LogConfig::new(&live)
    })
    .unwrap();
    log.bootstrap(&bootstrap(), Default::default()).unwrap();
    log.writer().write(&append(entries(2, 5, 10))).unwrap();
    snapshot_of(&live, &killed);
    assert_eq!(Log::open(LogConfig::new(&killed)).unwrap().last_index(), 6);
}

#[test]
fn another_format_version_and_another_kind_of_file_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, b"x").unwrap();
    let error = Log::open(LogConfig::new(file.join("log"))).unwrap_err();
    assert!(matches!(error, LogError::Io { .. }), "{error}");

    let foreign = dir.path().join("foreign");
    fs::create_dir(&foreign).unwrap();
    fs::write(foreign.join("0000000000000001.raftlog"), [7; 500]).unwrap();
    let error = Log::open(LogConfig::new(&foreign)).unwrap_err();
    assert!(
        error.to_string().contains("does not begin with the header"),
        "{error}"
    );
    assert_eq!(
        fs::read(foreign.join("0000000000000001.raftlog")).unwrap(),
        [7; 500]
    );
}
