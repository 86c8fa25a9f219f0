//! The core of `--leader-priority`: moves leadership to the healthy, caught-up member with the highest priority.
//!
//! A healthy follower with a priority above 0 sends a *bid* to its leader once per interval. The leader transfers
//! leadership at the moment a bid arrives, so a member that has stopped bidding is never chosen. It does so if:
//!
//! - the bidder's priority is above the leader's, and no other eligible bidder has a higher one;
//! - its last bids came without a gap, and each shows that it has applied what was committed at the one before;
//! - no operator has moved leadership here within [`HOLD_MS`];
//! - the backoff since the last transfer to this bidder has passed.
//!
//! Each transfer raises the leader's priority, so transfers cannot form a cycle. The backoff doubles until the bidder
//! has kept leadership for a while. That bounds the disruption by a member that fails whenever it leads.

use rusd_messages::leadership::{LeaderMove, Notice, NoticeKind};
use rusd_messages::{Index, MemberId, Term};
use std::collections::BTreeMap;

/// How long a `MoveLeader` request overrides the priorities.
pub const HOLD_MS: u64 = 10 * 60 * 1_000;

/// A member is healthy for so many intervals before it bids. That is longer than a gap, so a restart ends a streak.
const WARM_UP: u64 = 3;
/// Bids that are more than so many intervals apart have a gap.
const GAP: u64 = 2;
/// So many bids in a row must show that the bidder has caught up.
const STREAK: u32 = 2;
/// A former leader repeats its hold for so many intervals.
const HOLD_REPEATS: u64 = 10;
/// The first and the longest backoff, in intervals.
const BACKOFF: (u64, u64) = (10, 640);
/// A member that has led for so many intervals has its backoff reset.
const SETTLED: u64 = 60;

/// The settings of the core.
#[derive(Clone, Copy, Debug)]
pub struct PriorityConfig {
    /// This member.
    pub member: MemberId,
    /// `--leader-priority`.
    pub priority: u32,
    /// The time between two bids: the election timeout.
    pub interval_ms: u64,
}

/// The state of this member at an input.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// Raft's term.
    pub term: Term,
    /// The leader, if one is known.
    pub leader: Option<MemberId>,
    /// Raft's commit index.
    pub committed: Index,
    /// The applied index.
    pub applied: Index,
    /// Whether this member could lead.
    pub is_healthy: bool,
    /// Whether it is shutting down.
    pub is_stopping: bool,
    /// The last `MoveLeader` request that it has accepted.
    pub moved: Option<LeaderMove>,
}

#[derive(Clone, Copy, Debug)]
struct Bidder {
    priority: u32,
    last_ms: u64,
    /// The commit index when its last bid arrived.
    committed: Index,
    streak: u32,
    is_behind: bool,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    intervals: u64,
    until_ms: u64,
}

/// See the module.
#[derive(Debug)]
pub struct Priorities {
    config: PriorityConfig,
    now_ms: u64,
    leadership: (Term, Option<MemberId>),
    leadership_since_ms: u64,
    healthy_since_ms: Option<u64>,
    next_notice_ms: u64,
    /// No transfer starts before this time in the current term.
    held_until_ms: u64,
    bidders: BTreeMap<MemberId, Bidder>,
    /// It outlasts terms, because a failed transfer can cause an election.
    backoffs: BTreeMap<MemberId, Backoff>,
}

impl Priorities {
    /// A member that has just started.
    pub fn new(config: PriorityConfig) -> Self {
        Self {
            config,
            now_ms: 0,
            leadership: Default::default(),
            leadership_since_ms: 0,
            healthy_since_ms: None,
            next_notice_ms: 0,
            held_until_ms: 0,
            bidders: BTreeMap::new(),
            backoffs: BTreeMap::new(),
        }
    }

    fn after(&self, from_ms: u64, intervals: u64) -> u64 {
        from_ms.saturating_add(intervals.saturating_mul(self.config.interval_ms))
    }

    fn follow(&mut self, facts: &Facts) {
        if self.leadership != (facts.term, facts.leader) {
            self.leadership = (facts.term, facts.leader);
            self.leadership_since_ms = self.now_ms;
            (self.next_notice_ms, self.held_until_ms) = (0, 0);
            self.bidders.clear();
        }
    }

    /// Time has passed. Returns a notice to send.
    pub fn tick(&mut self, now_ms: u64, facts: &Facts) -> Option<Notice> {
        self.now_ms = self.now_ms.max(now_ms);
        self.follow(facts);
        let may_bid = facts.is_healthy && !facts.is_stopping;
        self.healthy_since_ms = may_bid.then(|| self.healthy_since_ms.unwrap_or(self.now_ms));
        let leader = facts.leader.filter(|it| *it != self.config.member)?;
        if self.now_ms >= self.after(self.leadership_since_ms, SETTLED) {
            self.backoffs.remove(&leader);
        }
        if self.now_ms < self.next_notice_ms {
            return None;
        }
        let kind = self.notice_for(leader, facts)?;
        self.next_notice_ms = self.after(self.now_ms, 1);
        Some(Notice {
            peer: leader,
            term: facts.term,
            kind,
        })
    }

    /// Whether nothing waits for a tick.
    pub(crate) fn is_settled(&self, moved: Option<LeaderMove>) -> bool {
        self.config.priority == 0
            && moved.is_none_or(|it| self.now_ms >= self.after(it.at_ms, HOLD_REPEATS))
    }

    fn notice_for(&self, leader: MemberId, facts: &Facts) -> Option<NoticeKind> {
        let has_handed_over = |it: LeaderMove| {
            it.target == leader && self.now_ms < self.after(it.at_ms, HOLD_REPEATS)
        };
        if facts.moved.is_some_and(has_handed_over) {
            return Some(NoticeKind::Hold);
        }
        let (priority, applied) = (self.config.priority, facts.applied);
        let is_warm = self.now_ms >= self.after(self.healthy_since_ms?, WARM_UP);
        (priority > 0 && is_warm).then_some(NoticeKind::Bid { priority, applied })
    }

    /// A notice has arrived. Returns the member to transfer leadership to.
    pub fn heard(&mut self, notice: Notice, facts: &Facts) -> Option<MemberId> {
        self.follow(facts);
        if (notice.term, Some(self.config.member)) != self.leadership {
            return None;
        }
        let NoticeKind::Bid { priority, applied } = notice.kind else {
            self.held_until_ms = self.now_ms.saturating_add(HOLD_MS);
            return None;
        };
        let streak = self.record_bid(notice.peer, priority, applied, facts.committed);
        let is_eligible = |id: &MemberId| {
            self.backoffs
                .get(id)
                .is_none_or(|it| self.now_ms >= it.until_ms)
        };
        let mut rivals = self.bidders.iter();
        let is_best = priority > self.config.priority
            && is_eligible(&notice.peer)
            && !rivals.any(|(id, it)| it.priority > priority && !it.is_behind && is_eligible(id));
        if !is_best || streak < STREAK || self.is_held(facts) {
            return None;
        }
        self.back_off(notice.peer);
        // Raft aborts a transfer after an election timeout.
        self.held_until_ms = self.after(self.now_ms, GAP);
        Some(notice.peer)
    }

    fn is_held(&self, facts: &Facts) -> bool {
        let is_current = |it: LeaderMove| {
            it.term == facts.term && self.now_ms < it.at_ms.saturating_add(HOLD_MS)
        };
        facts.is_stopping || self.now_ms < self.held_until_ms || facts.moved.is_some_and(is_current)
    }

    /// Returns the bidder's streak.
    fn record_bid(
        &mut self,
        member: MemberId,
        priority: u32,
        applied: Index,
        committed: Index,
    ) -> u32 {
        let oldest_ms = self.now_ms.saturating_sub(self.after(0, GAP));
        self.bidders.retain(|_, it| it.last_ms >= oldest_ms);
        let before = self.bidders.get(&member);
        let is_behind = before.is_some_and(|it| applied < it.committed);
        let before = before.filter(|_| !is_behind);
        let streak = before.map_or(0, |it| it.streak.saturating_add(1));
        let last_ms = self.now_ms;
        self.bidders.insert(
            member,
            Bidder {
                priority,
                last_ms,
                committed,
                streak,
                is_behind,
            },
        );
        streak
    }

    fn back_off(&mut self, member: MemberId) {
        let forgotten_ms = self.now_ms.saturating_sub(self.after(0, BACKOFF.1));
        self.backoffs.retain(|_, it| it.until_ms >= forgotten_ms);
        let before = self.backoffs.get(&member);
        let intervals = before.map_or(BACKOFF.0, |it| (2 * it.intervals).min(BACKOFF.1));
        let until_ms = self.after(self.now_ms, intervals);
        self.backoffs.insert(
            member,
            Backoff {
                intervals,
                until_ms,
            },
        );
    }
}
