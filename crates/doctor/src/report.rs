//! The result of a diagnosis. Its fields are the JSON format of `rusdctl doctor`.

use rusd_proto::rusdpb::{DoctorFinding, DoctorMember, DoctorResponse};
use serde::Serialize;

/// The state of a cluster.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether a finding is a blocker.
    pub blocked: bool,
    /// Hexadecimal, like member IDs: many JSON parsers round 64-bit numbers.
    pub cluster_id: Option<String>,
    /// The age of the newest restorable point of the continuous backup, if there is one.
    pub backup_age_seconds: Option<f64>,
    /// In the order in which they were observed.
    pub members: Vec<MemberReport>,
    /// The worst first.
    pub findings: Vec<Finding>,
}

/// The state of a member. None means unknown.
#[derive(Debug, Serialize)]
pub struct MemberReport {
    /// Its ID if it has no name yet.
    pub name: String,
    /// Hexadecimal.
    pub id: String,
    /// Its client URL.
    pub endpoint: Option<String>,
    /// `rusd` or `etcd`.
    pub kind: Option<&'static str>,
    /// The etcd version that it reports.
    pub version: Option<String>,
    /// `leader`, `voter`, `learner` or `standby`.
    pub role: &'static str,
    /// `healthy`, `unhealthy`, `unreachable`, or `unknown` if only its peers can reach it. A member that serves but
    /// is sick has `full-disk`, `broken-link`, `starved`, `slow-disk` or `slow-network`.
    /// One that does not follow the log has `relaying`.
    pub health: &'static str,
    /// Committed entries that it has not applied.
    pub lag_entries: Option<u64>,
    /// Of a standby: the time since it was last known to have every write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<f64>,
    /// The size of its database.
    pub db_bytes: Option<i64>,
    /// Negative if the quota is disabled.
    pub quota_bytes: Option<i64>,
    /// The alarms that are raised for it.
    pub alarms: Vec<String>,
    /// Since its start.
    pub fsync_p99_seconds: Option<f64>,
    /// To its slowest peer, since its start.
    pub peer_round_trip_p99_seconds: Option<f64>,
    /// Whether the cluster stays available while it restarts.
    pub can_restart: bool,
    /// Why, or why not.
    pub restart_reason: String,
    /// Whether `--adopt-etcd-data` can replace it now. False for a rusd member.
    pub can_adopt: bool,
    /// Why, or why not.
    pub adopt_reason: String,
}

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// It must be repaired before any maintenance.
    Blocker,
    /// It needs attention.
    Warning,
    /// The check could not finish.
    Unchecked,
    /// The check has passed.
    Ok,
}

impl Level {
    /// Its name in reports.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// One result of a check.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// How serious it is.
    pub level: Level,
    /// The name of the check.
    pub check: &'static str,
    /// What was found.
    pub message: String,
    /// None only at the level `Ok`.
    pub remedy: Option<String>,
    /// Whether it is unchecked only because a latency has too few samples so far.
    #[serde(skip)]
    pub lacks_samples: bool,
}

impl From<Report> for DoctorResponse {
    fn from(report: Report) -> Self {
        let member = |it: MemberReport| DoctorMember {
            name: it.name,
            id: it.id,
            endpoint: it.endpoint.unwrap_or_default(),
            kind: it.kind.unwrap_or_default().into(),
            version: it.version.unwrap_or_default(),
            role: it.role.into(),
            health: it.health.into(),
            lag_entries: it.lag_entries,
            lag_seconds: it.lag_seconds,
            db_bytes: it.db_bytes,
            quota_bytes: it.quota_bytes,
            fsync_p99_seconds: it.fsync_p99_seconds,
            peer_round_trip_p99_seconds: it.peer_round_trip_p99_seconds,
            alarms: it.alarms,
            can_restart: it.can_restart,
            restart_reason: it.restart_reason,
        };
        let finding = |it: Finding| DoctorFinding {
            level: it.level.name(),
            check: it.check.into(),
            message: it.message,
            remedy: it.remedy.unwrap_or_default(),
        };
        Self {
            blocked: report.blocked,
            cluster_id: report.cluster_id.unwrap_or_default(),
            backup_age_seconds: report.backup_age_seconds,
            members: report.members.into_iter().map(member).collect(),
            findings: report.findings.into_iter().map(finding).collect(),
        }
    }
}
