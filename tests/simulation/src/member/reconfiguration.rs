//! What the Cluster service checks before it proposes a membership change, with `--strict-reconfig-check`.

use super::Process;
use crate::host::Host;
use crate::planted::Planted;
use rusd_messages::Reply;
use rusd_messages::raft::IsInSync;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::quorum::Condition;
use rusd_state::members::quorum::View;

impl Process {
    /// Whether a change is proposed. Without the flag every change is, so that applying has to refuse the bad ones.
    pub(super) fn admits_change(&self, asked: &ConfChange, host: &mut Host) -> bool {
        if !host.settings.strict_reconfig_check {
            return true;
        }
        let (own, members) = (self.identity.member, &self.peers.published.members);
        let is_blind = host.has(Planted::QuorumCountsDisconnected);
        let since_ms = |id| self.peers.connected.get(&id).map(|it| it.since_ms);
        let view = View {
            own,
            members,
            now_ms: self.now_ms(host),
            connected_since_ms: &|id| since_ms(id).or(is_blind.then_some(0)),
            // The simulation of automatic membership has the unfit members.
            condition: &|_| Condition::Fit,
        };
        let verdict = match &asked.change {
            Change::Add { member, .. } => view.check_add(member.is_learner),
            Change::Remove => view.check_remove(asked.id),
            Change::Update(_) => return true,
            Change::Promote => {
                let (member, (reply, mut in_sync)) = (asked.id, Reply::channel());
                self.raft.core.is_in_sync(IsInSync { member, reply });
                if in_sync.now() != Some(Ok(Ok(true))) {
                    return false;
                }
                view.check_promote(asked.id)
            }
        };
        if verdict.is_err() {
            host.mark("changes refused by the quorum check");
            return false;
        }
        host.mark("changes passed by the quorum check");
        let is_reached = asked.id == own || since_ms(asked.id).is_some();
        let availability = &host.checks.availability;
        availability.passed(asked, members, is_reached, host.now_us());
        true
    }
}
