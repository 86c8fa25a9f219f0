//! Where data comes from: a snapshot, or the data directory of rusd or etcd. It is only ever read.

use crate::Result;
use crate::cli::Args;
use crate::output::with_progress;
use rusd::disk::{OfflineError, Stopped};
use rusd_backup::wal::Tail;
use rusd_backup::{BackupError, Image, Progress, Status, digests};
use rusd_state::StateMachine;
use rusd_storage::MvccOptions;
use rusd_storage::engine::{self, Engine, EngineKind, EngineOptions};
use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{panic, thread};
use tempfile::TempDir;

/// Puts the name of a file before an error.
pub fn at<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// What becomes of the SHA-256 behind an image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HashCheck {
    Required,
    IfThere,
    Skipped,
}

pub enum Source<'a> {
    Rusd(Stopped),
    Etcd(Backend<'a>),
}

impl<'a> Source<'a> {
    pub fn open(args: Args<'a>, check: HashCheck) -> Result<Self> {
        let path: &PathBuf = args.get("SOURCE")?;
        let open = || Stopped::open(path, args.path("source-wal-dir"));
        let stopped = args.await_lock(open, |opened| {
            opened.as_ref().is_err_and(OfflineError::is_in_use)
        })?;
        let without_log = args.is_set("without-log");
        let Some(stopped) = stopped else {
            if without_log {
                return Err(at(path)("--without-log is for a data directory of rusd").into());
            }
            return Ok(Self::Etcd(Backend::open(args, check)?));
        };
        if without_log {
            eprintln!("Warning: reading only the storage, which may lack the last writes");
            return Ok(Self::Rusd(stopped.without_log()));
        }
        if !stopped.has_log() {
            let missing = at(stopped.log_dir())(
                "it has no log: if the member had a --wal-dir, give --source-wal-dir; if the log is lost, give \
                 --without-log",
            );
            // Commands that make a backup need all of the data.
            if check == HashCheck::Required || args.path("source-wal-dir").is_some() {
                return Err(missing.into());
            }
            eprintln!(
                "Warning: {missing}. Reading only the storage, which may lack the last writes"
            );
        }
        Ok(Self::Rusd(stopped))
    }

    pub fn is_directory(&self) -> bool {
        match self {
            Self::Rusd(_) => true,
            Self::Etcd(backend) => backend.wal.is_some(),
        }
    }

    /// Fills an empty engine. A directory of rusd is copied below `scratch` meanwhile.
    pub fn load(&self, engine: Arc<dyn Engine>, scratch: &Path) -> Result<StateMachine> {
        match self {
            Self::Rusd(stopped) => {
                let dir = scratch_dir(scratch)?;
                Ok(with_progress("reading", None, |_| {
                    stopped.load(&engine, dir.path())
                })?)
            }
            Self::Etcd(backend) => backend.load(engine),
        }
    }

    /// Works on the state, which is kept below `scratch` meanwhile: it need not fit into memory.
    pub fn with_state<T>(
        &self,
        scratch: &Path,
        work: impl FnOnce(&StateMachine) -> Result<T>,
    ) -> Result<T> {
        let dir = scratch_dir(scratch)?;
        let machine = match self {
            Self::Rusd(stopped) => with_progress("reading", None, |_| stopped.read(dir.path()))?,
            Self::Etcd(backend) => backend.load(engine::open(
                dir.path(),
                &EngineOptions::new(EngineKind::FOR_NEW_DATA),
            )?)?,
        };
        work(&machine)
    }
}

fn scratch_dir(below: &Path) -> Result<TempDir> {
    Ok(TempDir::with_prefix_in("rusdutl-", below).map_err(at(below))?)
}

/// A snapshot, or the backend and the WAL of etcd.
pub struct Backend<'a> {
    path: &'a Path,
    image: File,
    check: HashCheck,
    /// That of a data directory.
    wal: Option<PathBuf>,
}

impl<'a> Backend<'a> {
    fn open(args: Args<'a>, check: HashCheck) -> Result<Self> {
        let path: &PathBuf = args.get("SOURCE")?;
        let (file, wal) = match (path.is_dir(), args.path("source-wal-dir")) {
            (true, wal) => (
                path.join("member/snap/db"),
                Some(wal.map_or_else(|| path.join("member/wal"), Path::to_owned)),
            ),
            (false, None) => (path.clone(), None),
            (false, Some(_)) => {
                return Err(at(path)("--source-wal-dir is for a data directory").into());
            }
        };
        let image = File::open(&file).map_err(|error| match error.kind() {
            // etcdutl's words.
            ErrorKind::NotFound => format!("open {}: no such file or directory", file.display()),
            _ => at(&file)(error),
        })?;
        // Other errors are those of a file system without locks, on which no etcd runs.
        let is_locked = || matches!(image.try_lock_shared(), Err(TryLockError::WouldBlock));
        if args.await_lock(is_locked, |is_locked| *is_locked) {
            return Err(
                at(path)("it is in use: stop etcd, or save a snapshot with etcdctl").into(),
            );
        }
        let is_skipped = wal.is_some() || args.is_set("skip-hash-check");
        let check = if is_skipped {
            HashCheck::Skipped
        } else {
            check
        };
        Ok(Self {
            path,
            image,
            check,
            wal,
        })
    }

    pub fn status(&self) -> Result<Status> {
        if self.wal.is_some() {
            return Err(
                "a data directory is not a snapshot: create one from it with `rusdutl snapshot export`".into(),
            );
        }
        self.read(Status::of)
    }

    /// Fills an empty engine.
    fn load(&self, engine: Arc<dyn Engine>) -> Result<StateMachine> {
        let mut machine =
            self.read(|image, progress| image.load(engine, MvccOptions::default(), progress))?;
        if let Some(wal) = &self.wal {
            with_progress("replaying", None, |_| self.replay(wal, &mut machine))?;
        }
        Ok(machine)
    }

    /// The checksum is verified beside the work, and has the first word: it tells best what has happened to a file.
    fn read<T>(
        &self,
        work: impl FnOnce(&Image<'_>, Progress<'_>) -> std::result::Result<T, BackupError>,
    ) -> Result<T> {
        let image = Image::open(&self.image).map_err(at(self.path))?;
        let bytes = self.image.metadata()?.len();
        thread::scope(|scope| {
            let verified = scope.spawn(|| self.verify());
            let done = with_progress("reading", Some(bytes), |progress| work(&image, progress));
            verified
                .join()
                .unwrap_or_else(|bug| panic::resume_unwind(bug))?;
            Ok(done.map_err(at(self.path))?)
        })
    }

    /// The messages begin with etcdutl's words.
    fn verify(&self) -> std::result::Result<(), String> {
        if self.check == HashCheck::Skipped {
            return Ok(());
        }
        let explain = at::<BackupError>(self.path);
        let decimal = |digest: &[u8]| format!("{digest:?}").replace(',', "");
        match digests(&self.image) {
            Ok((told, found)) if told == found => Ok(()),
            Ok((told, found)) => Err(format!(
                "expected sha256 {}, got {}: {}",
                decimal(&told),
                decimal(&found),
                explain(BackupError::Checksum)
            )),
            Err(BackupError::NoChecksum) if self.check == HashCheck::IfThere => Ok(()),
            Err(error @ BackupError::NoChecksum) => Err(format!(
                "snapshot missing hash but --skip-hash-check=false: {}",
                explain(error)
            )),
            Err(error) => Err(explain(error)),
        }
    }

    fn replay(&self, wal: &Path, machine: &mut StateMachine) -> Result {
        let elsewhere = |reason: &dyn Display| {
            at(wal)(format!(
                "{reason}: if etcd had a --wal-dir, give --source-wal-dir"
            ))
        };
        let mut files = Vec::new();
        for entry in fs::read_dir(wal).map_err(|error| elsewhere(&error))? {
            files.push(entry.map_err(at(wal))?.path());
        }
        files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
        files.sort();
        let last = files.last().ok_or_else(|| elsewhere(&"it has no log"))?;
        let mut tail = Tail::behind(machine);
        for path in &files {
            let file = File::open(path).map_err(at(path))?;
            tail.read(&path.to_string_lossy(), &file, path == last)
                .map_err(at(self.path))?;
        }
        let entries = tail.replay(machine).map_err(at(self.path))?;
        eprintln!("replayed {entries} entries of {}", wal.display());
        Ok(())
    }
}
