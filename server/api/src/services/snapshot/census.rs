//! Decides whether a quorum may be running without this member. It is pure.

use rusd_messages::MemberId;

/// What a probe of another voter has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It cannot commit: its process is gone, runs no member of this cluster, or has paused its log.
    Down,
    /// It has responded.
    Running,
    /// Nothing is known. A lost host and a partition look the same.
    Silent,
}

/// The voters, as this member sees them after a linearizable read has not succeeded.
#[derive(Clone, Debug)]
pub(super) struct Census {
    pub(super) member: MemberId,
    pub(super) is_voter: bool,
    pub(super) is_paused: bool,
    pub(super) leader: Option<MemberId>,
    /// All other voters.
    pub(super) others: Vec<(MemberId, Presence)>,
    /// The read has failed, and all probes have ended.
    pub(super) is_complete: bool,
}

impl Census {
    fn count(&self, presence: Presence) -> usize {
        self.others.iter().filter(|it| it.1 == presence).count()
    }

    /// Whether it is known that no quorum commits, and that none is about to.
    pub(super) fn is_quorum_lost(&self) -> bool {
        let voters = self.others.len() + usize::from(self.is_voter);
        // The list of a member that replays the log may lack the leader.
        let is_followed =
            |it: MemberId| it != self.member && !self.others.contains(&(it, Presence::Down));
        if voters == 0 || self.leader.is_some_and(is_followed) {
            return false;
        }
        let (quorum, own) = (
            voters / 2 + 1,
            usize::from(self.is_voter && !self.is_paused),
        );
        let (running, silent) = (self.count(Presence::Running), self.count(Presence::Silent));
        // This member forms no quorum with the silent ones, or it would have a leader by now. Those that respond may be
        // in the middle of an election.
        let is_apart = self.is_complete && self.leader != Some(self.member);
        own + running + silent < quorum
            || is_apart && running + silent < quorum && own + running < quorum
    }

    /// For the error of a refused snapshot.
    pub(super) fn describe(&self) -> String {
        let [running, silent, down] =
            [Presence::Running, Presence::Silent, Presence::Down].map(|it| self.count(it));
        format!("of the other voters, {running} respond, {silent} are silent and {down} are down")
    }
}

#[cfg(test)]
mod tests {
    use super::Presence::{Down, Running, Silent};
    use super::*;

    const OWN: MemberId = MemberId(9);

    /// The others have the IDs from 0.
    fn census(others: &[Presence]) -> Census {
        Census {
            member: OWN,
            is_voter: true,
            is_paused: false,
            leader: None,
            others: (0..).map(MemberId).zip(others.iter().copied()).collect(),
            is_complete: true,
        }
    }

    #[test]
    fn a_quorum_is_lost_only_if_no_set_of_voters_can_be_one() {
        for (others, is_lost_early, is_lost) in [
            (&[Down, Down][..], true, true),
            (&[Down], true, true),
            (&[Silent], false, true),
            (&[Running], false, false),
            (&[Down, Silent], false, true),
            (&[Down, Running], false, false),
            (&[Silent, Silent], false, false),
            (&[Running, Silent], false, false),
            (&[Running, Running], false, false),
            (&[Running, Down, Down, Down], true, true),
            (&[Running, Silent, Down, Down], false, true),
            (&[Running, Running, Down, Down], false, false),
            (&[Running, Silent, Silent, Down], false, false),
        ] {
            let mut census = census(others);
            assert_eq!(census.is_quorum_lost(), is_lost, "{others:?}");
            census.is_complete = false;
            assert_eq!(census.is_quorum_lost(), is_lost_early, "{others:?}");
        }
    }

    #[test]
    fn a_leader_that_is_not_down_may_have_a_quorum() {
        for (leader, is_lost) in [(0, true), (1, false), (7, false), (OWN.0, false)] {
            let mut census = census(&[Down, Silent]);
            census.leader = Some(MemberId(leader));
            assert_eq!(census.is_quorum_lost(), is_lost, "{leader}");
        }
    }

    #[test]
    fn a_learner_and_a_paused_member_add_to_no_quorum() {
        for (others, is_lost) in [
            (&[][..], false),
            (&[Down], true),
            (&[Silent], false),
            (&[Running, Down, Down], true),
            (&[Running, Silent, Down], false),
        ] {
            let mut census = census(others);
            census.is_voter = false;
            assert_eq!(census.is_quorum_lost(), is_lost, "{others:?}");
        }
        for (others, is_lost) in [([Running, Down], true), ([Silent, Silent], false)] {
            let mut census = census(&others);
            census.is_paused = true;
            assert_eq!(census.is_quorum_lost(), is_lost, "{others:?}");
        }
    }
}
