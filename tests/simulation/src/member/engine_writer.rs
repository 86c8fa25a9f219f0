//! What the engine's threads do.

use super::disks::Checkpoint;
use super::message::{Input, Message};
use super::{Disks, Process, extensions};
use crate::engine::VirtualEngine;
use crate::host::{Event, Host};
use crate::network::Party;
use crate::planted::Planted;
use rusd_messages::Index;
use rusd_messages::raft::EnginePersisted;
use rusd_mvcc::engine::copy::{Copy, Damage};
use rusd_mvcc::engine::{Action, Core, Purpose, Schedule};
use rusd_mvcc::{CheckpointPolicy, Progress, Write};
use rusd_state::StateMachine;
use rusd_storage::LogPosition;
use rusd_storage::engine::Engine;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

pub struct EngineWriter {
    core: Core,
    queue: VecDeque<Message>,
    copying: Option<Copy<Arc<VirtualEngine>>>,
    persisting: bool,
    /// Wake-ups so far: only the last one counts.
    wakes: u64,
    /// It waits for work.
    waits: bool,
    /// Its next batch waits for the log.
    is_held: bool,
}

impl EngineWriter {
    pub fn start(disks: &Disks, machine: &StateMachine, host: &Host) -> Self {
        let found = disks.checkpoint.as_ref().map(|checkpoint| {
            let age_us = host.now_us() - checkpoint.made_us;
            (
                Index(checkpoint.applied.index),
                Duration::from_micros(age_us),
            )
        });
        let policy = CheckpointPolicy {
            interval: host.settings.checkpoints,
            log_is_whole: disks.log.truncated().index == 0,
            kept_bytes: 0,
        };
        let schedule = Schedule::new(policy, found, 0);
        Self {
            core: Core::new(host.settings.persist, schedule, Progress::of(machine)),
            queue: VecDeque::new(),
            copying: None,
            persisting: false,
            wakes: 0,
            waits: false,
            is_held: false,
        }
    }

    fn take(&mut self, work: Message, disks: &mut Disks, host: &mut Host) {
        match work {
            Message::Write(write) => self.core.write(write),
            Message::Defragment(reply) => self.core.defragment(reply),
            Message::CompletePin(pinning, reply) => {
                let engine: Arc<dyn Engine> = disks.engine.clone();
                reply.send(pinning.complete(&engine).unwrap());
            }
            Message::Install(install) => {
                disks.replace_engine(install.engine.clone());
                self.core.installed(Progress::of(&install.machine));
                host.may_crash("crashes in an install: switched");
                host.send(Party::EngineWriter, Party::Mvcc, Message::Switched(install));
            }
            _ => {}
        }
    }
}

impl Process {
    pub(super) fn engine_work(&mut self, message: Message, host: &mut Host) {
        self.writer.queue.push_back(message);
        if self.writer.waits {
            self.wake_engine_writer(host);
        }
    }

    pub(super) fn wake_engine_writer(&mut self, host: &mut Host) {
        self.writer.wakes += 1;
        self.writer.waits = false;
        let wake = self.writer.wakes;
        host.later(host.settings.disk_us, Input::EngineWriter { wake });
    }

    /// Raft may have published a sync.
    pub(super) fn resume_engine_writer(&mut self, host: &mut Host) {
        if self.writer.is_held && !self.awaits_log(self.writer.core.awaited_entry(), host) {
            self.writer.is_held = false;
            extensions::may_crash_at_batch("crashes in an early apply: synced", host);
            self.wake_engine_writer(host);
        }
    }

    /// Does the next thing.
    pub(super) fn engine_writer(&mut self, disks: &mut Disks, wake: u64, host: &mut Host) {
        if wake != self.writer.wakes {
            return;
        }
        self.writer.is_held = self.awaits_log(self.writer.core.awaited_entry(), host);
        if self.writer.is_held {
            return extensions::may_crash_at_batch("crashes in an early apply: batch held", host);
        }
        let now_ms = self.now_ms(host);
        let writer = &mut self.writer;
        match writer.core.next(now_ms, !writer.queue.is_empty()) {
            Action::Wait { until_ms } => match writer.queue.pop_front() {
                Some(work) => writer.take(work, disks, host),
                None => {
                    writer.waits = true;
                    if let Some(until_ms) = until_ms {
                        let at_us = self.clock.when_us(until_ms.max(now_ms + 1));
                        host.at(at_us, Input::EngineWriter { wake });
                    }
                    return;
                }
            },
            action => self.perform_engine(disks, action, host),
        }
        self.wake_engine_writer(host);
    }

    fn perform_engine(&mut self, disks: &mut Disks, action: Action, host: &mut Host) {
        match action {
            Action::Write(write) => {
                let LogPosition { index, term } = write.progress.applied;
                assert_eq!(
                    disks.log.term(index),
                    Some(term),
                    "entry {index} is stored before it is durable in the log"
                );
                self.write(disks, &write, host);
            }
            Action::Persist(_) if self.writer.persisting => self.writer.core.persist_refused(),
            Action::Persist(covers) => {
                self.writer.persisting = true;
                let (engine, batches) = (disks.engine.clone(), disks.engine.written());
                host.later(
                    host.settings.persist_us,
                    Input::Persisted {
                        engine,
                        batches,
                        covers,
                    },
                );
            }
            Action::BeginCopy(_) if host.fails(5) => {
                self.writer.core.copy_refused("no room".to_owned());
            }
            Action::BeginCopy(purpose) => {
                let damage = match purpose {
                    Purpose::Defragmentation => Damage::Copied,
                    Purpose::Checkpoint => Damage::Refused,
                };
                let target = Arc::new(VirtualEngine::empty());
                let copy = Copy::begin(disks.engine.clone(), target, damage)
                    .in_pages_of(host.settings.page_bytes);
                self.writer.copying = Some(copy);
            }
            Action::CopyPage if host.fails(5) => {
                self.writer.core.copy_failed("the disk is full".to_owned());
            }
            Action::CopyPage => {
                if let Some(copy) = &mut self.writer.copying {
                    let finished = copy.step().unwrap();
                    self.writer.core.page_copied(finished);
                }
            }
            Action::AbandonCopy { .. } => self.writer.copying = None,
            Action::Switch {
                covers, replies, ..
            } => {
                self.switch(disks, covers, host);
                replies.into_iter().for_each(|reply| reply.send(Ok(())));
            }
            Action::CompleteCheckpoint { applied, .. } => {
                self.complete_checkpoint(disks, applied, host)
            }
            Action::RemoveCheckpoint { .. } => disks.checkpoint = None,
            Action::Answer(replies, answer) => {
                replies
                    .into_iter()
                    .for_each(|reply| reply.send(answer.clone()));
            }
            Action::Wait { .. } | Action::Close(_) => {}
        }
    }

    fn write(&mut self, disks: &Disks, write: &Write, host: &mut Host) {
        if let Some(copy) = &mut self.writer.copying
            && !host.has(Planted::CopyWithoutBatches)
        {
            copy.tee(&write.batch.batch).unwrap();
        }
        disks.need_room("writing the engine");
        disks.engine.write(&write.batch.batch).unwrap();
        let wrote = Message::EngineWrote(write.batch.seq);
        host.send(Party::EngineWriter, Party::Mvcc, wrote);
        if host.has(Planted::TruncatedAboveDurable) {
            let index = Index(write.progress.applied.index);
            let covers = EnginePersisted {
                applied: index,
                checkpoint: Some(index),
            };
            host.send(
                Party::EngineWriter,
                Party::Raft,
                Message::EnginePersisted(covers),
            );
        }
    }

    pub(super) fn persisted(
        &mut self,
        engine: &VirtualEngine,
        batches: u64,
        covers: EnginePersisted,
        host: &mut Host,
    ) {
        engine.persisted(batches);
        self.writer.persisting = false;
        host.send(
            Party::EngineWriter,
            Party::Raft,
            Message::EnginePersisted(covers),
        );
    }

    fn switch(&mut self, disks: &mut Disks, covers: EnginePersisted, host: &mut Host) {
        let Some((target, _)) = self.writer.copying.take().map(Copy::end) else {
            return;
        };
        target.persist().unwrap();
        disks.engine = target.clone();
        host.send(
            Party::EngineWriter,
            Party::Raft,
            Message::EnginePersisted(covers),
        );
        host.send(
            Party::EngineWriter,
            Party::Mvcc,
            Message::EngineReplaced(target),
        );
    }

    fn complete_checkpoint(&mut self, disks: &mut Disks, applied: LogPosition, host: &mut Host) {
        let Some((target, _)) = self.writer.copying.take().map(Copy::end) else {
            return;
        };
        let succeeds = !host.fails(5);
        if succeeds {
            target.persist().unwrap();
            disks.checkpoint = Some(Checkpoint {
                engine: target.copy(),
                applied,
                made_us: host.now_us(),
            });
            if disks.checkpoint_contradicts_log() && host.fails(90) {
                host.mark("crashes in an install: checkpointed");
                host.clock.after(0, Event::Crash(host.member));
            }
        }
        self.writer.core.checkpoint_completed(succeeds);
    }
}
