//! What survives the process of a member, and what goes wrong with it.

use crate::clock::Micros;
use crate::disk::LogDisk;
use crate::engine::{LeftOut, VirtualEngine};
use crate::host::Host;
use crate::planted::Planted;
use rusd_messages::{MemberId, fatal};
use rusd_proto::Incarnation;
use rusd_raft::log::Append;
use rusd_raft::log::Truncated;
use rusd_snapshot::recovery::{self, Applied, CheckpointFit, LogRange, Recovery, Store};
use rusd_state::StateMachine;
use rusd_storage::{LogPosition, MvccStore};
use std::sync::Arc;

/// What a write to a slow disk usually takes at most.
const SLOW_US: u64 = 300_000;

/// What is wrong with a disk for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Slow,
    /// A write can take longer than an election timeout.
    VerySlow,
    Full,
    Unreadable,
}

/// See the module.
pub struct Disks {
    pub id: MemberId,
    pub incarnation: Incarnation,
    pub log: LogDisk,
    pub engine: Arc<VirtualEngine>,
    pub checkpoint: Option<Checkpoint>,
    /// They are not those that this member had before.
    pub is_wiped: bool,
    /// The engine will not open, and only another member can help.
    pub is_damaged: bool,
    /// The marker of a process that made promises not to vote. No process stops cleanly here, so it stays.
    pub has_promised: bool,
    /// The next process runs with `--assume-no-copy`.
    pub has_no_copy: bool,
    fault: Option<Fault>,
}

/// A second copy of the engine, as of an entry of the log.
pub struct Checkpoint {
    pub engine: VirtualEngine,
    pub applied: LogPosition,
    pub made_us: Micros,
}

impl Disks {
    /// Those of a member that has never started.
    pub fn new(id: MemberId, log: LogDisk) -> Self {
        Self {
            id,
            incarnation: Incarnation::default(),
            log,
            engine: Arc::new(VirtualEngine::empty()),
            checkpoint: None,
            is_wiped: false,
            is_damaged: false,
            has_promised: false,
            has_no_copy: false,
            fault: None,
        }
    }

    /// A fault begins, or ends.
    pub fn set_fault(&mut self, fault: Option<Fault>) {
        self.fault = fault;
        self.log.set_unreadable(fault == Some(Fault::Unreadable));
    }

    /// Why a process on them may end itself, if there is a reason.
    pub fn reason_to_end(&self) -> Option<&'static str> {
        match self.fault {
            Some(Fault::Full) => Some("ends by a full disk"),
            Some(Fault::Unreadable) => Some("ends by a read error"),
            _ => self.is_wiped.then_some("ends by lost data"),
        }
    }

    /// What a write of the log usually takes at most.
    pub fn write_us(&self, host: &Host) -> u64 {
        match self.fault {
            Some(Fault::Slow) => SLOW_US,
            Some(Fault::VerySlow) => 10 * SLOW_US,
            _ => host.settings.disk_us,
        }
    }

    /// Whether every later start knows of the change of the membership in an entry.
    pub fn knows_of(&self, change: u64) -> bool {
        self.log
            .durable_conf_index()
            .max(self.engine.durable_applied())
            >= change
    }

    /// Whether nothing can be written.
    pub fn is_full(&self) -> bool {
        self.fault == Some(Fault::Full)
    }

    /// A write that finds no room ends the process.
    pub fn need_room(&self, doing: &'static str) {
        if self.is_full() {
            fatal(doing, &"no space left on device");
        }
    }

    /// Does work of the product that reads the engine, which may fail.
    pub fn reading<T>(&self, work: impl FnOnce() -> T) -> T {
        self.engine
            .failing(self.fault == Some(Fault::Unreadable), work)
    }

    /// Power is lost while a batch is being written to the log.
    pub fn crash(&mut self, in_flight: Option<Append>, host: &mut Host) {
        self.set_fault(None);
        let lucky = self.log.crash(in_flight, &mut host.random);
        host.checks.consensus.written(self.id, &lucky);
        let left_out = match host.planted {
            Some(Planted::AppliedTwice) => LeftOut::LastApplied,
            Some(Planted::ForgottenCompaction) => LeftOut::Compaction,
            _ => LeftOut::Nothing,
        };
        self.engine = Arc::new(self.engine.crash(left_out, &mut host.random));
    }

    /// The engine is lost. A start rebuilds it from the checkpoint, or from the beginning of the log; with neither, it
    /// is lost only if others can help.
    pub fn lose_engine(&mut self, others_can_help: bool, host: &mut Host) {
        let goes_on = |from: &&Checkpoint| {
            recovery::checkpoint_fit(self.log_range(), self.in_log(from.applied))
                == CheckpointFit::Usable
        };
        self.engine = Arc::new(match self.checkpoint.as_ref().filter(goes_on) {
            Some(checkpoint) => checkpoint.engine.copy(),
            None if self.log.truncated().index == 0 => VirtualEngine::empty(),
            None => return self.is_damaged = others_can_help,
        });
        host.mark("engines rebuilt");
    }

    /// Whether the checkpoint has entries that the log lacks. `server/disk` then rebuilds or fetches no engine.
    pub fn checkpoint_contradicts_log(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(|checkpoint| {
            let fit = recovery::checkpoint_fit(self.log_range(), self.in_log(checkpoint.applied));
            matches!(fit, CheckpointFit::BeyondLog | CheckpointFit::Foreign)
        })
    }

    /// The engine is lost while the checkpoint contradicts the log. Only an interrupted install may lead to that.
    pub fn lose_installed_engine(&mut self, host: &Host) {
        let store = MvccStore::open(self.engine.clone(), host.settings.store.clone()).unwrap();
        assert!(
            store.is_as_installed().unwrap(),
            "the checkpoint contradicts the log, and no install was interrupted"
        );
        self.engine = Arc::new(VirtualEngine::empty());
        self.is_damaged = true;
    }

    /// The state of another member becomes the live engine.
    pub fn replace_engine(&mut self, staged: Arc<VirtualEngine>) {
        self.engine = staged;
        self.is_damaged = false;
    }

    fn log_range(&self) -> LogRange {
        LogRange {
            begins_after: self.log.truncated().index,
            ends_at: self.log.durable_last(),
        }
    }

    fn in_log(&self, LogPosition { index, term }: LogPosition) -> Applied {
        Applied {
            index,
            term,
            term_in_log: self.log.term(index),
        }
    }

    /// Opens the state, and performs the product's recovery decision.
    pub fn open(&mut self, host: &mut Host) -> StateMachine {
        let store = MvccStore::open(self.engine.clone(), host.settings.store.clone()).unwrap();
        let LogPosition { index, term } = store.applied();
        let mut found = Store {
            applied: self.in_log(store.applied()),
            is_installed: store.is_as_installed().unwrap(),
            checkpoint: self.checkpoint.as_ref().map_or(0, |it| it.applied.index),
        };
        if host.has(Planted::RecoveryWithoutTermCheck) {
            found.applied.term_in_log = Some(term);
        }
        match recovery::decide(self.log_range(), Some(found), false) {
            Recovery::Resume => {}
            Recovery::ResetLog { index, term } => {
                host.mark("installs finished by a start");
                self.log.reset(Truncated { index, term });
            }
            refusal => panic!("the log does not go on from the engine: {refusal:?}"),
        }
        assert_eq!(
            self.log.term(index),
            Some(term),
            "the log does not go on from the engine's entry {index}"
        );
        StateMachine::open(store).unwrap()
    }

    /// The log is never truncated beyond what would be needed.
    pub fn check(&self, host: &Host) {
        let truncated = self.log.truncated().index;
        let durable = self.engine.durable_applied();
        assert!(
            truncated <= durable,
            "the log begins after {truncated}, the engine ends at {durable}"
        );
        if host.settings.checkpoints.is_some() && host.settings.stays_alone() {
            let index = self
                .checkpoint
                .as_ref()
                .map_or(0, |checkpoint| checkpoint.applied.index);
            assert!(
                truncated <= index,
                "the log begins after {truncated}, the checkpoint ends at {index}"
            );
        }
    }
}
