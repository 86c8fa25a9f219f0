//! What `--strict-reconfig-check` promises, checked against which processes really run.

use crate::clock::{Micros, ms};
use rusd_messages::MemberId;
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::Member;
use std::collections::BTreeMap;

/// Every member has noticed the end of a process after this long.
const NOTICED_MS: u64 = 500;

/// See the module.
#[derive(Default)]
pub struct Availability {
    /// For each member that has ever started: when its last process ended, or None while one runs.
    ended_us: BTreeMap<u64, Option<Micros>>,
}

impl Availability {
    pub fn started(&mut self, member: MemberId) {
        self.ended_us.insert(member.0, None);
    }

    pub fn ended(&mut self, member: MemberId, now_us: Micros) {
        self.ended_us.insert(member.0, Some(now_us));
    }

    /// A change of `members` has passed the check. `is_reached`: whether the checking member is, or is connected to,
    /// the member that is changed.
    pub fn passed(&self, asked: &ConfChange, members: &[Member], is_reached: bool, now_us: Micros) {
        let voters = members.iter().filter(|member| !member.is_learner);
        let mut voters: Vec<u64> = voters.map(|member| member.id).collect();
        let id = asked.id.0;
        // Promotions, and removals of a member that seems down, only count who has ever started.
        let counts_stopped = match &asked.change {
            // A single member could never grow otherwise.
            Change::Add { .. } if voters.len() == 1 => return,
            Change::Add { member, .. } => {
                voters.extend((!member.is_learner).then_some(id));
                false
            }
            Change::Promote if !voters.contains(&id) => {
                voters.push(id);
                true
            }
            Change::Remove if voters.contains(&id) => {
                voters.retain(|voter| *voter != id);
                !is_reached
            }
            _ => return,
        };
        let is_recent = |ended_us: Micros| counts_stopped || now_us < ended_us + ms(NOTICED_MS);
        let ended = voters.iter().filter_map(|voter| self.ended_us.get(voter));
        let available = ended.filter(|ended| ended.is_none_or(is_recent)).count();
        assert!(
            available > voters.len() / 2,
            "{asked:?} is accepted, and leaves no quorum: {available} of {voters:x?}"
        );
    }
}
