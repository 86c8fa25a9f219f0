//! Reads the data of a stopped member without changing its directory.
//!
//! The engines and the Raft log write when they are opened: they repair, truncate and lock. So both are copied to a
//! scratch directory, and the copy is recovered as a start would recover it. Then the rest of the log is applied.
//!
//! That includes entries beyond the logged commit index, because a write is acknowledged before a member logs that it
//! is committed. The price is that a write whose client got no answer may take effect. A member that may no longer
//! take part in its cluster is read too, and the caller learns of that.

use super::data_dir::in_use;
use super::held_lock::HeldLock;
use super::layout::{self, LOCK_FILE, Layout};
use super::missing_writes::{self, MissingWrites};
use super::offline::{OfflineError, copy_state};
use super::plan::Part;
use super::recovery::{self, Opened};
use super::{DataDir, DataDirError, DiskError, force, open_storage, witness};
use rusd_raft::LogConfig;
use rusd_state::StateMachine;
use rusd_storage::ReadAt;
use rusd_storage::engine::{Engine, EngineDir, EngineOptions, Replacement, check_room};
use std::error::Error;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Deeper than the directories of any engine. It ends a loop of symbolic links.
pub(super) const DEPTH_MAX: usize = 8;

/// The directory of a stopped member, in either format. No server starts on it meanwhile.
#[derive(Debug)]
pub struct Stopped {
    root: PathBuf,
    log: PathBuf,
    store: PathBuf,
    has_log: bool,
    is_named_by_storage: bool,
    lost_records: OnceLock<u64>,
    missing_writes: OnceLock<MissingWrites>,
    _locks: Vec<HeldLock>,
}

impl Stopped {
    /// Takes a data directory, which may also be given as its `member` or its `member/snap/db`, or a copy of that
    /// storage directory under any name. None if `path` is not rusd's: a file, for example, or a directory of etcd.
    pub fn open(path: &Path, log_dir: Option<&Path>) -> Result<Option<Self>, OfflineError> {
        if layout::file_type(path)?.is_some_and(|it| !it.is_dir()) {
            return Ok(None);
        }
        let layout = layout_of(path, log_dir).map_err(OfflineError::at(path))?;
        let is_named_by_storage = is_storage(path)?;
        if is_named_by_storage && !layout::is_same(path, &layout.place(Part::Store)) {
            let log = log_dir.unwrap_or(path).to_owned();
            return Ok(Some(Self {
                has_log: layout::has_log(&log)?,
                log,
                store: path.to_owned(),
                root: path.to_owned(),
                is_named_by_storage,
                lost_records: OnceLock::new(),
                missing_writes: OnceLock::new(),
                _locks: Vec::new(),
            }));
        }
        let mut locks = Vec::new();
        for dir in [&layout.root, &layout.member] {
            locks.extend(lock_shared(&dir.join(LOCK_FILE), &layout.root)?);
        }
        let found = match layout.inspect() {
            Err(DataDirError::GoEtcd { .. }) => return Ok(None),
            inspected => inspected?.0,
        };
        if !found.has_format && !found.has_data && !found.needs_old_lock() {
            return Ok(None);
        }
        let log = layout.current(Part::Log, &found);
        Ok(Some(Self {
            has_log: layout::has_log(&log)?,
            log,
            store: layout.current(Part::Store, &found),
            root: layout.root,
            is_named_by_storage,
            lost_records: OnceLock::new(),
            missing_writes: OnceLock::new(),
            _locks: locks,
        }))
    }

    /// The directory in which the log is expected.
    pub fn log_dir(&self) -> &Path {
        &self.log
    }

    /// Whether the log is there. Without it only the storage is read, which may lack acknowledged writes.
    pub fn has_log(&self) -> bool {
        self.has_log
    }

    /// Whether the path was that of the storage directory, which scripts for etcd take for a file.
    pub fn is_named_by_storage(&self) -> bool {
        self.is_named_by_storage
    }

    /// The evidence that the state which was read lacks writes, if there is any.
    pub fn missing_writes(&self) -> Option<&MissingWrites> {
        self.missing_writes.get()
    }

    /// How many synced records a read has missed at the end of the log, at least.
    pub fn lost_records(&self) -> Option<u64> {
        self.lost_records.get().copied()
    }

    /// Ignores the log, which may be damaged.
    pub fn without_log(mut self) -> Self {
        self.has_log = false;
        self
    }

    /// The state after the last entry of the log. It lives in `scratch`, an empty directory.
    pub fn read(&self, scratch: &Path) -> Result<StateMachine, OfflineError> {
        let copy = DataDir::unlocked(scratch.join("log"), scratch.join("store"));
        let log_bytes = self.has_log.then(|| tree_bytes(&self.log, DEPTH_MAX));
        let bytes = tree_bytes(&self.store, DEPTH_MAX) + log_bytes.unwrap_or(0);
        check_room(scratch, bytes)?;
        if self.has_log {
            copy_tree(&self.log, &copy.log, DEPTH_MAX)?;
        }
        copy_tree(&self.store, &copy.store, DEPTH_MAX)?;
        // The copy is gone by the time that a message is read.
        let of_original = |mut text: String| {
            for (copy, original) in [(&copy.log, &self.log), (&copy.store, &self.store)] {
                text = text.replace(&*copy.to_string_lossy(), &original.to_string_lossy());
            }
            text
        };
        let failed = |text| OfflineError::Io(self.root.clone(), io::Error::other(text));
        let recovered = match self.has_log {
            true => recover(&copy, self),
            false => recover_without_log(&copy.store).map(|(machine, damage)| {
                let skipped = missing_writes::in_skipped_log(&self.log, &self.store, &machine);
                let checkpoint = damage.map(|damage| MissingWrites::Checkpoint {
                    damage: of_original(damage),
                    revision: machine.views().peek().revision().0,
                });
                (machine, skipped.or(checkpoint))
            }),
        };
        let (machine, evidence) =
            recovered.map_err(|error| failed(of_original(error.to_string())))?;
        if let Some(evidence) = evidence {
            self.missing_writes.get_or_init(|| evidence);
        }
        match machine.applied().0.0 {
            0 if !self.has_log => Err(failed(
                "the storage is empty: the member had not flushed it yet. Read the whole data directory with its log, \
                 or save a snapshot with `etcdctl snapshot save`"
                    .to_owned(),
            )),
            0 => Err(OfflineError::NoData(self.root.clone())),
            _ => Ok(machine),
        }
    }

    /// Fills an empty engine with that state, and verifies it.
    pub fn load(
        &self,
        engine: &Arc<dyn Engine>,
        scratch: &Path,
    ) -> Result<StateMachine, OfflineError> {
        copy_state(self.read(scratch)?, engine, &|| Ok(()))
    }
}

/// Whether a directory is a storage directory, and not one that contains one.
fn is_storage(path: &Path) -> Result<bool, OfflineError> {
    let is_above = ["member", "snap", "store"]
        .iter()
        .any(|name| path.join(name).is_dir());
    Ok(!is_above && EngineDir::holds_anything(path)?)
}

/// The data directory that `path` is, or is a part of. Scripts rename `member`, so its `FORMAT` identifies it.
fn layout_of(path: &Path, log_dir: Option<&Path>) -> io::Result<Layout> {
    let path = std::path::absolute(path)?;
    let levels = if path.ends_with("snap/db") { 2 } else { 0 };
    let dir = path.ancestors().nth(levels).unwrap_or(&path);
    // A directory of format 1 has no `member`, and may be named by it all the same.
    let is_named = dir.ends_with("member") && (levels > 0 || dir.join("snap").is_dir());
    let is_member = is_named || layout::is_member(dir);
    Ok(match dir.parent().filter(|_| is_member) {
        Some(root) => Layout {
            member: dir.to_owned(),
            ..Layout::new(root, log_dir)
        },
        None => Layout::new(&path, log_dir),
    })
}

/// Keeps a server from taking a lock file. A copy of a directory may lack the file.
fn lock_shared(path: &Path, root: &Path) -> Result<Option<HeldLock>, OfflineError> {
    if !layout::is_file(path)? {
        return Ok(None);
    }
    let file = File::open(path).map_err(OfflineError::at(path))?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(in_use(&file, root).into()),
        // Any other error is that of a file system without locks, on which no member runs.
        _ => Ok(Some(HeldLock(file))),
    }
}

fn names_to_copy(from: &Path) -> Result<Vec<String>, DataDirError> {
    let mut names = layout::names(from)?;
    names.retain(|name| {
        !(name.starts_with("damaged-")
            || name.starts_with("etcd-kept-")
            || name.ends_with(".reverted"))
    });
    Ok(names)
}

/// What [`copy_tree`] writes.
fn tree_bytes(dir: &Path, depth: usize) -> u64 {
    let bytes = |name| {
        let path = dir.join(name);
        match path.metadata() {
            Ok(found) if found.is_file() => found.len(),
            Ok(found) if found.is_dir() && depth > 0 => tree_bytes(&path, depth - 1),
            _ => 0,
        }
    };
    names_to_copy(dir).into_iter().flatten().map(bytes).sum()
}

/// Copies directories and regular files, except what was moved aside. The copies are writable.
pub(super) fn copy_tree(from: &Path, to: &Path, depth: usize) -> Result<(), OfflineError> {
    fs::create_dir(to).map_err(OfflineError::at(to))?;
    for name in names_to_copy(from)? {
        let (from, to) = (from.join(&name), to.join(&name));
        let kind = layout::file_type(&from)?;
        if kind.is_some_and(|it| it.is_dir()) && depth > 0 {
            copy_tree(&from, &to, depth - 1)?;
        } else if kind.is_some_and(|it| it.is_file()) {
            let mut source = File::open(&from).map_err(OfflineError::at(&from))?;
            File::create(&to)
                .and_then(|mut copy| io::copy(&mut source, &mut copy))
                .map_err(OfflineError::at(&to))?;
        }
    }
    Ok(())
}

/// Reads the live engine, or else the checkpoint. In that case it also returns what is wrong with the engine.
fn recover_without_log(store: &Path) -> Result<(StateMachine, Option<String>), Box<dyn Error>> {
    let options = EngineOptions::new(EngineDir::kind_of(store)?.unwrap_or_default());
    let damage = match recovery::open_live(store, &options)? {
        Ok(opened) => return Ok((opened.machine, None)),
        Err(damage) => damage,
    };
    let from_checkpoint = || -> Result<StateMachine, Box<dyn Error>> {
        let checkpoint = EngineDir::checkpoint_of(store)?.ok_or("there is none")?;
        let replacement = Replacement::begin(store, &options, Some(&checkpoint))?;
        Ok(recovery::read(replacement.engine())??)
    };
    match from_checkpoint() {
        Ok(machine) => Ok((machine, Some(damage))),
        Err(reason) => Err(format!(
            "the storage is damaged, or was written while it was copied ({damage}). No checkpoint can replace it: \
             {reason}. Use another copy, or one with the Raft log. Save the data of a running member with `etcdctl \
             snapshot save`"
        )
        .into()),
    }
}

fn recover(
    copy: &DataDir,
    original: &Stopped,
) -> Result<(StateMachine, Option<MissingWrites>), Box<dyn Error>> {
    let options = EngineOptions::new(EngineDir::kind_of(&copy.store)?.unwrap_or_default());
    let mut log = super::log::open_with(LogConfig::new(&copy.log), copy)?;
    if let Err(DiskError::LostEnd { last, synced, .. }) =
        witness::check(&log, &original.log, &original.store)
    {
        original.lost_records.get_or_init(|| synced - last);
    }
    let Opened { mut machine, .. } = open_storage(copy, options, &mut log, true)?;
    let (applied, begins_after) = (machine.applied().0.0, log.truncated().index);
    if applied < begins_after {
        return Err(format!(
            "the storage has applied entry {applied}, but the log begins only after entry {begins_after}: use the \
             directory of another member"
        )
        .into());
    }
    force::replay(&log, &mut machine)?;
    let evidence = missing_writes::recorded(&log, machine.members());
    Ok((machine, evidence))
}
