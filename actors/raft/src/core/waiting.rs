//! Which inputs can wait for the next other input. The shell does not wake its thread for them.

use super::Core;

impl Core {
    /// Whether nothing waits for [`Core::applied`], which then only updates the status.
    pub(crate) fn credits_can_wait(&self) -> bool {
        let has_leader = match self.gate.leads() {
            true => self.led_term == Some(self.standing.term),
            false => self.standing.leader.is_some(),
        };
        has_leader
            && !self.is_passive()
            && self.applying.barrier().is_none()
            && self.applying.handed_through() >= self.gate.committed()
    }

    /// Whether the writer thread is writing this leader's log to a fast disk. By waiting for the next write, a new
    /// proposal shares its messages to the followers with others.
    pub(crate) fn proposals_can_wait(&self) -> bool {
        self.in_flight.is_some()
            && self.gate.leads()
            && !self.is_sole_voter()
            && !self.is_disk_slow()
            && !self.is_passive()
    }

    /// Whether a new read has to wait for the end of a round.
    pub(crate) fn reads_can_wait(&self) -> bool {
        self.reads.is_full()
    }
}
