//! The engine writer's thread: does what its [core](super::core) says, and reads the clock once after each.
#![allow(clippy::disallowed_methods)]

use super::copying::{Copying, Proof};
use super::core::{Action, Core, Defragmented};
use super::persist::Persister;
use super::retiring::Retiring;
use super::scrub::Scrubber;
use super::{DiskSpace, EngineLinks, Job, Work};
use crate::core::Write;
use crate::metrics::{CHECKPOINT_MISSING, COMMIT_SECONDS};
use rusd_messages::fatal;
use rusd_messages::mvcc::EngineWrote;
use rusd_storage::engine::{Engine, EngineDir, EngineError, Parts, WriteBatch};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// A batch that is written in parts is persisted after so many bytes, so that no long sync delays the log's.
const PARTS_PERSIST_BYTES: usize = 16 << 20;

/// How long a batch waits for the log before the writer checks whether the member has stopped or lacks files.
const LOG_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Writer {
    pub(super) core: Core,
    pub(super) links: EngineLinks,
    /// When the core's time began.
    pub(super) epoch: Instant,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) engines: Arc<EngineDir>,
    /// For the thread that reads a checkpoint back.
    pub(super) work: flume::WeakSender<Job>,
    pub(super) space_reports: flume::Receiver<DiskSpace>,
    /// The pins in the queue.
    pub(super) pins: Arc<AtomicUsize>,
    /// `CURRENT` may name an abandoned copy, which needs the log from its switch on.
    pub(super) is_misnamed: bool,
    pub(super) copying: Option<Copying>,
    pub(super) retiring: Retiring,
    /// The callers of a defragmentation whose old engine is not removed yet.
    pub(super) defragmented: Vec<Defragmented>,
    /// The records of a large checkpoint, and when all of them were last read back.
    pub(super) parts: Parts,
    pub(super) parts_verified: Instant,
    /// The checkpoint that is being read back.
    pub(super) proof: Option<Proof>,
    pub(super) persister: Persister,
    /// Of the engine and of the checkpoint.
    pub(super) scrubbers: [Scrubber; 2],
}

impl Writer {
    pub(super) fn run(mut self, queue: &flume::Receiver<Job>) {
        let mut now = self.epoch;
        loop {
            let now_ms = (now - self.epoch).as_millis() as u64;
            self.take_news();
            if let Some(index) = self.core.awaited_entry()
                && !self.links.status.raft.synced.covers(index)
                // A log that lacks files may never sync again. A snapshot must not wait for it.
                && !(self.links.status.disk.lacks_files.get() && self.pins.load(Ordering::Relaxed) > 0)
            {
                if !self.links.status.raft.synced.wait(index, LOG_WAIT) && queue.is_disconnected() {
                    return;
                }
                now = Instant::now();
                continue;
            }
            let work_waits = !queue.is_empty() || self.retiring.has_due();
            let action = self.core.next(now_ms, work_waits);
            CHECKPOINT_MISSING.set(self.core.checkpoints().is_missing().into());
            let is_write = matches!(action, Action::Write(_));
            match action {
                Action::Wait { until_ms } => match self.wait(queue, until_ms) {
                    Some(job) => self.take_job(job),
                    // Only if whoever sends has panicked.
                    None if queue.is_disconnected() => return,
                    None => {}
                },
                Action::Close(reply) => {
                    self.close();
                    reply.send(());
                    return;
                }
                action => self.perform(action),
            }
            let ended = Instant::now();
            if is_write {
                COMMIT_SECONDS.observe((ended - now).as_secs_f64());
            }
            now = ended;
        }
    }

    fn wait(&mut self, queue: &flume::Receiver<Job>, until_ms: Option<u64>) -> Option<Job> {
        self.retiring.next_job(|| match until_ms {
            None => queue.recv().ok(),
            Some(until_ms) => {
                let deadline = self.epoch + Duration::from_millis(until_ms);
                queue.recv_deadline(deadline).ok()
            }
        })
    }

    fn take_news(&mut self) {
        if self.parts.take_damage() {
            self.core.checkpoint_damaged();
        }
        if let Ok(space) = self.space_reports.try_recv() {
            if space.is_short {
                self.stop_proof();
            }
            self.core.set_space(space);
        }
    }

    fn take_job(&mut self, job: Job) {
        match job {
            Job::Work(work) => self.take(work),
            Job::Wake => {}
            Job::LookAtCheckpoint | Job::CheckpointDamaged if self.check_files().is_err() => {}
            Job::LookAtCheckpoint => {
                self.parts.discard_disturbed();
                if self.engines.is_checkpoint_disturbed() {
                    tracing::warn!(
                        "a file of the checkpoint was changed or removed; writing a new checkpoint"
                    );
                    self.core.checkpoint_damaged();
                }
            }
            Job::CheckpointDamaged => {
                self.parts.distrust();
                self.core.checkpoint_damaged();
            }
        }
    }

    fn take(&mut self, work: Work) {
        match work {
            Work::Write(write) => self.core.write(write),
            Work::Defragment { reply } => self.core.defragment(reply),
            Work::Pin { pinning, reply } => {
                self.pins.fetch_sub(1, Ordering::Relaxed);
                let pin = pinning.complete(&self.engine);
                match pin.and_then(|pin| pin.with_file(&*self.engine)) {
                    Ok(pin) => reply.send(pin),
                    Err(error) => fatal("reading the engine to send a snapshot", &error),
                }
            }
            Work::Install(install, switched) => self.install(install, &switched),
            Work::Retire { retired } => self.retire(retired),
            Work::CheckpointRead => self.name_checkpoint(),
            Work::Close { reply } => self.core.close(reply),
        }
    }

    fn perform(&mut self, action: Action) {
        if self.is_misnamed {
            self.repair_name();
        }
        match action {
            Action::Wait { .. } | Action::Close(_) => {}
            Action::Persist(_) if self.is_misnamed => {}
            Action::Write(write) => self.write(&write),
            Action::Persist(covers) => {
                if !self.persister.start(self.engine.clone(), covers) {
                    self.core.persist_refused();
                }
            }
            Action::BeginCopy(purpose) => self.begin_copy(purpose),
            Action::CopyPage => self.copy_page(),
            Action::AbandonCopy { purpose, why } => self.abandon_copy(purpose, &why),
            Action::Switch {
                took_ms,
                covers,
                replies,
            } => self.switch(took_ms, covers, replies),
            Action::CompleteCheckpoint { applied, took_ms } => {
                self.complete_checkpoint(applied, took_ms)
            }
            Action::RemoveCheckpoint {
                applied,
                is_needless,
            } => self.remove_checkpoint(applied, is_needless),
            Action::Answer(replies, answer) => {
                for reply in replies {
                    reply.send(answer.clone());
                }
            }
        }
    }

    fn write(&mut self, write: &Write) {
        let batch = &write.batch;
        let mut unpersisted_bytes = 0;
        let written = batch.write_in_parts(|part| {
            if unpersisted_bytes >= PARTS_PERSIST_BYTES {
                unpersisted_bytes = 0;
                self.engine.persist()?;
            }
            unpersisted_bytes += part.bytes();
            self.write_part(part)
        });
        if let Err(error) = written {
            fatal("writing to the engine", &error);
        }
        // A stopped state machine needs no news.
        let _stopped = self.links.wrote.deliver(EngineWrote { seq: batch.seq });
    }

    fn write_part(&mut self, part: &WriteBatch) -> Result<(), EngineError> {
        let (bytes, removed_bytes) = (part.bytes() as u64, self.core.removed_bytes());
        if let Some(copying) = &mut self.copying
            && let Err(error) = (copying.reserve(&*self.engine, |_| bytes, removed_bytes))
                .and_then(|()| copying.tee(part))
        {
            self.copy_failed(error);
        }
        self.parts.note(&*self.engine, part)?;
        self.engine.write(part)
    }

    fn close(&mut self) {
        self.scrubbers.iter_mut().for_each(Scrubber::stop);
        self.stop_proof();
        self.name_checkpoint();
        self.persister.finish();
        if let Err(error) = self.engine.close() {
            fatal("closing the engine", &error);
        }
    }
}
