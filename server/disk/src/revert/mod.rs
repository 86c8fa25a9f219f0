//! `rusdutl revert`: turns the directory of a stopped member into that of the same member of etcd.
//!
//! The engines and the log write when they are opened, so the member is read from a scratch copy (`member`). etcd's
//! files are staged beside rusd's, and a series of renames switches to them (`plan`). A refusal changes nothing.

mod error;
mod member;
mod plan;

pub use error::RevertError;

use super::data_dir::{in_use, io_error};
use super::held_lock::HeldLock;
use super::layout::{self, FORMAT_FILE, LOCK_FILE, Layout, REVERTING};
use super::naming::{REVERTED, SCRATCH, STAGED, is_segment};
use super::plan::{Part, Top};
use super::sharing::{is_shared, share};
use super::stopped::{DEPTH_MAX, copy_tree};
use super::{DataDir, DataDirError, OfflineError, incarnation, own_files, quota};
use member::{Member, damaged};
use plan::{DB, Dir, Found, Step};
use rusd_etcd_files::wal::{SEGMENT_BYTES, WalWriter, snap_file};
use rusd_etcd_files::{Export, Progress, snapshot_of};
use rusd_proto::release::Release;
use rusd_raft::Identity;
use rusd_storage::engine::Volume;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufWriter, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A locked data directory. Dropping it before the commit point removes the staged files.
pub struct Revert {
    layout: Layout,
    lock: HeldLock,
    /// A copy of a directory may lack the lock file.
    has_created_lock: bool,
}

/// A member that etcd can take over.
pub struct Checked {
    member: Member,
    export: Export,
    /// The first piece of the backend.
    head: bytes::Bytes,
    tail_bytes: u64,
    /// The etcd releases to start on it, such as `3.6.0 to 3.6.8`.
    pub releases: String,
}

impl Checked {
    /// The cluster ID and the member ID, in hexadecimal.
    pub fn ids(&self) -> (String, String) {
        let Identity { cluster, member } = self.member.identity;
        (cluster.to_string(), member.to_string())
    }

    /// The size of etcd's backend.
    pub fn backend_bytes(&self) -> u64 {
        self.export.total_bytes().unwrap_or_default()
    }

    /// Whether the history has gaps that raises of the revision have left. etcd does not know them.
    pub fn has_gaps(&self) -> bool {
        self.member.machine.views().peek().has_gaps()
    }

    /// The size of the entries that etcd has yet to apply.
    pub fn tail_bytes(&self) -> u64 {
        self.tail_bytes
    }

    /// The size of the keys once etcd has rewritten its backend.
    pub fn rewritten_bytes(&self) -> u64 {
        self.export.rewritten_bytes()
    }
}

impl Revert {
    /// Locks a data directory. None if it is etcd's already.
    pub fn open(path: &Path, log_dir: Option<&Path>) -> Result<Option<Self>, RevertError> {
        let layout = Layout::new(path, log_dir);
        if !is_to_revert(&layout)? {
            return Ok(None);
        }
        let path = layout.member.join(LOCK_FILE);
        let has_created_lock = layout::file_type(&path)?.is_none();
        let mut options = OpenOptions::new();
        let lock = options.read(true).append(true).create(true).open(&path);
        let lock = lock.map_err(|source| io_error("open", &path, source))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(in_use(&lock, &layout.root).into()),
            Err(TryLockError::Error(source)) => return Err(io_error("lock", &path, source).into()),
        }
        let revert = Self {
            layout,
            lock: HeldLock(lock),
            has_created_lock,
        };
        if has_created_lock {
            let given = revert.give_to_owner(&revert.lock);
            given.map_err(|source| io_error("create", &path, source))?;
        }
        // etcd would not keep a promise not to vote that the member made before it crashed.
        if layout::file_type(&revert.layout.member.join(super::promise::NAME))?.is_some() {
            std::thread::sleep(Duration::from_millis(rusd_raft::limits::PROMISE_MS_MAX + 1));
        }
        // Another run may have finished in the meantime.
        Ok(is_to_revert(&revert.layout)?.then_some(revert))
    }

    /// Whether an earlier run has passed the commit point. Then only [`Self::switch`] is left.
    pub fn is_committed(&self) -> bool {
        matches!(self.layout.inspect(), Err(DataDirError::Reverting { .. }))
    }

    /// The `--quota-backend-bytes` with which the member last ran, if it has recorded that.
    pub fn quota(&self) -> Option<i64> {
        quota::read(&self.layout.place(Part::Store))
    }

    /// Checks the space, the integrity of the data, and that etcd `target` can take it over.
    pub fn check(&self, target: Option<Release>) -> Result<Checked, RevertError> {
        let (store, log) = (self.layout.place(Part::Store), self.dir(Dir::Log));
        if !layout::has_log(&log)? {
            return Err(RevertError::NoLog(log));
        }
        let device = |path: &Path| fs::symlink_metadata(path).map(|found| found.dev()).ok();
        if device(&store) != device(&self.dir(Dir::Snap).join(".")) {
            return Err(RevertError::MountPoint(store));
        }
        // It fails after the commit point, from which on the staged files must stay.
        self.layout.inspect()?;
        self.perform(self.find()?.removals(STAGED))?;
        let copy = self.copy()?;
        let member = Member::recover(&copy).map_err(|error| match error {
            // The copy is gone by the time that the message is read.
            RevertError::Damaged(text) => {
                let text = text.replace(&*copy.log.to_string_lossy(), &log.to_string_lossy());
                damaged(text.replace(&*copy.store.to_string_lossy(), &store.to_string_lossy()))
            }
            error => error,
        })?;
        super::witness::check(&member.log, &log, &store).map_err(damaged)?;
        if member.log.is_forcing() {
            return Err(damaged(
                "--force-new-cluster was interrupted. Start rusd, which completes it",
            ));
        }
        let releases = member.check(target)?;
        let mut export = Export::new(snapshot_of(&member.machine)?)?;
        // The first pass reads every record and yields only the head, which has the size.
        let head = export.find(|piece| !piece.as_ref().is_ok_and(|piece| piece.is_empty()));
        let mut tail_bytes = 0;
        member.each_in_tail(|entry| {
            tail_bytes += entry.data.len() as u64;
            Ok(())
        })?;
        let checked = Checked {
            head: head.transpose()?.unwrap_or_default(),
            tail_bytes,
            member,
            export,
            releases,
        };
        // etcd allocates two WAL files when it starts.
        let wal_bytes = 2 * SEGMENT_BYTES + tail_bytes;
        let is_shared = device(&log.join(".")) == device(&self.dir(Dir::Snap).join("."));
        let shared_bytes = if is_shared { wal_bytes } else { 0 };
        self.check_space(Dir::Snap, checked.backend_bytes() + shared_bytes)?;
        self.check_space(Dir::Log, wal_bytes)?;
        Ok(checked)
    }

    /// Writes etcd's files under temporary names. `progress` gets the bytes of the backend.
    pub fn stage(&self, checked: Checked, progress: Progress<'_>) -> Result<(), RevertError> {
        let Checked {
            member,
            export,
            head,
            ..
        } = checked;
        let snapshot = export.description();
        let name = WalWriter::<File>::name(member.applied());
        self.stage_file(Dir::Log, &name, |mut file, failed| {
            let (
                Identity {
                    cluster,
                    member: id,
                },
                vote,
            ) = (member.identity, member.vote());
            let wal = WalWriter::begin(BufWriter::new(file), cluster, id, &snapshot);
            let mut wal = wal.map_err(failed)?;
            member.each_in_tail(|entry| wal.append(entry).map_err(failed))?;
            wal.finish(vote.term, vote.vote, vote.commit)
                .and_then(|()| file.stream_position())
                .and_then(|end| file.set_len(end.max(SEGMENT_BYTES)))
                .map_err(failed)
        })?;
        self.stage_file(Dir::Snap, DB, |mut file, failed| {
            for piece in std::iter::once(Ok(head)).chain(export) {
                let piece = piece?;
                file.write_all(&piece).map_err(failed)?;
                progress(piece.len() as u64);
            }
            Ok(())
        })?;
        let (name, content) = snap_file(&snapshot);
        let incarnation = incarnation::content(member.log.incarnation());
        for (dir, name, content) in [
            (Dir::Snap, name.as_str(), content.as_slice()),
            (Dir::Member, incarnation::FILE, incarnation.as_bytes()),
            (Dir::Member, FORMAT_FILE, REVERTING.as_bytes()),
        ] {
            self.stage_file(dir, name, |mut file, failed| {
                file.write_all(content).map_err(failed)
            })?;
        }
        drop(member);
        self.perform([Step::Remove(Dir::Snap, SCRATCH.to_owned())])
    }

    /// Switches to the staged files. Returns patterns that match rusd's files, which are kept.
    pub fn switch(self) -> Result<[PathBuf; 2], RevertError> {
        let found = self.find()?;
        if !found.is_switched() && !found.has_staged_log() {
            return Err(RevertError::NoLog(self.dir(Dir::Log)));
        }
        share(&self.layout);
        self.perform(plan::steps(&found))?;
        let kept = [(Dir::Snap, DB), (Dir::Log, "0000*")];
        Ok(kept.map(|(dir, name)| self.dir(dir).join(format!("{name}{REVERTED}"))))
    }

    fn dir(&self, dir: Dir) -> PathBuf {
        match (dir, &self.layout.wal_dir) {
            (Dir::Member, _) => self.layout.member.clone(),
            (Dir::Snap, _) => self.layout.member.join("snap"),
            (Dir::Log, Some(wal_dir)) => wal_dir.clone(),
            (Dir::Log, None) => self.layout.place(Part::Log),
        }
    }

    fn find(&self) -> Result<Found, RevertError> {
        Ok(Found {
            is_committed: layout::is_reverting(&self.layout.member)?,
            member: layout::names(&self.dir(Dir::Member))?,
            snap: layout::names(&self.dir(Dir::Snap))?,
            log: layout::names(&self.dir(Dir::Log))?,
        })
    }

    fn perform(&self, steps: impl IntoIterator<Item = Step>) -> Result<(), RevertError> {
        for step in steps {
            let (doing, path, done) = match &step {
                Step::Rename(dir, from, to) => {
                    let from = self.dir(*dir).join(from);
                    let done = fs::rename(&from, self.dir(*dir).join(to));
                    ("rename", from, done)
                }
                Step::Remove(dir, name) => {
                    let path = self.dir(*dir).join(name);
                    own_files::delete_entry(&self.dir(*dir), dir.place(), name)?;
                    let done = match path.exists() {
                        true => Err(io::Error::other(
                            "it has files that rusd has not made; move it away",
                        )),
                        false => Ok(()),
                    };
                    ("remove", path, done)
                }
                Step::Sync(dir) => {
                    let done = File::open(self.dir(*dir)).and_then(|dir| dir.sync_all());
                    ("sync", self.dir(*dir), done)
                }
            };
            done.map_err(|source| io_error(doing, &path, source))?;
        }
        Ok(())
    }

    /// Copies the log and the storage to the scratch directory.
    fn copy(&self) -> Result<DataDir, RevertError> {
        let (store, log) = (self.layout.place(Part::Store), self.dir(Dir::Log));
        let mut segments = layout::names(&log)?;
        segments.retain(|name| is_segment(name));
        let mut needed = bytes_below(&store, DEPTH_MAX)?;
        for name in &segments {
            needed += bytes_below(&log.join(name), 0)?;
        }
        self.check_space(Dir::Snap, needed)?;
        let scratch = self.dir(Dir::Snap).join(SCRATCH);
        let copy = DataDir::unlocked(scratch.join("log"), scratch.join("store"));
        fs::create_dir_all(&copy.log).map_err(|source| io_error("create", &copy.log, source))?;
        for name in segments {
            let from = log.join(&name);
            fs::copy(&from, copy.log.join(name))
                .map_err(|source| io_error("copy", &from, source))?;
        }
        copy_tree(&store, &copy.store, DEPTH_MAX)?;
        Ok(copy)
    }

    fn check_space(&self, dir: Dir, needed: u64) -> Result<(), RevertError> {
        let path = self.dir(dir);
        let volume = Volume::of(&path).map_err(OfflineError::at(&path))?;
        let available = volume.free_bytes;
        match needed <= available {
            true => Ok(()),
            false => Err(RevertError::NoSpace {
                path,
                needed,
                available,
            }),
        }
    }

    /// Creates `NAME.staged` and syncs it. `write` also gets a function that names the file in an error.
    fn stage_file(
        &self,
        dir: Dir,
        name: &str,
        write: impl FnOnce(&File, &dyn Fn(io::Error) -> RevertError) -> Result<(), RevertError>,
    ) -> Result<(), RevertError> {
        let path = self.dir(dir).join(format!("{name}{STAGED}"));
        let failed = |source| RevertError::from(io_error("write", &path, source));
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(failed)?;
        self.give_to_owner(&file).map_err(failed)?;
        write(&file, &failed)?;
        file.sync_all().map_err(failed)
    }

    /// Gives a new file to the owner of `member/`, so that root can revert the member of another user.
    fn give_to_owner(&self, file: &File) -> io::Result<()> {
        let owner = fs::metadata(&self.layout.member)?;
        match file.metadata()?.uid() {
            // The group's access is enough there, and a container may lack the capability.
            0 if is_shared(&self.layout.member) => {
                fchown(file, Some(owner.uid()), Some(owner.gid())).or(Ok(()))
            }
            0 => fchown(file, Some(owner.uid()), Some(owner.gid())),
            _ => Ok(()),
        }
    }
}

impl Drop for Revert {
    fn drop(&mut self) {
        // The next run removes what is left.
        if self.layout.inspect().is_ok()
            && let Ok(found) = self.find()
        {
            let _left = self.perform(found.removals(STAGED));
        }
        if self.has_created_lock {
            let _left = self.perform([Step::Remove(Dir::Member, LOCK_FILE.to_owned())]);
        }
    }
}

/// Whether a directory holds a member of rusd, or an interrupted revert. False if it is etcd's.
fn is_to_revert(layout: &Layout) -> Result<bool, RevertError> {
    match layout.inspect() {
        Err(DataDirError::GoEtcd { .. }) => Ok(false),
        Err(DataDirError::Reverting { .. }) => Ok(true),
        Err(error) => Err(error.into()),
        Ok((found, _)) if found.top != Top::Absent || found.has_unmoved_data() => {
            Err(RevertError::OldFormat)
        }
        Ok((found, _)) if found.has_data => Ok(true),
        Ok(_) => Err(OfflineError::NoData(layout.root.clone()).into()),
    }
}

/// The length of a file, or of all files below a directory.
fn bytes_below(path: &Path, depth: usize) -> Result<u64, RevertError> {
    let found = fs::metadata(path).map_err(OfflineError::at(path))?;
    if !found.is_dir() || depth == 0 {
        return Ok(found.len());
    }
    let names = layout::names(path)?.into_iter();
    names
        .map(|name| bytes_below(&path.join(name), depth - 1))
        .sum()
}
