//! Whether this member takes part in the cluster. The members actor decides; Raft obeys.

use super::{Core, LostData};
use crate::log::state::removal_note;
use rusd_messages::participation::Ruling;

impl Core {
    /// Obeys a ruling of the members actor.
    pub fn ruled(&mut self, ruling: Ruling) {
        match ruling {
            Ruling::Admitted => self.awaits_admission = false,
            Ruling::SameSnapshotAs(leader) => self.gate.same_snapshot_as = Some(leader),
            Ruling::LostData => self.lost_data(LostData::Incarnation),
            Ruling::Yield(_) if self.lost.is_some() => {}
            Ruling::Yield(evidence) => {
                self.status.set_fork(evidence);
                self.lost_data(LostData::Incarnation);
            }
            Ruling::RemovedBy(_) if self.lost.is_some() => {}
            Ruling::RemovedBy(peer) => {
                self.collecting.lost = Some(removal_note(peer));
                self.collecting.must_sync = true;
                self.after_persist.clear();
                if self.gate.membership().leaves_through(self.gate.committed()) {
                    // It is about to apply its removal, and the client that asked for it gets the reply.
                    self.awaits_admission = true;
                } else {
                    self.halt();
                }
            }
        }
    }
}
