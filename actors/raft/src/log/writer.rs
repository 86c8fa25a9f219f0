//! Writing: one append batch is one record, and one sync.
#![allow(clippy::disallowed_methods)]

use super::brief_wait::BriefWait;
use super::files::Member;
use super::purge::Purger;
use super::spare::{self, Spare};
use super::state::{self, Conf, Serial, Truncated, Vote};
use super::{Engine, Log, LogError, REGION, RaftEntry, Synced};
use crate::metrics;
use raft::eraftpb::Entry;
use raft_engine::{Command, LogBatch};
use rusd_messages::lineage::Lineage;
use rusd_messages::{MemberStatus, Port, Writer, fatal};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A longer sync is logged, as in etcd.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The number that raft-rs gave to a ready; 0 before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadyNumber(pub u64);

/// What is to be written in one piece.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Append {
    /// The newest ready it covers.
    pub ready: ReadyNumber,
    /// Entries; they replace whatever the log has from the first one's index on.
    pub entries: Vec<Entry>,
    /// What the entries count for in bytes, at least: entries replaced by a merge still count.
    pub entry_bytes: usize,
    /// The newest vote, if it changed.
    pub vote: Option<Vote>,
    /// The newest configuration, if it changed.
    pub conf: Option<Box<Conf>>,
    /// Entries through this one may go.
    pub truncate: Option<Truncated>,
    /// Whether those behind it go too. Such a batch has no entries: raft-engine would add them first.
    pub resets: bool,
    /// Why this member may take no part any more; empty if it may.
    pub lost: Option<String>,
    /// The lineage, if it changed.
    pub lineage: Option<Box<Lineage>>,
    /// Whether anybody waits for it to survive a power loss.
    pub must_sync: bool,
}

impl Append {
    /// Begins the log anew after an entry that the storage has applied, without those there are: they end before it, or
    /// are others than the cluster has agreed on. Term and vote stay, as they are promises.
    pub fn reset(after: Truncated, vote: Vote, conf: Conf) -> Self {
        let vote = Vote {
            term: vote.term.max(after.term),
            vote: if after.term > vote.term { 0 } else { vote.vote },
            commit: after.index,
            last_conf_change: 0,
        };
        let index = after.index;
        Self {
            vote: Some(vote),
            conf: Some(Box::new(Conf { index, ..conf })),
            truncate: Some(after),
            resets: true,
            must_sync: true,
            ..Self::default()
        }
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && self.vote.is_none()
            && self.conf.is_none()
            && self.truncate.is_none()
            && self.lost.is_none()
            && self.lineage.is_none()
    }

    /// Joins what comes later to what has not been written yet.
    pub fn merge(&mut self, later: Append) {
        self.ready = later.ready;
        if let Some(first) = later.entries.first() {
            let kept = self
                .entries
                .partition_point(|entry| entry.index < first.index);
            self.entries.truncate(kept);
        }
        self.entries.extend(later.entries);
        self.entry_bytes += later.entry_bytes;
        self.vote = later.vote.or(self.vote);
        self.conf = later.conf.or(self.conf.take());
        self.truncate = later.truncate.or(self.truncate);
        self.lost = later.lost.or(self.lost.take());
        self.lineage = later.lineage.or(self.lineage.take());
        self.resets |= later.resets;
        self.must_sync |= later.must_sync;
    }
}

/// Sent to the Raft thread when a batch is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Persisted {
    /// The newest ready that the batch covered.
    pub ready: ReadyNumber,
}

/// Writes append batches, one after the other.
pub struct LogWriter {
    /// It is dropped before the engine releases the directory.
    spare: Arc<Spare>,
    /// The last prewritten segment whose length this writer has recorded.
    recorded_segment: u64,
    pub(super) engine: Arc<Engine>,
    pub(super) dir: PathBuf,
    fsync: bool,
    compresses: bool,
    /// Whether a purge may copy compressed entries without compression.
    pub(super) expands: bool,
    /// No purge is due while the log has at most so many segments.
    pub(super) kept_segments: u64,
    batch: LogBatch,
    member: Member,
    synced: Synced,
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter")
            .field("dir", &self.dir)
            .field("fsync", &self.fsync)
            .finish_non_exhaustive()
    }
}

impl LogWriter {
    pub(super) fn new(log: &Log) -> Self {
        metrics::init();
        Self {
            spare: log.spare.clone(),
            recorded_segment: 0,
            engine: log.engine.clone(),
            dir: log.config.dir.clone(),
            fsync: log.config.fsync,
            compresses: log.compresses,
            expands: log.may_be_compressed() && !log.compresses,
            kept_segments: super::purge_threshold(&log.config) / log.config.segment_bytes.max(1),
            member: log.member.clone(),
            synced: log.synced(),
            batch: LogBatch::default(),
        }
    }

    /// Reports the durations of syncs to a running member, and lets writes wait for its disk monitor.
    pub(crate) fn attach(&self, status: MemberStatus) {
        Writer::of(&status.log).set_compresses(self.compresses);
        if self.fsync && spare::overwrites_in_place(&self.dir) {
            self.spare.enable(status.clone());
        }
        self.member.0.get_or_init(|| status);
    }

    /// Writes a batch, and syncs it if it must be. A sync that fails ends the process on the spot.
    pub fn write(&mut self, append: &Append) -> Result<(), LogError> {
        self.write_notes(append, &[])
    }

    /// Writes a batch together with what changes at a start only.
    pub(super) fn write_notes(
        &mut self,
        append: &Append,
        notes: &[(&[u8], Vec<u8>)],
    ) -> Result<(), LogError> {
        let started = Instant::now();
        let dir = &self.dir;
        let failed = |error| LogError::engine("write to", dir, error);
        let batch = &mut self.batch;
        batch
            .add_entries::<RaftEntry>(REGION, &append.entries)
            .map_err(failed)?;
        let get = |key: &[u8]| self.engine.get(REGION, key);
        let mut put = |key: &[u8], value| batch.put(REGION, key.to_vec(), value).map_err(failed);
        for (key, value) in notes {
            put(key, value.clone())?;
        }
        // It follows the notes, because an incarnation withdraws it. A start has a new writer.
        let prewritten = self.spare.newest();
        if std::mem::replace(&mut self.recorded_segment, prewritten.segment) != prewritten.segment {
            put(state::PREWRITTEN_KEY, prewritten.encode())?;
        }
        // Also when it has not changed: the newest record has it, whatever becomes of older ones.
        if let Some(vote) = append
            .vote
            .map(Vote::encode)
            .or_else(|| get(state::VOTE_KEY))
        {
            put(state::VOTE_KEY, vote)?;
        }
        if let Some(conf) = &append.conf {
            put(state::CONF_KEY, conf.encode())?;
        }
        if let Some(truncated) = append.truncate {
            put(state::TRUNCATED_KEY, truncated.encode())?;
        }
        if let Some(lost) = &append.lost {
            put(state::LOST_KEY, lost.clone().into_bytes())?;
        }
        if let Some(lineage) = &append.lineage {
            put(state::LINEAGE_KEY, lineage.to_bytes())?;
        }
        if let Some(index) = compaction(&self.engine, append) {
            batch.add_command(REGION, Command::Compact { index });
        }
        let before = get(state::SERIAL_KEY).and_then(|bytes| Serial::decode(&bytes));
        let serial = before.map_or_else(Serial::first, Serial::next);
        batch
            .put(REGION, state::SERIAL_KEY.to_vec(), serial.encode())
            .map_err(failed)?;
        raft_engine::take_perf_context();
        let bytes = self
            .engine
            .write(batch, self.fsync && append.must_sync)
            .map_err(failed)?;
        if append.must_sync {
            self.synced.set(serial.number);
        }
        let synced = raft_engine::take_perf_context().log_sync_duration;
        metrics::WAL_WRITE_BYTES.add(i64::try_from(bytes).unwrap_or(i64::MAX));
        metrics::WAL_WRITE_SECONDS.observe(started.elapsed().as_secs_f64());
        if !synced.is_zero() {
            self.report_sync(synced, bytes);
        }
        Ok(())
    }

    fn report_sync(&self, took: Duration, bytes: usize) {
        metrics::WAL_FSYNC_SECONDS.observe(took.as_secs_f64());
        if let Some(status) = self.member.0.get() {
            Writer::of(&status.log).add_sync(took, bytes);
        }
        if took > SLOW_SYNC {
            tracing::warn!(?took, "expected-duration" = ?SLOW_SYNC, "slow fdatasync");
        }
    }

    /// What a start says of a log whose member has lost data.
    pub fn lost_data(&self, reason: String) -> LogError {
        LogError::LostData {
            path: self.dir.clone(),
            reason,
        }
    }

    /// Another writer of the same log. Only one of them may write at a time.
    pub fn another(&self) -> Self {
        Self {
            spare: self.spare.clone(),
            recorded_segment: 0,
            engine: self.engine.clone(),
            dir: self.dir.clone(),
            fsync: self.fsync,
            compresses: self.compresses,
            expands: self.expands,
            kept_segments: self.kept_segments,
            member: self.member.clone(),
            synced: self.synced.clone(),
            batch: LogBatch::default(),
        }
    }
}

/// The first entry that raft-engine is told to keep, if it is told.
///
/// raft-engine forgets this command with its segment. Entries that it had copied to its rewrite queue then come back at
/// the next start, unless a later append replaces them. So every record of an empty log removes all entries.
fn compaction(engine: &Engine, append: &Append) -> Option<u64> {
    let first = append.truncate.map(|it| it.index.saturating_add(1));
    let is_empty = append.entries.is_empty()
        && (append.resets
            || engine
                .last_index(REGION)
                .is_none_or(|last| Some(last) < first));
    if is_empty { Some(u64::MAX) } else { first }
}

/// Ends the process: what is on disk is unknown, and only a restart finds out.
pub(crate) fn failed(error: &LogError) -> ! {
    fatal("writing the log", error)
}

/// The thread that writes while the Raft thread collects the next batch, and the one that removes old segments.
#[derive(Debug)]
pub(crate) struct WriterThread {
    appends: flume::Sender<Append>,
    writer: JoinHandle<()>,
    brief: Arc<BriefWait>,
}

impl WriterThread {
    /// Starts it. Each batch is answered at `persisted`.
    pub fn start(mut writer: LogWriter, persisted: Port<Persisted>) -> std::io::Result<Self> {
        // Room for one: the core has one write in flight.
        let (appends, queue) = flume::bounded::<Append>(1);
        let purger = Purger::start(writer.another(), writer.member.0.get().cloned())?;
        let brief = Arc::<BriefWait>::default();
        let waiter = brief.clone();
        let thread = std::thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || {
                for append in queue {
                    let began = Instant::now();
                    if let Err(error) = writer.write(&append) {
                        failed(&error);
                    }
                    if !waiter.finish(began.elapsed()) {
                        // The Raft actor may be gone already when the process stops.
                        let _stopping = persisted.deliver(Persisted {
                            ready: append.ready,
                        });
                    }
                    if append.truncate.is_some() {
                        purger.wake();
                    }
                }
                purger.stop();
            })?;
        Ok(Self {
            appends,
            writer: thread,
            brief,
        })
    }

    /// Hands over a batch. The one before it must have been answered.
    pub fn append(&self, append: Append) {
        if self.appends.send(append).is_err() {
            panic!("the log writer has stopped");
        }
    }

    /// As [`append`](Self::append), with a brief wait. True if the batch is durable; it is then not answered.
    pub(crate) fn append_and_wait(&self, append: Append) -> bool {
        self.brief.wait(|| self.append(append))
    }

    /// Waits until everything is written and the files are closed.
    pub fn stop(self) {
        drop(self.appends);
        if self.writer.join().is_err() {
            panic!("the log writer failed");
        }
    }
}
