//! Where data comes from: a snapshot, or the data directory of rusd or etcd. It is only ever read.

use crate::Result;
use crate::cli::Args;
use crate::evidence::Verdict;
use crate::output::with_progress;
use rusd_disk::{OfflineError, Stopped};
use rusd_etcd_files::adoption::{Pair, PairError, check_pair};
use rusd_etcd_files::wal::Tail;
use rusd_etcd_files::{BackupError, Image, Progress, Status, digests};
use rusd_state::StateMachine;
use rusd_storage::MvccOptions;
use rusd_storage::ReadAt;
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
    Rusd(Stopped, Verdict<'a>),
    Etcd(Backend<'a>),
}

impl<'a> Source<'a> {
    pub fn open(args: Args<'a>, check: HashCheck) -> Result<Self> {
        let path: &PathBuf = args.get("SOURCE")?;
        let open = || Stopped::open(path, args.path("source-wal-dir"));
        let stopped = args.await_lock(open, |opened| {
            opened.as_ref().is_err_and(OfflineError::is_in_use)
        })?;
        let verdict = Verdict::of(args, check);
        let without_log = args.is_set("without-log");
        let Some(stopped) = stopped else {
            if without_log {
                return Err(at(path)("--without-log is for a data directory of rusd").into());
            }
            return Ok(Self::Etcd(Backend::open(args, check)?));
        };
        if without_log {
            warn_of_missing_log();
            return Ok(Self::Rusd(stopped.without_log(), verdict));
        }
        if stopped.has_log() {
            return Ok(Self::Rusd(stopped, verdict));
        }
        let missing = at(stopped.log_dir())(
            "it has no log: if the member had a --wal-dir, give --source-wal-dir; if the log is lost, give \
             --without-log",
        );
        // Commands that make a backup need all of the data.
        let needs_all = check == HashCheck::Required;
        if args.path("source-wal-dir").is_some() || needs_all && !stopped.is_named_by_storage() {
            return Err(missing.into());
        }
        if needs_all && !args.is_set("skip-hash-check") {
            // It begins with etcdutl's words.
            return Err(format!(
                "snapshot missing hash but --skip-hash-check=false: {} is a member's storage without its Raft log, and \
                 may lack the last writes. Pass --skip-hash-check to accept that, or give the log as --source-wal-dir",
                path.display()
            )
            .into());
        }
        if !stopped.is_named_by_storage() {
            eprintln!("Warning: {missing}");
        }
        warn_of_missing_log();
        Ok(Self::Rusd(stopped, verdict))
    }

    /// Whether it is a member's directory with its log. A copy of the storage alone is passed around like a snapshot.
    pub fn is_of_one_member(&self) -> bool {
        match self {
            Self::Rusd(stopped, _) => stopped.has_log() || !stopped.is_named_by_storage(),
            Self::Etcd(backend) => backend.wal.is_some(),
        }
    }

    /// Fills an empty engine. A directory of rusd is copied below `scratch` meanwhile.
    pub fn load(&self, engine: Arc<dyn Engine>, scratch: &Path) -> Result<StateMachine> {
        match self {
            Self::Rusd(stopped, verdict) => {
                // By this name, the next restore recognizes what a killed one has left.
                let dir = scratch_dir("rusd-replay-", scratch)?;
                let machine =
                    with_progress("reading", None, |_| stopped.load(&engine, dir.path()))?;
                warn_of_lost_end(stopped, &machine);
                verdict.judge(stopped.missing_writes())?;
                Ok(machine)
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
        let dir = scratch_dir("rusdutl-", scratch)?;
        let machine = match self {
            Self::Rusd(stopped, verdict) => {
                let machine = with_progress("reading", None, |_| stopped.read(dir.path()))?;
                warn_of_lost_end(stopped, &machine);
                verdict.judge(stopped.missing_writes())?;
                machine
            }
            Self::Etcd(backend) => backend.load(engine::open(
                dir.path(),
                &EngineOptions::new(EngineKind::FOR_NEW_DATA),
            )?)?,
        };
        work(&machine)
    }
}

fn warn_of_missing_log() {
    eprintln!(
        "Warning: reading only the storage, which may lack the last writes. Unless the member was stopped cleanly \
         first, those are the acknowledged writes of its last --engine-persist-interval (5s by default) and of a flush \
         that was under way. A follower also lacks what it had not received"
    );
}

/// Does not refuse: the server already has, and its message names this command as the way to save the rest.
fn warn_of_lost_end(stopped: &Stopped, machine: &StateMachine) {
    if let Some(records) = stopped.lost_records() {
        eprintln!(
            "Warning: the Raft log has lost at least {records} synced records at its end. Acknowledged writes after \
             revision {} may be missing",
            machine.views().peek().revision().0
        );
    }
}

/// The WAL files in a directory and their paths, oldest first.
pub fn open_wal(dir: &Path) -> Result<Vec<(String, File)>> {
    let elsewhere = |reason: &dyn Display| {
        at(dir)(format!(
            "{reason}: if etcd had a --wal-dir, give --source-wal-dir"
        ))
    };
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| elsewhere(&error))? {
        paths.push(entry.map_err(at(dir))?.path());
    }
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    paths.sort();
    if paths.is_empty() {
        return Err(elsewhere(&"it has no log").into());
    }
    let open = |path: PathBuf| {
        let file = File::open(&path).map_err(at(&path))?;
        Ok((path.display().to_string(), file))
    };
    paths.into_iter().map(open).collect()
}

fn scratch_dir(prefix: &str, below: &Path) -> Result<TempDir> {
    let create = || TempDir::with_prefix_in(prefix, below);
    Ok(rusd_command_line::delete_at_signal(None, create).map_err(at(below))?)
}

/// A snapshot, or the backend and the WAL of etcd.
pub struct Backend<'a> {
    path: &'a Path,
    image: File,
    check: HashCheck,
    /// That of a data directory.
    wal: Option<PathBuf>,
    verdict: Verdict<'a>,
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
        let verdict = Verdict::of(args, check);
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
            verdict,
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
        let files = self.wal.as_deref().map(|wal| self.open_own_wal(wal));
        let files = files.transpose()?;
        let mut machine =
            self.read(|image, progress| image.load(engine, MvccOptions::default(), progress))?;
        if let Some((wal, files)) = self.wal.as_deref().zip(files) {
            let entries = with_progress("replaying", None, |_| {
                Tail::read_all(&machine, &files)?.replay(&mut machine)
            });
            let entries = entries.map_err(at(self.path))?;
            eprintln!("replayed {entries} entries of {}", wal.display());
        } else {
            self.verdict
                .judge_backend(self.path, &self.image, &mut machine)?;
        }
        Ok(machine)
    }

    /// Opens the WAL in `dir`, and refuses that of another cluster or member.
    fn open_own_wal(&self, dir: &Path) -> Result<Vec<(String, File)>> {
        let files = open_wal(dir)?;
        let remedy =
            "Give the --wal-dir that etcd had with this data directory as --source-wal-dir";
        let pair = check_pair(&self.image, &files).map_err(|error| match error {
            PairError::Foreign(_) => format!(
                "{error}. {remedy}. To import without a log, restore member/snap/db with --skip-hash-check"
            ),
            error => error.to_string(),
        });
        let pair = pair.map_err(at(self.path))?;
        self.verdict.judge_owner(&pair)?;
        let member = pair.member;
        // The backends of one cluster's members are alike. Only a second WAL can tell whose this one is.
        let default = self.path.join("member/wal");
        let other = (dir != default).then(|| open_wal(&default).ok()).flatten();
        match other.and_then(|other| check_pair(&self.image, &other).ok()) {
            Some(Pair { member: own, .. }) if own != member => Err(at(self.path)(format!(
                "it has the write-ahead log of member {own}, and {} has that of member {member}. {remedy}, or omit \
                 that flag",
                dir.display()
            ))
            .into()),
            _ => Ok(files),
        }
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
}
