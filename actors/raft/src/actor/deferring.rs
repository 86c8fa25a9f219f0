//! Inputs that do not wake Raft's thread while the core says that they can wait. They are given to the core before the
//! next other input, which is a tick at the latest.
//!
//! Proposals and reads also arrive in batches. Raft would otherwise run writes and rounds back to back for a few each.

use crate::core::Core;
use rusd_messages::Deferred;
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::raft::{Applied, Propose, ReadIndex, UrgentReadIndex};

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deferring {
    pub(crate) credits: Deferred<Applied>,
    pub(crate) proposals: Deferred<Propose>,
    pub(crate) reads: Deferred<ReadIndex>,
    /// These arrive in batches, but always wake Raft. Other inputs do not pay for this queue.
    pub(crate) urgent_reads: Deferred<UrgentReadIndex>,
    /// These always wait for the next tick.
    pub(crate) commands: Deferred<LeaderCommand>,
}

impl Deferring {
    /// Stops waiting for the senders to complete their batches.
    pub(crate) fn release(&self) {
        self.proposals.release();
        self.reads.release();
    }

    /// Fails the requests that the stopped core will not get.
    pub(crate) fn close(&self) {
        self.credits.close();
        self.proposals.close();
        self.reads.close();
        self.urgent_reads.close();
        self.commands.close();
    }

    /// Gives the core all that is released.
    pub(crate) fn give(&self, core: &mut Core) {
        self.credits.take().for_each(|it| core.applied(it.through));
        self.proposals.take().for_each(|it| core.propose(it));
        self.reads.take().for_each(|it| core.read_index(it));
    }

    /// Call it before each tick.
    pub(crate) fn give_commands(&self, core: &mut Core) {
        self.commands.release();
        self.commands.take().for_each(|it| core.command(it));
    }

    /// Call it after each drive. True if the core was given inputs that cannot wait, and must be driven again.
    pub(crate) fn update(&self, core: &mut Core) -> bool {
        let is_due = self.credits.defer(core.credits_can_wait())
            | self.proposals.defer(core.proposals_can_wait())
            | self.reads.defer(core.reads_can_wait());
        if is_due {
            self.give(core);
        }
        is_due
    }
}
