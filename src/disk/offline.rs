//! The data directory of a member that is stopped: read, checked or rewritten, and never rebuilt.

use super::layout::Layout;
use super::recovery::{self, Found, LogSpan, Opened, RecoveryError};
use super::{DataDir, DataDirError, DiskError, decide, describe, others, range, recover_log};
use rusd_backup::{BackupError, snapshot_of};
use rusd_raft::{Log, LogConfig, LogError, WAY_OUT};
use rusd_state::StateMachine;
use rusd_storage::At;
use rusd_storage::engine::{
    Engine, EngineDir, EngineError, EngineKind, EngineOptions, Replacement,
};
use rusd_storage::mvcc::Cursor;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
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
    dir: DataDir,
    options: EngineOptions,
}

impl Offline {
    /// Takes a directory that has data.
    pub fn open(path: &Path, log_dir: Option<&Path>) -> Result<Self, OfflineError> {
        let dir = DataDir::open_in_place(&Layout::new(path, log_dir))?;
        let dir = dir.ok_or_else(|| OfflineError::NoData(path.to_owned()))?;
        let options = EngineOptions::new(EngineDir::kind_of(&dir.store)?.unwrap_or_default());
        Ok(Self { dir, options })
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
        recovery::open_live(&self.dir.store, &self.options)?.map_err(OfflineError::Damaged)
    }

    /// What its storage holds. After a crash the log may have more.
    pub fn state(&self) -> Result<StateMachine, OfflineError> {
        Ok(self.storage()?.machine)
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
        let before = engines.engine().stats()?.disk_bytes;
        begins(before, machine.sizes().used_bytes());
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

    /// Reads all of the log, the storage and the checkpoint. Like a start, it tidies up after a crash.
    pub fn check(&self) -> Result<Vec<(&'static str, Finding)>, OfflineError> {
        let storage = match self.storage() {
            Err(OfflineError::Damaged(damage)) => Err(damage),
            storage => Ok(storage?.machine),
        };
        let log = match self.log(storage.as_ref().ok()) {
            Ok(log) => log,
            // Without it the rest is of no use.
            Err(error) => return Ok(vec![("log", Err(error.to_string()))]),
        };
        let span = LogSpan {
            begins_after: log.truncated().index,
            ends_at: log.last_index(),
            term: &|index| log.term(index).ok().flatten(),
        };
        let storage = storage.and_then(|machine| match machine.applied().0.0 {
            applied if applied < span.begins_after => Err("it is older than the log".to_owned()),
            applied => Ok(format!(
                "{} keys in {}, as of entry {applied}",
                machine.sizes().keys,
                self.engine()
            )),
        });
        let checkpoint = self.check_checkpoint(&span)?;
        let remedy = if span.begins_after == 0 || matches!(checkpoint, Some(Ok(_))) {
            "Start the member: it rebuilds its storage"
        } else if others::read(&self.dir.store).is_empty() {
            WAY_OUT
        } else {
            "Start the member: it fetches the data from the others"
        };
        let entries = span.ends_at - span.begins_after;
        let term = log.term(span.ends_at)?.unwrap_or_default();
        let mut findings = vec![
            (
                "log",
                Ok(format!(
                    "{entries} entries, through {} of term {term}",
                    span.ends_at
                )),
            ),
            (
                "storage",
                storage.map_err(|damage| format!("{damage}. {remedy}")),
            ),
        ];
        let renew = |damage| {
            let name = self.dir.store.join("CHECKPOINT");
            let name = name.display();
            format!("{damage}. If the storage is sound, remove {name}: another is made")
        };
        findings.extend(checkpoint.map(|finding| ("checkpoint", finding.map_err(renew))));
        Ok(findings)
    }

    /// The log, if a member could start with it.
    fn log(&self, machine: Option<&StateMachine>) -> Result<Log, DiskError> {
        let mut log = super::log::open_with(LogConfig::new(&self.dir.log), &self.dir)?;
        log.check_promises()?;
        if let Some(machine) = machine {
            let decision = decide(range(&log), Some(describe(machine, 0, &log)?), false);
            recover_log(decision, &self.dir, &mut log)?;
        }
        Ok(log)
    }

    /// Makes an engine of it, as a rebuild would, and removes that again. None if there is no checkpoint.
    fn check_checkpoint(&self, log: &LogSpan<'_>) -> Result<Option<Finding>, OfflineError> {
        let store = &self.dir.store;
        if matches!(EngineDir::checkpoint_of(store), Ok(None)) {
            return Ok(None);
        }
        let checkpoint = match recovery::checkpoint(store, log)? {
            Found::Usable(checkpoint) => checkpoint,
            Found::Nothing(reason) | Found::Contradiction(reason) => return Ok(Some(Err(reason))),
        };
        let trial = match Replacement::begin(store, &self.options, Some(&checkpoint)) {
            Err(error) if error.is_rebuild() => return Ok(Some(Err(error.to_string()))),
            trial => trial?,
        };
        let keys = recovery::read(trial.engine())?.map(|machine| machine.sizes().keys);
        trial.abandon()?;
        Ok(Some(keys.map(|keys| {
            format!("{keys} keys, as of entry {}", checkpoint.index)
        })))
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
