//! Sends and receives the remaining times of leases after a handover.

use super::Lease;
use actix::{Context, Handler};
use rusd_messages::lease::LeaseTimes;
use rusd_messages::{Port, RaftStatus, RoleChanged};
use std::sync::Arc;

/// Without these, each new leader gives every lease its full time.
pub(crate) struct HandoverLinks {
    pub(crate) raft: Arc<RaftStatus>,
    pub(crate) send: Port<LeaseTimes>,
}

impl actix::Message for HandoverLinks {
    type Result = ();
}

impl Handler<HandoverLinks> for Lease {
    type Result = ();

    fn handle(&mut self, links: HandoverLinks, _: &mut Context<Self>) {
        self.handover = Some(links);
    }
}

impl Lease {
    pub(super) fn pass_times(&mut self, role: &RoleChanged) {
        let Some(HandoverLinks { raft, send }) = &self.handover else {
            return;
        };
        let handed_over = |term| raft.succession.handed_over(term);
        if let Some(times) = self
            .timer
            .pass_times(role, handed_over, self.clock.now_ms())
        {
            // Without the times, the leases keep their full time.
            let _full = send.tell(times);
        }
    }
}
