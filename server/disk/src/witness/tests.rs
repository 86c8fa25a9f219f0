//! Real logs and their witnesses.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::DataDir;
use rusd_messages::{ClusterId, MemberId};
use rusd_raft::log::{Append, Bootstrap, Truncated};
use rusd_raft::{Identity, LogConfig};

const SEGMENT: &str = "0000000000000001.raftlog";

struct Member {
    dir: DataDir,
    log: Log,
    keeper: Keeper,
    _base: tempfile::TempDir,
}

impl Member {
    fn new(fsync: bool) -> Self {
        let base = tempfile::tempdir().unwrap();
        let dir = DataDir::open(base.path(), None).unwrap();
        let config = LogConfig {
            fsync,
            ..LogConfig::new(&dir.log)
        };
        let mut log = Log::open(config).unwrap();
        let identity = Identity {
            cluster: ClusterId(1),
            member: MemberId(2),
        };
        let members = Vec::new();
        log.bootstrap(&Bootstrap { identity, members }, Default::default())
            .unwrap();
        let mut keeper = Keeper::new(&dir, &log);
        keeper.advance();
        Self {
            dir,
            log,
            keeper,
            _base: base,
        }
    }

    fn write(&mut self, must_sync: bool) {
        let append = Append {
            must_sync,
            ..Append::default()
        };
        self.log.writer().another().write(&append).unwrap();
        self.keeper.verify().unwrap();
        self.keeper.advance();
    }

    fn witnesses(&self) -> [PathBuf; 2] {
        [&self.dir.log, &self.dir.store].map(|it| it.join(NAME))
    }

    /// The log as it is now, which later writes do not change.
    fn copy_of_log(&self) -> (Log, tempfile::TempDir) {
        let copy = tempfile::tempdir().unwrap();
        fs::copy(self.dir.log.join(SEGMENT), copy.path().join(SEGMENT)).unwrap();
        (Log::open_read_only(copy.path()).unwrap(), copy)
    }

    /// The witnesses that refuse `log`.
    fn refusing(&self, log: &Log) -> Vec<PathBuf> {
        match check(log, &self.dir.log, &self.dir.store) {
            Err(DiskError::LostEnd { witnesses, .. }) => witnesses,
            checked => checked.map(|()| Vec::new()).unwrap(),
        }
    }
}

#[test]
fn only_a_synced_record_must_be_in_the_log() {
    for (fsync, must_sync) in [(true, true), (true, false), (false, true)] {
        let mut member = Member::new(fsync);
        let (older, _dir) = member.copy_of_log();
        member.write(must_sync);
        assert_eq!(member.refusing(&member.log), [] as [PathBuf; 0]);
        assert_eq!(
            member.refusing(&older).len(),
            2 * usize::from(fsync && must_sync)
        );
    }
}

#[test]
fn a_log_that_was_reset_or_forced_or_is_another_one_passes() {
    let mut member = Member::new(true);
    member.write(true);
    member.log.reset(Truncated { index: 7, term: 2 }).unwrap();
    assert!(member.refusing(&member.log).is_empty());
    member.keeper.advance();
    member.log.begin_force().unwrap();
    member.log.finish_force(MemberId(2)).unwrap();
    assert!(member.refusing(&member.log).is_empty());
    assert!(member.refusing(&Member::new(true).log).is_empty());
}

#[test]
fn a_damaged_copied_or_missing_witness_proves_nothing() {
    let mut member = Member::new(true);
    let (older, _dir) = member.copy_of_log();
    member.write(true);
    let [first, second] = member.witnesses();
    let whole = fs::read(&first).unwrap();
    for at in 0..BYTES {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&first, damaged).unwrap();
            assert_eq!(member.refusing(&older), std::slice::from_ref(&second));
        }
    }
    fs::remove_file(&first).unwrap();
    fs::write(&first, whole).unwrap();
    fs::remove_file(&second).unwrap();
    assert!(member.refusing(&older).is_empty());
}

#[test]
fn a_reused_inode_number_is_another_file() {
    let file = |born_ns| FileId { inode: 5, born_ns };
    let witness = Witness {
        log: 1,
        is_synced: true,
        record: u64::MAX,
        file: file(10),
    };
    assert_eq!(witness.encode().len(), BYTES);
    assert_eq!(witness.proves(1, file(10)), Some(u64::MAX));
    assert_eq!(witness.proves(1, file(11)), None);
}

#[test]
fn a_running_member_repairs_a_damaged_witness_and_reports_an_older_one() {
    for (fsync, at) in [(true, 0), (true, 1), (false, 0)] {
        let mut member = Member::new(fsync);
        let path = member.witnesses()[at].clone();
        let older = fs::read(&path).unwrap();
        member.write(true);
        let newer = fs::read(&path).unwrap();
        fs::write(&path, "").unwrap();
        member.write(false);
        assert_eq!(fs::read(&path).unwrap(), newer);

        fs::write(&path, older).unwrap();
        assert_eq!(member.keeper.verify().unwrap_err().0, path);
        assert_eq!(fs::read(&path).unwrap(), newer);
    }
}

#[test]
fn an_idle_member_writes_no_witness() {
    let mut member = Member::new(true);
    let files = member.witnesses().map(|it| File::open(it).unwrap());
    files
        .iter()
        .for_each(|it| it.set_modified(UNIX_EPOCH).unwrap());
    member.keeper.verify().unwrap();
    member.keeper.advance();
    for file in files {
        assert_eq!(file.metadata().unwrap().modified().unwrap(), UNIX_EPOCH);
    }
}

#[test]
fn a_link_is_not_followed_and_a_failed_write_is_repeated() {
    let mut member = Member::new(true);
    let ([path, _], theirs) = (member.witnesses(), member.dir.log.join("theirs"));
    fs::write(&theirs, "kept").unwrap();
    fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&theirs, &path).unwrap();
    member.keeper = Keeper::new(&member.dir, &member.log);
    member.write(true);
    assert_eq!(fs::read_to_string(theirs).unwrap(), "kept");
    fs::remove_file(&path).unwrap();
    member.keeper.advance();
    let proven = proof(&path, member.log.fingerprint().unwrap()).unwrap();
    assert_eq!(proven, Some(member.log.last_record()));
}

#[test]
fn the_witness_of_the_first_format_is_read() {
    let (base, root) = (
        tempfile::tempdir().unwrap(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/../.."),
    );
    let archive =
        format!("{root}/tests/compatibility/releases/witness-1/data-store-stopped.tar.gz");
    rusd_kit::files::extract(archive.as_ref(), base.path()).unwrap();
    let dir = base.path().join("data/member/wal");
    let log = Log::open_read_only(&dir).unwrap();
    let witness = Witness::decode(&fs::read(dir.join(NAME)).unwrap()).unwrap();
    let proven = witness.proves(log.fingerprint().unwrap(), witness.file);
    assert!((2..=log.last_record()).contains(&proven.unwrap()));
}

#[test]
fn a_witness_tells_an_original_directory_from_its_copy() {
    let (member, copy) = (Member::new(true), tempfile::tempdir().unwrap());
    assert_eq!(is_original(&member.dir.store), Some(true));
    assert_eq!(is_original(copy.path()), None);
    fs::copy(member.dir.store.join(NAME), copy.path().join(NAME)).unwrap();
    assert_eq!(is_original(copy.path()), Some(false));
}
