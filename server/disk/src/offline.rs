//! The data directory of a member that is stopped: read, checked or rewritten, and never rebuilt.

use super::layout::Layout;
use super::recovery::{self, Opened, RecoveryError};
use super::sharing::Sharing;
use super::{DataDir, DataDirError, check, rehearsal};
use rusd_etcd_files::{BackupError, snapshot_of};
use rusd_raft::LogError;
use rusd_state::StateMachine;
use rusd_storage::At;
use rusd_storage::engine::{Engine, EngineDir, EngineError, EngineKind, EngineOptions, Inspected};
use rusd_storage::mvcc::Cursor;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use thiserror::Error;

/// What a rewrite copies at a time.
const PAGE_BYTES: usize = 4 << 20;

/// Why a tool cannot do its work on a data directory.
#[derive(Debug, Error)]
pub enum OfflineError {
    /// A restore would overwrite something. The beginning of the text is etcd's.
    #[error(
        "{0} {1:?} not empty or could not be read: choose another --{0}, or move away what is in it"
    )]
    NotEmpty(&'static str, PathBuf),
    /// There is nothing to work on.
    #[error("{0} holds no data of rusd: check that it is the member's --data-dir")]
    NoData(PathBuf),
    /// The storage does not open.
    #[error("the storage is damaged ({0}): `rusdutl check` says what to do")]
    Damaged(String),
    /// A rewrite has failed its proof.
    #[error(
        "the copy failed verification ({0}); the storage is unchanged. Check the disk for faults"
    )]
    Miscopied(String),
    /// The system refused.
    #[error("{0}: {1}")]
    Io(PathBuf, io::Error),
    /// The directory cannot be taken.
    #[error(transparent)]
    Dir(#[from] DataDirError),
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Nor the engine.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The storage cannot be opened, though it is not damaged.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// It cannot be read.
    #[error(transparent)]
    Read(#[from] BackupError),
}

impl OfflineError {
    pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::Io(path.to_owned(), error)
    }

    /// Whether another process has the directory.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Dir(DataDirError::InUse { .. }))
    }
}

/// What a part of a data directory holds, or what is wrong with it and what to do.
pub type Finding = Result<String, String>;

/// See the module. No server starts on it meanwhile.
pub struct Offline {
    layout: Layout,
    dir: DataDir,
    options: EngineOptions,
    /// The engines behind the states that were handed out.
    inspected: Mutex<Vec<Inspected>>,
}

impl Offline {
    /// Takes a directory that has data.
    pub fn open(path: &Path, log_dir: Option<&Path>) -> Result<Self, OfflineError> {
        let layout = Layout::new(path, log_dir);
        let dir = DataDir::open_in_place(&layout)?;
        let dir = dir.ok_or_else(|| OfflineError::NoData(path.to_owned()))?;
        let options = EngineOptions::new(EngineDir::kind_of(&dir.store)?.unwrap_or_default());
        Ok(Self {
            layout,
            dir,
            options,
            inspected: Mutex::default(),
        })
    }

    /// The engine that its data is in.
    pub fn engine(&self) -> EngineKind {
        self.options.kind
    }

    /// The directory of its storage.
    pub fn store(&self) -> &Path {
        &self.dir.store
    }

    fn storage(&self) -> Result<Opened, OfflineError> {
        if !EngineDir::holds_anything(&self.dir.store)? {
            return Err(OfflineError::Damaged("there is none".to_owned()));
        }
        // Damage is refused before anything is opened for writing. Without room for a copy of sled, that is skipped.
        let applied = match rehearsal::live(&self.dir.store, &self.options) {
            Err(RecoveryError::Engine(EngineError::Full { .. })) => 0,
            live => {
                recovery::Candidate::outline(&live?.map_err(OfflineError::Damaged)?)?
                    .applied
                    .index
            }
        };
        recovery::open_live_at(&self.dir.store, &self.options, applied)?
            .map_err(OfflineError::Damaged)
    }

    /// What its storage holds. After a crash the log may have more. No file changes, and the state must not be used
    /// after this is dropped.
    pub fn state(&self) -> Result<StateMachine, OfflineError> {
        let found = check::read_storage(&self.dir.store, &self.options)?;
        let (machine, inspected) = found.map_err(OfflineError::Damaged)?;
        let mut kept = self
            .inspected
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        kept.push(inspected);
        Ok(machine)
    }

    /// Copies the data into a fresh engine, reads that back, and switches to it. Returns the bytes on disk before and
    /// after.
    pub fn rewrite(self, kind: EngineKind) -> Result<(u64, u64), OfflineError> {
        self.rewrite_reporting(kind, |_, _| {})
    }

    /// As [`Self::rewrite`]. Before it copies, it calls `begins` with the bytes on disk and the bytes in use.
    pub fn rewrite_reporting(
        self,
        kind: EngineKind,
        begins: impl FnOnce(u64, u64),
    ) -> Result<(u64, u64), OfflineError> {
        let Opened { engines, machine } = self.storage()?;
        let _sharing = Sharing::begin(&self.layout);
        let before = engines.engine().stats()?.disk_bytes;
        begins(before, machine.sizes().used_bytes());
        engines.check_rewrite_room()?;
        let rewrite = engines.begin_rewrite_as(&EngineOptions::new(kind))?;
        if let Err(error) =
            copy_state(machine, rewrite.engine(), &|| rewrite.check_room()).map(drop)
        {
            // Else the next start removes it.
            let _left = rewrite.abandon();
            return Err(error);
        }
        engines.switch(rewrite)?.destroy()?;
        let after = engines.engine().stats()?.disk_bytes;
        engines.engine().close()?;
        Ok((before, after))
    }

    /// Reads all of the log, the storage and the checkpoint. It changes no file.
    pub fn check(&self) -> Result<Vec<(&'static str, Finding)>, OfflineError> {
        check::run(&self.dir, &self.options)
    }
}

/// Copies a state into an empty engine, and returns it as it is read back from there.
pub(super) fn copy_state(
    machine: StateMachine,
    to: &Arc<dyn Engine>,
    check_room: &dyn Fn() -> Result<(), EngineError>,
) -> Result<StateMachine, OfflineError> {
    let (snapshot, mut cursor) = (snapshot_of(&machine)?, Cursor::default());
    loop {
        check_room()?;
        let page = snapshot
            .page(&cursor, PAGE_BYTES)
            .map_err(BackupError::from)?;
        to.bulk_load(&mut page.records.into_iter())?;
        to.persist()?;
        cursor = page.next;
        if page.is_last {
            break;
        }
    }
    // One key index at a time.
    drop((snapshot, machine));
    let copied = recovery::read(to)?.map_err(OfflineError::Miscopied)?;
    let found = copied
        .views()
        .hash_kv(At::Newest)
        .map_err(BackupError::from)?;
    match cursor.hash == Some(found.hash) {
        true => Ok(copied),
        false => Err(OfflineError::Miscopied("HashKV differs".to_owned())),
    }
}
