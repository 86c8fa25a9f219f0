#![allow(clippy::unwrap_used)]

use super::*;
use crate::DataDir;
use crate::layout::FORMAT_1;
use std::collections::BTreeMap;
use tempfile::TempDir;

const SEGMENT: &str = "0000000000000001.raftlog";
const ENGINE: &str = "engine-000001-redb/data.redb";

fn write(path: PathBuf, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn write_log(dir: &Path, tag: &str) {
    write(dir.join(SEGMENT), &tag.repeat(100));
}

/// Every path below a directory, with the content of files and the target of links.
fn tree(dir: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let content = if let Ok(target) = fs::read_link(&path) {
            target.display().to_string()
        } else if path.is_dir() {
            found.extend(tree(&path));
            String::new()
        } else {
            fs::read_to_string(&path).unwrap()
        };
        found.insert(path, content);
    }
    found
}

/// The ways in which a directory of format 1 is set up.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Setup {
    Plain,
    WalDir,
    WalDirIsLog,
    RelativeLinks,
    AbsoluteLinks,
    LostFormat,
}
use Setup::*;
const SETUPS: [Setup; 6] = [
    Plain,
    WalDir,
    WalDirIsLog,
    RelativeLinks,
    AbsoluteLinks,
    LostFormat,
];

struct Case {
    base: TempDir,
    layout: Layout,
}

impl Case {
    fn new(setup: Setup) -> Self {
        let base = tempfile::tempdir().unwrap();
        let (root, disk) = (base.path().join("data"), base.path().join("disk"));
        write(root.join("LOCK"), "1");
        if setup != LostFormat {
            write(root.join("FORMAT"), FORMAT_1);
        }
        let (mut log, mut store) = (root.join("log"), root.join("store"));
        if let RelativeLinks | AbsoluteLinks = setup {
            let to = if setup == RelativeLinks {
                Path::new("../disk")
            } else {
                &disk
            };
            symlink(to.join("log"), log).unwrap();
            symlink(to.join("store"), store).unwrap();
            (log, store) = (disk.join("log"), disk.join("store"));
        } else if setup == WalDir {
            log = disk.join("wal");
        }
        write_log(&log, "old");
        write(store.join(ENGINE), "old");
        let layout = Layout::new(&root, matches!(setup, WalDir | WalDirIsLog).then_some(&log));
        Self { base, layout }
    }

    /// Calls `check` with a directory whose migration was interrupted, for each setup and after each step.
    fn at_each_step(check: impl Fn(&Self, Setup)) {
        for setup in SETUPS {
            for steps in 1..STEPS_MAX {
                let case = Self::new(setup);
                write(case.layout.member.join("LOCK"), "2");
                for _ in 0..steps {
                    perform(&case.layout, case.step().unwrap()).unwrap();
                }
                println!("{setup:?}, after {steps} steps");
                let is_done = case.step().is_none();
                check(&case, setup);
                if is_done {
                    assert!(steps >= 5);
                    break;
                }
            }
        }
    }

    fn step(&self) -> Option<Step> {
        self.layout.inspect().unwrap().1
    }

    fn open(&self) -> Result<DataDir, DataDirError> {
        DataDir::open(&self.layout.root, self.layout.wal_dir.as_deref())
    }

    /// The error of a start, which must change nothing.
    fn refusal(&self) -> DataDirError {
        let before = tree(self.base.path());
        let error = self.open().unwrap_err();
        assert_eq!(tree(self.base.path()), before, "{error}");
        error
    }

    /// What a restore script does.
    fn replace_member(&self) {
        let member = &self.layout.member;
        let _absent = fs::remove_dir_all(member);
        write(member.join("FORMAT"), FORMAT);
        write_log(&member.join("wal"), "new");
        write(member.join("snap/db").join(ENGINE), "new");
    }
}

fn assert_holds(dir: &DataDir, tag: &str) {
    let read = |path| fs::read_to_string(path).unwrap();
    assert_eq!(read(dir.log.join(SEGMENT)), tag.repeat(100));
    assert_eq!(read(dir.store.join(ENGINE)), tag);
    assert!(!dir.is_new);
}

#[test]
fn a_migration_that_is_interrupted_after_any_step_is_completed() {
    Case::at_each_step(|case, setup| {
        // Earlier versions refuse a directory with `member/snap`, and etcd one whose `db` is a directory.
        assert!(case.layout.member.join("snap/db").is_dir());
        assert_holds(
            &DataDir::open_in_place(&case.layout).unwrap().unwrap(),
            "old",
        );
        for _ in 0..2 {
            let dir = case.open().unwrap();
            assert_holds(&dir, "old");
            assert_eq!(dir.store, case.layout.root.join("member/snap/db"));
        }
        let mut left = crate::layout::names(&case.layout.root).unwrap();
        left.retain(|name| setup != WalDirIsLog || name != "log");
        assert_eq!(left, ["member"]);
    });
}

#[test]
fn a_crash_before_a_link_replaces_the_empty_directory_is_survived() {
    let case = Case::new(RelativeLinks);
    write(case.layout.member.join("LOCK"), "2");
    while let Some(step) = case.step().filter(|step| *step != Step::Move(Part::Store)) {
        perform(&case.layout, step).unwrap();
    }
    fs::remove_dir(case.layout.place(Part::Store)).unwrap();
    assert_holds(&case.open().unwrap(), "old");
}

#[test]
fn a_part_of_the_data_is_never_served_after_member_was_deleted() {
    Case::at_each_step(|case, setup| {
        let (found, _) = case.layout.inspect().unwrap();
        fs::remove_dir_all(&case.layout.member).unwrap();
        let is_left = case.layout.old(Part::Store).exists();
        if !found.has_format && fs::read(case.layout.root.join("FORMAT")).ok() != Some(MARK.into())
        {
            // Nothing had been moved.
            assert_holds(&case.open().unwrap(), "old");
        } else if is_left {
            assert!(matches!(case.refusal(), DataDirError::MemberRemoved { .. }));
        } else if let WalDir | WalDirIsLog = setup {
            assert!(matches!(
                case.refusal(),
                DataDirError::LogWithoutMember { .. }
            ));
        } else {
            let dir = case.open().unwrap();
            assert!(tree(&dir.log).is_empty() && tree(&dir.store).is_empty());
        }
    });
}

#[test]
fn a_restored_member_is_never_mixed_with_old_data() {
    let check = |case: &Case, setup| {
        case.replace_member();
        if case.layout.old(Part::Store).exists() {
            assert!(matches!(case.refusal(), DataDirError::TwoLayouts { .. }));
            // The remedy.
            for part in [Part::Log, Part::Store] {
                let aside = case.base.path().join(format!("{part:?}"));
                let _absent = fs::rename(case.layout.old(part), aside);
            }
        }
        if let Some(wal_dir) = case.layout.wal_dir.as_ref().filter(|dir| dir.exists()) {
            let error = case.refusal();
            assert!(matches!(error, DataDirError::TwoLogs { .. }), "{setup:?}");
            fs::remove_dir_all(wal_dir).unwrap();
        }
        assert_holds(&DataDir::open(&case.layout.root, None).unwrap(), "new");
    };
    Case::at_each_step(check);
    check(&Case::new(Plain), Plain);
}

#[test]
fn a_mount_point_stays_and_is_linked() {
    let case = Case::new(Plain);
    write(case.layout.member.join("LOCK"), "2");
    while let Some(step) = case.step() {
        match step {
            Step::Move(Part::Store) => link(&case.layout, Part::Store, "store".as_ref()).unwrap(),
            step => perform(&case.layout, step).unwrap(),
        }
    }
    assert_holds(&case.open().unwrap(), "old");
    fs::remove_dir_all(&case.layout.member).unwrap();
    assert!(matches!(case.refusal(), DataDirError::MemberRemoved { .. }));
}

#[test]
fn a_link_to_a_missing_disk_is_refused() {
    let case = Case::new(AbsoluteLinks);
    fs::remove_dir_all(case.base.path().join("disk")).unwrap();
    assert!(
        case.refusal()
            .to_string()
            .contains("cannot follow the link")
    );
}

#[test]
fn a_directory_that_an_earlier_version_serves_is_not_migrated() {
    let case = Case::new(Plain);
    let lock = File::open(case.layout.root.join("LOCK")).unwrap();
    lock.lock().unwrap();
    assert!(matches!(case.refusal(), DataDirError::InUse { .. }));
}

#[test]
fn the_advice_for_data_of_both_servers_keeps_that_of_rusd() {
    let case = Case::new(Plain);
    let member = &case.layout.member;
    write(member.join("snap/db"), "bbolt");
    write(member.join("wal/0-0.wal"), "etcd");
    let text = case.refusal().to_string();
    assert!(
        text.contains(&format!("move {} to", member.display())),
        "{text}"
    );
    assert!(
        !text.contains("restore") && !text.contains("delete"),
        "{text}"
    );
    fs::rename(member, case.base.path().join("aside")).unwrap();
    assert_holds(&case.open().unwrap(), "old");

    write(member.join("wal/0-0.wal"), "etcd");
    let text = case.refusal().to_string();
    assert!(
        text.contains(&format!("move {}/wal/*.wal to", member.display())),
        "{text}"
    );
}

#[test]
fn directories_of_other_programs_are_not_migrated() {
    let base = tempfile::tempdir().unwrap();
    for name in ["log/etcd.log", "store/CURRENT", "LOCK"] {
        write(base.path().join(name), "theirs");
    }
    let before = tree(base.path());
    assert!(DataDir::open(base.path(), None).unwrap().is_new);
    let mut after = tree(base.path());
    after.retain(|path, _| !path.starts_with(base.path().join("member")));
    assert_eq!(after, before);
}

#[test]
fn wal_dir_may_name_the_default_place() {
    let base = tempfile::tempdir().unwrap();
    let wal = base.path().join("member/wal");
    assert!(DataDir::open(base.path(), Some(&wal)).unwrap().is_new);
    write_log(&wal, "new");
    assert!(!DataDir::open(base.path(), Some(&wal)).unwrap().is_new);
}
