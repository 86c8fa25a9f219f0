//! The small replicated state. Writer: the state machine, which publishes a new value whenever it changes. Readers: the
//! handlers of requests, and the members actor.

use crate::MemberId;
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::membershippb::Pin;
use std::collections::{BTreeMap, BTreeSet};

/// Members, alarms and cluster version as of one applied entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Published {
    /// The members, in order of their ids.
    pub members: Vec<pb::Member>,
    /// The ids of members that were removed, which never come back.
    pub removed: BTreeSet<MemberId>,
    /// The newest start of each member, as far as they have made it known.
    pub incarnations: BTreeMap<MemberId, Incarnation>,
    /// The key that each member has published with that start. etcd has none.
    pub pins: BTreeMap<MemberId, Pin>,
    /// Raised alarms, at most one of each kind for a member.
    pub alarms: Vec<pb::AlarmMember>,
    /// `major.minor.0`; None until a leader has decided it.
    pub cluster_version: Option<String>,
    /// The version that a downgrade under way aims at.
    pub downgrade_target: Option<String>,
}

impl Published {
    /// Whether a member has published itself without an incarnation, as those of etcd do.
    pub fn looks_like_etcd(&self, member: &pb::Member) -> bool {
        !member.client_ur_ls.is_empty() && !self.incarnations.contains_key(&MemberId(member.id))
    }

    /// Whether any member [looks like etcd](Self::looks_like_etcd).
    pub fn has_etcd(&self) -> bool {
        self.members.iter().any(|it| self.looks_like_etcd(it))
    }

    /// Whether an alarm of this kind is raised by any member.
    pub fn has_alarm(&self, kind: pb::AlarmType) -> bool {
        self.alarms.iter().any(|a| a.alarm == kind as i32)
    }

    /// Whether this member has raised an alarm of this kind.
    pub fn has_alarm_of(&self, member: MemberId, kind: pb::AlarmType) -> bool {
        let alarm = pb::AlarmMember {
            member_id: member.0,
            alarm: kind as i32,
        };
        self.alarms.contains(&alarm)
    }
}
