//! Whether the members allow a change of a policy. A change must not shut out a member that could take part before.

use crate::Api;
use crate::services::cluster::Cluster;
use rusd_messages::MemberId;
use rusd_messages::cells::capabilities::Capability;
use rusd_proto::{Code, EtcdError};
use rusd_state::policy::{self, Support};

/// What is known of another member's program.
#[derive(Clone, Copy, Debug)]
enum Program {
    Etcd,
    Rusd(Support),
    /// It is not connected. Its last start may have stated its support.
    Absent(Option<Support>),
}

impl Program {
    /// Why it prevents a change, and the remedy. The peers already refuse a member that lacks `in_force`.
    fn obstacle(self, needed: Support, in_force: Support) -> Option<&'static str> {
        match self {
            _ if needed == Support::Nothing => None,
            Self::Rusd(has) | Self::Absent(Some(has)) if has >= needed => None,
            Self::Absent(_) if in_force >= needed => None,
            Self::Absent(_) => {
                Some("is not connected, and its support is unknown: start it or remove it")
            }
            Self::Etcd => Some("runs etcd: replace it with rusd"),
            Self::Rusd(Support::Nothing) => Some("runs an early rusd 0.1.0: upgrade it"),
            Self::Rusd(_) => Some("runs rusd 0.1.0: upgrade it"),
        }
    }
}

impl Api {
    /// The IDs of all members, unless one of them prevents the change.
    pub(super) fn members_that_support(&self, needed: Support) -> Result<Vec<u64>, EtcdError> {
        let cluster = Cluster::of(&self.context);
        let (own, members) = (cluster.consensus().member(), cluster.members());
        let in_force = self.policies.meters().policies.needs();
        for member in members.iter().filter(|it| it.id != own.0) {
            let id = MemberId(member.id);
            if let Some(reason) = self.program_of(id).obstacle(needed, in_force) {
                let what = match needed {
                    Support::HistoryBounds => "bounds on history",
                    _ => "quotas and limits",
                };
                let name = member.name.escape_default();
                let text = format!(
                    "{what} need the support of every member, and member {id} (\"{name}\") {reason}"
                );
                return Err(policy::error(Code::FailedPrecondition, &text));
            }
        }
        Ok(members.iter().map(|member| member.id).collect())
    }

    fn program_of(&self, id: MemberId) -> Program {
        let connections = Cluster::of(&self.context).connections();
        // Read first: a connection that ends in between then counts as absent, not as an old release.
        let [has_policies, has_bounds] = [Capability::Policies, Capability::HistoryBounds]
            .map(|it| connections.supports(id, it));
        match connections.is_etcd(id) {
            Some(true) => Program::Etcd,
            Some(false) => Program::Rusd(Support::announced(has_policies, has_bounds)),
            None => {
                let last_start = self.context.published.load().incarnations.get(&id).copied();
                Program::Absent(last_start.and_then(Support::stated_by))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Program::{Absent, Etcd, Rusd};
    use super::Support::{HistoryBounds, Nothing, Policies};

    #[test]
    fn only_a_member_that_may_be_shut_out_prevents_a_change() {
        for (program, needed, in_force, is_allowed) in [
            (Etcd, Nothing, Policies, true),
            (Etcd, Policies, Policies, false),
            (Rusd(Policies), Policies, Nothing, true),
            (Rusd(Policies), HistoryBounds, Policies, false),
            (Absent(Some(HistoryBounds)), HistoryBounds, Nothing, true),
            (Absent(None), Policies, Nothing, false),
            (Absent(None), Policies, Policies, true),
            (Absent(None), HistoryBounds, Policies, false),
        ] {
            let obstacle = program.obstacle(needed, in_force);
            assert_eq!(
                obstacle.is_none(),
                is_allowed,
                "{program:?} {needed:?} {in_force:?}"
            );
        }
    }
}
