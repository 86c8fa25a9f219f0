//! What the thread does for a copy: from its directory to its end.

use super::copy::{Copy, CopyError, Damage};
use super::core::{Defragmented, Purpose};
use super::thread::Writer;
use super::{EngineReplaced, Work};
use crate::metrics::{DEFRAG_INFLIGHT, DEFRAG_SECONDS};
use crate::readers::priority::lower_priority;
use rusd_messages::raft::EnginePersisted;
use rusd_messages::{Index, fatal};
use rusd_storage::LogPosition;
use rusd_storage::engine::{CheckpointFile, EngineError, Proven, Rewrite, WriteBatch, check_room};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The copy under way.
pub(super) enum Copying {
    /// To take the place of the live engine.
    Defragmentation(Copy<Rewrite>),
    /// To be kept beside it.
    Checkpoint(Copy<CheckpointFile>),
}

impl Copying {
    fn step(&mut self) -> Result<bool, CopyError> {
        match self {
            Self::Defragmentation(copy) => copy.step(),
            Self::Checkpoint(copy) => copy.step(),
        }
    }

    pub(super) fn tee(&mut self, batch: &WriteBatch) -> Result<(), CopyError> {
        match self {
            Self::Defragmentation(copy) => copy.tee(batch),
            Self::Checkpoint(copy) => copy.tee(batch),
        }
    }

    fn abandon(self) -> Result<(), EngineError> {
        match self {
            Self::Defragmentation(copy) => copy.end().0.abandon(),
            Self::Checkpoint(copy) => copy.end().0.abandon(),
        }
    }
}

/// A checkpoint that is being read back.
pub(super) struct Proof {
    thread: JoinHandle<Result<Proven, EngineError>>,
    stopping: Arc<AtomicBool>,
    /// The last entry of the log in it.
    applied: LogPosition,
    /// How long the copy has taken.
    took_ms: u64,
}

impl Writer {
    /// Fails if the disk has too little room for an automatic defragmentation.
    fn check_room(&self) -> Result<(), EngineError> {
        match self.core.room_bytes() {
            Some(bytes) => check_room(&self.engines.engine_dir(), bytes),
            None => Ok(()),
        }
    }

    pub(super) fn begin_copy(&mut self, purpose: Purpose) {
        if let Err(error) = self.check_room() {
            tracing::warn!(%error, "skipped an automatic defragmentation; free disk space, then run `etcdctl defrag`");
            return self.core.copy_refused(error.to_string());
        }
        let live = self.engine.clone();
        let begun = match purpose {
            Purpose::Defragmentation => self.engines.begin_rewrite().map(|target| {
                tracing::info!("starting defragmentation");
                DEFRAG_INFLIGHT.set(1);
                Copying::Defragmentation(Copy::begin(live, target, Damage::Copied))
            }),
            Purpose::Checkpoint => self.engines.begin_checkpoint().map(|target| {
                tracing::info!("starting a checkpoint");
                Copying::Checkpoint(Copy::begin(live, target, Damage::Refused))
            }),
        };
        match begun {
            Ok(copying) => self.copying = Some(copying),
            Err(error) => {
                match purpose {
                    Purpose::Defragmentation => {
                        tracing::warn!(%error, "failed to start defragmentation")
                    }
                    Purpose::Checkpoint => {
                        tracing::warn!(%error, "failed to start a checkpoint; retrying later")
                    }
                }
                self.core.copy_refused(error.to_string());
            }
        }
    }

    pub(super) fn copy_page(&mut self) {
        if let Err(error) = self.check_room() {
            return self.copy_failed(CopyError::Copy(error));
        }
        let Some(copying) = &mut self.copying else {
            return;
        };
        match copying.step() {
            Ok(finished) => self.core.page_copied(finished),
            Err(error) => self.copy_failed(error),
        }
    }

    /// Damage of the live engine ends the process, which finds it again when it starts. Anything else is no reason to:
    /// the live engine is as it was.
    pub(super) fn copy_failed(&mut self, error: CopyError) {
        match error {
            CopyError::Live(error) if error.is_rebuild() => {
                fatal("reading the engine to copy it", &error)
            }
            CopyError::Damaged(error) => {
                // Only a start that reads all records finds it.
                if let Some(index) = self.engine.index_files() {
                    index.discard(&error);
                }
                fatal("scanning the engine to copy it", &error)
            }
            error => self.core.copy_failed(error.to_string()),
        }
    }

    pub(super) fn abandon_copy(&mut self, purpose: Purpose, why: &str) {
        if let Some(copying) = self.copying.take()
            && let Err(error) = copying.abandon()
        {
            tracing::warn!(%error, "cannot remove the unfinished copy; the next start removes it");
        }
        match purpose {
            Purpose::Defragmentation => {
                tracing::warn!(error = why, "aborted defragmentation");
                DEFRAG_INFLIGHT.set(0);
            }
            Purpose::Checkpoint => checkpoint_failed(why),
        }
    }

    pub(super) fn switch(
        &mut self,
        took_ms: u64,
        covers: EnginePersisted,
        replies: Vec<Defragmented>,
    ) {
        let Some(Copying::Defragmentation(copy)) = self.copying.take() else {
            return;
        };
        let retired = match self.engines.switch(copy.end().0) {
            Ok(retired) => retired,
            Err(error) => fatal("switching to the rewritten engine", &error),
        };
        DEFRAG_SECONDS.observe(Duration::from_millis(took_ms).as_secs_f64());
        DEFRAG_INFLIGHT.set(0);
        tracing::info!(took_ms, "finished defragmentation");
        self.engine = self.engines.engine();
        let _stopped = self.persisted.deliver(covers);
        let engine = self.engine.clone();
        let _stopped = self.replaced.deliver(EngineReplaced { engine, retired });
        for reply in replies {
            reply.send(Ok(()));
        }
    }

    /// Completes the copy and reads it back, on a thread of its own.
    pub(super) fn complete_checkpoint(&mut self, applied: LogPosition, took_ms: u64) {
        let Some(Copying::Checkpoint(copy)) = self.copying.take() else {
            return;
        };
        let (file, tally) = copy.end();
        let (work, stopping) = (self.work.clone(), Arc::new(AtomicBool::new(false)));
        let stops = stopping.clone();
        let thread = std::thread::Builder::new().name("checkpoint-check".to_owned());
        let thread = thread.spawn(move || {
            lower_priority();
            let proven = file.prove(&tally, &|| !stops.load(Ordering::Relaxed));
            if let Some(work) = work.upgrade() {
                let _stopped = work.send(Work::CheckpointRead);
            }
            proven
        });
        match thread {
            Ok(thread) => {
                self.proof = Some(Proof {
                    thread,
                    stopping,
                    applied,
                    took_ms,
                });
            }
            Err(error) => {
                checkpoint_failed(&error.to_string());
                self.core.checkpoint_completed(false);
            }
        }
    }

    /// Makes what was read back the checkpoint.
    pub(super) fn name_checkpoint(&mut self) {
        let Some(proof) = self.proof.take() else {
            return;
        };
        let LogPosition { index, term } = proof.applied;
        let proven = proof
            .thread
            .join()
            .map_err(|_panic| "verification panicked".to_owned());
        let completed = proven.and_then(|proven| {
            proven
                .and_then(|proven| self.engines.complete_checkpoint(proven, index, term))
                .map_err(|error| error.to_string())
        });
        match &completed {
            Ok(_) => tracing::info!(
                index,
                term,
                took_ms = proof.took_ms,
                "finished a checkpoint"
            ),
            Err(error) => checkpoint_failed(error),
        }
        self.core.checkpoint_completed(completed.is_ok());
    }

    /// Ends a read-back that is under way.
    pub(super) fn give_up_proof(&mut self) {
        if let Some(proof) = &self.proof {
            proof.stopping.store(true, Ordering::Relaxed);
        }
        self.name_checkpoint();
    }

    /// A bounded disk wins over a second copy of the data.
    pub(super) fn remove_checkpoint(&mut self, applied: Index, is_needless: bool) {
        if is_needless {
            tracing::info!(
                "removing the checkpoint: it is not needed in a multi-member cluster or after a Raft log reset"
            );
        } else {
            tracing::warn!(
                applied = applied.0,
                "the Raft log retained for the checkpoint exceeds its limit, and no new checkpoint could be created; \
                 removing the old checkpoint. Until a new one succeeds, damaged storage can be recovered only from a \
                 backup. Check whether the disk is full"
            );
        }
        if let Err(error) = self.engines.remove_checkpoint() {
            tracing::warn!(%error, "cannot remove the checkpoint");
        }
    }
}

fn checkpoint_failed(why: &str) {
    tracing::warn!(
        error = why,
        "aborted a checkpoint; keeping the previous one and retrying later"
    );
}
