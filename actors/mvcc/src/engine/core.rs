//! The core of the engine writer: what its thread does next.
//!
//! [`Core::next`] says one thing at a time; the thread does it and reports what the action's description says, then
//! asks again. There is no clock in here: each question comes with the time.
//!
//! ```text
//!   work:     write, defragment, installed, close                   \
//!   reports:  page_copied, copy_refused, copy_failed,                --> Core --next(now_ms)--> Action
//!             checkpoint_completed, persist_refused                 /
//! ```
//!
//! One copy runs at a time: a defragmentation takes the place of the live engine, a checkpoint is put beside it.
//! Batches go between any two pages, for a while even before them. Nobody waits for a checkpoint, so it takes at most
//! half of the thread's time, and a defragmentation waits until it is done. A defragmentation also begins without a
//! request when most of the data is gone (`shrink`).
//!
//! A copy must overtake the writes. It owes twice the bytes of each batch, and while it owes more than
//! `COPY_DEBT_BYTES_MAX` its pages go before the batches.
#![deny(clippy::disallowed_methods)]

use super::checkpoint::{DiskSpace, Due, Schedule};
use super::shrink::Shrinking;
use super::{PersistPolicy, Progress};
use crate::core::Write;
use rusd_messages::raft::EnginePersisted;
use rusd_messages::{Index, Reply};
use rusd_proto::EtcdError;
use rusd_storage::LogPosition;
use std::collections::VecDeque;

/// How long a copy lets waiting batches go first: under constant load it would never end otherwise.
pub(crate) const COPY_PATIENCE_MS: u64 = 50;

/// How far a copy may fall behind the writes before they wait for it.
pub(crate) const COPY_DEBT_BYTES_MAX: usize = 4 << 20;

/// Why a checkpoint is abandoned without having failed.
pub(super) const NOT_NEEDED: &str = "another member has the data now";

/// Who waits for a defragmentation.
pub type Defragmented = Reply<Result<(), EtcdError>>;

/// What a copy is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To take the place of the live engine.
    Defragmentation,
    /// To be kept beside it.
    Checkpoint,
}

/// What is to be done next.
#[derive(Debug)]
pub enum Action {
    /// Wait for work: until then at the latest, or for however long it takes.
    Wait {
        /// When to ask again even if no work comes.
        until_ms: Option<u64>,
    },
    /// Write the batch to the live engine, repeat it on what is copied already ([`Core::copy_failed`] if that fails),
    /// and tell the state machine.
    Write(Write),
    /// Persist the live engine beside further work, and tell Raft when that is done. [`Core::persist_refused`] if the
    /// last one still runs.
    Persist(EnginePersisted),
    /// Begin to copy the live engine into a fresh one. [`Core::copy_refused`] if there cannot be one.
    BeginCopy(Purpose),
    /// Copy a page, and report [`Core::page_copied`] or [`Core::copy_failed`].
    CopyPage,
    /// Remove the unfinished copy.
    AbandonCopy {
        /// What it was for.
        purpose: Purpose,
        /// The reason, for the log and for those who wait.
        why: String,
    },
    /// Make the copy the live engine, then tell Raft what is durable with it, and the state machine. Answer those who
    /// wait once the old engine is removed.
    Switch {
        /// How long the copy has taken.
        took_ms: u64,
        /// What is durable once it is made.
        covers: EnginePersisted,
        /// Who waits.
        replies: Vec<Defragmented>,
    },
    /// Read the copy back beside further work and make it the checkpoint of this position; then report
    /// [`Core::checkpoint_completed`].
    CompleteCheckpoint {
        /// The last entry of the log in it.
        applied: LogPosition,
        /// How long the copy has taken.
        took_ms: u64,
    },
    /// Remove the checkpoint there is.
    RemoveCheckpoint {
        /// The last entry of the log that is in the engine.
        applied: Index,
        /// Whether it is of no use any more. If not, it goes because the log that it needs has outgrown its
        /// bounds.
        is_needless: bool,
    },
    /// Answer those who wait for a defragmentation.
    Answer(Vec<Defragmented>, Result<(), EtcdError>),
    /// Close the engine and answer. Nothing comes after it.
    Close(Reply<()>),
}

struct Copying {
    purpose: Purpose,
    /// Who waits for it.
    replies: Vec<Defragmented>,
    /// It is a defragmentation that began without a request.
    is_automatic: bool,
    /// A page of it has been copied.
    has_begun: bool,
    started_ms: u64,
    /// When the next page is due.
    next_page_ms: u64,
    /// When the page that is being copied was begun.
    page_began_ms: Option<u64>,
    /// The time that another thread has spent on the last page.
    compression_ms: u64,
    /// What it has to copy to gain on the writes.
    debt_bytes: usize,
    /// It holds what the live engine holds.
    finished: bool,
}

/// See the module.
pub struct Core {
    now_ms: u64,
    policy: PersistPolicy,
    checkpoints: Schedule,
    shrinking: Shrinking,
    progress: Progress,
    /// What is to be done before anything is decided.
    actions: VecDeque<Action>,
    copying: Option<Copying>,
    /// The last entry of the log in the checkpoint that is being completed, and how long it has taken, if one is.
    completing: Option<(Index, u64)>,
    /// Those who want a defragmentation once the checkpoint under way is done.
    waiting: Vec<Defragmented>,
    removed_bytes: u64,
    unpersisted_bytes: usize,
    /// What the last persist was asked for.
    persisting_bytes: usize,
    /// When there is to be a persist; None while there is nothing to tell Raft.
    persist_at_ms: Option<u64>,
}

impl Core {
    /// Goes on with an engine as it was found.
    pub fn new(policy: PersistPolicy, mut checkpoints: Schedule, progress: Progress) -> Self {
        checkpoints.company(progress.has_company);
        Self {
            now_ms: 0,
            policy,
            checkpoints,
            shrinking: Shrinking::new(progress.sizes.used_bytes()),
            progress,
            actions: VecDeque::new(),
            copying: None,
            completing: None,
            waiting: Vec::new(),
            removed_bytes: 0,
            unpersisted_bytes: 0,
            persisting_bytes: 0,
            persist_at_ms: None,
        }
    }

    /// Turns automatic defragmentation off.
    pub fn defragment_only_on_request(&mut self) {
        self.shrinking.disable();
    }

    /// For an automatic defragmentation: the disk space that must be free before [`Action::BeginCopy`] and each
    /// [`Action::CopyPage`]. Without it, the copy is to be reported as refused or failed.
    pub fn room_bytes(&self) -> Option<u64> {
        let copying = self.copying.as_ref()?;
        let is_unrequested = copying.is_automatic && copying.replies.is_empty();
        is_unrequested.then(|| self.shrinking.room_bytes(copying.has_begun))
    }

    /// By how much the last [`Action::Write`] shrinks the data.
    pub(super) fn removed_bytes(&self) -> u64 {
        self.removed_bytes
    }

    /// What is to be done now. `work_waits`: whether there is work that has not been taken in yet.
    pub fn next(&mut self, now_ms: u64, work_waits: bool) -> Action {
        self.now_ms = self.now_ms.max(now_ms);
        self.check();
        self.end_page();
        self.begin_what_waits();
        if let Some(action) = self.actions.pop_front() {
            if let Action::Write(write) = &action {
                self.note_write(write);
            }
            return action;
        }
        let action = self
            .copy_if_finished()
            .or_else(|| self.shrink_if_due())
            .or_else(|| self.checkpoint_if_due())
            .or_else(|| self.persist_if_due())
            .or_else(|| self.page_if_due(work_waits));
        action.unwrap_or_else(|| Action::Wait {
            until_ms: self.next_deadline_ms(),
        })
    }

    /// The entry that must be synced in the log before [`Core::next`] is called. An engine can make any write durable,
    /// and a stored state ahead of the log would not start.
    pub fn awaited_entry(&self) -> Option<Index> {
        match self.actions.front()? {
            Action::Write(write) => Some(Index(write.progress.applied.index)),
            _ => None,
        }
    }

    /// Work: a batch to write.
    pub fn write(&mut self, write: Write) {
        self.actions.push_back(Action::Write(write));
    }

    /// Work: a defragmentation.
    pub fn defragment(&mut self, reply: Defragmented) {
        match &mut self.copying {
            Some(copying) if copying.purpose == Purpose::Defragmentation => {
                reply.wait_with(&mut copying.replies);
            }
            _ => reply.wait_with(&mut self.waiting),
        }
    }

    /// The state of another member is the live engine now, and durable. A requested defragmentation begins again.
    pub fn installed(&mut self, progress: Progress) {
        if let Some(copying) = &mut self.copying {
            self.waiting.append(&mut copying.replies);
        }
        self.copy_failed("a snapshot from another member replaced the storage".to_owned());
        self.progress = progress;
        self.shrinking.reset(progress.sizes.used_bytes());
        self.checkpoints.company(progress.has_company);
        self.checkpoints
            .log_was_reset(Index(progress.applied.index));
    }

    /// Work, the last: the end.
    pub fn close(&mut self, reply: Reply<()>) {
        if !self.waiting.is_empty() {
            let waiting = std::mem::take(&mut self.waiting);
            self.answer(waiting, Err(EtcdError::Stopped));
        }
        self.copy_failed("the server is stopping".to_owned());
        self.actions.push_back(Action::Close(reply));
    }

    /// [`Action::BeginCopy`] could not be done.
    pub fn copy_refused(&mut self, why: String) {
        if let Some(copying) = self.copying.take() {
            self.end_copy(copying, why);
        }
    }

    /// [`Action::CopyPage`] is done. With `finished` the copy holds what the live engine holds.
    pub fn page_copied(&mut self, finished: bool) {
        if let Some(copying) = &mut self.copying {
            copying.has_begun = true;
            copying.finished = finished;
        }
    }

    /// Another thread has worked so long for the last [`Action::CopyPage`]. That counts toward the checkpoint's half.
    pub(super) fn page_compressed(&mut self, took_ms: u64) {
        if let Some(copying) = &mut self.copying {
            copying.compression_ms = took_ms;
        }
    }

    /// The last [`Action::CopyPage`] has done the work of so many bytes.
    pub(crate) fn copy_advanced(&mut self, bytes: usize) {
        if let Some(copying) = &mut self.copying {
            copying.debt_bytes = copying.debt_bytes.saturating_sub(bytes);
        }
    }

    /// The disk has this much space. While it is short, copies that nobody waits for end, and each call persists the
    /// engine so that the log can be truncated.
    pub fn set_space(&mut self, space: DiskSpace) {
        self.checkpoints.set_space(space);
        if space.is_short || space.wants_persist {
            self.persist_by(self.now_ms);
        }
        if !space.is_short {
            return;
        }
        let is_housekeeping = |it: &Copying| it.purpose == Purpose::Checkpoint;
        if self.copying.as_ref().is_some_and(is_housekeeping) || self.room_bytes().is_some() {
            self.copy_failed("the disk is short of space".to_owned());
        }
    }

    /// A file of the checkpoint is missing or damaged.
    pub(crate) fn checkpoint_damaged(&mut self) {
        self.checkpoints.damaged();
    }

    /// [`Action::RemoveCheckpoint`] was not done, because the storage could not be verified.
    pub(super) fn checkpoint_kept(&mut self, now_ms: u64) {
        self.checkpoints.keep(now_ms);
    }

    /// When checkpoints are due, and whether one is missing.
    pub fn checkpoints(&self) -> &Schedule {
        &self.checkpoints
    }

    /// The copy under way cannot go on; the live engine is as it was.
    pub fn copy_failed(&mut self, why: String) {
        if let Some(copying) = self.copying.take() {
            self.actions.push_back(Action::AbandonCopy {
                purpose: copying.purpose,
                why: why.clone(),
            });
            self.end_copy(copying, why);
        }
    }

    /// [`Action::CompleteCheckpoint`] is done, or has failed and left the one before.
    pub fn checkpoint_completed(&mut self, succeeded: bool) {
        let Some((index, took_ms)) = self.completing.take() else {
            return;
        };
        if succeeded {
            self.checkpoints.made(index, self.now_ms, took_ms);
            // The next persist tells Raft; it follows soon even if nothing more is written.
            self.persist_by(self.next_persist_ms());
        } else {
            self.checkpoints.failed(self.now_ms);
        }
    }

    /// [`Action::Persist`] cannot be done yet: again after another interval, or with the next batch if there is much.
    pub fn persist_refused(&mut self) {
        self.unpersisted_bytes += self.persisting_bytes;
        self.persist_by(self.next_persist_ms());
    }

    fn note_write(&mut self, write: &Write) {
        let used_bytes = write.progress.sizes.used_bytes();
        self.removed_bytes = self.progress.sizes.used_bytes().saturating_sub(used_bytes);
        self.progress = write.progress;
        self.shrinking.wrote(self.now_ms, used_bytes);
        self.checkpoints.company(write.progress.has_company);
        let purpose = Purpose::Checkpoint;
        let is_needless =
            |copying: &mut Copying| write.progress.has_company && copying.purpose == purpose;
        if self.copying.take_if(is_needless).is_some() {
            let why = NOT_NEEDED.to_owned();
            self.actions
                .push_front(Action::AbandonCopy { purpose, why });
        }
        if let Some(copying) = &mut self.copying {
            copying.debt_bytes += 2 * write.batch.bytes;
        }
        self.checkpoints.applied(write.log_bytes);
        self.unpersisted_bytes += write.batch.bytes;
        // Until the next persist, an engine may take new pages instead of those that a compaction has freed. Its file
        // never gives them back, and the log needs that space.
        let parts = if self.checkpoints.is_short() { 8 } else { 1 };
        let is_much = self.unpersisted_bytes >= self.policy.bytes / parts;
        self.persist_by(if is_much {
            self.now_ms
        } else {
            self.next_persist_ms()
        });
    }

    fn end_copy(&mut self, copying: Copying, why: String) {
        match copying.purpose {
            Purpose::Defragmentation => {
                self.answer(copying.replies, Err(EtcdError::Defragment(why)));
            }
            Purpose::Checkpoint => self.checkpoints.failed(self.now_ms),
        }
    }

    fn answer(&mut self, replies: Vec<Defragmented>, answer: Result<(), EtcdError>) {
        self.actions.push_back(Action::Answer(replies, answer));
    }

    /// What a page has cost until now decides when the next one is due.
    fn end_page(&mut self) {
        if let Some(copying) = &mut self.copying
            && let Some(began_ms) = copying.page_began_ms.take()
        {
            copying.next_page_ms = match copying.purpose {
                Purpose::Defragmentation => self.now_ms,
                // A page may take less than the clock shows. The next compression runs during this pause.
                Purpose::Checkpoint => {
                    self.now_ms + (self.now_ms - began_ms).max(1) + 2 * copying.compression_ms
                }
            };
        }
    }

    fn copy_if_finished(&mut self) -> Option<Action> {
        let copying = self.copying.take_if(|copying| copying.finished)?;
        let took_ms = self.now_ms - copying.started_ms;
        Some(match copying.purpose {
            Purpose::Defragmentation => {
                // The switch makes everything durable that was written so far.
                self.unpersisted_bytes = 0;
                self.persist_at_ms = None;
                Action::Switch {
                    took_ms,
                    covers: self.persisted(),
                    replies: copying.replies,
                }
            }
            Purpose::Checkpoint => {
                let applied = self.progress.applied;
                self.completing = Some((Index(applied.index), took_ms));
                self.checkpoints.copied();
                Action::CompleteCheckpoint { applied, took_ms }
            }
        })
    }

    fn persist_if_due(&mut self) -> Option<Action> {
        self.persist_at_ms.take_if(|at_ms| *at_ms <= self.now_ms)?;
        self.persisting_bytes = std::mem::take(&mut self.unpersisted_bytes);
        Some(Action::Persist(self.persisted()))
    }

    fn page_if_due(&mut self, work_waits: bool) -> Option<Action> {
        let patience_ms = if work_waits { COPY_PATIENCE_MS } else { 0 };
        let copying = self.copying.as_mut()?;
        let is_behind = copying.debt_bytes > COPY_DEBT_BYTES_MAX;
        if !is_behind && copying.next_page_ms + patience_ms > self.now_ms {
            return None;
        }
        copying.page_began_ms = Some(self.now_ms);
        Some(Action::CopyPage)
    }

    fn begin(&mut self, purpose: Purpose, replies: Vec<Defragmented>) -> Action {
        if purpose == Purpose::Defragmentation {
            self.shrinking.reset(self.progress.sizes.used_bytes());
        }
        self.copying = Some(Copying {
            purpose,
            is_automatic: false,
            has_begun: false,
            replies,
            started_ms: self.now_ms,
            next_page_ms: self.now_ms,
            page_began_ms: None,
            compression_ms: 0,
            debt_bytes: 0,
            finished: false,
        });
        Action::BeginCopy(purpose)
    }

    fn begin_what_waits(&mut self) {
        if self.copying.is_none() && !self.waiting.is_empty() {
            let waiting = std::mem::take(&mut self.waiting);
            let begin = self.begin(Purpose::Defragmentation, waiting);
            self.actions.push_back(begin);
        }
    }

    fn shrink_if_due(&mut self) -> Option<Action> {
        let is_due = self.copying.is_none() && self.shrinking.due_at_ms()? <= self.now_ms;
        if !is_due {
            return None;
        }
        self.shrinking.back_off();
        self.checkpoints.outdate();
        let begin = self.begin(Purpose::Defragmentation, Vec::new());
        self.copying.as_mut()?.is_automatic = true;
        Some(begin)
    }

    fn checkpoint_if_due(&mut self) -> Option<Action> {
        if self.copying.is_some() || self.completing.is_some() {
            return None;
        }
        let applied = Index(self.progress.applied.index);
        let due = self
            .checkpoints
            .due(self.now_ms, applied, &self.progress.sizes);
        if due == Due::Make {
            return Some(self.begin(Purpose::Checkpoint, Vec::new()));
        }
        if due == Due::Nothing {
            return None;
        }
        self.checkpoints.given_up();
        if due == Due::GiveUp && self.checkpoints.is_short() {
            // The space that this frees must not invite the next attempt at once.
            self.checkpoints.failed(self.now_ms);
        }
        self.persist_by(self.next_persist_ms());
        Some(Action::RemoveCheckpoint {
            applied,
            is_needless: due == Due::Needless,
        })
    }

    /// What is durable once everything written so far is.
    fn persisted(&self) -> EnginePersisted {
        // One that is being read back needs its log too, should it be the first.
        let completing = self.completing.map(|(index, _)| index);
        EnginePersisted {
            applied: Index(self.progress.applied.index),
            checkpoint: self.checkpoints.kept_beyond().or(completing),
        }
    }

    fn next_persist_ms(&self) -> u64 {
        let interval_ms = u64::try_from(self.policy.interval.as_millis()).unwrap_or(u64::MAX);
        self.now_ms.saturating_add(interval_ms.max(1))
    }

    fn persist_by(&mut self, at_ms: u64) {
        self.persist_at_ms = Some(self.persist_at_ms.map_or(at_ms, |other| other.min(at_ms)));
    }

    /// What always holds between two actions.
    fn check(&self) {
        debug_assert!(
            self.unpersisted_bytes == 0 || self.persist_at_ms.is_some(),
            "written, and never to be persisted"
        );
    }

    /// When there is something to do even if no work comes.
    fn next_deadline_ms(&self) -> Option<u64> {
        let applied = Index(self.progress.applied.index);
        let next_ms = match &self.copying {
            Some(copying) => Some(copying.next_page_ms),
            None if self.completing.is_some() => None,
            None => self.checkpoints.due_at_ms(applied, &self.progress.sizes),
        };
        let shrink_ms = self
            .shrinking
            .due_at_ms()
            .filter(|_| self.copying.is_none());
        [self.persist_at_ms, next_ms, shrink_ms]
            .into_iter()
            .flatten()
            .min()
    }
}
