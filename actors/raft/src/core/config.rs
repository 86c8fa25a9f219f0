//! Settings of the core, and why it may refuse to start.

use crate::log::{Conf, WAY_OUT};
use crate::vetting::VettingConfig;
use raft::eraftpb::ConfState;
use rusd_messages::{Index, MemberId, RaftBudget};
use rusd_proto::etcdserverpb::Member;
use thiserror::Error;

/// Settings of the core.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The id of this member, by which raft-rs knows it.
    pub member: MemberId,
    /// The index through which the engine has applied the log. 0 for a new one.
    pub applied: Index,
    /// `--heartbeat-interval`: one tick of raft-rs.
    pub heartbeat_ms: u64,
    /// `--election-timeout`, rounded down to ticks, at least two.
    pub election_ms: u64,
    /// `--pre-vote`: whether to ask for votes before raising the term, so that a member that was cut off and comes back
    /// does not depose a leader that works.
    pub pre_vote: bool,
    /// `--initial-election-tick-advance`: whether the first election comes sooner once there are members enough for
    /// one.
    pub initial_election_tick_advance: bool,
    /// What the members table says at `applied`: who votes is taken from there. Empty if nothing has been applied, as
    /// of a member that has lost its storage; then the log's own copy serves.
    pub members: Vec<Member>,
    /// This process. Read rounds are named after its mark, and election timeouts are drawn from it.
    pub vetting: VettingConfig,
    /// `--snapshot-catchup-entries`: entries that other members find here at least, below the last applied one.
    pub catch_up_entries: u64,
    /// The feature gate `PriorityRequest`: lease revocations get twice the gap of G-11.
    pub priority_requests: bool,
    /// Whether a sole voter's Raft thread writes small batches itself, and a follower's waits briefly for them.
    pub inline_append: bool,
    /// `--read-mode=lease`: this member holds a read lease as leader, and promises not to vote as follower.
    pub read_lease: bool,
    /// Whether the previous process ran with read leases and crashed. This one then keeps its promise.
    pub has_promised: bool,
    /// The bounds on proposals, batches, cached entries and the retained log.
    pub budget: RaftBudget,
}

impl CoreConfig {
    /// How long a proposal or a read waits: etcd's `ReqTimeout`.
    pub fn request_timeout_ms(&self) -> u64 {
        5_000 + 2 * self.election_ms
    }

    /// Who votes when the member starts. What the log says about changes that have been applied does not count: whether
    /// they stood is not in there.
    pub(crate) fn conf_at_start(&self, logged: &Conf) -> Conf {
        if self.members.is_empty() {
            return logged.clone();
        }
        conf_of(self.applied, &self.members)
    }
}

/// The configuration of a state that has applied the log through `index`.
pub(super) fn conf_of(index: Index, members: &[Member]) -> Conf {
    let ids = |learners| {
        let members = members
            .iter()
            .filter(move |member| member.is_learner == learners);
        members.map(|member| member.id).collect()
    };
    let state = ConfState {
        voters: ids(false),
        learners: ids(true),
        ..ConfState::default()
    };
    Conf {
        index: index.0,
        state,
    }
}

/// Why a member cannot go on from what is on its disk.
#[derive(Debug, Error)]
pub enum StartError {
    /// The engine has applied what the log does not have.
    #[error(
        "the store has applied entry {applied} of the log, but the log ends at entry {last}: acknowledged writes are \
         lost, so this member refuses to start. Was its directory replaced or restored from an older copy? Restore the \
         log that belongs to this store. {WAY_OUT}"
    )]
    LostEntries {
        /// What the engine has applied.
        applied: u64,
        /// Where the log ends.
        last: u64,
    },
    /// The log no longer has what the engine has yet to apply.
    #[error(
        "the store has applied entry {applied} of the log, but the log begins only after entry {truncated}: the store \
         is older than the log, so this member refuses to start. Restore the store that belongs to this log. {WAY_OUT}"
    )]
    StoreTooOld {
        /// What the engine has applied.
        applied: u64,
        /// The last entry that the log no longer has.
        truncated: u64,
    },
    /// raft-rs refuses the configuration, or cannot read the log.
    #[error("the Raft log does not match the configuration: {0}")]
    Raft(#[from] raft::Error),
}
