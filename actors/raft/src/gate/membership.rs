//! Who votes, and whether that is about to change.

use crate::conf_change;
use crate::log::{Conf, LogTail};
use raft::eraftpb::{ConfState, Entry};
use raft::{GetEntriesContext, Storage};
use rusd_messages::{Index, MemberId};
use std::collections::VecDeque;

/// Bytes of log read at a time while looking for membership changes at start.
const SCAN_BYTES: u64 = 4 << 20;

/// A membership change in the log that is not part of the configuration yet.
#[derive(Clone, Copy, Debug)]
struct Unapplied {
    index: Index,
    gives_others_a_vote: bool,
    takes_my_vote: bool,
    is_removal: bool,
}

/// The configuration, and the changes to it that the log holds beyond.
pub(crate) struct Membership {
    me: MemberId,
    conf: Conf,
    unapplied: VecDeque<Unapplied>,
}

impl Membership {
    pub(crate) fn new(me: MemberId, conf: Conf) -> Self {
        Self {
            me,
            conf,
            unapplied: VecDeque::new(),
        }
    }

    pub(crate) fn conf(&self) -> &Conf {
        &self.conf
    }

    /// Looks at entries that enter the log; they replace what there is from the first one's index on.
    /// Returns the newest membership change among them.
    pub(crate) fn note(&mut self, entries: &[Entry]) -> Option<Index> {
        if let Some(first) = entries.first() {
            while self
                .unapplied
                .back()
                .is_some_and(|change| change.index.0 >= first.index)
            {
                self.unapplied.pop_back();
            }
        }
        let before = self.unapplied.len();
        let changes = entries
            .iter()
            .filter(|entry| conf_change::is_conf_change(entry));
        self.unapplied.extend(changes.map(|entry| Unapplied {
            index: Index(entry.index),
            gives_others_a_vote: conf_change::gives_others_a_vote(entry, self.me),
            takes_my_vote: conf_change::takes_vote_of(entry, self.me),
            is_removal: conf_change::is_removal(entry),
        }));
        self.unapplied
            .iter()
            .skip(before)
            .next_back()
            .map(|change| change.index)
    }

    /// The change at `index` is settled: this is the configuration now.
    pub(crate) fn settle(&mut self, index: Index, state: Option<ConfState>) {
        while self
            .unapplied
            .front()
            .is_some_and(|change| change.index <= index)
        {
            self.unapplied.pop_front();
        }
        self.conf.index = index.0;
        if let Some(state) = state {
            self.conf.state = state;
        }
    }

    /// Whether the log has a change that is not applied yet, committed or not.
    pub(crate) fn is_changing(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// The first change in the log that is not applied yet.
    pub(crate) fn next_change(&self) -> Option<Index> {
        self.unapplied.front().map(|change| change.index)
    }

    /// Whether a change at or below `committed` waits to be applied.
    pub(crate) fn any_unapplied_through(&self, committed: Index) -> bool {
        self.unapplied
            .front()
            .is_some_and(|change| change.index <= committed)
    }

    /// Whether the log has a removal in `(after, through]` that is not applied yet.
    pub(crate) fn has_removal_in(&self, after: Index, through: Index) -> bool {
        let mut changes = self.unapplied.iter();
        changes.any(|change| change.is_removal && after < change.index && change.index <= through)
    }

    /// See [`Core::check`](super::Core::check).
    pub(crate) fn check(&self) {
        let unapplied = self.unapplied.iter().map(|change| change.index.0);
        let conf = std::iter::once(self.conf.index);
        assert!(
            conf.chain(unapplied).is_sorted_by(|a, b| a < b),
            "a change is part of the configuration, and yet to be"
        );
    }

    /// Whether this member alone decides.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.conf.state.voters == [self.me.0] && self.conf.state.voters_outgoing.is_empty()
    }

    /// Whether this member alone decides, and no change in the log, applied or not, gives anybody else a vote.
    pub(crate) fn stays_sole_voter(&self) -> bool {
        self.is_sole_voter()
            && !self
                .unapplied
                .iter()
                .any(|change| change.gives_others_a_vote)
    }

    /// Whether a change in the log takes this member's vote.
    pub(crate) fn is_leaving(&self) -> bool {
        self.unapplied.iter().any(|change| change.takes_my_vote)
    }

    /// Whether a change in the log removes this member.
    pub(crate) fn has_my_removal(&self) -> bool {
        let mut changes = self.unapplied.iter();
        changes.any(|change| change.takes_my_vote && change.is_removal)
    }

    /// Whether a change at or below `committed` takes this member's vote, and waits to be applied.
    pub(crate) fn leaves_through(&self, committed: Index) -> bool {
        let mut changes = self.unapplied.iter();
        changes.any(|change| change.takes_my_vote && change.index <= committed)
    }

    /// Whether this member belongs to the cluster.
    pub(crate) fn has_me(&self) -> bool {
        self.is_learner() || self.is_voter(self.me)
    }

    pub(crate) fn is_learner(&self) -> bool {
        self.conf.state.learners.contains(&self.me.0)
    }

    pub(crate) fn is_voter(&self, member: MemberId) -> bool {
        self.conf.state.voters.contains(&member.0)
    }
}

/// The membership changes in the log beyond `index`. The log names the newest one, so that nothing is read when there
/// is none.
pub(super) fn changes_beyond(tail: &LogTail, index: u64) -> raft::Result<Vec<Entry>> {
    let mut found = Vec::new();
    let mut from = index.max(tail.truncated().index) + 1;
    let through = tail.vote().last_conf_change.min(tail.last());
    while from <= through {
        let entries = tail.entries(
            from,
            through + 1,
            SCAN_BYTES,
            GetEntriesContext::empty(false),
        )?;
        let Some(last) = entries.last() else { break };
        from = last.index + 1;
        found.extend(entries.into_iter().filter(conf_change::is_conf_change));
    }
    Ok(found)
}
