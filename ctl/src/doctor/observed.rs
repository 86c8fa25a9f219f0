//! What the collector has seen. An `Err` says why something could not be seen.

use crate::Result;
use crate::metrics::Metrics;
use crate::tls::Expiry;
use rusd_proto::etcdserverpb as pb;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Cluster {
    /// Seconds since 1970.
    pub now: i64,
    pub id: u64,
    /// Empty if no endpoint returned the member list.
    pub members: Vec<Member>,
    /// Whether the member list came from a linearizable read.
    pub list_is_current: bool,
    /// Given endpoints that could not be used, with the reason.
    pub failed_endpoints: Vec<(String, String)>,
    /// Given endpoints that belong to another cluster.
    pub foreign_endpoints: Vec<String>,
    pub certificates: Vec<Chain>,
    /// None if the comparison was skipped.
    pub hashes: Option<Hashes>,
}

pub struct Member {
    pub listed: pb::Member,
    pub probe: Result<Probe>,
}

/// The responses of a reachable member.
pub struct Probe {
    pub endpoint: String,
    pub status: pb::StatusResponse,
    /// The outcome of a linearizable read. For a learner: whether it has a leader.
    pub health: Result<()>,
    pub metrics: Result<Metrics>,
    pub command_line: Result<Vec<String>>,
}

/// The certificates of a port or a file.
pub struct Chain {
    pub place: String,
    /// Whether this is a leaf certificate with its chain. A CA file may also contain unused ones.
    pub has_leaf: bool,
    pub certificates: Result<Vec<Expiry>>,
}

/// HashKV of the healthy members at one revision.
#[derive(Default)]
pub struct Hashes {
    pub revision: i64,
    pub by_member: BTreeMap<u64, Hash>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Hash {
    Value {
        compacted: i64,
        hash: u32,
    },
    /// The member lacks the revision after a linearizable read, although another member had it before.
    MissingRevision,
    Failed(String),
}

impl Member {
    /// A member has no name until its first start.
    pub fn name(&self) -> String {
        match self.listed.name.as_str() {
            "" => format!("{:x}", self.listed.id),
            name => name.to_owned(),
        }
    }

    pub fn status(&self) -> Option<&pb::StatusResponse> {
        Some(&self.probe.as_ref().ok()?.status)
    }

    pub fn metrics(&self) -> Option<&Metrics> {
        self.probe.as_ref().ok()?.metrics.as_ref().ok()
    }

    pub fn is_healthy(&self) -> bool {
        self.probe.as_ref().is_ok_and(|probe| probe.health.is_ok())
    }

    pub fn is_leader(&self) -> bool {
        self.is_healthy() && self.status().is_some_and(|it| it.leader == self.listed.id)
    }

    /// rusd reports an etcd version, so only the metrics distinguish the two.
    pub fn kind(&self) -> Option<&'static str> {
        let kinds = [("rusd_", "rusd"), ("etcd_server_go_version", "etcd")];
        let metrics = self.metrics()?;
        kinds
            .into_iter()
            .find(|it| metrics.has_prefix(it.0))
            .map(|it| it.1)
    }

    /// Negative if the quota is disabled. etcd 3.5 has it only as a metric.
    pub fn quota(&self) -> Option<i64> {
        let metric = || {
            self.metrics()?
                .samples("etcd_server_quota_backend_bytes")
                .next()
        };
        match self.status()?.db_size_quota {
            0 => metric()
                .map(|it| it.value as i64)
                .filter(|quota| *quota != 0),
            quota => Some(quota),
        }
    }

    pub fn fsync_p99(&self) -> Option<f64> {
        self.metrics()?
            .p99("etcd_disk_wal_fsync_duration_seconds", |_| true)
    }

    pub fn round_trip_p99(&self, peer: &Member) -> Option<f64> {
        let id = format!("{:x}", peer.listed.id);
        let name = "etcd_network_peer_round_trip_time_seconds";
        self.metrics()?.p99(name, |it| it.label("To") == Some(&id))
    }

    /// etcd has no series for a peer that it has never been connected to.
    pub fn is_disconnected_from(&self, peer: &Member) -> bool {
        let id = format!("{:x}", peer.listed.id);
        let lacks_link = |metrics: &Metrics| {
            let mut links = metrics.samples("etcd_network_active_peers");
            !links.any(|it| it.label("Remote") == Some(&id) && it.value > 0.0)
        };
        self.listed.id != peer.listed.id && self.metrics().is_some_and(lacks_link)
    }
}

impl Cluster {
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| !member.listed.is_learner)
    }

    pub fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    pub fn reachable(&self) -> impl Iterator<Item = (&Member, &Probe)> {
        self.members
            .iter()
            .filter_map(|member| Some((member, member.probe.as_ref().ok()?)))
    }

    /// The highest 99th percentile of the round trips from a member to its peers.
    pub fn round_trip_p99(&self, from: &Member) -> Option<f64> {
        self.members
            .iter()
            .filter_map(|peer| from.round_trip_p99(peer))
            .reduce(f64::max)
    }
}
