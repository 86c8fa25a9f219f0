//! What stands still for a while: a thread, a disk, or the whole process. What is meant for it happens afterwards.

use super::message::Input;
use crate::clock::{Micros, ms};
use crate::host::Host;
use crate::network::Party;

/// The longest stall: every caller gives up meanwhile.
const STALL_MS_MAX: u64 = 12_000;

/// Something that stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// All of it: the process is stopped.
    Process,
    /// The thread of Raft, in a write that it makes itself.
    Raft,
    /// The disk under the log, while Raft goes on.
    Log,
    /// The thread of the state machine, in a long transaction.
    Machine,
    /// The disk under the engine.
    Engine,
    /// The thread that lease timer, compactor and members share.
    Timers,
}

/// All that can.
pub const STALLS: &[Stall] = &[
    Stall::Process,
    Stall::Raft,
    Stall::Log,
    Stall::Machine,
    Stall::Engine,
    Stall::Timers,
];

impl Stall {
    fn holds(self, party: Party) -> bool {
        match self {
            Self::Process => true,
            Self::Raft => matches!(party, Party::Raft | Party::LogWriter),
            Self::Log => party == Party::LogWriter,
            Self::Machine => party == Party::Mvcc,
            Self::Engine => party == Party::EngineWriter,
            Self::Timers => matches!(party, Party::Lease | Party::Compactor | Party::Members),
        }
    }
}

/// What stands still in a process now, and what waits for it.
#[derive(Default)]
pub struct Stalls {
    now: Vec<Stall>,
    held: Vec<Input>,
}

impl Stalls {
    /// Lets something stand still.
    pub fn begin(&mut self, stall: Stall, host: &mut Host) {
        let most_ms = host.random.pick(&[STALL_MS_MAX / 4, STALL_MS_MAX]);
        let until_us = host.now_us() + host.random.within(0..ms(most_ms));
        host.mark("stalls");
        self.hold(stall, until_us, host);
    }

    /// Stalls something until a given time.
    pub fn hold(&mut self, stall: Stall, until_us: Micros, host: &mut Host) {
        host.note(format_args!("** {stall:?} stands still"));
        host.at(until_us, Input::Resume(stall));
        self.now.push(stall);
    }

    /// It goes on. Returns all that has waited, in order.
    pub fn end(&mut self, stall: Stall) -> Vec<Input> {
        self.now.retain(|other| *other != stall);
        std::mem::take(&mut self.held)
    }

    /// Whether a party stands still.
    pub fn holds(&self, party: Party) -> bool {
        self.now.iter().any(|stall| stall.holds(party))
    }

    /// Keeps an input for later.
    pub fn keep(&mut self, input: Input) {
        self.held.push(input);
    }
}
