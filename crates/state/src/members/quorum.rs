//! `--strict-reconfig-check`: whether a membership change would put the quorum at risk (C-02, C-03).
//!
//! The member that receives the request checks this before it proposes. The result depends on that member's
//! connections, so it is not part of applying the entry.
//!
//! etcd's rules count the voters that have started and are connected. [`quorum`] then judges their conditions.

use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::ids::MemberId;
use rusd_proto::quorum::{self, Condition, majority};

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
    /// The condition of any member, also of this one.
    pub condition: &'a dyn Fn(MemberId) -> Condition,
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
        if !is_learner && self.voters().filter(is_started).count() < majority(voters + 1) {
            return Err(EtcdError::NotEnoughStarted);
        }
        let added = (!is_learner).then_some(Condition::Unreachable);
        match self.healthy_voters() >= majority(voters + 1)
            && quorum::may_add(self.conditions(self.voters()), added)
        {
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
        let needed = majority(others.clone().count());
        if others.clone().filter(is_started).count() < needed {
            return Err(EtcdError::NotEnoughStarted);
        }
        let removed = (self.condition)(id);
        let is_down = id != self.own && (self.connected_since_ms)(id).is_none();
        // A member that is down does not contribute to the quorum. One that only calls is not connected, but does.
        if is_down && removed == Condition::Unreachable {
            return Ok(());
        }
        // The removal of an unfit member does not wait for a restarted one.
        let is_settled =
            is_down || !removed.is_fit() || self.healthy_voters().saturating_sub(1) >= needed;
        match is_settled && quorum::may_remove(removed, self.conditions(others)) {
            true => Ok(()),
            false => Err(EtcdError::Unhealthy),
        }
    }

    /// Whether the quorum holds once a learner votes. The learner is in sync, so it counts as started. In an idle
    /// cluster it stays in sync after a fault, so its condition decides.
    pub fn check_promote(&self, id: MemberId) -> Result<(), EtcdError> {
        let started = self.voters().filter(is_started).count() + 1;
        if started < majority(self.voters().count() + 1) {
            return Err(EtcdError::NotEnoughStarted);
        }
        // Applying the change refuses a member that is no learner.
        if self.voters().any(|voter| voter.id == id.0) {
            return Ok(());
        }
        let learner = (self.condition)(id);
        // As in etcd, a learner may be restarting. This is the only refusal that a follower can pass on.
        match matches!(learner, Condition::Fit | Condition::Unreachable)
            && quorum::may_add(self.conditions(self.voters()), Some(learner))
        {
            true => Ok(()),
            false => Err(EtcdError::LearnerNotReady),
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

    fn conditions<'a>(
        &self,
        members: impl Iterator<Item = &'a Member> + Clone,
    ) -> impl Iterator<Item = Condition> + Clone {
        members.map(|member| (self.condition)(MemberId(member.id)))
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
    use EtcdError::{LearnerNotReady, NotEnoughStarted, Unhealthy};

    /// One letter for each member, from id 1 on. Member 1 checks. `h`: healthy; `n`: newly connected; `d`: down;
    /// `u`: added and never started; `l`: a healthy learner; `p`: a paused voter; `s`: one that is short of space;
    /// `c`: one that only calls. `P` and `D` are learners that are paused and down.
    fn check<T>(cluster: &str, ask: impl FnOnce(&View<'_>) -> T) -> T {
        let member = |(kind, id)| Member {
            id,
            name: if kind == 'u' { "" } else { "m" }.to_owned(),
            is_learner: "lPD".contains(kind),
            ..Member::default()
        };
        let members: Vec<Member> = cluster.chars().zip(1..).map(member).collect();
        ask(&View {
            own: MemberId(1),
            members: &members,
            now_ms: 10_000,
            connected_since_ms: &|id| match cluster.as_bytes()[id.0 as usize - 1] {
                b'h' | b'l' | b'p' | b's' | b'P' => Some(5_000),
                b'n' => Some(5_001),
                _ => None,
            },
            condition: &|id| match cluster.as_bytes()[id.0 as usize - 1] {
                b'p' | b'P' => Condition::FullDisk,
                b's' => Condition::ShortOfSpace,
                b'd' | b'u' | b'D' => Condition::Unreachable,
                _ => Condition::Fit,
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
            ("hhp", false, Err(Unhealthy)),
            ("hhs", false, Err(Unhealthy)),
            ("hhp", true, Ok(())),
            ("hhhhp", false, Ok(())),
            ("hhhdp", false, Err(Unhealthy)),
            ("sss", false, Ok(())),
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
            ("hhp", 2, Err(Unhealthy)),
            ("hhp", 3, Ok(())),
            ("hnp", 3, Ok(())),
            ("hpc", 3, Err(Unhealthy)),
            ("hss", 1, Err(Unhealthy)),
            ("hss", 2, Ok(())),
            ("hsp", 2, Err(Unhealthy)),
            ("phh", 2, Err(Unhealthy)),
        ] {
            let found = check(cluster, |view| view.check_remove(MemberId(id)));
            assert_eq!(found, expected, "{cluster} without {id}");
        }
    }

    #[test]
    fn c_06_a_promotion_needs_a_learner_without_a_fault() {
        for (cluster, expected) in [
            ("hl", Ok(())),
            ("hhul", Ok(())),
            ("huul", Err(NotEnoughStarted)),
            ("hP", Err(LearnerNotReady)),
            ("hhhP", Err(LearnerNotReady)),
            ("hD", Err(LearnerNotReady)),
            ("hhpD", Err(LearnerNotReady)),
            ("hhhD", Ok(())),
            ("hhpl", Ok(())),
            ("sssl", Ok(())),
        ] {
            let learner = MemberId(cluster.len() as u64);
            let found = check(cluster, |view| view.check_promote(learner));
            assert_eq!(found, expected, "{cluster}");
        }
    }

    #[test]
    fn c_02_c_03_among_members_without_a_fault_only_etcds_rules_refuse() {
        let mut clusters = vec!["h".to_owned()];
        for voters in 2..=6 {
            let grow = |it: &String| ['h', 'n', 'd'].map(|kind| format!("{it}{kind}"));
            clusters = clusters.iter().flat_map(grow).collect();
            for cluster in &clusters {
                let healthy = cluster.matches('h').count();
                for is_learner in [false, true] {
                    let found = check(cluster, |view| view.check_add(is_learner));
                    assert_eq!(found.is_ok(), 2 * healthy > voters + 1, "{cluster}");
                }
                for (kind, id) in cluster.chars().zip(1..) {
                    let found = check(cluster, |view| view.check_remove(MemberId(id)));
                    let expected = kind == 'd' || 2 * (healthy - 1) >= voters;
                    assert_eq!(found.is_ok(), expected, "{cluster} without {id}");
                }
            }
        }
    }

    #[test]
    fn o_11_the_successor_is_a_connected_voter() {
        assert_eq!(check("hlnh", |view| view.successor()), Some(MemberId(4)));
        assert_eq!(check("hld", |view| view.successor()), None);
    }
}
