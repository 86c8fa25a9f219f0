//! What processes tell each other, and what they store. Both are JSON, so a new field needs a default.

use rusd_messages::MemberId;
use rusd_proto::derived_ids;
use rusd_proto::quorum::Condition;
use rusd_proto::rusdpb::MembershipIntent;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An entry of `--initial-cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The member's name.
    pub name: String,
    /// Its peer URLs, sorted.
    pub urls: Vec<String>,
}

/// A member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its ID.
    pub id: u64,
    /// Empty from a manual `member add` until its first start.
    pub name: String,
    /// Its peer URLs, sorted.
    pub urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Whether it has published itself, and so has had a Raft log.
    pub has_started: bool,
}

impl Member {
    pub(super) fn label(&self) -> String {
        match self.name.as_str() {
            "" => format!("{:x}", self.id),
            name => format!("{name} ({:x})", self.id),
        }
    }
}

/// Whose data a directory holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The history ID. 0 until automatic membership has been on.
    pub history: u64,
    /// The cluster ID.
    pub cluster: u64,
    /// The member ID.
    pub member: u64,
}

/// The newest point of an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The timeline that has the point.
    pub timeline: u32,
    /// Its Raft index.
    pub index: u64,
    /// The newest timeline, which may have no data.
    pub last_timeline: u32,
    /// The highest revision that the archive shows.
    pub revision_reached: i64,
}

/// The data that a new cluster starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// None.
    Nothing,
    /// That of the archive.
    Archive(RestorePoint),
}

/// A cluster that is to be bootstrapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// A member replaces its proposal only by one of a higher round.
    pub round: u64,
    /// In the order of the list. Each has drawn its own ID.
    pub members: Vec<Member>,
    /// Their data.
    pub source: Source,
}

impl Proposal {
    /// The IDs of one member. They are random, because they derive from the members' random IDs.
    pub fn owner(&self, member: u64) -> Owner {
        let with = |salt: u64| {
            let ids = self.members.iter().map(|it| it.id).chain([salt]);
            derived_ids::cluster_id(&ids.map(MemberId).collect::<Vec<_>>()).0
        };
        let history = with(self.round).max(1);
        Owner {
            history,
            cluster: with(history),
            member,
        }
    }

    pub(super) fn has(&self, member: u64) -> bool {
        self.members.iter().any(|it| it.id == member)
    }
}

/// What a member stores outside its data, so that it outlives a replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// Its ID in `proposal`. This is reset to 0 before Raft starts, so the ID is never used without its log.
    pub ticket: u64,
    /// The last proposal that it has recorded.
    pub proposal: Option<Proposal>,
    /// Whether all members have recorded the proposal.
    pub is_decided: bool,
    /// How often damaged data was replaced lately.
    pub replacements: u32,
}

/// The cluster as a running member sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// The cluster ID.
    pub cluster: u64,
    /// The member's ID.
    pub member: u64,
    /// 0 without a leader.
    pub leader: u64,
    /// The commit index.
    pub committed: u64,
    /// The applied index.
    pub applied: u64,
    /// The index through which applied entries are also synced. Release 2.0.0 sends none.
    #[serde(default)]
    pub synced: Option<u64>,
    /// Whether the member's own condition lets it lead. Release 2.0.0 reads this, and sends it even with a paused log.
    pub is_sound: bool,
    /// The condition of each member. They are not sent, because each member gets the health reports itself.
    #[serde(skip)]
    pub conditions: BTreeMap<u64, Condition>,
    /// As of the applied index.
    pub members: Vec<Member>,
    /// The IDs of former members.
    pub removed: BTreeSet<u64>,
    /// The peers that Raft is connected to.
    pub connected: BTreeSet<u64>,
    /// The members that run etcd.
    pub unsupported: BTreeSet<u64>,
    /// None until automatic membership has been on.
    pub intent: Option<MembershipIntent>,
}

impl View {
    /// Leaves out the [standbys](rusd_proto::standby), which the core neither manages nor waits for. A learner that the
    /// intent names is no standby, whatever its name. One that runs etcd stays, because it turns the core off.
    #[must_use]
    pub fn without_standbys(mut self) -> Self {
        let seats = self.intent.iter().flat_map(|it| &it.seats);
        self.members.retain(|it| {
            !(it.is_learner && rusd_proto::standby::is_standby_name(&it.name))
                || it.id == self.member
                || self.unsupported.contains(&it.id)
                || seats.clone().any(|seat| seat.member == it.id)
        });
        self
    }

    pub(super) fn leads(&self) -> bool {
        self.leader == self.member
    }

    pub(super) fn get(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|it| it.id == id)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|it| !it.is_learner)
    }

    pub(super) fn reaches(&self, id: u64) -> bool {
        id == self.member || self.connected.contains(&id)
    }

    pub(super) fn condition(&self, id: u64) -> Condition {
        match self.reaches(id) {
            true => self.conditions.get(&id).copied().unwrap_or_default(),
            false => Condition::Unreachable,
        }
    }

    /// The intended names. `member remove` drops a name at once, before the leader rewrites the intent.
    pub fn intended(&self) -> Vec<String> {
        let seats = self.intent.iter().flat_map(|it| &it.seats);
        seats
            .filter(|it| !self.removed.contains(&it.member))
            .map(|it| it.name.clone())
            .collect()
    }

    pub(super) fn is_leaving(&self, id: u64) -> bool {
        self.intent
            .as_ref()
            .is_some_and(|it| it.leaving.contains(&id))
    }
}

/// What a process is doing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum State {
    /// It has no data.
    Empty {
        /// The member ID that it has drawn. No process has voted under it.
        ticket: u64,
        /// What it would bootstrap with. None until it knows which point of its archive to restore.
        source: Option<Source>,
    },
    /// It creates, restores, adopts or opens its data.
    Opening,
    /// It runs Raft.
    Running(Box<View>),
    /// Its data is damaged or stale, or its member was removed.
    Unusable {
        /// Whether its backoff has passed.
        is_due: bool,
        /// Whether its data is intact, and a peer has told it of its removal. Release 2.0.0 does not send this.
        #[serde(default)]
        is_removed: bool,
    },
}

/// What a process says about itself, in a request and in a response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Random for each process.
    pub process: u64,
    /// Its name and peer URLs.
    pub own: Listed,
    /// `--initial-cluster`, in order.
    pub list: Vec<Listed>,
    /// `--initial-cluster-token`.
    pub cluster_token: String,
    /// What it is doing.
    pub state: State,
    /// Of its data. A part that is unknown is 0.
    pub owner: Owner,
    /// The last proposal that is on its disk.
    pub proposal: Option<Proposal>,
    /// Of a leader: the intended names that have no live member.
    pub open: Vec<String>,
    /// Of a running member: why automatic membership is off.
    pub off: Option<String>,
    /// Why it does not serve.
    pub waiting: Option<String>,
}

impl Report {
    pub(super) fn view(&self) -> Option<&View> {
        match &self.state {
            State::Running(view) => Some(view),
            _ => None,
        }
    }

    pub(super) fn ticket(&self) -> Option<u64> {
        match self.state {
            State::Empty { ticket, .. } => Some(ticket),
            _ => None,
        }
    }
}
