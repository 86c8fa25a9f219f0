//! A data directory that begins with the data of another cluster (O-16).
//!
//! Its log begins behind the state, as that of a member which was sent one. So there are no entries from which another
//! member could come to the data, and each that joins is sent the state in turn.

use super::held_lock::HeldLock;
use super::layout::{FORMAT_FILE, LOCK_FILE, Layout, UNFINISHED, UNFINISHED_TMP};
use super::offline::{Offline, OfflineError};
use super::plan::{Part, Step};
use super::restore_mark::{self, UNATTENDED, clear_unstarted_log};
use super::small_files::Place;
use super::{DataDir, DataDirError, identity, lineage, migration, own_files};
use rusd_messages::MemberId;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::ClusterId;
use rusd_raft::log::Truncated;
use rusd_raft::{Bootstrap, Identity, Log, LogConfig};
use rusd_state::raise::RECORD as RAISE_MARK;
use rusd_storage::LogPosition;
use rusd_storage::engine::{
    Engine, EngineDir, EngineKind, EngineOptions, SmallFile, Tree, replace_file,
};
use std::fs::{self, File, TryLockError};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file in the storage directory with the ID of the cluster whose archive the member was restored from.
const ORIGIN: &str = super::small_files::RESTORED_FROM.name;
/// An empty file in the storage directory, from a restore until the member's first start.
const UNSTARTED: &str = super::small_files::UNSTARTED.name;

/// A data directory while it is filled.
pub struct Restoring {
    /// Its `member/`.
    path: PathBuf,
    dir: DataDir,
    engines: EngineDir,
    mark: Vec<u8>,
}

/// What is in a directory, but for what a fresh file system has and what `--auto-membership` keeps.
fn contents(dir: &Path) -> Result<Vec<PathBuf>, OfflineError> {
    let listed = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = match listed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(OfflineError::at(dir))?,
    };
    let paths = entries.iter().map(fs::DirEntry::path);
    let is_kept =
        |path: &PathBuf| path.ends_with("lost+found") || path.ends_with(super::membership::DIR);
    Ok(paths.filter(|path| !is_kept(path)).collect())
}

/// The cluster whose archive this member was restored from, and which it may therefore continue.
pub fn restored_from(dir: &DataDir) -> Option<u64> {
    let copies = origin(&dir.store).read().ok()?;
    u64::from_str_radix(copies.texts().next()?.trim(), 16).ok()
}

pub(super) fn origin(store: &Path) -> SmallFile<'_> {
    SmallFile::new(store, ORIGIN)
}

/// Whether the storage was restored, and no member has started on it.
pub(super) fn is_unstarted(store: &Path) -> bool {
    store.join(UNSTARTED).exists()
}

/// From now on the member keeps its engine.
pub(super) fn note_started(store: &Path) {
    for file in [origin(store), lineage::file(store)] {
        if let Some(text) = file.read().unwrap_or_default().texts().next() {
            file.repair(text);
        }
    }
    // Usually it is not there. If it stays, another `--storage-engine` converts the data instead of being refused.
    let _absent = fs::remove_file(store.join(UNSTARTED));
}

/// The mark of a restore that the server has begun. It names the `--wal-dir`, which was empty then.
fn unattended_mark(log_dir: Option<&Path>) -> Vec<u8> {
    let log_dir = log_dir.map(Path::as_os_str).unwrap_or_default();
    [UNATTENDED, log_dir.as_encoded_bytes()].concat()
}

/// Marks a new `member/` as unfinished, and then gives it its format. Without the mark, a server would bootstrap an
/// empty cluster in it.
fn set_up(layout: &Layout, mark: &[u8]) -> Result<(), DataDirError> {
    restore_mark::write(&layout.member, mark)?;
    migration::perform(layout, Step::Prepare)?;
    migration::perform(layout, Step::WriteFormat)
}

/// Removes all that a restore has made. Others may have added files since it began. The mark of `rusdutl` stays.
fn undo(member: &Path, dir: &DataDir, mark: &[u8]) -> Result<(), OfflineError> {
    own_files::clear(&dir.log, Place::Log)?;
    match mark.starts_with(UNATTENDED) {
        true => own_files::delete(member, Place::Member)?,
        false => restore_mark::reset(member)?,
    }
    Ok(())
}

impl Restoring {
    /// Keeps a server from starting empty in `path` until a restore succeeds. A directory with data stays as it is.
    /// Returns the file that does so, if there is one.
    pub fn mark(path: &Path, log_dir: Option<&Path>) -> Result<Option<PathBuf>, OfflineError> {
        let layout = Layout::new(path, log_dir);
        let is_marked = restore_mark::set(&layout)?;
        if is_marked {
            let _harmless_if_it_stays = restore_mark::remove_lock(&layout);
        }
        Ok(is_marked.then(|| layout.member.join(UNFINISHED)))
    }

    /// Whether no member has ever had data in the directory. Removes what a failed start or an interrupted
    /// `--restore-if-empty` has left.
    pub fn clear_if_unused(path: &Path, log_dir: Option<&Path>) -> Result<bool, OfflineError> {
        let member = path.join("member");
        let lock = File::open(member.join(LOCK_FILE)).ok().map(HeldLock);
        // An error must not pass for data, or the server would skip the restore and start empty.
        match lock.as_ref().map(|it| it.try_lock()) {
            Some(Err(TryLockError::Error(error))) => return Err(OfflineError::Io(member, error)),
            Some(Err(TryLockError::WouldBlock)) => return Ok(false),
            _ if path.join(FORMAT_FILE).exists() => return Ok(false),
            _ => {}
        }
        let is_ours = |file: &PathBuf| {
            [
                LOCK_FILE,
                FORMAT_FILE,
                "FORMAT.tmp",
                "FORMAT.crc",
                "FORMAT.crc.tmp",
                UNFINISHED_TMP,
                "snap",
                "wal",
            ]
            .iter()
            .any(|it| file.ends_with(it))
        };
        let is_empty = |dir: &Path| match contents(dir) {
            // etcd's `snap/db` is a file.
            Err(OfflineError::Io(_, error)) if error.kind() == io::ErrorKind::NotADirectory => {
                Ok(false)
            }
            listed => listed.map(|files| files.is_empty()),
        };
        let is_unused = contents(&member)?.iter().all(is_ours)
            && contents(&member.join("snap"))?
                .iter()
                .all(|file| file.ends_with("db"))
            && is_empty(&member.join("snap/db"))?
            && is_empty(&member.join("wal"))?
            && log_dir.map_or(Ok(true), is_empty)?;
        let mark = fs::read(member.join(UNFINISHED)).unwrap_or_default();
        let is_interrupted = mark.starts_with(UNATTENDED);
        if let Some(dir) = log_dir.filter(|_| mark == unattended_mark(log_dir)) {
            clear_unstarted_log(dir)?;
        }
        if (is_unused || is_interrupted) && !is_empty(&member)? {
            own_files::delete(&member, Place::Member)?;
        }
        Ok(is_unused || is_interrupted)
    }

    /// Removes only what an interrupted `--restore-if-empty` has left.
    pub(super) fn clear_if_interrupted(
        path: &Path,
        log_dir: Option<&Path>,
    ) -> Result<bool, OfflineError> {
        let has = |name| path.join("member").join(name).exists();
        Ok((has(UNFINISHED) || has(UNFINISHED_TMP)) && Self::clear_if_unused(path, log_dir)?)
    }

    /// Converts restored data on which no member has started, if it is in another engine. A script may name
    /// release d290ad7's default engine to the server, and no engine to the restore.
    pub fn convert(
        path: &Path,
        log_dir: Option<&Path>,
        kind: EngineKind,
    ) -> Result<(), OfflineError> {
        let store = Layout::new(path, log_dir).place(Part::Store);
        if is_unstarted(&store) && EngineDir::kind_of(&store)? != Some(kind) {
            tracing::info!(
                to = kind.name(),
                "converting the restored data to another storage engine"
            );
            Offline::open(path, log_dir)?.rewrite(kind)?;
        }
        Ok(())
    }

    /// Records that the data comes from the archive of this cluster.
    pub fn note_origin(&self, cluster: u64) -> Result<(), OfflineError> {
        let (store, text) = (&self.dir.store, format!("{cluster:x}\n"));
        origin(store).write(&text).map_err(OfflineError::at(store))
    }

    /// Records which timelines the data comes from. Without that, the cluster continues no archive.
    pub fn note_provenance(
        &self,
        provenance: rusd_backup_archive::Provenance,
    ) -> Result<(), OfflineError> {
        let (store, lineage) = (&self.dir.store, Some(rusd_backup::Lineage::Restored));
        let stored = lineage::Stored {
            lineage,
            provenance,
            ..Default::default()
        };
        stored.write(store).map_err(OfflineError::at(store))
    }

    /// Takes directories that are empty, not there, or left by a restore that has not finished.
    pub fn begin(
        path: &Path,
        log_dir: Option<&Path>,
        options: &EngineOptions,
    ) -> Result<Self, OfflineError> {
        let layout = Layout::new(path, log_dir);
        let (lock, mark) = (restore_mark::take(&layout)?, restore_mark::begun(&layout));
        super::adoption::refuse_deleters(&layout)?;
        set_up(&layout, &mark)?;
        Self::open_engine(path, DataDir::of_locked(layout, lock, true)?, options, mark)
    }

    /// Takes directories that are empty or not there. The next start discards this restore if it is interrupted.
    pub fn begin_unattended(
        path: &Path,
        log_dir: Option<&Path>,
        options: &EngineOptions,
    ) -> Result<Self, OfflineError> {
        for (flag, dir) in [("data-dir", path)]
            .into_iter()
            .chain(Some("wal-dir").zip(log_dir))
        {
            // A server with --auto-tls has made its certificates already.
            if contents(dir)?
                .iter()
                // A failed attempt may have left that.
                .filter(|it| {
                    **it != path.join("member")
                        || !fs::read_dir(it).is_ok_and(|mut it| it.next().is_none())
                })
                .any(|it| !it.ends_with("fixtures"))
            {
                return Err(OfflineError::NotEmpty(flag, dir.to_owned()));
            }
        }
        let (mut was_locked, mark) = (false, unattended_mark(log_dir));
        let opened = DataDir::open_with(path, log_dir, |layout| {
            was_locked = true;
            set_up(layout, &mark)
        });
        // A full disk can stop this halfway, and the next attempt needs an empty directory.
        let dir = opened.inspect_err(|_| match was_locked {
            true => drop(own_files::delete(&path.join("member"), Place::Member)),
            false => drop(Self::clear_if_unused(path, log_dir)),
        })?;
        Self::open_engine(path, dir, options, mark)
    }

    fn open_engine(
        path: &Path,
        dir: DataDir,
        options: &EngineOptions,
        mark: Vec<u8>,
    ) -> Result<Self, OfflineError> {
        let path = path.join("member");
        let engines = EngineDir::open(&dir.store, options);
        let engines = engines.inspect_err(|_| drop(undo(&path, &dir, &mark)))?;
        Ok(Self {
            path,
            dir,
            engines,
            mark,
        })
    }

    /// The engine to fill.
    pub fn engine(&self) -> Arc<dyn Engine> {
        self.engines.engine()
    }

    /// The engine has these members, and stands at `applied`: makes all of it durable, and fit to be served.
    /// `old` are the members that the source has listed. After a failure the directories have no data.
    pub fn finish(
        self,
        cluster: ClusterId,
        member: MemberId,
        members: Vec<Member>,
        applied: LogPosition,
        old: &[Member],
    ) -> Result<(), OfflineError> {
        let complete = || self.complete(Identity { cluster, member }, members, applied, old);
        // A failed sync of the log is a panic.
        let completed = catch_unwind(AssertUnwindSafe(complete));
        // The mark may be gone already. Without it, data that is partly deleted could pass for a new directory.
        let is_marked = || {
            self.path.join(UNFINISHED).exists()
                || restore_mark::write(&self.path, &self.mark).is_ok()
        };
        if !matches!(completed, Ok(Ok(()))) && is_marked() {
            drop(undo(&self.path, &self.dir, &self.mark));
        }
        completed.unwrap_or_else(|payload| resume_unwind(payload))
    }

    fn complete(
        &self,
        identity: Identity,
        members: Vec<Member>,
        LogPosition { index, term }: LogPosition,
        old: &[Member],
    ) -> Result<(), OfflineError> {
        if self.engine().get(&Tree::Meta.key(RAISE_MARK))?.is_some() {
            super::raise::require_format(&self.dir.store)?;
        }
        self.engine().close()?;
        replace_file(&self.dir.store, UNSTARTED, b"").map_err(OfflineError::at(&self.dir.store))?;
        let mut log = Log::open(LogConfig::new(&self.dir.log))?;
        let own = members.iter().find(|it| it.id == identity.member.0);
        let replaced = own.map(|it| rusd_messages::rival::replaced(old, it));
        log.bootstrap(&Bootstrap { identity, members }, Default::default())?;
        log.reset(Truncated { index, term })?;
        if let Some(replaced) = replaced.filter(|it| !it.is_empty()) {
            log.note_replaced(&replaced)?;
        }
        if let Some(text) = identity::text(&log) {
            let store = &self.dir.store;
            let written = identity::file(store).write(&text);
            written.map_err(OfflineError::at(store))?;
        }
        let sync = |dir: &Path| File::open(dir)?.sync_all();
        sync(&self.path)
            .and_then(|()| fs::remove_file(self.path.join(UNFINISHED)))
            .and_then(|()| sync(&self.path))
            .and_then(|()| sync(&self.path.join("../..")))
            .map_err(OfflineError::at(&self.path))
    }

    /// Removes what it has made, so that another attempt can be.
    pub fn abandon(self) -> Result<(), OfflineError> {
        // A full disk may be why: nobody wants what cannot be written.
        let _closed = self.engine().close();
        undo(&self.path, &self.dir, &self.mark)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::layout::has_log;

    fn is_refused(path: &Path) -> bool {
        matches!(
            DataDir::open(path, None),
            Err(DataDirError::Unfinished { .. })
        )
    }

    #[test]
    fn a_restore_that_ends_before_it_has_a_format_is_refused() {
        for mark in [&[], UNATTENDED] {
            let base = tempfile::tempdir().unwrap();
            let obstacle = base.path().join("member/snap");
            let interrupted = |layout: &Layout| {
                fs::write(&obstacle, "").unwrap();
                set_up(layout, mark)
            };
            DataDir::open_with(base.path(), None, interrupted).unwrap_err();
            fs::remove_file(&obstacle).unwrap();
            assert!(is_refused(base.path()));
            Restoring::clear_if_interrupted(base.path(), None).unwrap();
            assert_eq!(is_refused(base.path()), mark.is_empty());
        }
    }

    #[test]
    fn a_half_written_mark_counts_only_in_a_new_directory() {
        let base = tempfile::tempdir().unwrap();
        let member = base.path().join("member");
        fs::create_dir(&member).unwrap();
        fs::write(member.join(UNFINISHED_TMP), "").unwrap();
        assert!(is_refused(base.path()));
        assert!(Restoring::clear_if_interrupted(base.path(), None).unwrap());
        drop(DataDir::open(base.path(), None).unwrap());
        fs::write(member.join(UNFINISHED_TMP), "").unwrap();
        DataDir::open(base.path(), None).unwrap();
    }

    #[test]
    fn an_unfinished_restore_deletes_only_what_it_has_made() {
        for (is_abandoned, has_started) in [(true, false), (false, false), (false, true)] {
            let base = tempfile::tempdir().unwrap();
            let (data, wal) = (base.path().join("data"), base.path().join("wal"));
            let options = EngineOptions::new(EngineKind::Redb);
            let restoring = Restoring::begin_unattended(&data, Some(&wal), &options).unwrap();
            let theirs = [wal.join("backup.db"), data.join("member/snap/backup.db")];
            theirs.iter().for_each(|it| fs::write(it, "").unwrap());
            let identity = Identity {
                cluster: ClusterId(1),
                member: MemberId(2),
            };
            let mut log = Log::open(LogConfig::new(&wal)).unwrap();
            log.bootstrap(
                &Bootstrap {
                    identity,
                    members: Vec::new(),
                },
                Default::default(),
            )
            .unwrap();
            if has_started {
                log.begin_incarnation(7).unwrap();
            }
            drop(log);
            if is_abandoned {
                restoring.abandon().unwrap();
            } else {
                drop(restoring);
                let cleared = Restoring::clear_if_interrupted(&data, Some(&wal));
                assert_eq!(cleared.is_err(), has_started);
            }
            assert_eq!(has_log(&wal).unwrap(), has_started);
            assert_eq!(data.join("member/snap/db").exists(), has_started);
            assert!(theirs.iter().all(|it| it.exists()));
        }
    }
}
