//! The data directory: made with mode 0700, locked by one process, marked with its format.
//!
//! ```text
//! <data-dir>/member/
//!   LOCK       held with flock(2) while a process serves the directory; holds its pid
//!   FORMAT     "rusd data format 2"; 3 once the Raft log may be compressed; 4 after a raise of the revision
//!   RESTORING  from the first attempt at a restore until one has finished
//!   READ_LEASE empty; while a member runs with --read-mode=lease, and after its crash
//!   wal/       the Raft log (or --wal-dir)
//!   snap/db/   the storage engine, behind a CURRENT file, and its checkpoint, behind a CHECKPOINT file
//! ```
//!
//! Scripts written for etcd delete, move and copy `member/`, so all state is in there. `snap/db` is a file for etcd and
//! a directory here: etcd fails to open it, and stops before it writes anything.

use super::held_lock::{HeldLock, holder};
use super::layout::{
    FORMAT, FORMAT_3, FORMAT_4, FORMAT_FILE, LOCK_FILE, Layout, format_file, names,
};
use super::plan::{Found, Part};
use super::sharing::{Sharing, is_shared};
use super::{adoption, migration};
use rusd_storage::engine::EngineError;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use thiserror::Error;
use tracing::warn;

const MODE: u32 = 0o700;
/// Names of other people's files that a warning lists.
const GUESTS_SHOWN_MAX: usize = 10;
const FILE_MODE: u32 = 0o600;
/// The permissions of users outside the group.
const OTHERS: u32 = 0o007;

/// Why a data directory cannot be served. Each says what to do.
#[derive(Debug, Error)]
#[allow(missing_docs)] // The messages explain the fields.
pub enum DataDirError {
    /// etcd has made it.
    #[error(
        "the data directory {path} was made by Go etcd, whose files rusd does not serve. To convert it and continue as \
         the same member, start with --adopt-etcd-data, or with `adopt-etcd-data: true` in the file of --config-file. \
         To start a new cluster with its data, import it with `rusdutl snapshot restore {} --data-dir NEW`, and \
         start with that --data-dir",
        rusd_proto::shell::path(path)
    )]
    GoEtcd { path: PathBuf },
    /// `--adopt-etcd-data` refused it, or failed before it changed etcd's files.
    #[error("cannot adopt etcd's data directory {path}, and its data is unchanged: {reason}")]
    NotAdopted { path: PathBuf, reason: String },
    /// Another program would delete what rusd writes there.
    #[error("refusing to write rusd's format into the data directory {path}: {risk}. {remedy}")]
    Endangered {
        path: PathBuf,
        risk: String,
        remedy: String,
    },
    /// An adoption has passed its commit point.
    #[error("the adoption of etcd's data directory {path} is unfinished: {remedy}")]
    Adopting { path: PathBuf, remedy: String },
    /// A restore was refused, has failed or was interrupted.
    #[error(
        "the restore into the data directory {path} was not finished: it is running, was refused or was interrupted. \
         Restore again. To start without a restore, delete {}",
        path.join("member").join(super::layout::UNFINISHED).display()
    )]
    Unfinished { path: PathBuf },
    /// `rusdutl revert` was interrupted after its commit point.
    #[error(
        "the revert of the data directory {path} to etcd was interrupted: run `rusdutl revert` again, with the same \
         --data-dir and --wal-dir"
    )]
    Reverting { path: PathBuf },
    /// Another process has it.
    #[error(
        "the data directory {path} is in use by another process (pid {pid}): stop that process or choose another \
         --data-dir"
    )]
    InUse {
        path: PathBuf,
        /// The pid of the other process, or `unknown`.
        pid: String,
    },
    /// Written by another version.
    #[error(
        "the data directory {path} has the format {found:?}, and this version of rusd reads {expected:?}: use the \
         version that wrote it, or choose another --data-dir. If its FORMAT file was damaged, write the expected \
         format into it"
    )]
    Format {
        path: PathBuf,
        found: String,
        expected: String,
    },
    /// The directory `member`, in which etcd keeps everything, holds something.
    #[error(
        "the data directory {path} has a directory \"member\" which is not empty and was not created by rusd. Choose \
         another --data-dir"
    )]
    Foreign { path: PathBuf },
    /// The operating system refused.
    #[error("cannot {doing} {path}: {source}{remedy}")]
    Io {
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
        /// What to do, after a semicolon; empty if that is not known.
        remedy: &'static str,
    },
    /// It is the `member` directory of a data directory.
    #[error(
        "{path} is the directory \"member\" of a data directory: give its parent as --data-dir, and name it \"member\" \
         again if it was renamed"
    )]
    IsMember { path: PathBuf },
    /// Both servers have been started on it.
    #[error(
        "the data directory {path} holds data of both rusd and Go etcd, and each may have writes that the other lacks. \
         Nothing was changed. An etcd that was started on rusd's directory by mistake began with an empty store. To \
         serve rusd's data, move {etcd} to a place outside the directory, and keep it"
    )]
    BothServers {
        path: PathBuf,
        /// The files of etcd.
        etcd: String,
    },
    /// A `member/` was put beside data of format 1.
    #[error(
        "the data directory {path} holds two sets of rusd data: {member}, and {old} of format 1. Nothing was changed. \
         Move the set that is not to be served to a place outside the directory, and start again"
    )]
    TwoLayouts {
        path: PathBuf,
        member: PathBuf,
        /// The directories of format 1.
        old: String,
    },
    /// `member/` was deleted while a part of its data was outside it.
    #[error(
        "{member} is missing or empty, but a part of its data is still in {old}. Put {member} back; or, to start \
         without data, move away what is in {old}"
    )]
    MemberRemoved {
        member: PathBuf,
        /// The directories of format 1.
        old: String,
    },
    /// `member/` was deleted, and `--wal-dir` was not.
    #[error(
        "--wal-dir {log} holds a Raft log, but {member} is missing or empty. Mount its volume, check --data-dir, or \
         put {member} back; or, to start without data, move away what is in {log}"
    )]
    LogWithoutMember { log: PathBuf, member: PathBuf },
    /// `member/` has a log of its own beside that of `--wal-dir`.
    #[error(
        "there are two Raft logs: in --wal-dir {log}, and in {other}. If the data was restored without --wal-dir, \
         replace the first with the second. If the log was copied to --wal-dir, move {other} away"
    )]
    TwoLogs { log: PathBuf, other: PathBuf },
}

pub(super) fn io_error(doing: &'static str, path: &Path, source: io::Error) -> DataDirError {
    let remedy = match source.kind() {
        io::ErrorKind::PermissionDenied => "; give the user that runs rusd access to it",
        io::ErrorKind::ReadOnlyFilesystem => {
            "; it is on a read-only file system: mount it writable or choose another --data-dir"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space on its file system"
        }
        _ => "",
    };
    DataDirError::Io {
        doing,
        path: path.to_owned(),
        source,
        remedy,
    }
}

/// A data directory that this process holds.
#[derive(Debug)]
pub struct DataDir {
    /// Where the Raft log goes.
    pub log: PathBuf,
    /// Where the storage engine goes.
    pub store: PathBuf,
    /// Whether it holds nothing yet.
    pub is_new: bool,
    /// It is dropped before the locks.
    sharing: Option<Sharing>,
    /// Its `member/`, if it has format 2.
    member: Option<PathBuf>,
    locks: Vec<HeldLock>,
}

impl DataDir {
    /// The directories in which a running member creates files.
    pub fn directories(&self) -> Vec<PathBuf> {
        let outer = self.member.iter().flat_map(|it| it.ancestors().take(2));
        let all = outer.chain([&*self.log, &*self.store]);
        all.filter(|it| !it.as_os_str().is_empty())
            .map(Path::to_owned)
            .collect()
    }

    /// Its `member/`. None in format 1.
    pub(super) fn member(&self) -> Option<&Path> {
        self.member.as_deref()
    }

    /// Watches the segments of the open log. The log itself holds those that it creates later.
    pub fn hold_segments(&self) -> std::io::Result<()> {
        for entry in fs::read_dir(&self.log)? {
            let entry = entry?;
            if entry
                .file_name()
                .to_str()
                .is_some_and(super::naming::is_segment)
            {
                rusd_held_files::hold_read_only(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Whether a member has its data in `path`.
    pub fn has_data(path: &Path) -> bool {
        path.join("member").join(FORMAT_FILE).exists() || path.join(FORMAT_FILE).exists()
    }

    /// Makes or opens `path`, migrates it if it has format 1, and finishes an interrupted adoption. The log goes to
    /// `log_dir` if that is given.
    pub fn open(path: &Path, log_dir: Option<&Path>) -> Result<Self, DataDirError> {
        Self::open_with(path, log_dir, migration::complete)
    }

    /// As [`open`](Self::open). `set_up` gives `member/` its format, as soon as this process has the lock.
    pub(super) fn open_with(
        path: &Path,
        log_dir: Option<&Path>,
        set_up: impl FnOnce(&Layout) -> Result<(), DataDirError>,
    ) -> Result<Self, DataDirError> {
        let layout = Layout::new(path, log_dir);
        adoption::resume(&layout)?;
        // A refusal comes before anything is created.
        let (found, _) = layout.inspect()?;
        let is_new = !found.has_format && !found.has_data && !found.needs_old_lock();
        if is_new {
            adoption::refuse_deleters(&layout)?;
        }
        make_dir(path)?;
        if is_new {
            warn_of_guests(path)?;
        }
        let _old_lock = old_lock(&layout, &found)?;
        make_dir(&layout.member)?;
        let lock = lock(&layout.member, path)?;
        set_up(&layout)?;
        Self::of_locked(layout, lock, is_new)
    }

    /// Completes a directory that has its format, and whose lock this process holds.
    pub(super) fn of_locked(
        layout: Layout,
        lock: HeldLock,
        is_new: bool,
    ) -> Result<Self, DataDirError> {
        let (log, store) = (layout.dir(Part::Log), layout.place(Part::Store));
        let sharing = Sharing::begin(&layout);
        for dir in [&log, &store] {
            make_dir(dir)?;
            make_private(dir)?;
        }
        Ok(Self {
            log,
            store,
            is_new,
            sharing: Some(sharing),
            member: Some(layout.member),
            locks: vec![lock],
        })
    }

    /// Raises `FORMAT` durably. This must succeed before the log gets a compressed record.
    pub(super) fn allow_compression(&self) -> Result<(), EngineError> {
        let Some(file) = self.member.as_deref().map(format_file) else {
            return Ok(());
        };
        let raised = file
            .read()
            .and_then(|copies| match copies.texts().any(|it| it == FORMAT) {
                true => file.write(FORMAT_3),
                false => Ok(()),
            });
        let action = "raise the format for --raft-log-compression";
        raised.map_err(|error| EngineError::io("data directory", &file.path(), action, &error))
    }

    /// The start is accepted: writes this process's ID into the lock file, and makes `FORMAT` fit the log.
    pub(super) fn note_started(&self, log: &rusd_raft::Log) {
        for lock in &self.locks {
            let mut file: &File = lock;
            // Only people and earlier releases read it.
            let _unwritten = file.set_len(0).and_then(|()| {
                io::Seek::rewind(&mut file)?;
                write!(file, "{}", std::process::id())
            });
        }
        if let Some(member) = &self.member {
            let found = format_file(member).read().unwrap_or_default();
            let format = if found.texts().any(|it| it == FORMAT_4) {
                FORMAT_4
            } else if log.may_be_compressed() {
                FORMAT_3
            } else {
                FORMAT
            };
            format_file(member).repair(format);
        }
    }

    /// `member/FORMAT`, if it does not match its checksummed copy.
    pub(super) fn damaged_format(&self) -> Option<PathBuf> {
        let file = format_file(self.member.as_ref()?);
        file.is_damaged().then(|| file.path())
    }

    /// Gives the files that were created since to the directory's group, if the directory is shared.
    pub fn share(&self) {
        self.sharing.iter().for_each(Sharing::renew);
    }

    /// A copy of a member's data that no other process knows of.
    pub(super) fn unlocked(log: PathBuf, store: PathBuf) -> Self {
        Self {
            log,
            store,
            is_new: false,
            sharing: None,
            member: None,
            locks: Vec::new(),
        }
    }

    /// Locks a directory of either format and does not migrate it, so the version that wrote it can still serve it.
    /// It creates and changes no file. None if it holds no data.
    pub(super) fn open_in_place(layout: &Layout) -> Result<Option<Self>, DataDirError> {
        let (found, _) = layout.inspect()?;
        if !found.has_format && !found.has_data && !found.needs_old_lock() {
            return Ok(None);
        }
        let old = found.needs_old_lock().then_some(&layout.root);
        let mut locks = Vec::new();
        for dir in old.into_iter().chain([&layout.member]) {
            // No process holds a lock file that does not exist.
            let path = dir.join(LOCK_FILE);
            let writable = OpenOptions::new().read(true).write(true).open(&path);
            match writable.or_else(|_| File::open(&path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => locks.push(hold(file, &path, &layout.root)?),
            }
        }
        let (found, _) = layout.inspect()?;
        Ok(Some(Self {
            log: layout.current(Part::Log, &found),
            store: layout.current(Part::Store, &found),
            is_new: false,
            sharing: None,
            member: found.has_format.then(|| layout.member.clone()),
            locks,
        }))
    }
}

pub(super) fn make_dir(path: &Path) -> Result<(), DataDirError> {
    if let Ok(metadata) = fs::metadata(path) {
        let mode = metadata.permissions().mode() & 0o777;
        if mode != MODE && !(is_shared(path) && mode & OTHERS == 0) {
            warn!(
                path = %path.display(), mode = format!("{mode:o}"), expected = "700",
                "directory is accessible to other users"
            );
        }
        return Ok(());
    }
    rusd_held_files::check(path)
        .and_then(|()| DirBuilder::new().recursive(true).mode(MODE).create(path))
        .map_err(|source| io_error("create the directory", path, source))
}

/// Takes a directory of ours and its files away from other users. A shared directory stays open to its group.
///
/// Only the owner can change a mode. What belongs to another user keeps its mode, as it does under etcd.
pub(super) fn make_private(path: &Path) -> Result<(), DataDirError> {
    let failed = |source| io_error("make private", path, source);
    let (dir_mode, file_mode) = match is_shared(path) {
        true => (0o7777 & !OTHERS, 0o7777 & !OTHERS),
        false => (MODE | 0o7000, FILE_MODE),
    };
    let restrict = |path: &Path, found: &fs::Metadata, allowed: u32| {
        let mode = found.permissions().mode() & 0o7777;
        if mode & !allowed == 0 {
            return Ok(());
        }
        match fs::set_permissions(path, Permissions::from_mode(mode & allowed)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            done => done.map_err(failed),
        }
    };
    restrict(path, &fs::metadata(path).map_err(failed)?, dir_mode)?;
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let metadata = entry.metadata().map_err(failed)?;
        // Links and what lies behind them are not ours.
        if metadata.is_file() {
            restrict(&entry.path(), &metadata, file_mode)?;
        }
    }
    Ok(())
}

/// Takes the lock of format 1, which an earlier version holds while it serves the directory.
fn old_lock(layout: &Layout, found: &Found) -> Result<Option<HeldLock>, DataDirError> {
    let lock = || lock(&layout.root, &layout.root);
    found.needs_old_lock().then(lock).transpose()
}

/// Takes the lock file in `dir`, which belongs to the data directory `root`.
pub(super) fn lock(dir: &Path, root: &Path) -> Result<HeldLock, DataDirError> {
    let path = dir.join(LOCK_FILE);
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path);
    hold(file, &path, root)
}

fn hold(file: io::Result<File>, path: &Path, root: &Path) -> Result<HeldLock, DataDirError> {
    let file = file.map_err(|source| io_error("open", path, source))?;
    match file.try_lock() {
        Ok(()) => Ok(HeldLock(file)),
        Err(TryLockError::WouldBlock) => Err(in_use(&file, root)),
        Err(TryLockError::Error(source)) => Err(io_error("lock", path, source)),
    }
}

/// The error for a lock file that another process holds.
pub(super) fn in_use(lock: &File, root: &Path) -> DataDirError {
    DataDirError::InUse {
        path: root.to_owned(),
        pid: holder(lock).unwrap_or_else(|| "unknown".to_owned()),
    }
}

fn warn_of_guests(dir: &Path) -> Result<(), DataDirError> {
    let mut guests = names(dir)?;
    // `fixtures` holds the certificates of --auto-tls.
    guests.retain(|name| {
        !matches!(
            name.as_str(),
            "member" | "fixtures" | super::membership::DIR
        )
    });
    guests.truncate(GUESTS_SHOWN_MAX);
    if !guests.is_empty() {
        let guests = guests.join(", ");
        warn!(path = %dir.display(), guests, "ignoring unrecognized files in the data directory");
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn pr_11_the_directory_is_private_and_held_by_one_process() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("data");
        let first = DataDir::open(&path, None).unwrap();
        assert!(first.is_new);
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o700
        );
        let error = DataDir::open(&path, None).unwrap_err();
        assert!(matches!(error, DataDirError::InUse { .. }), "{error}");
        assert!(
            error.to_string().contains(&std::process::id().to_string()),
            "{error}"
        );
        drop(first);
        assert!(!DataDir::open(&path, None).unwrap().is_new);
    }

    #[test]
    fn compression_needs_one_successful_write_of_the_format() {
        let base = tempfile::tempdir().unwrap();
        let dir = DataDir::open(base.path(), None).unwrap();
        let obstacle = base.path().join("member/FORMAT.tmp");
        fs::create_dir(&obstacle).unwrap();
        assert!(dir.allow_compression().is_err_and(|it| !it.is_rebuild()));
        fs::remove_dir(&obstacle).unwrap();
        dir.allow_compression().unwrap();
        assert_eq!(
            fs::read_to_string(base.path().join("member/FORMAT")).unwrap(),
            FORMAT_3
        );
        // Later starts need no space for it.
        fs::create_dir(&obstacle).unwrap();
        dir.allow_compression().unwrap();
    }

    #[test]
    fn a_directory_of_go_etcd_is_left_alone() {
        let base = tempfile::tempdir().unwrap();
        fs::create_dir_all(base.path().join("member/snap")).unwrap();
        let error = DataDir::open(base.path(), None).unwrap_err();
        assert!(error.to_string().contains("Go etcd"), "{error}");
        assert_eq!(fs::read_dir(base.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_renamed_member_directory_is_no_data_directory_but_can_be_read() {
        let base = tempfile::tempdir().unwrap();
        drop(DataDir::open(base.path(), None).unwrap());
        let moved = base.path().join("member.bak");
        fs::rename(base.path().join("member"), &moved).unwrap();
        let error = DataDir::open(&moved, None).unwrap_err();
        assert!(matches!(error, DataDirError::IsMember { .. }), "{error}");
        for path in [moved.clone(), moved.join("snap/db")] {
            let stopped = crate::Stopped::open(&path, None).unwrap().unwrap();
            assert_eq!(stopped.log_dir(), moved.join("wal"));
        }
    }

    #[test]
    fn what_is_not_ours_is_left_alone() {
        let base = tempfile::tempdir().unwrap();
        fs::create_dir_all(base.path().join("member/other")).unwrap();
        let error = DataDir::open(base.path(), None).unwrap_err();
        assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
        fs::remove_dir(base.path().join("member/other")).unwrap();

        fs::write(base.path().join(".bashrc"), "theirs").unwrap();
        fs::create_dir(base.path().join("lost+found")).unwrap();
        assert!(DataDir::open(base.path(), None).unwrap().is_new);
        assert!(!DataDir::open(base.path(), None).unwrap().is_new);
        assert_eq!(
            fs::read_to_string(base.path().join(".bashrc")).unwrap(),
            "theirs"
        );

        for file in ["FORMAT", "member/FORMAT"] {
            fs::write(base.path().join(file), "rusd data format 9\n").unwrap();
            let error = DataDir::open(base.path(), None).unwrap_err();
            assert!(error.to_string().contains("format 9"), "{error}");
            fs::remove_file(base.path().join(file)).unwrap();
        }
    }

    #[test]
    fn pr_11_a_directory_that_was_open_to_all_becomes_private() {
        let base = tempfile::tempdir().unwrap();
        let log = base.path().join("wal");
        fs::create_dir(&log).unwrap();
        fs::set_permissions(&log, Permissions::from_mode(0o777)).unwrap();
        let file = log.join("0000000000000001.raftlog");
        fs::write(&file, "entries").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
        DataDir::open(&base.path().join("data"), Some(&log)).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&log), mode(&file)), (0o700, 0o600));
    }
}
