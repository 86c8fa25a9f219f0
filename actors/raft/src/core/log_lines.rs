//! Log lines about elections and stalls. Monitors search for them, so the words are etcd's. Do not reword them.

use crate::gate::Standing;
use crate::limits::READ_INDEX_RETRY_MS;
use raft::StateRole::{Candidate, Follower, Leader, PreCandidate};
use rusd_messages::MemberId;
use std::time::Duration;
use tracing::warn;

/// The least time between two warnings of one kind.
const PAUSE_MS: u64 = 1_000;

/// The lines for a change of role, term or leader.
pub(super) fn election(own: MemberId, before: Standing, now: Standing) -> Vec<String> {
    let (mut lines, term) = (Vec::new(), now.term.0);
    // The term is the one before the campaign. A sole voter wins in the same step.
    let campaign = match (before.role, now.role) {
        (Follower | Leader | Candidate, PreCandidate) => Some(term),
        (Follower | Candidate, Candidate | Leader) => {
            term.checked_sub(1).filter(|it| *it >= before.term.0)
        }
        _ => None,
    };
    lines.extend(campaign.map(|term| format!("{own} is starting a new election at term {term}")));
    if now.leader == before.leader {
        return lines;
    }
    if now.leader == Some(own) {
        lines.push(format!("{own} became leader at term {term}"));
    }
    lines.extend(before.leader.map(|old| match now.leader {
        Some(new) => format!("raft.node: {own} changed leader from {old} to {new} at term {term}"),
        None => format!("raft.node: {own} lost leader {old} at term {term}"),
    }));
    // etcd omits it after `changed leader`. Here one search finds every leader.
    lines.extend(
        now.leader
            .map(|new| format!("raft.node: {own} elected leader {new} at term {term}")),
    );
    lines
}

/// When each warning may be logged again.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    slow_read_ms: u64,
    failed_read_ms: u64,
    late_heartbeat_ms: u64,
}

fn is_due(next_ms: &mut u64, now_ms: u64) -> bool {
    let is_due = now_ms >= *next_ms;
    if is_due {
        *next_ms = now_ms + PAUSE_MS;
    }
    is_due
}

impl Warnings {
    /// The oldest linearizable read has waited since `since_ms`, for a response or for a leader.
    pub(super) fn read_waits(&mut self, since_ms: u64, now_ms: u64, timeout_ms: u64) {
        if now_ms > since_ms + timeout_ms && is_due(&mut self.failed_read_ms, now_ms) {
            warn!(
                timeout = ?Duration::from_millis(timeout_ms),
                "timed out waiting for read index response (local node might have slow network)"
            );
        } else if now_ms >= since_ms + READ_INDEX_RETRY_MS && is_due(&mut self.slow_read_ms, now_ms)
        {
            warn!(
                "retry-timeout" = ?Duration::from_millis(READ_INDEX_RETRY_MS),
                "waiting for ReadIndex response took too long, retrying"
            );
        }
    }

    /// A leader has missed a whole heartbeat interval, and `exceeded_ms` more.
    pub(super) fn heartbeat_is_late(&mut self, interval_ms: u64, exceeded_ms: u64, now_ms: u64) {
        if is_due(&mut self.late_heartbeat_ms, now_ms) {
            warn!(
                "heartbeat-interval" = ?Duration::from_millis(interval_ms),
                "expected-duration" = ?Duration::from_millis(2 * interval_ms),
                "exceeded-duration" = ?Duration::from_millis(exceeded_ms),
                "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_messages::Term;

    #[test]
    fn elections_have_the_lines_of_etcd() {
        let standings = [
            (Follower, 1, None),
            (Follower, 2, Some(0xb)),
            (Follower, 3, Some(0xc)),
            (PreCandidate, 3, None),
            (Candidate, 4, None),
            (Candidate, 5, None),
            (Leader, 5, Some(0xa)),
            (Follower, 5, None),
            (Leader, 6, Some(0xa)),
        ];
        let standings = standings.map(|(role, term, leader)| Standing {
            term: Term(term),
            vote: None,
            role,
            leader: leader.map(MemberId),
        });
        let lines = standings
            .windows(2)
            .flat_map(|it| election(MemberId(0xa), it[0], it[1]));
        let expected = [
            "raft.node: a elected leader b at term 2",
            "raft.node: a changed leader from b to c at term 3",
            "raft.node: a elected leader c at term 3",
            "a is starting a new election at term 3",
            "raft.node: a lost leader c at term 3",
            "a is starting a new election at term 4",
            "a became leader at term 5",
            "raft.node: a elected leader a at term 5",
            "raft.node: a lost leader a at term 5",
            "a is starting a new election at term 5",
            "a became leader at term 6",
            "raft.node: a elected leader a at term 6",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
    }

    #[test]
    fn a_stalled_read_is_logged_once_a_second() {
        let mut warnings = Warnings::default();
        let mut next_after = |now_ms| {
            warnings.read_waits(0, now_ms, 7_000);
            (warnings.slow_read_ms, warnings.failed_read_ms)
        };
        let expected = [(0, 0), (1_500, 0), (1_500, 0), (2_500, 0), (2_500, 8_001)];
        assert_eq!(
            [499, 500, 1_499, 1_500, 7_001].map(&mut next_after),
            expected
        );
    }
}
