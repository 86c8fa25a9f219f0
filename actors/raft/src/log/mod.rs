//! The log on disk: opening it, setting it up, and the parts that read and write it.
//!
//! Entries live in raft-engine, region 1, together with the small state of [`state`]. A record of the log is one
//! append batch: entries, vote, configuration and truncation in one piece, synced once.
//!
//! # Opening
//!
//! 1. Take the lock, so that nobody writes meanwhile.
//! 2. Verify every byte of every segment ([`segment`]): a torn tail of the newest one is an unacknowledged
//!    batch; anything else is damage and refused, naming the file and the remedy.
//! 3. Let raft-engine read it, and check that what it found fits together: no gap between the truncation
//!    point and the first entry, nothing committed beyond the last one, a known format version. If the newest segment
//!    of the rewrite queue is torn, each entry is read as well: what was torn off has to be in the log still.
//! 4. Truncate a torn tail, if a second read has confirmed it. A failure before this step changes no segment.
//!
//! Damage may make the *last* record look like a torn one: a sector of it was zeroed, or the file cut short. The log
//! alone cannot tell. The caller can, if it has recorded how far the log was [`Synced`]: see [`Log::open_checked`].
//!
//! # Truncation
//!
//! Entries are removed once the engine has made durable what they did (`EnginePersisted`), and a sole voter's
//! checkpoint has it too: the truncation is part of the record of the next append, and whole segments are then removed
//! by a thread of their own.
#![allow(clippy::disallowed_methods)]

mod brief_wait;
mod compression;
pub mod error;
mod fetch;
mod files;
pub mod force;
mod import;
mod inherited;
mod lineage;
mod pace;
mod private_key;
mod purge;
mod read_only;
pub mod reader;
mod repair;
mod revived;
mod rivals;
pub mod segment;
mod shed;
mod spare;
pub mod state;
mod synced;
pub mod tail;
mod torn;
mod verify;
mod wire;
pub mod writer;

pub use error::{LogError, WAY_OUT};
pub use import::Imported;
pub use inherited::Inherited;
pub use spare::SPARE_FILE;
pub use state::{Conf, Identity, Serial, Truncated, Vote};
pub use synced::Synced;
pub use tail::{LogTail, StableEntries};
pub use writer::{Append, LogWriter, ReadyNumber};

use crate::conf_change::is_conf_change;
use crate::limits;
use raft::eraftpb::{Entry, EntryType};
use raft_engine::{Config, MessageExt, ReadableSize, RecoveryMode};
use rusd_messages::MemberId;
use rusd_proto::Incarnation;
use rusd_proto::conf_change::{self, ConfChange};
use rusd_proto::etcdserverpb::Member;
use spare::Spare;
use std::fs::{self, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use verify::{Segment, verify_segments};

/// Bytes of entries read at a time to see whether they can be.
const CHECK_BYTES: u64 = 4 << 20;

/// The one region that the log uses.
pub(crate) const REGION: u64 = 1;

/// raft-engine over files whose failures end the process as ours do.
pub(crate) type Engine = raft_engine::Engine<files::LogFiles>;

/// Tells raft-engine how to read the index of an entry.
#[derive(Debug)]
pub(crate) struct RaftEntry;

impl MessageExt for RaftEntry {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// Where and how the log is kept.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// Its directory; made if missing (its parent must exist).
    pub dir: PathBuf,
    /// Whether acknowledged entries are synced. Off only for `--unsafe-no-fsync`: a power loss then loses
    /// acknowledged writes, and may leave a log that is refused.
    pub fsync: bool,
    /// Size of a segment.
    pub segment_bytes: u64,
    /// Total size from which truncated segments are removed.
    pub purge_threshold_bytes: u64,
    /// Whether large records are compressed from now on. By default they are in a log of format 3. A log that
    /// compresses gets that format with its identity or its next incarnation.
    pub compresses: Option<bool>,
    /// Measures the free space at a path. By default the log assumes that there is enough, until a write fails.
    pub free_bytes: fn(&Path) -> std::io::Result<u64>,
}

impl LogConfig {
    /// A synced log in `dir`, with the usual sizes.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            fsync: true,
            segment_bytes: limits::SEGMENT_BYTES,
            purge_threshold_bytes: limits::PURGE_THRESHOLD_BYTES,
            compresses: None,
            free_bytes: |_| Ok(u64::MAX),
        }
    }
}

/// How a new cluster begins.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// Whose log it becomes.
    pub identity: Identity,
    /// All founders, this one among them.
    pub members: Vec<Member>,
}

/// An open log, before it is split into the parts that the core and the writer use.
pub struct Log {
    /// It is dropped before the engine releases the directory.
    spare: Arc<Spare>,
    engine: Arc<Engine>,
    member: files::Member,
    synced: Synced,
    config: LogConfig,
    identity: Option<Identity>,
    vote: Vote,
    conf: Conf,
    truncated: Truncated,
    last_index: u64,
    incarnation: Incarnation,
    /// Why its member may take no part any more; empty if it may.
    lost: String,
    /// The version of the format that it writes.
    version: u32,
    compresses: bool,
    /// Whether its stored identity names an earlier version.
    is_before: bool,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("dir", &self.config.dir)
            .field("identity", &self.identity)
            .field("vote", &self.vote)
            .field("truncated", &self.truncated)
            .field("last_index", &self.last_index)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the log, or makes an empty one.
    pub fn open(config: LogConfig) -> Result<Self, LogError> {
        Self::open_checked(config, |_| Ok(()))
    }

    /// As [`open`](Self::open). `check` sees the log before any repair, and its error leaves all segments unchanged.
    pub fn open_checked<E: From<LogError>>(
        config: LogConfig,
        check: impl FnOnce(&Self) -> Result<(), E>,
    ) -> Result<Self, E> {
        let dir = config.dir.clone();
        make_dir(&dir)?;
        let lock = try_lock(&dir, File::create(dir.join("LOCK")))?;
        let segments = verify_segments(&dir)?;
        // Closing would not release the lock while a child process, forked by another thread, has not yet called exec.
        lock.unlock().map_err(|source| LogError::Io {
            action: "release the lock file",
            path: dir.join("LOCK"),
            source,
        })?;
        drop(lock);
        let files = files::LogFiles::writable(&config, &segments);
        let (member, spare) = (files.member.clone(), files.spare.clone());
        let version = segments.last().and_then(|newest| newest.version);
        let compresses = config
            .compresses
            .unwrap_or(version == Some(state::FORMAT_VERSION_COMPRESSED));
        let engine = open_engine(&config, &dir, files, compresses)?;
        sync_dir(&dir)?;
        if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            sync_dir(parent)?;
        }
        let mut log = Self::load_from((engine, spare), config, &segments, compresses)?;
        log.member = member;
        check(&log)?;
        log.spare.delete_stale();
        let segment_bytes = log.config.segment_bytes;
        for segment in segments.iter().filter(|it| it.needs_repair()) {
            segment.repair(&log.config)?;
        }
        let prewritten = segments.last().filter(|it| it.is_prewritten(segment_bytes));
        log.spare.activated(prewritten.map(|it| it.number));
        log.remove_revived()?;
        Ok(log)
    }

    fn load_from(
        (engine, spare): (Engine, Arc<Spare>),
        config: LogConfig,
        segments: &[Segment],
        compresses: bool,
    ) -> Result<Self, LogError> {
        let mut unfinished = segments.iter().filter(|it| it.needs_repair());
        unfinished.try_for_each(Segment::confirm)?;
        let mut log = Self {
            spare,
            engine: Arc::new(engine),
            member: files::Member::default(),
            synced: Synced::default(),
            config,
            identity: None,
            vote: Vote::default(),
            conf: Conf::default(),
            truncated: Truncated::default(),
            last_index: 0,
            incarnation: Incarnation::default(),
            lost: String::new(),
            version: match compresses {
                true => state::FORMAT_VERSION_COMPRESSED,
                false => state::FORMAT_VERSION,
            },
            compresses,
            is_before: false,
        };
        let version = log.load()?;
        if let Some(torn) = segments.iter().find(|it| it.is_torn_rewrite()) {
            log.check_entries(&torn.path)?;
        }
        log.is_before = version.is_some_and(|stored| stored < log.version);
        log.version = log.version.max(version.unwrap_or(0));
        Ok(log)
    }

    /// Whether large records are compressed.
    pub fn compresses(&self) -> bool {
        self.compresses
    }

    /// Whether they are, or ever were.
    pub fn may_be_compressed(&self) -> bool {
        self.version == state::FORMAT_VERSION_COMPRESSED
    }

    /// Whose log this is; None if it has not been set up yet.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// A random number that tells this log from another one of the same member. A log of format 1 has none.
    pub fn fingerprint(&self) -> Option<u32> {
        let serial = Serial::decode(&self.engine.get(REGION, state::SERIAL_KEY)?)?;
        Some(crc32fast::hash(&serial.secret.to_be_bytes()))
    }

    /// Every member that a membership change in the log is about. It reads all entries.
    pub fn changed_members(&self) -> Result<Vec<MemberId>, LogError> {
        self.members_added(self.truncated.index, self.last_index)
    }

    /// The index of the last entry; that of the truncation point if there is none.
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// The last entry that it does not have any more; zero while it has all.
    pub fn truncated(&self) -> Truncated {
        self.truncated
    }

    /// The term of an entry, if it has that or did until the last truncation.
    pub fn term(&self, index: u64) -> Result<Option<u64>, LogError> {
        if index == self.truncated.index {
            return Ok(Some(self.truncated.term));
        }
        self.entries().term(index)
    }

    /// Bytes of its files, without what stays there after a truncation until removing it pays.
    pub fn kept_bytes(&self) -> u64 {
        let removable = purge_threshold(&self.config);
        (self.engine.get_used_size() as u64).saturating_sub(removable)
    }

    /// Begins the log of a new cluster: one committed conf change of term 1 for each founder, in order of
    /// their ids, as etcd does it. So every founder has the same log without having talked to the others.
    /// `inherited` is stored in the same record.
    pub fn bootstrap(
        &mut self,
        bootstrap: &Bootstrap,
        inherited: Inherited,
    ) -> Result<(), LogError> {
        if self.identity.is_some() {
            return Err(LogError::AlreadyBootstrapped {
                path: self.config.dir.clone(),
            });
        }
        let mut members: Vec<&Member> = bootstrap.members.iter().collect();
        members.sort_by_key(|member| member.id);
        let entries: Vec<Entry> = members
            .iter()
            .zip(1..)
            .map(|(member, index)| {
                let mut entry = Entry::default();
                entry.set_entry_type(EntryType::EntryConfChange);
                entry.term = 1;
                entry.index = index;
                entry.data = conf_change::founder(Member::clone(member));
                entry
            })
            .collect();
        let last = entries.len() as u64;
        let mut conf = Conf::default();
        conf.state.voters = members.iter().map(|member| member.id).collect();
        let vote = Vote {
            // One that joins hears from the others which term it is.
            term: last.min(1),
            vote: 0,
            commit: last,
            last_conf_change: last,
        };
        let append = Append {
            entries,
            vote: Some(vote),
            conf: Some(Box::new(conf)),
            must_sync: true,
            ..Append::default()
        };
        let mut notes = vec![(state::IDENTITY_KEY, bootstrap.identity.encode(self.version))];
        notes.extend((inherited != Inherited::default()).then(|| inherited.note()));
        self.writer().write_notes(&append, &notes)?;
        self.load().map(|_version| ())
    }

    /// Members that changes in `(after, through]` are about.
    fn members_added(&self, after: u64, through: u64) -> Result<Vec<MemberId>, LogError> {
        let (mut found, mut from) = (Vec::new(), after + 1);
        while from <= through {
            let entries = self
                .entries()
                .entries(from, through + 1, Some(CHECK_BYTES))?;
            let Some(last) = entries.last() else { break };
            from = last.index + 1;
            let changes = entries.iter().filter(|entry| is_conf_change(entry));
            let changes = changes.filter_map(|entry| ConfChange::decode(&entry.data).ok());
            found.extend(changes.map(|change| change.id));
        }
        Ok(found)
    }

    /// Begins anew, as [`Append::reset`] says.
    pub fn reset(&mut self, after: Truncated) -> Result<(), LogError> {
        let reset = Append::reset(after, self.vote, self.conf.clone());
        self.writer().write(&reset)?;
        self.load().map(|_version| ())
    }

    /// The part that writes.
    pub fn writer(&self) -> LogWriter {
        LogWriter::new(self)
    }

    /// The part that Raft reads. The writers must be dropped too before the log is closed.
    pub fn into_tail(self) -> LogTail {
        LogTail::new(
            Box::new(self.entries()),
            self.vote,
            self.conf,
            self.truncated,
            self.last_index,
        )
    }

    /// Refuses the log of a member that has lost data. See also [`Self::removed_by`] and [`Self::is_forcing`].
    pub fn check_promises(&self) -> Result<(), LogError> {
        match self.lost.is_empty() || self.removed_by().is_some() || self.is_forcing() {
            true => Ok(()),
            false => Err(self.writer().lost_data(self.lost.clone())),
        }
    }

    /// Begins another incarnation of the member, before anybody can hear of it.
    ///
    /// That also takes over a log of the format before: its small state is written as it is now, and from here on
    /// records have serial numbers. The version before does not open it any more, so do this once nothing else can need
    /// that.
    pub fn begin_incarnation(&mut self, mark: u64) -> Result<Incarnation, LogError> {
        self.incarnation = Incarnation {
            number: self.incarnation.number.saturating_add(1),
            mark,
        };
        let incarnation = state::encode_incarnation(self.incarnation);
        let mut notes = vec![(state::INCARNATION_KEY, incarnation)];
        if std::mem::take(&mut self.is_before) {
            let identity = self.identity.map(|it| it.encode(self.version));
            notes.extend(identity.map(|identity| (state::IDENTITY_KEY, identity)));
        }
        let append = Append {
            vote: Some(self.vote),
            must_sync: true,
            ..Append::default()
        };
        self.writer().write_notes(&append, &notes)?;
        Ok(self.incarnation)
    }

    /// Reads the small state. Returns the version of its format, if there is any.
    fn load(&mut self) -> Result<Option<u32>, LogError> {
        let dir = &self.config.dir;
        let get = |key: &[u8]| self.engine.get(REGION, key);
        let first = self.engine.first_index(REGION);
        let Some(identity) = get(state::IDENTITY_KEY) else {
            if first.is_some() || get(state::VOTE_KEY).is_some() {
                return Err(LogError::damaged(
                    dir,
                    "it has entries but no member identity",
                ));
            }
            return Ok(None);
        };
        let (found, identity) = Identity::decode(&identity)
            .ok_or_else(|| LogError::damaged(dir, "its identity cannot be read"))?;
        let Some(identity) = identity else {
            let known = state::FORMAT_VERSION_COMPRESSED;
            return Err(LogError::Version {
                path: dir.clone(),
                found,
                known,
            });
        };
        let missing =
            |what| LogError::damaged(dir, format!("its {what} is missing or cannot be read"));
        let vote = get(state::VOTE_KEY)
            .and_then(|bytes| Vote::decode(found, &bytes))
            .ok_or_else(|| missing("term and vote"))?;
        let conf = get(state::CONF_KEY)
            .and_then(|bytes| Conf::decode(&bytes))
            .ok_or_else(|| missing("configuration"))?;
        let truncated = match get(state::TRUNCATED_KEY) {
            None => Truncated::default(),
            Some(bytes) => Truncated::decode(&bytes).ok_or_else(|| missing("truncation point"))?,
        };
        let expected = truncated
            .index
            .checked_add(1)
            .ok_or_else(|| missing("truncation point"))?;
        if let Some(first) = first.filter(|first| *first > expected) {
            let reason = format!(
                "entries {expected} to {} are missing",
                first.saturating_sub(1)
            );
            return Err(LogError::damaged(dir, reason));
        }
        let last_index = self.last_index_after(truncated)?;
        if vote.commit > last_index {
            let reason = format!(
                "entries through {} are committed, but it ends at {last_index}",
                vote.commit
            );
            return Err(LogError::damaged(dir, reason));
        }
        if conf.index > last_index {
            let reason = format!(
                "its membership is from entry {}, but it ends at {last_index}",
                conf.index
            );
            return Err(LogError::damaged(dir, reason));
        }
        self.identity = Some(identity);
        self.vote = vote;
        self.conf = conf;
        self.truncated = truncated;
        self.last_index = last_index;
        self.load_incarnation()?;
        Ok(Some(found))
    }

    fn load_incarnation(&mut self) -> Result<(), LogError> {
        if let Some(bytes) = self.engine.get(REGION, state::INCARNATION_KEY) {
            self.incarnation = state::decode_incarnation(&bytes).ok_or_else(|| {
                LogError::damaged(&self.config.dir, "its incarnation cannot be read")
            })?;
        }
        let lost = self.engine.get(REGION, state::LOST_KEY);
        self.lost = String::from_utf8_lossy(&lost.unwrap_or_default()).into_owned();
        Ok(())
    }

    fn entries(&self) -> EngineEntries {
        EngineEntries {
            engine: self.engine.clone(),
            dir: self.config.dir.clone(),
        }
    }

    /// Reads every entry once. `path` is the file that gave reason to.
    fn check_entries(&self, path: &Path) -> Result<(), LogError> {
        let entries = self.entries();
        let mut from = self.truncated.index + 1;
        while from <= self.last_index {
            let read = entries
                .entries(from, self.last_index + 1, Some(CHECK_BYTES))
                .map_err(|error| match error {
                    LogError::Io { .. } => error,
                    error => LogError::damaged(path, error),
                })?;
            let Some(last) = read.last().filter(|last| last.index >= from) else {
                return Err(LogError::damaged(path, format!("entry {from} is missing")));
            };
            from = last.index + 1;
        }
        Ok(())
    }
}

/// Reads entries that are no longer in memory.
struct EngineEntries {
    engine: Arc<Engine>,
    dir: PathBuf,
}

impl StableEntries for EngineEntries {
    fn entries(&self, low: u64, high: u64, max_bytes: Option<u64>) -> Result<Vec<Entry>, LogError> {
        let max = max_bytes.map(|max| usize::try_from(max).unwrap_or(usize::MAX));
        fetch::fetch::<RaftEntry>(&self.engine, low..high, max)
            .map_err(|error| LogError::engine("read entries of", &self.dir, error))
    }

    fn term(&self, index: u64) -> Result<Option<u64>, LogError> {
        let entry = self
            .engine
            .get_entry::<RaftEntry>(REGION, index)
            .map_err(|error| LogError::engine("read an entry of", &self.dir, error))?;
        Ok(entry.map(|entry| entry.term))
    }
}

/// A purge may copy entries, so it waits for a third segment unless the disk is short of space.
fn purge_threshold(config: &LogConfig) -> u64 {
    let two_segments = config.segment_bytes.saturating_mul(2);
    config.purge_threshold_bytes.max(two_segments)
}

/// `place` is the directory that raft-engine is given.
fn open_engine(
    config: &LogConfig,
    place: &Path,
    files: files::LogFiles,
    compresses: bool,
) -> Result<Engine, LogError> {
    let io = |source| LogError::Io {
        action: "use as a directory name",
        path: config.dir.clone(),
        source,
    };
    let dir = place
        .to_str()
        .ok_or_else(|| io(std::io::Error::other("it is not valid UTF-8")))?;
    let engine_config = Config {
        dir: dir.to_owned(),
        // It is shown only verified records, so it has nothing to tolerate.
        recovery_mode: RecoveryMode::AbsoluteConsistency,
        batch_compression_threshold: compression::threshold(compresses),
        compression_level: Some(compression::ACCELERATION),
        target_file_size: ReadableSize(config.segment_bytes),
        // The least that it accepts. `LogWriter::purge` applies the configured one.
        purge_threshold: ReadableSize(config.segment_bytes),
        // Recycled files may leave holes in the numbering after a crash, which would hide a missing segment.
        enable_log_recycle: false,
        ..Config::default()
    };
    Engine::open_with_file_system(engine_config, Arc::new(files)).map_err(|error| match error {
        raft_engine::Error::Corruption(reason) => LogError::damaged(&config.dir, reason),
        error => LogError::engine("open", &config.dir, error),
    })
}

fn make_dir(dir: &Path) -> Result<(), LogError> {
    if dir.is_dir() {
        return Ok(());
    }
    fs::DirBuilder::new()
        .mode(0o700)
        .create(dir)
        .map_err(|source| LogError::Io {
            action: "create the directory",
            path: dir.to_owned(),
            source,
        })
}

fn sync_dir(dir: &Path) -> Result<(), LogError> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(|source| LogError::Io {
            action: "sync the directory",
            path: dir.to_owned(),
            source,
        })
}

/// The lock that raft-engine takes too: held while the segments are verified.
fn try_lock(dir: &Path, file: std::io::Result<File>) -> Result<File, LogError> {
    let failed = |source| LogError::Io {
        action: "open the lock file",
        path: dir.join("LOCK"),
        source,
    };
    let file = file.map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(LogError::InUse {
            path: dir.to_owned(),
        }),
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}
