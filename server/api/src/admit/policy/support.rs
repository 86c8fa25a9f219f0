//! Whether the members allow a change of a policy. A change must not shut out a member that could take part before.

use crate::Api;
use crate::services::cluster::Cluster;
use rusd_messages::MemberId;
use rusd_proto::rusdpb::policy_change::Kind;
use rusd_proto::{Code, EtcdError, Incarnation};
use rusd_state::policy::{self, address};

/// Why a member prevents a new policy, and the remedy. `is_etcd` is None unless it is connected.
/// While there are policies, the peers already refuse etcd.
fn obstacle(
    is_etcd: Option<bool>,
    last_ran_rusd: bool,
    has_policies: bool,
) -> Option<&'static str> {
    match is_etcd {
        Some(true) => Some("runs etcd: replace it with rusd"),
        None if !last_ran_rusd && !has_policies => {
            Some("is not connected, and its support is unknown: start it or remove it")
        }
        _ => None,
    }
}

/// The same for the limit of a user at an address, from the last start of the member. 2.0.0 would store the limit
/// without enforcing it.
fn obstacle_to_user_at_address(start: Option<&Incarnation>) -> Option<&'static str> {
    match start {
        Some(start) if start.knows_user_at_address() => None,
        Some(_) => Some(
            "last ran rusd 2.0.0, which cannot limit a user at an address: upgrade it, or limit the whole user",
        ),
        None => Some("has not started, and its support is unknown: start it or remove it"),
    }
}

impl Api {
    /// The IDs of all members, unless one of them prevents the change. None prevents a deletion.
    pub(super) fn members_that_allow(&self, change: &Kind) -> Result<Vec<u64>, EtcdError> {
        let is_deletion = matches!(change, Kind::DeleteQuota(_) | Kind::DeleteLimit(_));
        let is_pair = |name: &str| address::of(name).is_some_and(|(_, user)| !user.is_empty());
        let is_user_at_address = matches!(change, Kind::SetLimit(it) if is_pair(&it.user));
        let cluster = Cluster::of(&self.context);
        let (own, members) = (cluster.consensus().member(), cluster.members());
        let has_policies = !self.policies.meters().policies.is_empty();
        let published = cluster.published().load();
        for member in members.iter().filter(|it| it.id != own.0 && !is_deletion) {
            let id = MemberId(member.id);
            let is_etcd = cluster.connections().is_etcd(id);
            let start = published.incarnations.get(&id);
            let of_pair = obstacle_to_user_at_address(start).filter(|_| is_user_at_address);
            if let Some(reason) = obstacle(is_etcd, start.is_some(), has_policies).or(of_pair) {
                let name = member.name.escape_default();
                let text = format!(
                    "quotas and limits need the support of every member, and member {id} (\"{name}\") {reason}"
                );
                return Err(policy::error(Code::FailedPrecondition, &text));
            }
        }
        Ok(members.iter().map(|member| member.id).collect())
    }
}

#[cfg(test)]
mod tests {
    use rusd_proto::Incarnation;

    #[test]
    fn the_limit_of_a_user_at_an_address_needs_a_start_that_enforces_it() {
        let allows = |mark| {
            super::obstacle_to_user_at_address(Some(&Incarnation { number: 1, mark })).is_none()
        };
        assert!(allows(Incarnation::USER_AT_ADDRESS_MARK));
        assert!(!allows(
            Incarnation::ADDRESS_LIMITS_MARK | u64::from(u32::MAX)
        ));
        assert!(!allows(u64::MAX), "a wholly random mark has no level");
        assert!(super::obstacle_to_user_at_address(None).is_some());
    }

    #[test]
    fn only_a_member_that_may_be_shut_out_prevents_a_change() {
        for (is_etcd, last_ran_rusd, has_policies, is_allowed) in [
            (Some(true), true, true, false),
            (Some(false), false, false, true),
            (None, true, false, true),
            (None, false, false, false),
            (None, false, true, true),
        ] {
            let obstacle = super::obstacle(is_etcd, last_ran_rusd, has_policies);
            assert_eq!(
                obstacle.is_none(),
                is_allowed,
                "{is_etcd:?} {last_ran_rusd} {has_policies}"
            );
        }
    }
}
