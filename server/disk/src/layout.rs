//! The paths of a data directory in both formats, and what is found at them. Nothing here writes.

use super::data_dir::{DataDirError, io_error};
use super::plan::{self, Found, Old, Part, Refusal, Step, Top};
use super::{naming, small_files};
use rusd_raft::log::segment::SEGMENT_HEADER_BYTES;
use rusd_storage::engine::SmallFile;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

pub(super) const FORMAT_FILE: &str = small_files::FORMAT.name;
pub(super) const LOCK_FILE: &str = small_files::LOCK.name;
/// The file that keeps a server from a directory until its restore is complete.
pub(super) const UNFINISHED: &str = small_files::RESTORING.name;
/// That file while it is written. Release 1.1.0 may have left one beside data that it then served.
pub(super) const UNFINISHED_TMP: &str = "RESTORING.tmp";

/// The content of `member/FORMAT`.
pub(super) const FORMAT: &str = "rusd data format 2\n";
/// The same layout, with a log that may be compressed. Release 1.0.0 would take that log for a damaged one.
pub(super) const FORMAT_3: &str = "rusd data format 3\n";
/// The same layout, with a mark for a raise of the revision, the log entry of one, or its gap in the history.
pub(super) const FORMAT_4: &str = "rusd data format 4\n";
/// The content of `FORMAT` at the top of a directory of format 1.
pub(super) const FORMAT_1: &str = "rusd data format 1\n";
/// What a migration replaces that with.
pub(super) const MARK: &str = "rusd data format 2, in member/\n";

/// The content of `member/FORMAT` from the commit point of `rusdutl revert` until its end.
pub(super) const REVERTING: &str = "rusd data, being reverted to etcd\n";

/// What `member/` may hold before it has a format. `lost+found` lies at the root of a fresh file system.
const MEMBER_NAMES: [&str; 8] = [
    LOCK_FILE,
    super::promise::NAME,
    "FORMAT.tmp",
    "FORMAT.crc",
    "FORMAT.crc.tmp",
    "lost+found",
    "snap",
    "wal",
];
/// Bytes that are read of a file to tell what it is.
const HEAD_BYTES: u64 = 4096;

/// A data directory and its `--wal-dir`.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub root: PathBuf,
    pub member: PathBuf,
    pub wal_dir: Option<PathBuf>,
}

impl Layout {
    pub(super) fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        Self {
            root: root.to_owned(),
            member: root.join("member"),
            wal_dir: wal_dir.map(Path::to_owned),
        }
    }

    /// Where format 1 keeps a part.
    pub(super) fn old(&self, part: Part) -> PathBuf {
        self.root.join(match part {
            Part::Log => "log",
            Part::Store => "store",
        })
    }

    /// Where format 2 keeps it.
    pub(super) fn place(&self, part: Part) -> PathBuf {
        self.member.join(match part {
            Part::Log => "wal",
            Part::Store => "snap/db",
        })
    }

    /// Where a member of format 2 uses a part.
    pub(super) fn dir(&self, part: Part) -> PathBuf {
        let wal_dir = self.wal_dir.clone().filter(|_| part == Part::Log);
        wal_dir.unwrap_or_else(|| self.place(part))
    }

    /// `--wal-dir`, if it exists and outlives `member/`.
    pub(super) fn own_wal_dir(&self) -> Option<&Path> {
        let dir = self.wal_dir.as_deref();
        dir.filter(|it| it.is_dir() && !it.starts_with(&self.member))
    }

    /// Where a part is now, also in the middle of a migration.
    pub(super) fn current(&self, part: Part, found: &Found) -> PathBuf {
        let old = match (part, &self.wal_dir) {
            (Part::Log, Some(wal_dir)) => return wal_dir.clone(),
            (Part::Log, None) => found.log,
            (Part::Store, _) => found.store,
        };
        match old == Old::Unmoved || found.top == Top::Format1 && !found.has_format {
            true => self.old(part),
            false => self.place(part),
        }
    }

    /// What is there and the next step; or why the directory is refused.
    pub(super) fn inspect(&self) -> Result<(Found, Option<Step>), DataDirError> {
        if super::adoption::is_committed(self)? {
            return Err(DataDirError::Adopting {
                path: self.root.clone(),
                remedy: "start rusd on it, with the same --wal-dir, to finish it".to_owned(),
            });
        }
        let found = self.find()?;
        match plan::next(&found) {
            Ok(step) => Ok((found, step)),
            Err(refusal) => Err(self.explain(refusal, &found)),
        }
    }

    fn find(&self) -> Result<Found, DataDirError> {
        if is_member(&self.root) {
            let path = self.root.clone();
            return Err(DataDirError::IsMember { path });
        }
        if is_reverting(&self.member)? {
            let path = self.root.clone();
            return Err(DataDirError::Reverting { path });
        }
        let top = match format_of(&self.root, &[FORMAT_1, MARK])? {
            None => Top::Absent,
            Some(FORMAT_1) => Top::Format1,
            Some(_) => Top::Marked,
        };
        let has_format = format_of(&self.member, &[FORMAT_4, FORMAT_3, FORMAT])?.is_some();
        let (wal, db) = (self.place(Part::Log), self.place(Part::Store));
        let (member, has_log) = (names(&self.member)?, has_log(&wal)?);
        let has = |name: &str| member.iter().any(|found| found == name);
        // The `--wal-dir` of some deployments names the default place.
        let wal_dir = self.wal_dir.as_deref().filter(|dir| !is_same(dir, &wal));
        let wal_dir_has_log = wal_dir.map_or(Ok(false), self::has_log)?;
        // rusd creates its lock before it creates either directory.
        let has_etcd_dirs = (has("wal") || has("snap")) && !has(LOCK_FILE);
        let is_ours = has_format || has_log || is_dir(&db)?;
        let (log, store) = self.find_old(top, wal_dir_has_log)?;
        Ok(Found {
            top,
            log,
            store,
            has_format,
            has_snap: has("snap"),
            has_store_dir: is_dir(&db)?,
            has_data: has_log || !names(&db)?.is_empty(),
            has_unused_log: has_log && wal_dir.is_some(),
            has_foreign_files: member.iter().any(|name| !MEMBER_NAMES.contains(&&**name)),
            has_etcd_data: is_file(&db)? || has_etcd_log(&wal)? || has_etcd_dirs && !is_ours,
            wal_dir_has_log,
            wal_dir_has_etcd_log: wal_dir.map_or(Ok(false), has_etcd_log)?,
            is_restoring: has(UNFINISHED)
                || has(UNFINISHED_TMP) && !is_ours
                || self.root.join(UNFINISHED).exists(),
        })
    }

    /// The states of `log/` and `store/`. Without a `FORMAT` beside them they may be another program's.
    fn find_old(&self, top: Top, wal_dir_has_log: bool) -> Result<(Old, Old), DataDirError> {
        let (log, store) = (self.old(Part::Log), self.old(Part::Store));
        let is_engine = |name: &String| name.starts_with("engine-0");
        if top == Top::Absent && !names(&store).is_ok_and(|names| names.iter().any(is_engine)) {
            return Ok((Old::Absent, Old::Absent));
        }
        for path in [&log, &store].into_iter().filter(|path| path.is_symlink()) {
            fs::metadata(path).map_err(|source| io_error("follow the link", path, source))?;
        }
        let state = |part, has_data: bool| {
            let old = self.old(part);
            match (has_data, is_same(&old, &self.place(part))) {
                (false, _) => Old::Absent,
                (true, false) => Old::Unmoved,
                (true, true) if old.is_symlink() => Old::Relinked,
                (true, true) => Old::Pinned,
            }
        };
        // If `--wal-dir` has the log, `log/` is that directory or a copy that is not in use.
        let is_wal_dir = self.wal_dir.as_ref().is_some_and(|dir| is_same(dir, &log));
        let is_log = !wal_dir_has_log && !is_wal_dir && !segments(&log)?.is_empty();
        Ok((
            state(Part::Log, is_log),
            state(Part::Store, !names(&store)?.is_empty()),
        ))
    }

    fn explain(&self, refusal: Refusal, found: &Found) -> DataDirError {
        let (path, member) = (self.root.clone(), self.member.clone());
        let log = self.current(Part::Log, found);
        let parts = [(Part::Log, found.log), (Part::Store, found.store)];
        let unmoved = parts.into_iter().filter(|(_, old)| *old == Old::Unmoved);
        let old = listed(unmoved.map(|(part, _)| self.old(part)));
        match refusal {
            Refusal::Etcd => DataDirError::GoEtcd { path },
            Refusal::BothServers => DataDirError::BothServers {
                path,
                etcd: listed(self.etcd_files(found)),
            },
            Refusal::Unfinished => DataDirError::Unfinished { path },
            Refusal::Foreign => DataDirError::Foreign { path },
            Refusal::TwoLayouts => DataDirError::TwoLayouts { path, member, old },
            Refusal::MemberRemoved => DataDirError::MemberRemoved { member, old },
            Refusal::LogWithoutMember => DataDirError::LogWithoutMember { log, member },
            Refusal::TwoLogs => DataDirError::TwoLogs {
                log,
                other: self.place(Part::Log),
            },
        }
    }

    /// Paths that cover all of etcd's data and none of rusd's.
    fn etcd_files(&self, found: &Found) -> Vec<PathBuf> {
        let (wal, db) = (self.place(Part::Log), self.place(Part::Store));
        let mut files = Vec::new();
        if found.has_etcd_data && !found.has_data && found.top != Top::Marked {
            files.push(self.member.clone());
        } else {
            files.extend(db.is_file().then_some(db));
            let has_log = has_etcd_log(&wal).unwrap_or(true);
            files.extend(has_log.then(|| wal.join("*.wal")));
        }
        let wal_dir = self.wal_dir.as_ref().filter(|_| found.wal_dir_has_etcd_log);
        files.extend(wal_dir.map(|dir| dir.join("*.wal")));
        files
    }
}

fn listed(paths: impl IntoIterator<Item = PathBuf>) -> String {
    let paths = paths.into_iter().map(|path| path.display().to_string());
    paths.collect::<Vec<_>>().join(" and ")
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// The type of what is at `path`, or None if nothing is. Unlike with [`Path::exists`], a failure is not absence.
pub(super) fn file_type(path: &Path) -> Result<Option<fs::FileType>, DataDirError> {
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found.file_type())),
        Err(error) if is_missing(&error) => Ok(None),
        Err(source) => Err(io_error("examine", path, source)),
    }
}

pub(super) fn is_dir(path: &Path) -> Result<bool, DataDirError> {
    Ok(file_type(path)?.is_some_and(|it| it.is_dir()))
}

pub(super) fn is_file(path: &Path) -> Result<bool, DataDirError> {
    Ok(file_type(path)?.is_some_and(|it| it.is_file()))
}

/// Whether two paths lead to one directory.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    let resolved = fs::canonicalize(one).ok();
    one == other || resolved.is_some() && resolved == fs::canonicalize(other).ok()
}

/// The names in a directory, without `lost+found`. Empty if there is no such directory.
pub(super) fn names(dir: &Path) -> Result<Vec<String>, DataDirError> {
    let entries = match fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Err(error) if is_missing(&error) => Vec::new(),
        entries => entries.map_err(|source| io_error("read", dir, source))?,
    };
    let names = entries.iter().map(fs::DirEntry::file_name);
    let names = names.map(|name| name.to_string_lossy().into_owned());
    Ok(names.filter(|name| name != "lost+found").collect())
}

fn head(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The file `FORMAT` of `dir`.
pub(super) fn format_file(dir: &Path) -> SmallFile<'_> {
    small_files::FORMAT.at(dir)
}

/// Which of the `known` texts is in the file `FORMAT` of `dir`; None if there is no such file.
fn format_of(dir: &Path, known: &[&'static str]) -> Result<Option<&'static str>, DataDirError> {
    let path = dir.join(FORMAT_FILE);
    let found = match head(&path) {
        Err(error) if is_missing(&error) => return Ok(None),
        found => found.map_err(|source| io_error("read", &path, source))?,
    };
    if let Some(text) = known.iter().find(|text| text.as_bytes() == found) {
        return Ok(Some(text));
    }
    let found = String::from_utf8_lossy(&found);
    // The marker of a revert is never overruled. Earlier releases write it without a copy.
    let copies = format_file(dir).read().ok().filter(|_| found != REVERTING);
    let copies = copies.unwrap_or_default();
    let is_mark = |text: &str| {
        let version = text.strip_prefix("rusd data format ");
        version.is_some_and(|it| it.trim_end().parse::<u32>().is_ok() && it.ends_with('\n'))
    };
    let mark = copies.format_mark(is_mark);
    if let Some(text) = known.iter().find(|text| Some(**text) == mark) {
        return Ok(Some(text));
    }
    Err(DataDirError::Format {
        path: dir.to_owned(),
        found: found.trim().chars().take(80).collect(),
        expected: known.first().unwrap_or(&FORMAT).trim().to_owned(),
    })
}

/// Whether a revert of this `member` directory has passed its commit point.
pub(super) fn is_reverting(dir: &Path) -> Result<bool, DataDirError> {
    match format_of(dir, &[REVERTING]) {
        Err(DataDirError::Format { .. }) => Ok(false),
        found => Ok(found?.is_some()),
    }
}

/// Whether `dir` is the `member` directory of format 2, under any name.
pub(super) fn is_member(dir: &Path) -> bool {
    matches!(format_of(dir, &[FORMAT_4, FORMAT_3, FORMAT]), Ok(Some(_)))
}

/// The files of rusd's log in a directory.
pub(super) fn segments(dir: &Path) -> Result<Vec<String>, DataDirError> {
    let mut names = names(dir)?;
    names.retain(|name| naming::is_segment(name) && !name.ends_with(".reserved"));
    Ok(names)
}

/// Whether a directory holds a log of rusd with a record. A start that fails early leaves one without.
pub(super) fn has_log(dir: &Path) -> Result<bool, DataDirError> {
    for name in segments(dir)? {
        let path = dir.join(name);
        let bytes = match head(&path) {
            // A running member has just removed it.
            Err(error) if is_missing(&error) => continue,
            bytes => bytes.map_err(|source| io_error("read", &path, source))?,
        };
        if bytes
            .iter()
            .skip(SEGMENT_HEADER_BYTES)
            .any(|byte| *byte != 0)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn has_etcd_log(dir: &Path) -> Result<bool, DataDirError> {
    Ok(names(dir)?.iter().any(|name| naming::is_etcd_wal(name)))
}
