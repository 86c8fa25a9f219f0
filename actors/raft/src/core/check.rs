//! What always holds after the core has been driven.

use super::Core;
use crate::log::Conf;
use rusd_messages::Index;

impl Core {
    /// Panics if the core contradicts itself. For scripts, models and simulators, after each turn: it looks at
    /// everything that is queued, and may be called only when nothing has come in since the core was driven.
    pub fn check(&self) {
        self.check_order();
        self.applying.check();
        self.proposals.check();
        self.reads.check();
        self.gate.membership().check();
        self.gate.log().check();
        let collecting = &self.collecting.entries;
        assert!(collecting.is_sorted_by(|a, b| a.index + 1 == b.index));
        let readies = self.after_persist.iter().map(|(ready, _)| *ready);
        assert!(readies.is_sorted());
    }

    /// The configuration that this member goes by, for simulators to compare with that of others.
    pub fn conf(&self) -> &Conf {
        self.gate.membership().conf()
    }

    /// The part of [`Core::check`] that costs nothing, so that every debug build makes it.
    pub(super) fn check_order(&self) {
        let gate = &self.gate;
        let handed = self.applying.handed_through();
        let truncated = Index(gate.log().truncated().index);
        let positions = [
            truncated,
            self.applied,
            self.acknowledged,
            handed,
            gate.committed(),
            gate.last(),
        ];
        assert!(
            positions.is_sorted(),
            "truncated, applied, acknowledged, handed on, committed, last: {positions:?}"
        );
        let synced = self.applying.synced_through().0;
        assert!(truncated.0 <= synced && synced <= gate.persisted_through().0);
        if let Some(barrier) = self.applying.barrier() {
            assert!(
                barrier.0 <= synced,
                "a change is applied before it is synced"
            );
            assert!(
                self.applied < barrier,
                "a change is settled before it counts as applied"
            );
            assert_eq!(
                barrier, handed,
                "nothing behind an unsettled change is handed on"
            );
        }

        assert!(self.persisted_through <= self.newest_ready);
        if let Some(in_flight) = self.in_flight {
            assert!(self.persisted_through <= in_flight && in_flight <= self.newest_ready);
        } else {
            assert!(
                self.collecting.is_empty(),
                "a batch waits though no write is in flight"
            );
        }
        if let Some((oldest, _)) = self.after_persist.first() {
            assert!(
                *oldest > self.persisted_through,
                "a message is held back, and what it waited for is on disk"
            );
        }
        if let Some(last) = self.collecting.entries.last() {
            assert_eq!(last.index, self.gate.log().last());
        }
        if self.status.lease_expiry.get().is_some() {
            assert!(
                gate.leads() && gate.confirms_reads() && !self.stopping,
                "a read lease is published by a member that may not serve reads"
            );
        }
        if self.status.reads_are_local() {
            assert!(
                self.gate.leads() && self.gate.membership().stays_sole_voter() && !self.stopping,
                "reads are answered here, and somebody else may have acknowledged a write"
            );
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log::{LogError, LogTail, StableEntries, Truncated, Vote};
    use crate::{Core, CoreConfig};
    use raft::eraftpb::Entry;
    use rusd_messages::{MemberId, MemberStatus, MemoryBudget};

    struct Empty;

    impl StableEntries for Empty {
        fn entries(&self, _: u64, _: u64, _: Option<u64>) -> Result<Vec<Entry>, LogError> {
            Ok(Vec::new())
        }

        fn term(&self, _: u64) -> Result<Option<u64>, LogError> {
            Ok(None)
        }
    }

    fn core() -> Core {
        let mut conf = Conf::default();
        conf.state.voters = vec![1, 2];
        let (vote, truncated) = (Vote::default(), Truncated::default());
        let tail = LogTail::new(Box::new(Empty), vote, conf, truncated, 0);
        let config = CoreConfig {
            member: MemberId(1),
            applied: Index(0),
            heartbeat_ms: 100,
            election_ms: 1_000,
            pre_vote: true,
            initial_election_tick_advance: false,
            members: Vec::new(),
            vetting: Default::default(),
            catch_up_entries: 5_000,
            priority_requests: false,
            inline_append: true,
            read_lease: false,
            has_promised: false,
            budget: MemoryBudget::AMPLE.raft,
        };
        let (log, status) = ((tail, Default::default()), MemberStatus::default());
        Core::new(config, log, status, 0).unwrap()
    }

    #[test]
    fn a_new_core_is_sound() {
        core().check();
    }

    #[test]
    #[should_panic(expected = "truncated, applied, acknowledged")]
    fn an_applied_index_beyond_what_was_handed_on_is_noticed() {
        let mut core = core();
        core.applied = Index(1);
        core.check();
    }

    #[test]
    #[should_panic(expected = "reads are answered here")]
    fn local_reads_beside_another_voter_are_noticed() {
        let core = core();
        core.status.set_reads_are_local(true);
        core.check();
    }
}
