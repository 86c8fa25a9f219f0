//! Holds the reply to a transfer of leadership until the effects of the same drive are performed.
//!
//! The core replies before its `RoleChanged` is delivered. A shutdown that continued at that reply could stop the lease
//! timer before it has heard of the successor, to which it sends the remaining times of the leases.

use rusd_messages::raft::TransferLeader;
use rusd_messages::{Pending, Reply};
use rusd_proto::EtcdError;

type Outcome = Result<(), EtcdError>;

/// The core's reply and the caller of each transfer. The core keeps one transfer, and answers the others at once.
#[derive(Default)]
pub(crate) struct Transfers(Vec<(Pending<Outcome>, Reply<Outcome>)>);

impl Transfers {
    /// The same transfer, whose reply waits here.
    pub(crate) fn intercept(&mut self, mut transfer: TransferLeader) -> TransferLeader {
        let (reply, pending) = Reply::channel();
        let caller = std::mem::replace(&mut transfer.reply, reply);
        self.0.push((pending, caller));
        transfer
    }

    /// Passes on the replies that the core has given.
    pub(super) fn reply(&mut self) {
        if self.0.is_empty() {
            return;
        }
        for (mut pending, caller) in std::mem::take(&mut self.0) {
            match pending.now() {
                Some(outcome) => caller.send(outcome.unwrap_or(Err(EtcdError::Stopped))),
                None => self.0.push((pending, caller)),
            }
        }
    }
}
