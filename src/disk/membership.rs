//! The files of `--auto-membership`.
//!
//! ```text
//! <data-dir>/member/snap/db/HISTORY      whose data this is; it moves with the data
//! <data-dir>/membership/NOTES            the recorded bootstrap, and the count of replacements
//! <data-dir>/membership/FORCED           exists if the last start forced a new cluster
//! <data-dir>/membership/replaced/<id>/   the data directory of the member that was last replaced
//! <wal-dir>/membership/HISTORY           a copy, for the loss of the data directory
//! <wal-dir>/membership/replaced/<id>/    that member's log
//! ```

use super::data_dir::{in_use, io_error, lock, make_dir};
use super::layout::{Layout, names};
use super::plan::Part;
use super::recovery::RecoveryError;
use super::{DataDir, DataDirError, DiskError, Restoring, log};
use crate::config::RaftLog;
use rusd_members::autopilot::{Found, Notes, Owner};
use rusd_raft::log::Inherited;
use rusd_raft::{Bootstrap, Log, LogError, StartError};
use rusd_storage::engine::SmallFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use tracing::warn;

/// The directory beside `member/`.
pub(super) const DIR: &str = "membership";

const FORCED: &str = "FORCED";

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Serialize, Deserialize)]
struct History {
    owner: Owner,
    is_removed: bool,
}

pub(super) fn history_file(store: &Path) -> SmallFile<'_> {
    SmallFile::new(store, "HISTORY")
}

/// Only a copy with a valid checksum counts. The loss of either file is safe.
fn read<T: DeserializeOwned>(file: SmallFile<'_>) -> Option<T> {
    let text = file.read().ok().and_then(|it| it.checked);
    let parsed = text.and_then(|it| serde_json::from_str(&it).ok());
    if parsed.is_none() && file.exists() {
        warn!(path = %file.path().display(), "ignoring a damaged file of --auto-membership");
    }
    parsed
}

fn write(file: SmallFile<'_>, content: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string(content)? + "\n";
    Ok(file
        .write(&text)
        .map_err(|source| io_error("write", &file.path(), source))?)
}

fn sync(dir: &Path) -> Result<()> {
    Ok(File::open(dir)
        .and_then(|it| it.sync_all())
        .map_err(|source| io_error("sync", dir, source))?)
}

/// A data directory that no other process with `--auto-membership` uses.
pub(crate) struct MembershipFiles {
    layout: Layout,
    /// The directory itself, because `member/` and its lock come and go.
    _lock: File,
}

impl MembershipFiles {
    pub(crate) fn lock(
        path: &Path,
        wal_dir: Option<&Path>,
    ) -> std::result::Result<Self, DataDirError> {
        if !path.exists() {
            make_dir(path)?;
        }
        let dir = File::open(path).map_err(|source| io_error("open", path, source))?;
        match dir.try_lock() {
            Err(TryLockError::WouldBlock) => Err(in_use(&dir, path)),
            // NFS cannot lock a directory. The lock of `member/` still guards the data.
            _ => Ok(Self {
                layout: Layout::new(path, wal_dir),
                _lock: dir,
            }),
        }
    }

    pub(crate) fn notes(&self) -> Notes {
        read(SmallFile::new(&self.layout.root.join(DIR), "NOTES")).unwrap_or_default()
    }

    pub(crate) fn record(&self, notes: &Notes) -> Result<()> {
        let dir = self.layout.root.join(DIR);
        make_dir(&dir)?;
        write(SmallFile::new(&dir, "NOTES"), notes)?;
        sync(&self.layout.root)
    }

    /// A forced recovery evicts all other members, so a flag that was left on the command line must not repeat it.
    pub(crate) fn check_force(&self, forces: bool) -> Result<()> {
        let path = self.layout.root.join(DIR).join(FORCED);
        match (path.exists(), forces) {
            (false, _) => Ok(()),
            (true, false) => Ok(fs::remove_file(&path).map_err(|source| io_error("delete", &path, source))?),
            (true, true) => Err(format!(
                "the previous start has already applied --force-new-cluster, and repeating it would evict the other \
                 members. Remove the flag. To force the cluster again, delete {}",
                path.display()
            )
            .into()),
        }
    }

    pub(crate) fn note_force(&self) -> Result<()> {
        let dir = self.layout.root.join(DIR);
        let path = dir.join(FORCED);
        make_dir(&dir)?;
        File::create(&path).map_err(|source| io_error("create", &path, source))?;
        dir.ancestors().take(2).try_for_each(sync)
    }

    /// A directory that cannot be judged counts as data, and opening it then reports why.
    pub(crate) fn find(&self) -> Found {
        let Layout { root, wal_dir, .. } = &self.layout;
        let _opening_reports_it = Restoring::clear_if_interrupted(root, wal_dir.as_deref());
        let held = DataDir::open_in_place(&self.layout);
        if held.is_ok_and(|it| it.as_ref().is_none_or(log::is_unused)) {
            return Found::Nothing;
        }
        match read(history_file(&self.layout.place(Part::Store))) {
            Some(History {
                owner,
                is_removed: true,
            }) => Found::Removed(owner),
            history => Found::Data(
                history
                    .map(|it| it.owner)
                    .or_else(|| self.owner_of_log())
                    .unwrap_or_default(),
            ),
        }
    }

    /// `--wal-dir`, if it outlives `member/`.
    fn own_wal_dir(&self) -> Option<&Path> {
        self.layout
            .wal_dir
            .as_deref()
            .filter(|it| it.is_dir() && !it.starts_with(&self.layout.member))
    }

    /// The copy counts only for the log that it names, and only if the storage is gone. A forced recovery and a revert
    /// leave it behind.
    fn owner_of_log(&self) -> Option<Owner> {
        let dir = self
            .own_wal_dir()
            .filter(|_| !self.layout.place(Part::Store).exists())?;
        let History { owner, .. } = read(history_file(&dir.join(DIR)))?;
        let identity = Log::open_read_only(dir).ok()?.identity()?;
        ((identity.cluster.0, identity.member.0) == (owner.cluster, owner.member)).then_some(owner)
    }

    pub(crate) fn mark(&self, owner: Owner, is_removed: bool) -> Result<()> {
        let history = History { owner, is_removed };
        if let Some(dir) = self.own_wal_dir().map(|it| it.join(DIR)) {
            make_dir(&dir)?;
            write(history_file(&dir), &history)?;
        }
        write(history_file(&self.layout.place(Part::Store)), &history)
    }

    /// Creates the Raft log of a new member. The history ID comes first, so that no log lacks it.
    pub(crate) fn create(
        &self,
        owner: Owner,
        config: RaftLog,
        start: &Bootstrap,
        inherited: Inherited,
    ) -> Result<()> {
        let dir = DataDir::open(&self.layout.root, self.layout.wal_dir.as_deref())?;
        if !log::is_unused(&dir) {
            return Err(format!(
                "{} has data by now: restart the member",
                self.layout.root.display()
            )
            .into());
        }
        self.mark(owner, false)?;
        Ok(log::open(config, &dir)?.bootstrap_with(start, inherited)?)
    }

    /// Moves the data of a removed member aside, and deletes the previous copy. It can be repeated after a crash.
    pub(crate) fn set_aside(&self, owner: Owner) -> Result<()> {
        let Layout { root, member, .. } = &self.layout;
        make_dir(member)?;
        let _held = lock(member, root)?;
        if let Some(wal_dir) = self.own_wal_dir() {
            let mut files = names(wal_dir)?;
            files.retain(|name| wal_dir.join(name).is_file());
            move_aside(wal_dir, &files, owner)?;
        }
        let kept = move_aside(root, &["member".to_owned()], owner)?;
        warn!(path = %kept.display(), "kept the data of the removed member; delete it if the disk is short of space");
        Ok(())
    }
}

fn move_aside(dir: &Path, entries: &[String], owner: Owner) -> Result<PathBuf> {
    let (copies, id) = (
        dir.join(DIR).join("replaced"),
        format!("{:016x}", owner.member),
    );
    let kept = copies.join(&id);
    // An older volume of the same member may have been set aside before.
    let is_obsolete = |name: &String| match *name == id {
        true => entries.iter().any(|it| kept.join(it).exists()),
        false => name.len() == id.len() && u64::from_str_radix(name, 16).is_ok(),
    };
    for old in names(&copies)?
        .into_iter()
        .filter(is_obsolete)
        .map(|name| copies.join(name))
    {
        fs::remove_dir_all(&old).map_err(|source| io_error("delete", &old, source))?;
    }
    make_dir(&kept)?;
    kept.ancestors().skip(1).take(3).try_for_each(sync)?;
    for name in entries {
        let from = dir.join(name);
        fs::rename(&from, kept.join(name))
            .map_err(|source| io_error("move aside", &from, source))?;
    }
    sync(&kept)?;
    sync(dir).map(|()| kept)
}

impl DiskError {
    /// Whether the data itself is beyond repair. A wrong flag, another version and an I/O error are not that.
    pub(crate) fn is_beyond_repair(&self) -> bool {
        matches!(
            self,
            Self::Log(
                LogError::Damaged { .. } | LogError::LostData { .. } | LogError::Undecided { .. }
            ) | Self::Start(StartError::LostEntries { .. } | StartError::StoreTooOld { .. })
                | Self::Recovery(RecoveryError::Lost { .. })
                | Self::LostLog { .. }
                | Self::ShortLog { .. }
                | Self::Damaged(_)
        )
    }
}
