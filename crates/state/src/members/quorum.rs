//! `--strict-reconfig-check`: whether a membership change would put the quorum at risk (C-02, C-03).
//!
//! The member that receives the request checks this before it proposes. The result depends on that member's
//! connections, so it is not part of applying the entry.

use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;

/// How long a member must have been connected to count as healthy, as in etcd.
pub(crate) const HEALTHY_AFTER_MS: u64 = 5_000;

/// The cluster as one member sees it.
pub struct View<'a> {
    /// That member.
    pub own: MemberId,
    /// All members, learners included.
    pub members: &'a [Member],
    /// The time now.
    pub now_ms: u64,
    /// Since when another member has been connected; None if it is not.
    pub connected_since_ms: &'a dyn Fn(MemberId) -> Option<u64>,
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// A member that was added has no name until it starts.
fn is_started(member: &&Member) -> bool {
    !member.name.is_empty()
}

impl View<'_> {
    /// Whether the quorum holds with one more member.
    pub fn check_add(&self, is_learner: bool) -> Result<(), EtcdError> {
        let voters = self.voters().count();
        if voters == 1 {
            return Ok(());
        }
        if !is_learner && self.voters().filter(is_started).count() < quorum(voters + 1) {
            return Err(EtcdError::NotEnoughStarted);
        }
        match self.healthy_voters() >= quorum(voters + 1) {
            true => Ok(()),
            false => Err(EtcdError::Unhealthy),
        }
    }

    /// Whether the quorum holds without a member.
    pub fn check_remove(&self, id: MemberId) -> Result<(), EtcdError> {
        if self.voters().all(|voter| voter.id != id.0) {
            return Ok(());
        }
        let others = self.voters().filter(|voter| voter.id != id.0);
        let needed = quorum(others.clone().count());
        if others.filter(is_started).count() < needed {
            return Err(EtcdError::NotEnoughStarted);
        }
        // A member that is down does not contribute to the quorum.
        let is_down = id != self.own && (self.connected_since_ms)(id).is_none();
        match is_down || self.healthy_voters().saturating_sub(1) >= needed {
            true => Ok(()),
            false => Err(EtcdError::Unhealthy),
        }
    }

    /// Whether the quorum holds once a learner votes. The learner is in sync, so it counts as started.
    pub fn check_promote(&self) -> Result<(), EtcdError> {
        let started = self.voters().filter(is_started).count() + 1;
        match started >= quorum(self.voters().count() + 1) {
            true => Ok(()),
            false => Err(EtcdError::NotEnoughStarted),
        }
    }

    /// The voter to hand leadership to: the one that has been connected longest (O-11).
    pub fn successor(&self) -> Option<MemberId> {
        let others = self.voters().map(|voter| MemberId(voter.id));
        let connected = others
            .filter(|id| *id != self.own)
            .filter_map(|id| Some(((self.connected_since_ms)(id)?, id)));
        connected.min().map(|(_, id)| id)
    }

    fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|member| !member.is_learner)
    }

    fn healthy_voters(&self) -> usize {
        let latest_ms = self.now_ms.saturating_sub(HEALTHY_AFTER_MS);
        let is_healthy = |id: &MemberId| {
            *id == self.own || (self.connected_since_ms)(*id).is_some_and(|ms| ms <= latest_ms)
        };
        let ids = self.voters().map(|voter| MemberId(voter.id));
        ids.filter(is_healthy).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use EtcdError::{NotEnoughStarted, Unhealthy};

    /// One letter for each member, from id 1 on. Member 1 checks. `h`: healthy; `n`: newly connected; `d`: down;
    /// `u`: added and never started; `l`: a healthy learner.
    fn check<T>(cluster: &str, ask: impl FnOnce(&View<'_>) -> T) -> T {
        let member = |(kind, id)| Member {
            id,
            name: if kind == 'u' { "" } else { "m" }.to_owned(),
            is_learner: kind == 'l',
            ..Member::default()
        };
        let members: Vec<Member> = cluster.chars().zip(1..).map(member).collect();
        ask(&View {
            own: MemberId(1),
            members: &members,
            now_ms: 10_000,
            connected_since_ms: &|id| match cluster.as_bytes()[id.0 as usize - 1] {
                b'h' | b'l' => Some(5_000),
                b'n' => Some(5_001),
                _ => None,
            },
        })
    }

    #[test]
    fn c_02_an_addition_needs_a_healthy_quorum_of_the_larger_cluster() {
        for (cluster, is_learner, expected) in [
            ("h", false, Ok(())),
            ("hl", false, Ok(())),
            ("hhh", false, Ok(())),
            ("hhn", false, Err(Unhealthy)),
            ("hhd", true, Err(Unhealthy)),
            ("hhu", false, Err(NotEnoughStarted)),
            ("hhu", true, Err(Unhealthy)),
            ("hhhhd", false, Ok(())),
        ] {
            let found = check(cluster, |view| view.check_add(is_learner));
            assert_eq!(found, expected, "{cluster}");
        }
    }

    #[test]
    fn c_03_a_removal_needs_a_healthy_quorum_of_the_smaller_cluster() {
        for (cluster, id, expected) in [
            ("hhh", 3, Ok(())),
            ("hhd", 3, Ok(())),
            ("hhd", 2, Err(Unhealthy)),
            ("hhd", 1, Err(Unhealthy)),
            ("hhu", 2, Err(NotEnoughStarted)),
            ("hdl", 3, Ok(())),
            ("h", 1, Err(NotEnoughStarted)),
        ] {
            let found = check(cluster, |view| view.check_remove(MemberId(id)));
            assert_eq!(found, expected, "{cluster} without {id}");
        }
    }

    #[test]
    fn c_06_o_11_promotion_counts_started_voters_and_the_successor_is_a_connected_voter() {
        assert_eq!(check("hhul", |view| view.check_promote()), Ok(()));
        assert_eq!(
            check("huul", |view| view.check_promote()),
            Err(NotEnoughStarted)
        );
        assert_eq!(check("hlnh", |view| view.successor()), Some(MemberId(4)));
        assert_eq!(check("hld", |view| view.successor()), None);
    }
}
