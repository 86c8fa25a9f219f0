//! The engine's threads: one writes sealed batches to it, and copies it when a copy is wanted; one makes it durable
//! meanwhile; one verifies it (`scrub`).
//!
//! They are not on the path of an acknowledgement: the log is durable already, and readers find what is not written yet
//! in the store's ring.
//!
//! ```text
//!   Write, Defragment, ... ----> thread --asks--> core (when to write, persist, copy a page, give up, close)
//!                                  |  \---------> persist (a thread of its own)
//!                                  v
//!                                copy (into a fresh engine), checkpoint (the rule when; read back on a thread)
//! ```
#![allow(clippy::disallowed_methods)]

pub mod checkpoint;
mod checkpoint_scrub;
mod compressor;
pub mod copy;
mod copying;
pub mod core;
mod increment;
mod install;
mod persist;
mod retiring;
mod room;
mod scrub;
mod shrink;
mod thread;
mod warm_up;

pub use self::core::{Action, Core, Purpose};
pub use checkpoint::{CheckpointPolicy, DiskSpace, Schedule};
pub use install::{Install, StateSwitched};

use crate::core::Write;
use crate::core::batching::BATCHES_OUT_MAX;
use persist::Persister;
use rusd_messages::mvcc::EngineWrote;
use rusd_messages::raft::EnginePersisted;
use rusd_messages::{Index, MemberStatus, MemoryBudget, Port, Reply};
use rusd_proto::EtcdError;
use rusd_state::StateMachine;
use rusd_state::snapshot::{Pin, Pinning};
use rusd_storage::engine::{Engine, EngineDir, Retired};
use rusd_storage::{LogPosition, Sizes};
use scrub::Scrubber;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use thread::Writer;

/// Work that may wait for the writer: batches, of which the state machine hands out few, and rare requests.
const QUEUED_WORK: usize = BATCHES_OUT_MAX + 4;

/// When the engine is persisted.
#[derive(Clone, Copy, Debug)]
pub struct PersistPolicy {
    /// After this many bytes written since the last one.
    pub bytes: usize,
    /// Or this long after the first write since the last one.
    pub interval: Duration,
}

/// The engine that the writer takes over, and how.
pub struct EngineSetup {
    /// Its directory.
    pub engines: Arc<EngineDir>,
    /// How far it is, and how large.
    pub progress: Progress,
    /// When it is persisted.
    pub persist: PersistPolicy,
    /// When checkpoints are made.
    pub checkpoints: CheckpointPolicy,
}

/// How far the engine is, and how large.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The last entry of the log that is in it.
    pub applied: LogPosition,
    /// What it holds then.
    pub sizes: Sizes,
    /// Whether other members hold it too, so that no checkpoint is needed.
    pub has_company: bool,
}

impl Progress {
    /// Of an engine that has all that was applied.
    pub fn of(machine: &StateMachine) -> Self {
        let (index, term) = machine.applied();
        Self {
            applied: LogPosition {
                index: index.0,
                term: term.0,
            },
            sizes: machine.sizes(),
            has_company: machine.members().has_company(),
        }
    }
}

/// Work for the writer thread.
pub enum Work {
    /// Write a batch.
    Write(Write),
    /// Rewrite the engine into a fresh directory, writing meanwhile.
    Defragment {
        /// Answered when the new directory is current and the old one is removed, or with why not.
        reply: Reply<Result<(), EtcdError>>,
    },
    /// Complete a pin: the engine has now what was sealed before it.
    Pin {
        /// What the state machine has done for it.
        pinning: Box<Pinning>,
        /// Gets it.
        reply: Reply<Pin>,
    },
    /// Make the state of another member the live engine, and say so.
    Install(Install, Port<StateSwitched>),
    /// Nobody reads from this engine any more. After an [`EngineReplaced`], other work waits for this or for `Close`.
    Retire {
        /// The engine that was replaced.
        retired: Retired,
    },
    /// A checkpoint has been read back, or could not be.
    CheckpointRead,
    /// Persist and close the engine, then answer.
    Close {
        /// Answered when the engine is closed.
        reply: Reply<()>,
    },
}

/// Fails with the reason if the process has too little memory to keep a second engine.
pub type MemoryCheck = fn() -> Result<(), String>;

/// What the engine's threads send to, and what they read.
pub struct EngineLinks {
    /// Batches wait until this Raft has synced their entries.
    pub status: MemberStatus,
    /// Runs before each page of a defragmentation, and aborts it by failing.
    pub check_memory: MemoryCheck,
    /// Gets each batch that is written.
    pub wrote: Port<EngineWrote>,
    /// Gets the engine that a defragmentation has made.
    pub replaced: Port<EngineReplaced>,
    /// Gets what is durable.
    pub persisted: Port<EnginePersisted>,
}

/// What the writer thread is sent.
enum Job {
    Work(Work),
    /// A report of the disk's space is waiting.
    Wake,
    /// Look whether another process has changed a file of the checkpoint.
    LookAtCheckpoint,
    /// The checkpoint has failed its verification.
    CheckpointDamaged,
}

/// Tells the writer thread about the disk. It does not keep the thread alive.
#[derive(Clone, Debug)]
pub struct DiskReports {
    jobs: flume::WeakSender<Job>,
    /// The writer reads it before every action. A job would wait behind batches and pages.
    space: flume::Sender<DiskSpace>,
}

impl DiskReports {
    /// Reports the space. False if the writer has not taken the last report yet: report again later.
    pub fn space(&self, space: DiskSpace) -> bool {
        let is_sent = self.space.try_send(space).is_ok();
        // A writer with a full queue is awake.
        self.offer(Job::Wake);
        is_sent
    }

    /// It never waits, and leaves room in the queue, so that the state machine does not wait either.
    fn offer(&self, job: Job) -> bool {
        let writer = self.jobs.upgrade();
        let writer = writer.filter(|writer| writer.len() <= BATCHES_OUT_MAX);
        writer.is_some_and(|writer| writer.try_send(job).is_ok())
    }
}

/// The sending side of the writer thread.
#[derive(Clone, Debug)]
pub struct EngineWriter {
    work: flume::Sender<Job>,
    reports: DiskReports,
    pins: Arc<AtomicUsize>,
}

impl EngineWriter {
    /// Starts the threads. With `auto_defragment`, the engine is also defragmented without a request. An error if the
    /// operating system gives no thread.
    pub fn spawn(
        setup: EngineSetup,
        auto_defragment: bool,
        budget: &MemoryBudget,
        links: EngineLinks,
    ) -> io::Result<Self> {
        let (work, queue) = flume::bounded(QUEUED_WORK);
        let EngineSetup {
            engines,
            progress,
            persist,
            checkpoints,
        } = setup;
        let parts = engines.checkpoint_parts(copying::PART_BYTES);
        let bytes = engines.engine().tally().unwrap_or_default().bytes;
        // The list of its parts may be lost or damaged. So it counts as old, and the next one is due at once.
        let lacks_parts = parts.is_empty() && bytes >= copying::INCREMENTAL_BYTES_MIN;
        let found = engines.checkpoint().map(|checkpoint| {
            // A clock that was set back makes it look as if it were of the future: then it is new.
            let age = checkpoint.made.elapsed().unwrap_or(Duration::ZERO);
            (
                Index(checkpoint.index),
                if lacks_parts { Duration::MAX } else { age },
            )
        });
        let schedule = Schedule::new(checkpoints, found, 0).within(budget);
        let mut core = Core::new(persist, schedule, progress);
        if !auto_defragment {
            core.defragment_only_on_request();
        }
        let (space, space_reports) = flume::bounded(1);
        let jobs = work.downgrade();
        let reports = DiskReports { jobs, space };
        let writer = Writer {
            space_reports,
            core,
            epoch: Instant::now(),
            engine: engines.engine(),
            parts,
            parts_verified: Instant::now(),
            scrubbers: [
                Scrubber::spawn(engines.clone(), budget.store.warm_file as u64)?,
                checkpoint_scrub::spawn(engines.clone(), reports.clone())?,
            ],
            engines,
            work: work.downgrade(),
            pins: Arc::default(),
            is_misnamed: false,
            copying: None,
            retiring: Default::default(),
            defragmented: Vec::new(),
            proof: None,
            persister: Persister::spawn(links.persisted.clone())?,
            links,
        };
        let pins = writer.pins.clone();
        std::thread::Builder::new()
            .name("engine-writer".to_owned())
            .spawn(move || writer.run(&queue))?;
        Ok(Self {
            work,
            reports,
            pins,
        })
    }

    /// Hands work over, waiting for the writer if it must.
    pub fn send(&self, work: Work) {
        if matches!(work, Work::Pin { .. }) {
            self.pins.fetch_add(1, Ordering::Relaxed);
        }
        // The writer thread ends only after Close, which is the last thing sent.
        let _closed = self.work.send(Job::Work(work));
    }

    /// Where the disk monitor sends its reports.
    pub fn disk_reports(&self) -> DiskReports {
        self.reports.clone()
    }
}

/// The engine was rewritten into another directory: read from there.
pub struct EngineReplaced {
    /// The new engine.
    pub engine: Arc<dyn Engine>,
    /// The old one, to be handed back once readers have been pointed to the new one.
    pub retired: Retired,
}
