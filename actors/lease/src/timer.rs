//! The core: deadlines, renewals, expiry and checkpoints. No clock, no I/O.
//!
//! **Time.** Each input says when it was accepted: a grant when it was applied, a renewal when its owner asked. A lease
//! counts from there, however late this actor gets to it, and however long the process was stopped in between. What
//! follows from the time is done at a tick.
//!
//! **Renewal.** Nearly all happen in place, in [`LiveLeases`], without this actor: see there. It opens the leases
//! whose deadlines it counts, reads the deadlines back when it looks at them, and closes a lease before it
//! proposes to revoke it. What finds its lease closed comes here.
//!
//! **The timer** is an ordered set of `(wake-up, lease)`, one entry for each lease. Renewing only moves the
//! deadline in the lease, not the entry: the entry wakes too early, finds the new deadline and goes back with it.
//! So a renewal costs one hash look-up, and the set is touched once per lease and time to live.
//!
//! ```text
//!   counting --deadline passes, a check--> revoking --Revoked--> gone
//!    ^ |                    (from here on   | ^ | ^ no answer: again after the request timeout
//!    +-+ renewal             renewals wait) | | +-+
//!                                           v |
//!                                         expired: Raft was busy, again at the next check
//! ```
//! A lease that nobody counts, as this member does not lead, is *uncounted*.
//!
//! **Pace of expiry.** Deadlines are looked at every [`CHECK_INTERVAL_MS`], as etcd does. At most
//! [`REVOKES_IN_FLIGHT_MAX`] revocations are on their way; each confirmation lets the next one go. So 100,000 leases
//! that end in one second are gone in about two hundred rounds of group commit, and a write waits behind no
//! more than one window of small entries, a few milliseconds.
//!
//! **Leadership.** A new leader knows no deadlines: every lease gets its full time again (or what the last
//! checkpoint left of it) and an election timeout on top, for the clients that have to find the leader first.
//! After a handover, `handover` shortens that to what remained at the old leader.
//!
//! **Checkpoints** say what is left of a lease, and a renewal makes that wrong. So from when one is proposed the lease
//! is closed, and a renewal is answered only when a later entry has taken the checkpoint back: whichever of them is the
//! last that a new leader finds, it gives the lease at least what its owner was told.

mod entry;
mod handover;
mod proposals;

use crate::spread::Spread;
use entry::{Checkpoint, Entry, Phase, Schedule};
use rusd_messages::lease::{LeaseChange, Remaining};
use rusd_messages::live_leases::LiveLease;
use rusd_messages::{LeaseId, LiveLeases, Term};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// How often deadlines are looked at (L-09).
pub const CHECK_INTERVAL_MS: u64 = 500;

/// Revocations proposed and not yet applied: enough to fill a batch of the log, few enough that a write
/// queued behind all of them does not notice.
pub const REVOKES_IN_FLIGHT_MAX: usize = 512;

/// Settings of the lease timer.
#[derive(Clone, Copy, Debug)]
pub struct LeaseConfig {
    /// Added to every deadline by a new leader.
    pub election_timeout_ms: u64,
    /// After which a revocation that was not confirmed is proposed again.
    pub request_timeout_ms: u64,
    /// How often the remaining time of a long lease is replicated; None without the gate `LeaseCheckpoint`.
    pub checkpoint_interval_ms: Option<u64>,
    /// The gate `LeaseHandover`: whether a leader that hands over passes on the remaining times.
    pub passes_times: bool,
}

/// What became of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// It has its granted time again, in seconds.
    Renewed(i64),
    /// It does not exist.
    Unknown,
    /// Its time is over: the answer is 0 once it is gone, keys and all (L-06).
    Expired,
    /// It has its time again, but a checkpoint says otherwise: the answer is due once that is taken back (many at
    /// a time, at the next tick), or another leader would end the lease before the time that the client was told.
    AwaitsCheckpoint,
    /// This member does not lead.
    NotPrimary,
}

/// What a replicated change means for renewals of the lease that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// Nobody's answer depended on it.
    Nothing,
    /// It is gone, so a renewal is answered with 0.
    Gone {
        /// Because this timer proposed it.
        expired: bool,
    },
    /// It is renewed, for so many seconds.
    Renewed(i64),
}

fn ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000)
}

/// All leases, and when something is to be done about them.
#[derive(Debug)]
pub struct LeaseTimer {
    config: LeaseConfig,
    live: Arc<LiveLeases>,
    leases: HashMap<LeaseId, Entry>,
    /// The term this member leads in.
    leads: Option<Term>,
    /// The latest moment that an input has told of.
    now_ms: u64,
    /// The last [`Entry::order`] given.
    last_order: u64,
    /// Deadlines up to here are being acted on.
    checked_ms: Option<u64>,
    timer: Schedule,
    checkpoints: Schedule,
    /// Their checkpoint is to be taken back.
    resets: BTreeSet<LeaseId>,
    in_flight: usize,
    handover: handover::Handover,
}

impl LeaseTimer {
    /// A timer without leases, on a member that does not lead.
    pub fn new(config: LeaseConfig, live: Arc<LiveLeases>) -> Self {
        Self {
            config,
            live,
            leases: HashMap::new(),
            leads: None,
            now_ms: 0,
            last_order: 0,
            checked_ms: None,
            timer: Schedule::default(),
            checkpoints: Schedule::default(),
            resets: BTreeSet::new(),
            in_flight: 0,
            handover: Default::default(),
        }
    }

    fn reach(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    /// Follows the state machine, which applied this at `at_ms`.
    pub fn change(&mut self, change: LeaseChange, at_ms: u64) -> Settled {
        self.reach(at_ms);
        match change {
            LeaseChange::Restored {
                id,
                ttl_s,
                remaining_ttl_s,
            } => {
                self.add(id, ttl_s, remaining_ttl_s);
                self.inherit(id, at_ms);
            }
            LeaseChange::Granted { id, ttl_s } => {
                self.add(id, ttl_s, 0);
                self.count(id, at_ms.saturating_add(ms(ttl_s)));
            }
            LeaseChange::Revoked { id } => return self.remove(id),
            LeaseChange::Checkpointed {
                id,
                remaining_ttl_s,
            } => return self.checkpointed(id, remaining_ttl_s),
        }
        Settled::Nothing
    }

    fn add(&mut self, id: LeaseId, ttl_s: i64, remaining_ttl_s: i64) {
        self.remove(id);
        // The state machine is ahead: the lease may be gone again, and we shall be told so next.
        let live = self
            .live
            .get(id)
            .unwrap_or_else(|| Arc::new(LiveLease::closed(ttl_s)));
        self.last_order += 1;
        let mut entry = Entry::new(ttl_s, remaining_ttl_s, live, self.last_order);
        entry.granted_by = self.handover.committed;
        self.leases.insert(id, entry);
    }

    fn remove(&mut self, id: LeaseId) -> Settled {
        let Some(mut entry) = self.leases.remove(&id) else {
            return Settled::Nothing;
        };
        entry.close();
        if let Some(at_ms) = entry.wake_ms() {
            self.timer.remove(at_ms, id);
        }
        if let Some(at_ms) = entry.checkpoint_ms() {
            self.checkpoints.remove(at_ms, id);
        }
        self.resets.remove(&id);
        let expired = entry.is_revoking();
        self.in_flight -= usize::from(expired);
        Settled::Gone { expired }
    }

    fn checkpointed(&mut self, id: LeaseId, remaining_ttl_s: i64) -> Settled {
        let leads = self.leads.is_some();
        let Some(entry) = self.leases.get_mut(&id) else {
            return Settled::Nothing;
        };
        entry.close();
        let was_shortened = entry.time_left_s() < entry.ttl_s;
        entry.remaining_ttl_s = remaining_ttl_s;
        let mut settled = Settled::Nothing;
        match (entry.checkpoint, remaining_ttl_s) {
            (Checkpoint::TakenBack, 0) => {
                entry.checkpoint = Checkpoint::None;
                self.resets.remove(&id);
                if !entry.is_over(self.now_ms) {
                    settled = Settled::Renewed(entry.ttl_s);
                }
            }
            (Checkpoint::Stands, 0) if leads && was_shortened && !self.resets.contains(&id) => {
                // An earlier leader renewed the lease, and this timer has already inherited the shorter time.
                entry.checkpoint = Checkpoint::None;
                entry.inherit_in_full();
            }
            (Checkpoint::None, 1..) => {
                // Of a leader before this one. The lease may have been renewed since.
                entry.checkpoint = Checkpoint::Stands;
                if leads {
                    self.resets.insert(id);
                }
            }
            _ => {}
        }
        entry.open();
        self.schedule_checkpoint(id);
        settled
    }

    /// Begins to count a lease, if this member leads.
    fn count(&mut self, id: LeaseId, deadline_ms: u64) {
        let (Some(entry), Some(_)) = (self.leases.get_mut(&id), self.leads) else {
            return;
        };
        entry.phase = Phase::Counting {
            closed_deadline_ms: deadline_ms,
            wake_ms: deadline_ms,
            checkpoint_ms: None,
        };
        entry.open();
        self.timer.insert(deadline_ms, id);
        self.schedule_checkpoint(id);
    }

    /// Begins to count a lease from before this leader, which leads since `from_ms`.
    fn inherit(&mut self, id: LeaseId, from_ms: u64) {
        let from_ms = from_ms.saturating_add(self.config.election_timeout_ms);
        if let Some(deadline_ms) = self.leases.get_mut(&id).map(|it| it.inherit(from_ms)) {
            self.count(id, deadline_ms);
        }
    }

    /// This member leads in a term (and has applied an entry of it) since `since_ms`, or does not lead. True if it no
    /// longer does what it did: renewals that wait are another's business.
    pub fn lead(&mut self, leads: Option<Term>, since_ms: u64) -> bool {
        if leads == self.leads {
            return false;
        }
        let led = self.leads.is_some();
        self.leads = leads;
        self.checked_ms = None;
        self.timer.clear();
        self.checkpoints.clear();
        self.resets.clear();
        self.in_flight = 0;
        for entry in self.leases.values_mut() {
            entry.forget();
        }
        if leads.is_some() {
            self.inherit_all(since_ms.max(self.now_ms));
            self.adopt_early_times(since_ms.max(self.now_ms));
        }
        led
    }

    /// L-10: everybody gets their time again.
    fn inherit_all(&mut self, since_ms: u64) {
        let from_ms = since_ms.saturating_add(self.config.election_timeout_ms);
        let mut order: Vec<(u64, LeaseId)> = self
            .leases
            .iter_mut()
            .map(|(id, entry)| (entry.inherit(from_ms), *id))
            .collect();
        order.sort_unstable();
        let mut spread = Spread::default();
        for (wanted_ms, id) in order {
            self.count(id, spread.place(wanted_ms));
        }
    }

    fn schedule_checkpoint(&mut self, id: LeaseId) {
        let (Some(interval_ms), Some(_)) = (self.config.checkpoint_interval_ms, self.leads) else {
            return;
        };
        let at_ms = self.now_ms.saturating_add(interval_ms);
        let Some(entry) = self.leases.get_mut(&id) else {
            return;
        };
        let long = ms(entry.time_left_s()) > interval_ms;
        if let Phase::Counting { checkpoint_ms, .. } = &mut entry.phase {
            let before_ms = std::mem::replace(checkpoint_ms, long.then_some(at_ms));
            if let Some(before_ms) = before_ms {
                self.checkpoints.remove(before_ms, id);
            }
            if long {
                self.checkpoints.insert(at_ms, id);
            }
        }
    }

    /// Renews a lease that could not be renewed in place, as of `at_ms`, when its owner asked.
    pub fn renew(&mut self, id: LeaseId, at_ms: u64) -> Renewal {
        self.reach(at_ms);
        if self.leads.is_none() {
            return Renewal::NotPrimary;
        }
        let Some(entry) = self.leases.get_mut(&id) else {
            return Renewal::Unknown;
        };
        if !entry.renew(at_ms, self.now_ms) {
            return Renewal::Expired;
        }
        if entry.checkpoint == Checkpoint::None {
            return Renewal::Renewed(entry.ttl_s);
        }
        self.resets.insert(id);
        Renewal::AwaitsCheckpoint
    }

    /// What is left of a lease at `at_ms`, if there is such a lease, and never more than it was granted; the outer None
    /// if this member does not lead.
    pub fn remaining(&mut self, id: LeaseId, at_ms: u64) -> Option<Option<Remaining>> {
        self.reach(at_ms);
        self.leads?;
        Some(self.leases.get(&id).map(|entry| {
            let deadline_ms = entry.deadline_ms().unwrap_or(0);
            entry.live.promise(deadline_ms);
            let left_ms = deadline_ms.saturating_sub(self.now_ms);
            // The clock shows whole milliseconds: some time has passed, if only a moment.
            let left_ms = left_ms.min(ms(entry.ttl_s)).saturating_sub(1);
            Remaining {
                ttl_s: i64::try_from(left_ms / 1_000).unwrap_or(i64::MAX),
                granted_ttl_s: entry.ttl_s,
            }
        }))
    }

    /// All leases, the next to expire first (L-08).
    pub fn list(&self) -> Vec<LeaseId> {
        let mut order: Vec<(u64, u64, LeaseId)> = self
            .leases
            .iter()
            .map(|(id, entry)| match entry.deadline_ms() {
                Some(deadline_ms) => (deadline_ms, entry.order, *id),
                None => (u64::MAX, 0, *id),
            })
            .collect();
        order.sort_unstable();
        order.into_iter().map(|(_, _, id)| id).collect()
    }

    /// Time has passed. [`proposals`](Self::proposals) has what follows from it.
    pub fn tick(&mut self, now_ms: u64) {
        self.reach(now_ms);
        let is_due = self
            .checked_ms
            .is_none_or(|at| self.now_ms >= at.saturating_add(CHECK_INTERVAL_MS));
        if self.leads.is_some() && is_due {
            self.checked_ms = Some(self.now_ms);
        }
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub fn next_tick_ms(&self) -> Option<u64> {
        if !self.resets.is_empty() {
            return Some(0);
        }
        let firsts = [self.timer.first_ms(), self.checkpoints.first_ms()];
        let first_ms = firsts.into_iter().flatten().min()?;
        // What the last check has left over does not wait for the next one.
        let checked_ms = self.checked_ms.filter(|checked_ms| *checked_ms < first_ms);
        Some(checked_ms.map_or(first_ms, |at_ms| {
            first_ms.max(at_ms.saturating_add(CHECK_INTERVAL_MS))
        }))
    }

    /// Revocations proposed and not yet applied.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// How many leases there are.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there is no lease.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Asserts what always holds. It looks at every lease: for tests.
    pub fn check(&self) {
        let (mut counted, mut checkpointed, mut revoking) = (0, 0, 0);
        for (id, entry) in &self.leases {
            entry.check(self.leads.is_some());
            revoking += usize::from(entry.is_revoking());
            if let Some(at_ms) = entry.wake_ms() {
                counted += 1;
                assert!(self.timer.contains(at_ms, *id), "{id} is not in the timer");
            }
            if let Some(at_ms) = entry.checkpoint_ms() {
                checkpointed += 1;
                let scheduled = self.checkpoints.contains(at_ms, *id);
                assert!(scheduled, "{id} is not among the checkpoints");
            }
        }
        assert_eq!(
            self.timer.len(),
            counted,
            "the timer has entries of no lease"
        );
        let scheduled = self.checkpoints.len();
        assert_eq!(scheduled, checkpointed, "checkpoints of no lease");
        assert_eq!(self.in_flight, revoking, "revocations in flight");
        assert!(
            revoking <= REVOKES_IN_FLIGHT_MAX,
            "the window is wider than it may be"
        );
        for id in &self.resets {
            let checkpoint = self.leases.get(id).map(|entry| entry.checkpoint);
            let stands = checkpoint.is_some_and(|checkpoint| checkpoint != Checkpoint::None);
            assert!(stands, "what {id} lacks is to be taken back: a checkpoint");
        }
    }
}
