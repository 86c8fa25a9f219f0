//! Turns a [`Verdict`] and the state of the other members into what this member does next.
//!
//! | cluster | a member without room | writes that add data |
//! |---|---|---|
//! | one member, or one with etcd | raises NOSPACE | are refused by the alarm |
//! | one member whose own write waits for space | waits | are refused until then, without an alarm |
//! | a quorum has room | pauses its log | continue on the others |
//! | only a quorum with full members exists | appends into its reserve | are refused by every member |

use super::{Space, Usage, Verdict};
use rusd_messages::space::{DiskPlan, Refusal};
use std::time::Duration;

/// The usual time between two measurements.
pub const PAUSE: Duration = Duration::from_secs(1);
/// The pause while the data changes and less than [`BUDGET_BYTES_MAX`] may be written. A follower admits nothing
/// itself, so only frequent measurements let it stop in time.
const NEAR_PAUSE: Duration = Duration::from_millis(50);
/// The largest budget. Writes then ask for a measurement at least this often.
const BUDGET_BYTES_MAX: u64 = 1 << 30;

/// A leader offers a refused snapshot again after 30 s. Without an offer, it may have the log that this member needs.
const REFUSED_SNAPSHOT_MS: u64 = 45_000;

/// What this member knows of the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peers {
    /// There are other members, and none is known to be etcd.
    pub all_report: bool,
    /// This member votes.
    pub is_voter: bool,
    /// The number of other voters.
    pub voters: usize,
    /// Those of them that report that they have room. A silent voter is in neither count.
    pub with_room: usize,
    /// Those that report that they have none.
    pub full: usize,
    /// When the leader's last snapshot did not fit.
    pub snapshot_refused_ms: Option<u64>,
    /// This member's start has not been committed yet.
    pub is_starting: bool,
}

/// The state of the budget for clients' writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spending {
    /// What was left before the measurement.
    pub left_before: i64,
    /// The unanswered writes before it. The measurement may have missed them.
    pub in_flight_bytes: u64,
    /// What is left after it.
    pub left: i64,
    /// A write to the log or the engine has found no space, whatever the file system reports.
    pub is_blocked: bool,
}

/// What to do until the next measurement.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The state of this member's own disks.
    pub verdict: Verdict,
    /// This member reports a full disk to its peers and its operator.
    pub lacks_room: bool,
    /// The log takes no entries, and this member does not lead.
    pub pauses_appends: bool,
    /// A write that finds no space waits for it. Otherwise it ends the process.
    pub waits_for_space: bool,
    /// A write has found no space.
    pub is_blocked: bool,
    /// Set if writes that add data are refused.
    pub refusal: Option<Refusal>,
    /// The new budget.
    pub granted_bytes: i64,
    /// The data has grown on a full disk, through another member.
    pub raises_alarm: bool,
    /// Writes arrive, or wait for space.
    pub is_wanted: bool,
    /// The next measurement is due after this time.
    pub pause: Duration,
    /// It is also due once so many more bytes are applied. Writes through other members spend no budget.
    pub applied_bytes_max: u64,
}

impl Plan {
    /// What the rest of the member reads. `snapshot_memory_bytes` is the spare memory, or None if the member wants no
    /// snapshot in place of the log.
    pub fn published(&self, usage: &Usage, snapshot_memory_bytes: Option<u64>) -> DiskPlan {
        let verdict = self.verdict;
        DiskPlan {
            short_of_space: self.lacks_room,
            appends_paused: self.pauses_appends,
            lacks_files: false,
            waits_for_space: self.waits_for_space,
            has_room_for_spare: verdict.has_room_for_spare,
            retained_bytes_max: verdict.is_short.then_some(verdict.retained_bytes_max),
            unpersisted_bytes_max: Some(verdict.unpersisted_bytes_max),
            room_bytes: Some(verdict.room_bytes),
            purge_bytes_max: Some(verdict.purge_bytes_max),
            // Never 0, which would fit a peer that has reported no room.
            data_bytes: Some(usage.logical_bytes.max(1)),
            snapshot_room_bytes: snapshot_memory_bytes.map(|it| usage.snapshot_room_bytes(it)),
        }
    }
}

/// What a plan needs of the one before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Previous {
    lacked_room: bool,
    granted_bytes: i64,
    logical_bytes: u64,
}

impl Peers {
    /// Whether a quorum is reachable, but only with a member that has no room.
    pub(super) fn need_reserves(self, lacks_room: bool) -> bool {
        let own = usize::from(self.is_voter);
        let quorum = (self.voters + own) / 2 + 1;
        let with_room = self.with_room + if lacks_room { 0 } else { own };
        with_room < quorum && self.with_room + self.full + own >= quorum
    }
}

impl Space {
    /// Takes the next measurement.
    pub fn plan(&mut self, now_ms: u64, usage: &Usage, spending: Spending, peers: Peers) -> Plan {
        let before = self.previous.unwrap_or(Previous {
            lacked_room: false,
            granted_bytes: spending.left,
            logical_bytes: usage.logical_bytes,
        });
        // Nobody could replace a sole voter, so it never pauses.
        let may_pause = peers.all_report && (peers.voters > 0 || !peers.is_voter);
        let verdict = self.measured(now_ms, usage, may_pause);
        let is_exhausted = may_pause && (usage.is_exhausted() || spending.is_blocked);
        let refused_ms = peers.snapshot_refused_ms.filter(|_| may_pause);
        let lacks_room = verdict.is_full
            || refused_ms.is_some_and(|it| now_ms < it + REFUSED_SNAPSHOT_MS)
            || is_exhausted
            || peers.all_report && before.lacked_room && !verdict.has_room;
        let needs_reserves = peers.all_report && peers.need_reserves(lacks_room);
        let pauses_appends = is_exhausted || may_pause && lacks_room && !needs_reserves;
        let refusal = match (needs_reserves, pauses_appends) {
            (true, _) => Some(Refusal::NoQuorum),
            (_, true) => Some(Refusal::Paused),
            // The entry of an alarm would wait too, and be applied only once there is space again.
            _ if lacks_room && spending.is_blocked => Some(Refusal::NoQuorum),
            _ => lacks_room.then_some(Refusal::Alarm),
        };

        let budget_bytes = verdict.budget_bytes.min(BUDGET_BYTES_MAX);
        let spent = before.granted_bytes.saturating_sub(spending.left);
        let unseen = (spending.left_before.saturating_sub(spending.left))
            .saturating_add_unsigned(spending.in_flight_bytes);
        let granted_bytes = match refusal {
            Some(_) => 0,
            None => (budget_bytes as i64).saturating_sub(unseen.max(spent)),
        };
        let is_wanted = spent > 0
            || granted_bytes <= 0 && refusal.is_none()
            || usage.logical_bytes != before.logical_bytes
            || usage.unwritten_bytes > 0
            || verdict.wants_persist
            // Its own log may be all that keeps it full.
            || lacks_room && peers.all_report && usage.unpersisted_bytes > 0;
        self.previous = Some(Previous {
            lacked_room: lacks_room,
            granted_bytes,
            logical_bytes: usage.logical_bytes,
        });
        Plan {
            verdict,
            lacks_room,
            pauses_appends,
            // Nobody could take over from a sole voter, so its exit would gain nothing. Only a start that lacks space
            // fails, with the cause as its last line.
            waits_for_space: may_pause
                || peers.voters == 0 && !(peers.is_starting && spending.is_blocked),
            is_blocked: spending.is_blocked,
            refusal,
            granted_bytes,
            raises_alarm: refusal == Some(Refusal::Alarm)
                && usage.logical_bytes > before.logical_bytes,
            is_wanted,
            pause: match is_wanted && budget_bytes < BUDGET_BYTES_MAX {
                true => NEAR_PAUSE,
                false => PAUSE,
            },
            applied_bytes_max: budget_bytes / 4,
        }
    }

    /// A measurement has failed. Returns the pause until the next one, and whether the last plan ends now. The first
    /// failure may be that of an engine which has just been replaced.
    pub fn failed(&mut self) -> (Duration, bool) {
        let ends = std::mem::replace(&mut self.has_failed, true) && self.previous.take().is_some();
        (self.previous.map_or(PAUSE, |_| NEAR_PAUSE), ends)
    }
}
