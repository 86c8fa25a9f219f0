//! What the thread does for a copy: from its directory to its end.

use super::copy::{Copy, CopyError, Damage, PAGE_BYTES};
use super::core::{Defragmented, NOT_NEEDED, Purpose};
use super::increment::Increment;
use super::room::Room;
use super::thread::Writer;
use super::{EngineReplaced, Job, Work};
use crate::metrics::{CHECKPOINT_FAILURES, DEFRAG_INFLIGHT, DEFRAG_SECONDS};
use crate::readers::priority::lower_priority;
use rusd_held_files::Failure;
use rusd_messages::raft::EnginePersisted;
use rusd_messages::{Index, fatal};
use rusd_proto::EtcdError;
use rusd_storage::LogPosition;
use rusd_storage::engine::{
    CheckpointFile, Engine, EngineError, Parts, Proven, Retired, Rewrite, SealedParts, Tally,
    WriteBatch, check_checkpoint_room, check_room,
};
use rusd_storage::mvcc::verify_files;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// From this size of the engine on, a checkpoint is incremental.
pub(super) const INCREMENTAL_BYTES_MIN: u64 = 32 << 20;
/// The records in one part of it: what is read at once to compare the part with the engine.
pub(super) const PART_BYTES: u64 = 16 << 20;
/// How often a checkpoint reads back all parts, and not only what is new.
const VERIFY_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The copy under way.
pub(super) enum Copying {
    /// To take the place of the live engine.
    Defragmentation(Copy<Rewrite>, Room),
    /// To be kept beside it.
    Checkpoint(Copy<CheckpointFile>),
    /// The same, of a large engine.
    Increment(Increment),
}

impl Copying {
    fn step(&mut self, parts: &mut Parts) -> Result<bool, CopyError> {
        match self {
            Self::Defragmentation(copy, _) => copy.step(),
            Self::Checkpoint(copy) => copy.step(),
            Self::Increment(increment) => increment.step(parts),
        }
    }

    /// The work of the next step.
    fn step_bytes(&self) -> usize {
        match self {
            Self::Increment(increment) if increment.is_reconciling() => PART_BYTES as usize,
            _ => PAGE_BYTES,
        }
    }

    /// Reserves a defragmentation's disk space for a change. `written_bytes` is given the bytes copied so far.
    /// A checkpoint leaves a wide margin instead.
    pub(super) fn reserve(
        &mut self,
        live: &dyn Engine,
        written_bytes: impl FnOnce(u64) -> u64,
        removed_bytes: u64,
    ) -> Result<(), CopyError> {
        let Self::Defragmentation(copy, room) = self else {
            return Ok(());
        };
        let target = copy.target();
        let check = |bytes| check_room(target.dir(), bytes);
        let persist_copy = || target.engine().persist();
        let persist_live =
            || (live.persist()).map_err(|error| fatal("persisting the engine", &error));
        let written_bytes = written_bytes(copy.tally().bytes);
        room.reserve(
            written_bytes,
            removed_bytes,
            check,
            [&persist_copy, &persist_live],
        )
        .map_err(CopyError::Copy)
    }

    pub(super) fn tee(&mut self, batch: &WriteBatch) -> Result<(), CopyError> {
        match self {
            Self::Defragmentation(copy, _) => copy.tee(batch),
            Self::Checkpoint(copy) => copy.tee(batch),
            Self::Increment(increment) => increment.tee(batch),
        }
    }

    fn abandon(self, parts: &mut Parts) -> Result<(), EngineError> {
        match self {
            Self::Defragmentation(copy, _) => copy.end().0.abandon(),
            Self::Checkpoint(copy) => copy.end().0.abandon(),
            Self::Increment(increment) => {
                parts.abandon();
                increment.end(parts).0.abandon()
            }
        }
    }
}

/// A checkpoint that is being read back.
pub(super) struct Proof {
    thread: JoinHandle<(Option<SealedParts>, Result<Proven, EngineError>)>,
    stopping: Arc<AtomicBool>,
    /// The last entry of the log in it.
    applied: LogPosition,
    /// How long the copy has taken.
    took_ms: u64,
}

impl Writer {
    /// Fails while files of this member are missing.
    pub(super) fn check_files(&self) -> std::io::Result<()> {
        rusd_held_files::check(&self.engines.engine_dir())
    }

    /// Fails if the disk has too little room for an automatic defragmentation.
    fn check_room(&self) -> Result<(), EngineError> {
        match self.core.room_bytes() {
            Some(bytes) => check_room(&self.engines.engine_dir(), bytes),
            None => Ok(()),
        }
    }

    pub(super) fn begin_copy(&mut self, purpose: Purpose) {
        if let Err(error) = self.check_files() {
            return self.core.copy_refused(error.to_string());
        }
        if let Err(error) = self.check_room() {
            tracing::warn!(%error, "skipped an automatic defragmentation; free disk space, then run `etcdctl defrag`");
            return self.core.copy_refused(error.to_string());
        }
        let begun = match purpose {
            Purpose::Defragmentation => self.begin_defragmentation(),
            Purpose::Checkpoint => self.begin_checkpoint(),
        };
        match begun {
            Ok(copying) => self.copying = Some(copying),
            Err(error) => {
                match purpose {
                    Purpose::Defragmentation => {
                        tracing::warn!(%error, "failed to start defragmentation")
                    }
                    Purpose::Checkpoint => {
                        CHECKPOINT_FAILURES.inc();
                        tracing::warn!(%error, "failed to start a checkpoint; retrying later")
                    }
                }
                self.core.copy_refused(error.to_string());
            }
        }
    }

    fn begin_defragmentation(&mut self) -> Result<Copying, EngineError> {
        let live = self.engine.clone();
        self.engines.check_rewrite_room()?;
        let target = self.engines.begin_rewrite()?;
        tracing::info!("starting defragmentation");
        DEFRAG_INFLIGHT.set(1);
        let copy = Copy::begin(live, target, Damage::Copied);
        let room = Room::new(self.engines.options().kind);
        Ok(Copying::Defragmentation(copy, room))
    }

    fn begin_checkpoint(&mut self) -> Result<Copying, EngineError> {
        let live = self.engine.clone();
        let bytes = live.tally().unwrap_or_default().bytes;
        let is_incremental = bytes >= INCREMENTAL_BYTES_MIN;
        // An incremental one estimates what it needs before each page.
        check_checkpoint_room(self.engines.base(), if is_incremental { 0 } else { bytes })?;
        tracing::info!(is_incremental, "starting a checkpoint");
        if !is_incremental {
            self.parts.clear();
            let file = self.engines.begin_checkpoint()?;
            return Ok(Copying::Checkpoint(Copy::begin(
                live,
                file,
                Damage::Refused,
            )));
        }
        if self.parts_verified.elapsed() >= VERIFY_INTERVAL {
            self.parts_verified = Instant::now();
            self.parts.distrust();
        }
        let file = self.engines.begin_incremental_checkpoint()?;
        let increment = Increment::begin(live, file, &mut self.parts);
        Ok(Copying::Increment(increment))
    }

    pub(super) fn copy_page(&mut self) {
        let room = self.check_room().map_err(CopyError::Copy);
        let Some(copying) = &mut self.copying else {
            return;
        };
        if let Copying::Defragmentation(..) = copying
            && let Err(why) = (self.links.check_memory)()
        {
            return self.core.copy_failed(why);
        }
        self.core.copy_advanced(copying.step_bytes());
        let stored_bytes = self.engine.tally().unwrap_or_default().bytes;
        let page_bytes = |copied| stored_bytes.saturating_sub(copied).min(PAGE_BYTES as u64);
        let stepped = room
            .and_then(|()| copying.reserve(&*self.engine, page_bytes, 0))
            .and_then(|()| copying.step(&mut self.parts));
        if let Copying::Increment(increment) = copying {
            let took_ms = increment.compression_time.as_millis() as u64;
            self.core.page_compressed(took_ms);
        }
        match stepped {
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
            error => {
                let is_rewrite = matches!(self.copying, Some(Copying::Defragmentation(..)));
                // The batch that is being written may need its space.
                self.remove_copy();
                let error = match error {
                    CopyError::Copy(error) if is_rewrite => {
                        CopyError::Copy(self.engines.explain_rewrite(error))
                    }
                    error => error,
                };
                self.core.copy_failed(error.to_string());
            }
        }
    }

    fn remove_copy(&mut self) {
        if let Some(copying) = self.copying.take()
            && let Err(error) = copying.abandon(&mut self.parts)
        {
            tracing::warn!(%error, "cannot remove the unfinished copy; the next start removes it");
        }
    }

    pub(super) fn abandon_copy(&mut self, purpose: Purpose, why: &str) {
        self.remove_copy();
        match purpose {
            Purpose::Defragmentation => {
                tracing::warn!(error = why, "aborted defragmentation");
                DEFRAG_INFLIGHT.set(0);
            }
            Purpose::Checkpoint if why == NOT_NEEDED => {
                tracing::info!(reason = why, "stopped a checkpoint")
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
        let Some(Copying::Defragmentation(copy, _)) = self.copying.take() else {
            return;
        };
        let switch = || self.engines.try_switch(copy.end().0);
        let retired = match rusd_held_files::attempt(&self.engines.engine_dir(), switch) {
            Ok(retired) => retired,
            // This thread must not wait for the files, because a snapshot needs it.
            Err(Failure {
                error,
                lacked_files: true,
                ..
            }) => {
                self.is_misnamed = true;
                self.abandon_copy(Purpose::Defragmentation, &error.to_string());
                for reply in replies {
                    reply.send(Err(EtcdError::Defragment(error.to_string())));
                }
                return;
            }
            Err(failure) => fatal("switching to the rewritten engine", &failure.error),
        };
        DEFRAG_SECONDS.observe(Duration::from_millis(took_ms).as_secs_f64());
        DEFRAG_INFLIGHT.set(0);
        tracing::info!(took_ms, "finished defragmentation");
        self.engine = self.engines.engine();
        let _stopped = self.links.persisted.deliver(covers);
        let engine = self.engine.clone();
        self.retiring.begin();
        self.defragmented.extend(replies);
        let _stopped = self
            .links
            .replaced
            .deliver(EngineReplaced { engine, retired });
    }

    /// Removes the engine that a defragmentation has replaced. Only then is the space free, and a deleted value gone.
    pub(super) fn retire(&mut self, retired: Retired) {
        let removed = retired.destroy().map_err(|error| {
            tracing::warn!(%error, "cannot remove the old storage after a defragmentation; the next start removes it");
            EtcdError::Defragment(format!(
                "the storage was rewritten, but its old files remain until the next start: {error}"
            ))
        });
        for reply in self.defragmented.drain(..) {
            reply.send(removed.clone());
        }
    }

    /// Undoes a switch that missing files have interrupted, once they have returned.
    pub(super) fn repair_name(&mut self) {
        match rusd_held_files::attempt(&self.engines.engine_dir(), || self.engines.name_live()) {
            Ok(()) => self.is_misnamed = false,
            Err(failure) if failure.lacked_files => {}
            Err(failure) => fatal("undoing a defragmentation", &failure.error),
        }
    }

    /// The finished checkpoint, its tally, and its parts if it has any.
    fn end_checkpoint(&mut self) -> Option<(CheckpointFile, Tally, Option<SealedParts>)> {
        match self.copying.take()? {
            Copying::Checkpoint(copy) => {
                let (file, tally) = copy.end();
                Some((file, tally, None))
            }
            Copying::Increment(increment) => {
                let (file, tally) = increment.end(&self.parts);
                // The core lets no batch pass between the last page and this.
                let is_current = self.engine.tally() == Some(tally);
                let Some(sealed) = is_current.then(|| self.parts.seal(&file)).flatten() else {
                    // If it stays, the next checkpoint or start removes it.
                    let _left = file.abandon();
                    return None;
                };
                Some((file, tally, Some(sealed)))
            }
            Copying::Defragmentation(..) => None,
        }
    }

    /// Completes the copy and reads it back, on a thread of its own.
    pub(super) fn complete_checkpoint(&mut self, applied: LogPosition, took_ms: u64) {
        let Some((file, tally, mut parts)) = self.end_checkpoint() else {
            checkpoint_failed("the storage or a part has changed since it was copied");
            return self.core.checkpoint_completed(false);
        };
        let (work, stopping) = (self.work.clone(), Arc::new(AtomicBool::new(false)));
        let stops = stopping.clone();
        let thread = std::thread::Builder::new().name("checkpoint-check".to_owned());
        let thread = thread.spawn(move || {
            lower_priority();
            let goes_on = || !stops.load(Ordering::Relaxed);
            let proven = match parts.as_mut().map_or(Ok(()), |parts| parts.prove(&goes_on)) {
                Ok(()) => file.prove(&tally, &goes_on),
                Err(error) => {
                    // If it stays, the next checkpoint or start removes it.
                    let _left = file.abandon();
                    Err(error)
                }
            };
            if let Some(work) = work.upgrade() {
                let _stopped = work.send(Job::Work(Work::CheckpointRead));
            }
            (parts, proven)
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
                checkpoint_failed(&format!(
                    "cannot start the thread checkpoint-check: {error}. Raise the limit of processes"
                ));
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
        let completed = proven.and_then(|(parts, proven)| {
            if let Some(parts) = parts {
                self.parts.proven(parts);
            }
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

    /// Asks a read-back that is under way to fail soon.
    pub(super) fn stop_proof(&self) {
        if let Some(proof) = &self.proof {
            proof.stopping.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the engine's files are sound. Damage ends the process, and the next start repairs it.
    fn verify_engine(&self) -> bool {
        // On a disk that is completely full, only the removal of the checkpoint makes room for a persist.
        let persists = check_room(self.engines.base(), 0).is_ok();
        if persists && let Err(error) = self.engine.persist() {
            fatal("persisting the engine", &error);
        }
        match verify_files(&self.engines, persists) {
            Ok(()) => true,
            Err(error) if error.is_damage() && self.check_files().is_ok() => {
                fatal("verifying the storage", &error)
            }
            Err(error) => {
                tracing::error!(%error, "cannot verify the storage, so its checkpoint stays; check the disk");
                false
            }
        }
    }

    /// A bounded disk wins over a second copy of the data, if the first copy is sound.
    pub(super) fn remove_checkpoint(&mut self, applied: Index, is_needless: bool) {
        if self.check_files().is_err() || !is_needless && !self.verify_engine() {
            return self
                .core
                .checkpoint_kept(self.epoch.elapsed().as_millis() as u64);
        }
        if is_needless {
            tracing::info!(
                "removing the checkpoint: it is not needed in a multi-member cluster or after a Raft log reset"
            );
        } else if self.core.checkpoints().is_short() {
            tracing::warn!(
                applied = applied.0,
                "the disk is short of space; giving up the checkpoint and the Raft log retained for it. Until a new \
                 one succeeds, damaged storage can be recovered only from a backup. Free space or enlarge the volume"
            );
        } else {
            tracing::warn!(
                applied = applied.0,
                "the Raft log retained for the checkpoint exceeds its limit, and no new checkpoint could be created; \
                 removing the old checkpoint. Until a new one succeeds, damaged storage can be recovered only from a \
                 backup. Check whether the disk is full"
            );
        }
        self.parts.clear();
        if let Err(error) = self.engines.remove_checkpoint() {
            tracing::warn!(%error, "cannot remove the checkpoint");
        }
    }
}

fn checkpoint_failed(why: &str) {
    CHECKPOINT_FAILURES.inc();
    tracing::warn!(
        error = why,
        "aborted a checkpoint; keeping the previous one and retrying later"
    );
}
