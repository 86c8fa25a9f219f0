//! The files of `--auto-membership`.
//!
//! ```text
//! <data-dir>/member/snap/db/HISTORY      whose data this is; it moves with the data
//! <data-dir>/membership/NOTES            the recorded bootstrap, and the count of replacements
//! <wal-dir>/membership/HISTORY           a copy, for the loss of the data directory
//! ```

use super::arrivals::{Arrivals, has_data};
use super::data_dir::{in_use, io_error, make_dir};
use super::inherited::Inheritance;
use super::layout::Layout;
use super::plan::Part;
use super::recovery::RecoveryError;
use super::replaced::{self, Replaced};
use super::small_files::{HISTORY, NOTES};
use super::{DataDir, DataDirError, DiskError, Restoring, log};
use rusd_autopilot::{Found, Notes, Owner};
use rusd_raft::{Bootstrap, Log, LogError, StartError};
use rusd_settings::RaftLog;
use rusd_storage::engine::SmallFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::path::Path;
use tracing::warn;

/// The directory beside `member/`.
pub(super) const DIR: &str = "membership";

/// The errors here are only shown to the operator.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Serialize, Deserialize)]
struct History {
    owner: Owner,
    is_removed: bool,
}

pub(super) fn history_file(store: &Path) -> SmallFile<'_> {
    HISTORY.at(store)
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

fn owner_at(dir: &Path) -> Option<Owner> {
    read(history_file(dir)).map(|it: History| it.owner)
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
pub struct MembershipFiles {
    layout: Layout,
    /// The directory itself, because `member/` and its lock come and go.
    _lock: File,
}

impl MembershipFiles {
    /// Takes the lock of the data directory.
    pub fn lock(path: &Path, wal_dir: Option<&Path>) -> std::result::Result<Self, DataDirError> {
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

    /// The stored notes, or empty ones if none can be read.
    pub fn notes(&self) -> Notes {
        read(NOTES.at(&self.layout.root.join(DIR))).unwrap_or_default()
    }

    /// Stores the notes.
    pub fn record(&self, notes: &Notes) -> Result<()> {
        let dir = self.layout.root.join(DIR);
        make_dir(&dir)?;
        write(NOTES.at(&dir), notes)?;
        sync(&self.layout.root)
    }

    /// A directory that cannot be judged counts as data, and opening it then reports why.
    pub fn find(&self) -> Found {
        let Layout { root, wal_dir, .. } = &self.layout;
        let _opening_reports_it = Restoring::clear_if_interrupted(root, wal_dir.as_deref());
        let held = DataDir::open_in_place(&self.layout);
        if held.is_ok_and(|it| it.as_ref().is_none_or(log::is_unused)) {
            return self
                .owner_in_the_way()
                .map_or(Found::Nothing, Found::Removed);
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

    /// Whether the volumes hold no member's data.
    pub fn is_empty(&self) -> bool {
        matches!(self.find(), Found::Nothing)
    }

    fn replaced(&self) -> Replaced {
        Replaced(self.layout.clone())
    }

    /// The member whose data is set aside, if that leaves no space for a new one. A restart must not end the wait.
    fn owner_in_the_way(&self) -> Option<Owner> {
        self.replaced().blocks_joining().ok()??;
        let copies = replaced::copies(&self.layout.root).ok()?;
        let stores = copies.iter().map(|it| it.join("member/snap/db"));
        let mut dirs = stores.chain(self.layout.own_wal_dir().map(|it| it.join(DIR)));
        dirs.find_map(|dir| owner_at(&dir))
    }

    /// Begins to watch for a volume that is mounted late.
    pub fn watch(&self) -> Arrivals {
        Arrivals::watch(&self.layout)
    }

    /// Whether only one of `--data-dir` and `--wal-dir` has data. The other's volume may be mounted late.
    pub fn lacks_a_volume(&self) -> bool {
        let has = |part| has_data(part, &self.layout.dir(part)).ok();
        self.layout.wal_dir.is_some() && has(Part::Log) != has(Part::Store)
    }

    /// Whether one of the two volumes is that of a member which was replaced in its absence. The other volume then has
    /// the rest of that member set aside.
    pub fn has_outdated_volume(&self) -> bool {
        let is_set_aside = |dir: &Path, on: &Path| {
            owner_at(dir)
                .is_some_and(|it| matches!(replaced::last_number(on, it.member), Ok(Some(_))))
        };
        self.layout.own_wal_dir().is_some_and(|wal_dir| {
            is_set_aside(&wal_dir.join(DIR), &self.layout.root)
                || is_set_aside(&self.layout.place(Part::Store), wal_dir)
        })
    }

    /// The copy counts only for the log that it names, and only if the storage is gone. A forced recovery and a revert
    /// leave it behind.
    fn owner_of_log(&self) -> Option<Owner> {
        let dir = self
            .layout
            .own_wal_dir()
            .filter(|_| !self.layout.place(Part::Store).exists())?;
        let owner = owner_at(&dir.join(DIR))?;
        let identity = Log::open_read_only(dir).ok()?.identity()?;
        ((identity.cluster.0, identity.member.0) == (owner.cluster, owner.member)).then_some(owner)
    }

    /// Records which member the volumes belong to, and whether it was removed.
    pub fn mark(&self, owner: Owner, is_removed: bool) -> Result<()> {
        let history = History { owner, is_removed };
        if let Some(dir) = self.layout.own_wal_dir().map(|it| it.join(DIR)) {
            make_dir(&dir)?;
            write(history_file(&dir), &history)?;
        }
        write(history_file(&self.layout.place(Part::Store)), &history)
    }

    /// Creates the Raft log of a new member. The history ID comes first, so that no log lacks it.
    pub fn create(
        &self,
        owner: Owner,
        config: RaftLog,
        start: &Bootstrap,
        inheritance: Inheritance,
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
        let mut log = log::open(config, Some(inheritance.compresses_log), &dir)?;
        Ok(log.bootstrap(start, inheritance.for_log())?)
    }

    /// Moves the data of a removed member aside. It fails until a new member fits beside that, and can be repeated.
    pub fn set_aside(&self, owner: Owner) -> Result<()> {
        let replaced = self.replaced();
        replaced.add(owner.member)?;
        match replaced.blocks_joining()? {
            Some(shortage) => Err(format!("{shortage}. {}", replaced.remedy()).into()),
            None => Ok(()),
        }
    }
}

impl DiskError {
    /// Whether the data itself is beyond repair. A wrong flag, another version and an I/O error are not that.
    pub fn is_beyond_repair(&self) -> bool {
        matches!(
            self,
            Self::Log(
                LogError::Damaged { .. } | LogError::LostData { .. } | LogError::Undecided { .. }
            ) | Self::Start(StartError::LostEntries { .. } | StartError::StoreTooOld { .. })
                | Self::Recovery(RecoveryError::Lost { .. })
                | Self::LostLog { .. }
                | Self::ShortLog { .. }
                | Self::LostEnd { .. }
                | Self::Damaged(_)
        )
    }
}
