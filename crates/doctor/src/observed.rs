//! What the collector has seen. An `Err` says why something could not be seen.

use crate::Result;
use crate::metrics::Metrics;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::quorum::{self, Condition};
use rusd_x509::{Certificate, Malformed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const STALL_METRIC: &str = "rusd_write_stall_seconds";
pub(crate) const SICK_METRIC: &str = "rusd_member_sick";
pub(crate) const STANDBY_LAG_METRIC: &str = "rusd_standby_lag_seconds";

/// A part of [`metric_prefixes`].
pub(crate) const METRIC_PREFIXES: [&str; 6] = [
    "etcd_disk_wal_fsync_duration_seconds",
    "etcd_network_active_peers",
    "etcd_network_peer_round_trip_time_seconds",
    "etcd_server_feature_enabled",
    "etcd_server_quota_backend_bytes",
    "rusd_backup_",
];

/// Once they know the kind of a member and its recent counts, the rules read only metrics with these prefixes.
pub fn metric_prefixes() -> Vec<&'static str> {
    let others = [
        BUILD_INFO,
        TLS_RELOAD_FAILING,
        crate::etcd_size::RECORDS_METRIC,
        "rusd_checkpoint_missing",
        "rusd_snapshot_lacks_space",
        "rusd_client_connections",
        "rusd_disk_",
        "rusd_memory_",
        STALL_METRIC,
        SICK_METRIC,
        STANDBY_LAG_METRIC,
    ];
    [&METRIC_PREFIXES[..], &others].concat()
}

/// The gauge that is 1 for each TLS file that a member cannot reload.
pub const TLS_RELOAD_FAILING: &str = "rusd_tls_reload_failing";
/// The metric whose label `version` is rusd's own version.
pub const BUILD_INFO: &str = "rusd_build_info";

/// The start of the error that a relaying member lists in its status. The cause follows.
pub const RELAYING: &str = "relaying: ";

/// Why a member does not follow the log. Its linearizable reads prove nothing then, because a peer answers them.
pub fn relaying_cause(status: &pb::StatusResponse) -> Option<&str> {
    status
        .errors
        .iter()
        .find_map(|it| it.strip_prefix(RELAYING))
}

/// Part of the error of a [`Chain`] that has a certificate which rusd rejects.
pub(crate) const MALFORMED_CERTIFICATE: &str = "is malformed";

/// Who has observed the cluster. Remedies name what its user can change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Observer {
    /// `rusdctl doctor`.
    #[default]
    Command,
    /// `rusdctl console`.
    Console,
    /// A member, over its peer connections.
    Member,
}

/// All observations.
#[derive(Default)]
pub struct Cluster {
    /// Who has made them.
    pub observer: Observer,
    /// Seconds since 1970.
    pub now: i64,
    /// The cluster ID.
    pub id: u64,
    /// Empty if no endpoint returned the member list.
    pub members: Vec<Member>,
    /// Whether the member list came from a linearizable read.
    pub list_is_current: bool,
    /// Given endpoints that could not be used, with the reason.
    pub failed_endpoints: Vec<(String, String)>,
    /// Given endpoints that belong to another cluster.
    pub foreign_endpoints: Vec<String>,
    /// The certificates of all ports and files.
    pub certificates: Vec<Chain>,
    /// None if the comparison was skipped.
    pub hashes: Option<Hashes>,
}

/// A member of the list.
pub struct Member {
    /// Its entry in the list.
    pub listed: pb::Member,
    /// Its responses.
    pub probe: Result<Probe>,
}

/// The responses of a reachable member.
pub struct Probe {
    /// Its client URL.
    pub endpoint: String,
    /// A size or an index of 0 is unknown.
    pub status: pb::StatusResponse,
    /// The outcome of a linearizable read. For a learner: whether it has a leader.
    pub health: Result<()>,
    /// Its `/metrics`.
    pub metrics: Result<Metrics>,
    /// Its arguments.
    pub command_line: Result<Vec<String>>,
    /// `rusd` or `etcd`, if that is known without the metrics.
    pub kind: Option<&'static str>,
    /// None if it is not known.
    pub exposure: Option<Exposure>,
}

/// How any web page can read from a member's gateway, with no login and no client certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    /// By a cross-origin request, because `--cors` is open.
    pub any_origin: bool,
    /// By DNS rebinding, because there is no TLS and `--host-whitelist` is open. On rusd, `--cors` must be open too.
    pub any_host: bool,
}

impl Exposure {
    /// The remedy for any exposure.
    pub const REMEDY: &str = "Enable auth, or require client certificates. On rusd, it is enough to remove * from \
                              --cors. On etcd, --cors and --host-whitelist stop only the reading.";

    /// The flags that are open, as a clause. None if there is no exposure.
    pub fn open_flags(self) -> Option<&'static str> {
        match (self.any_origin, self.any_host) {
            (true, true) => Some("--cors and --host-whitelist are open"),
            (true, false) => Some("--cors is open"),
            (false, true) => Some("--host-whitelist is open"),
            (false, false) => None,
        }
    }

    /// The warning for members whose [`open_flags`](Self::open_flags) are equal.
    pub fn message(open_flags: &str, members: &str) -> String {
        format!(
            "Auth is off, and {open_flags} on {members}. Any web page can read and change all keys through a browser \
             that can reach the cluster."
        )
    }
}

/// When a certificate expires.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Expiry {
    /// Whom it names.
    pub subject: String,
    /// Seconds since 1970.
    pub not_after: i64,
}

/// The expiry of each certificate that can be parsed.
pub fn expiries(chain: &[impl AsRef<[u8]>]) -> Vec<Expiry> {
    chain.iter().flat_map(|der| expiry(der.as_ref())).collect()
}

/// The expiry of every certificate, or the fault of the first one that cannot be parsed.
pub fn checked_expiries(chain: &[impl AsRef<[u8]>]) -> Result<Vec<Expiry>> {
    let numbered = chain.iter().zip(1..).map(|(der, number)| {
        expiry(der.as_ref())
            .map_err(|fault| format!("certificate {number} {MALFORMED_CERTIFICATE} ({fault})"))
    });
    numbered.collect()
}

fn expiry(der: &[u8]) -> std::result::Result<Expiry, Malformed> {
    Certificate::decode(der).map(|it| Expiry {
        subject: it.subject_text(),
        not_after: it.not_after(),
    })
}

/// The certificates of a port or a file.
#[derive(Clone, Serialize, Deserialize)]
pub struct Chain {
    /// The port or the file, as part of a sentence.
    pub place: String,
    /// Whether this is a leaf certificate with its chain. A CA file may also contain unused ones.
    pub has_leaf: bool,
    /// The certificates.
    pub certificates: Result<Vec<Expiry>>,
}

/// HashKV of the healthy members at one revision.
#[derive(Default)]
pub struct Hashes {
    /// The revision.
    pub revision: i64,
    /// By member ID.
    pub by_member: BTreeMap<u64, Hash>,
}

/// HashKV of one member.
#[derive(Clone, Debug, PartialEq)]
pub enum Hash {
    /// It has responded.
    Value {
        /// The revision that it is compacted to.
        compacted: i64,
        /// The hash.
        hash: u32,
    },
    /// The member lacks the revision after a linearizable read, although another member had it before.
    MissingRevision,
    /// It has not responded with a hash.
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

    /// None if it is unreachable.
    pub fn status(&self) -> Option<&pb::StatusResponse> {
        Some(&self.probe.as_ref().ok()?.status)
    }

    /// None if they could not be read.
    pub fn metrics(&self) -> Option<&Metrics> {
        self.probe.as_ref().ok()?.metrics.as_ref().ok()
    }

    /// Whether it is reachable and can serve.
    pub fn is_healthy(&self) -> bool {
        self.condition().is_fit()
    }

    /// What its probe shows. A member that is catching up after a fault still counts as overrun. Other checks judge
    /// space and alarms.
    pub(crate) fn condition(&self) -> Condition {
        match self.relaying_cause() {
            Some(cause) if cause.starts_with("missing_files") => Condition::MissingFiles,
            Some(cause) if cause.starts_with("full_disk") => Condition::FullDisk,
            Some(_) => Condition::Overrun,
            None if self.stall_seconds().is_some() => Condition::Stalled,
            None if self.probe.as_ref().is_ok_and(|it| it.health.is_ok()) => Condition::Fit,
            None => Condition::Unreachable,
        }
    }

    pub(crate) fn relaying_cause(&self) -> Option<&str> {
        relaying_cause(self.status()?)
    }

    /// Whether its open files were deleted, moved or replaced.
    pub(crate) fn lacks_files(&self) -> bool {
        self.condition() == Condition::MissingFiles
    }

    /// A member with a hung disk still serves reads.
    pub(crate) fn stall_seconds(&self) -> Option<f64> {
        self.metrics()?.value(STALL_METRIC).filter(|it| *it > 0.0)
    }

    /// Whether it is healthy and names itself as the leader.
    pub fn is_leader(&self) -> bool {
        self.is_healthy() && self.status().is_some_and(|it| it.leader == self.listed.id)
    }

    /// rusd reports an etcd version, so only the metrics distinguish the two.
    pub fn kind(&self) -> Option<&'static str> {
        let kinds = [("rusd_", "rusd"), ("etcd_server_go_version", "etcd")];
        let shows = |prefix| self.metrics().is_some_and(|it| it.has_prefix(prefix));
        let shown = kinds.into_iter().find(|it| shows(it.0)).map(|it| it.1);
        shown.or(self.probe.as_ref().ok()?.kind)
    }

    /// rusd's own version. None for etcd.
    pub fn rusd_version(&self) -> Option<&str> {
        self.metrics()?.samples(BUILD_INFO).next()?.label("version")
    }

    /// The last value of a flag on its command line, in any of the forms that Go accepts.
    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        let words = self.probe.as_ref().ok()?.command_line.as_ref().ok()?;
        words.iter().enumerate().rev().find_map(|(at, word)| {
            let word = word.strip_prefix('-')?.trim_start_matches('-');
            match word.strip_prefix(name)? {
                "" => words.get(at + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        })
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

    /// In seconds, since its start.
    pub(crate) fn fsync_p99(&self) -> Option<f64> {
        self.metrics()?
            .p99("etcd_disk_wal_fsync_duration_seconds", |_| true)
    }

    /// In seconds, since its start.
    pub(crate) fn round_trip_p99(&self, peer: &Member) -> Option<f64> {
        let id = format!("{:x}", peer.listed.id);
        let name = "etcd_network_peer_round_trip_time_seconds";
        self.metrics()?.p99(name, |it| it.label("To") == Some(&id))
    }

    /// etcd has no series for a peer that it has never been connected to.
    pub(crate) fn is_disconnected_from(&self, peer: &Member) -> bool {
        let id = format!("{:x}", peer.listed.id);
        let lacks_link = |metrics: &Metrics| {
            let mut links = metrics.samples("etcd_network_active_peers");
            !links.any(|it| it.label("Remote") == Some(&id) && it.value > 0.0)
        };
        self.listed.id != peer.listed.id && self.metrics().is_some_and(lacks_link)
    }
}

/// Whether the round trip between two members can delay a write. A standby is meant to be far away.
pub(crate) fn delays_writes(one: &Member, other: &Member) -> bool {
    one.listed.id != other.listed.id && !one.listed.is_standby() && !other.listed.is_standby()
}

impl Cluster {
    /// The members that are not learners.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| !member.listed.is_learner)
    }

    /// How many voters are a majority.
    pub fn quorum(&self) -> usize {
        quorum::majority(self.voters().count())
    }

    /// The members that have responded.
    pub fn reachable(&self) -> impl Iterator<Item = (&Member, &Probe)> {
        self.members
            .iter()
            .filter_map(|member| Some((member, member.probe.as_ref().ok()?)))
    }

    /// Whether a member that has responded reports a peer connection to this one.
    pub(crate) fn is_connected(&self, member: &Member) -> bool {
        let mut others = self
            .members
            .iter()
            .filter(|it| it.listed.id != member.listed.id);
        others.any(|it| it.metrics().is_some() && !it.is_disconnected_from(member))
    }

    /// Committed entries that a member has not applied.
    pub fn lag(&self, member: &Member) -> Option<u64> {
        let commit = self.reachable().map(|it| it.1.status.raft_index).max()?;
        let applied = member.status()?.raft_applied_index;
        (applied > 0).then(|| commit.saturating_sub(applied))
    }

    /// The highest 99th percentile of the round trips from a member to its peers, other than standbys.
    pub(crate) fn round_trip_p99(&self, from: &Member) -> Option<f64> {
        self.members
            .iter()
            .filter(|peer| !peer.listed.is_standby())
            .filter_map(|peer| from.round_trip_p99(peer))
            .reduce(f64::max)
    }
}
