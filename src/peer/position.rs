//! `x-rusd-position`: where a process stands in its cluster's history, and what follows from comparing two processes.
//!
//! Each start of a member commits its incarnation. A process that has joined names an index by which that happened.
//! Any member that has applied the same log through that index must know the incarnation. One that does not has applied
//! other entries, so the history has forked. The test needs neither the log nor its terms, which two forks can share.

use http::{HeaderMap, HeaderName, HeaderValue};
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use serde::{Deserialize, Serialize};

const HEADER: HeaderName = HeaderName::from_static("x-rusd-position");

/// The header's JSON. A process that sends it can be confirmed at its peer URL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    pub(super) member: u64,
    pub(super) history: Option<u64>,
    /// A digest of `--initial-cluster-token`.
    pub(super) token: u64,
    pub(super) applied: u64,
    /// An index by which the incarnation of this process was committed.
    pub(super) joined: Option<u64>,
    /// In a request: the number and the mark of the addressee's newest committed incarnation.
    pub(super) knows: Option<(u64, u64)>,
}

impl Position {
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()
    }

    pub(super) fn write(&self, headers: &mut HeaderMap) {
        let json = serde_json::to_vec(self).ok();
        let value = json.and_then(|it| HeaderValue::try_from(it).ok());
        headers.extend(value.map(|it| (HEADER, it)));
    }

    /// Whether `process` has committed entries that contradict `state`, which has applied at least `applied`.
    pub(super) fn contradicts(
        &self,
        process: Incarnation,
        applied: u64,
        state: &Published,
    ) -> bool {
        let member = MemberId(self.member);
        let Some(joined) = self.joined.filter(|_| !has_etcd(state)) else {
            return false;
        };
        match state.incarnations.get(&member) {
            Some(known) => process.has_lost(*known) || applied >= joined && process != *known,
            // A listed member has no incarnation in a state that was adopted from etcd.
            None => applied >= joined && !lists(state, member) && !state.removed.contains(&member),
        }
    }

    /// Whether `start` is the addressee's newest start in the sender's history.
    pub(super) fn knows(&self, start: Incarnation) -> bool {
        self.knows == Some((start.number, start.mark))
    }
}

pub(super) fn lists(state: &Published, member: MemberId) -> bool {
    state.members.iter().any(|it| it.id == member.0)
}

/// A snapshot from etcd has no incarnations, so its receiver may keep outdated ones.
pub(super) fn has_etcd(state: &Published) -> bool {
    state.members.iter().any(|it| state.looks_like_etcd(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_proto::etcdserverpb::Member;

    #[test]
    fn only_a_committed_start_that_the_state_must_have_proves_a_fork() {
        let start = |number, mark| Incarnation { number, mark };
        let listed = |id| Member {
            id,
            ..Member::default()
        };
        let mut state = Published {
            members: vec![listed(1), listed(2)],
            removed: [MemberId(3)].into(),
            incarnations: [(MemberId(1), start(5, 7))].into(),
            ..Published::default()
        };
        let forks = |state: &Published, member, process, joined| {
            Position {
                member,
                joined,
                ..Position::default()
            }
            .contradicts(process, 100, state)
        };
        for (case, member, process, joined, expected) in [
            ("known", 1, start(5, 7), Some(90), false),
            ("still starting", 1, start(6, 8), None, false),
            ("stale, not joined", 1, start(4, 8), None, false),
            ("this member lags", 1, start(6, 8), Some(101), false),
            ("unknown start", 1, start(6, 8), Some(100), true),
            ("stale and joined", 1, start(5, 8), Some(900), true),
            ("adopted state", 2, start(1, 8), Some(90), false),
            ("removed", 3, start(1, 8), Some(90), false),
            ("added later", 4, start(1, 8), Some(101), false),
            ("added elsewhere", 4, start(1, 8), Some(90), true),
        ] {
            assert_eq!(forks(&state, member, process, joined), expected, "{case}");
        }
        state.members[1]
            .client_ur_ls
            .push("http://etcd:2379".to_owned());
        assert!(!forks(&state, 1, start(6, 8), Some(100)));
    }
}
