//! Which links of this member work, and which are broken.
//!
//! A link works if reports arrive in both directions. A missing link is broken only if a third member has a steady
//! link with the peer. A lossy link is not steady. A peer that nobody reaches is down, and makes no other member sick.
//!
//! A member with two or more bad links is to blame for them, so the other end of one of them is not sick. A single
//! broken link blames neither end: both report it, and a leader hands over to a member that reaches both.

use super::Facts;
use rusd_messages::MemberId;
use std::collections::BTreeMap;

/// A link is steady after so many rounds. The links of a returning member do not all come back at once.
const STEADY: u32 = 5;
/// A link is broken after so many rounds. Members notice the death of a peer up to two rounds apart.
const BROKEN: u32 = 4;

/// For how many rounds something has been true of each peer.
type Rounds = BTreeMap<MemberId, u32>;

#[derive(Debug, Default)]
pub(super) struct Links {
    working: Rounds,
    missing: Rounds,
}

fn lasting(rounds: &Rounds, least: u32) -> impl Iterator<Item = MemberId> {
    rounds
        .iter()
        .filter(move |it| *it.1 >= least)
        .map(|it| *it.0)
}

impl Links {
    pub(super) fn update(&mut self, own: MemberId, facts: &Facts, ends_round: bool) {
        let aged = |before: &Rounds, id: &MemberId| {
            let rounds = before.get(id).copied().unwrap_or(0);
            (*id, rounds.saturating_add(ends_round.into()))
        };
        let summaries = || facts.reports.iter().map(|(id, it)| (id, &it.1.summary));
        self.working = summaries()
            .filter(|it| it.1.hears.contains(&own.0))
            .map(|it| aged(&self.working, it.0))
            // Only one direction of these is known, so they never become steady.
            .chain(facts.legacy.iter().map(|id| (*id, 0)))
            .collect();
        let is_missing = |id: &&MemberId| {
            **id != own && !self.works(**id) && summaries().any(|it| it.1.steady.contains(&id.0))
        };
        let missing: Vec<_> = facts.voters.iter().filter(is_missing).collect();
        // The links of a member that has just started are all new, so such a member proves no second bad link.
        let is_to_blame = |peer: MemberId| {
            facts.voter_reports().any(|(id, it)| {
                let steady = &it.summary.steady;
                id != peer && steady.contains(&own.0) && !steady.contains(&peer.0)
            })
        };
        self.missing = match missing[..] {
            [peer] if is_to_blame(*peer) => Rounds::new(),
            _ => missing.iter().map(|id| aged(&self.missing, id)).collect(),
        };
    }

    pub(super) fn works(&self, peer: MemberId) -> bool {
        self.working.contains_key(&peer)
    }

    pub(super) fn working(&self) -> impl Iterator<Item = MemberId> {
        lasting(&self.working, 0)
    }

    pub(super) fn steady(&self) -> impl Iterator<Item = MemberId> {
        lasting(&self.working, STEADY)
    }

    pub(super) fn broken(&self) -> impl Iterator<Item = MemberId> {
        lasting(&self.missing, BROKEN)
    }
}
