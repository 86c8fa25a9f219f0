//! Where data in etcd's form comes from: a snapshot, or a data directory. It is only ever read.

use crate::Result;
use crate::cli::Args;
use crate::output::with_progress;
use rusd_backup::wal::Tail;
use rusd_backup::{BackupError, Image, Progress, Status, verify};
use rusd_state::StateMachine;
use rusd_storage::MvccOptions;
use rusd_storage::engine::Engine;
use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{panic, thread};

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

pub struct Source<'a> {
    path: &'a Path,
    image: File,
    check: HashCheck,
    /// That of a data directory.
    wal: Option<PathBuf>,
}

impl<'a> Source<'a> {
    pub fn open(args: Args<'a>, check: HashCheck) -> Result<Self> {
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
        let image = File::open(&file).map_err(at(&file))?;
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

    pub fn is_directory(&self) -> bool {
        self.wal.is_some()
    }

    pub fn status(&self) -> Result<Status> {
        self.read(Status::of)
    }

    /// Fills an empty engine.
    pub fn load(&self, engine: Arc<dyn Engine>) -> Result<StateMachine> {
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
        let done = thread::scope(|scope| {
            let verified =
                scope.spawn(|| (self.check != HashCheck::Skipped).then(|| verify(&self.image)));
            let done = with_progress("reading", Some(bytes), |progress| work(&image, progress));
            match verified
                .join()
                .unwrap_or_else(|bug| panic::resume_unwind(bug))
            {
                Some(Err(BackupError::NoChecksum)) if self.check == HashCheck::IfThere => done,
                verified => verified.transpose().and(done),
            }
        });
        Ok(done.map_err(at(self.path))?)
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
