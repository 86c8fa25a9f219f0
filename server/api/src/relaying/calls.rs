//! What relaying needs to know about each call.

use crate::Rpc;

/// What a call is about. That decides where a relaying member has it answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// It stays local, and needs no login.
    Probe,
    /// It stays local. A peer checks the caller, if one is available.
    Member,
    /// It is relayed. Without a peer it stays local, because `doctor` needs it.
    MemberList,
    /// It is relayed. Without a peer, its serializable form may stay local.
    Read,
    /// It is relayed or refused.
    Cluster,
}

impl Rpc {
    #[rustfmt::skip]
    pub(crate) fn subject(self) -> Subject {
        use Rpc::*;
        match self {
            HealthCheck | HealthList | HealthWatch => Subject::Probe,
            Status | Hash | HashKv | Defragment | MoveLeader
            | BackupNow | DiagnosisExamine | InsightMetrics | InsightDoctor | MembershipStatus
            | UsageActivity | UsageClients | UsageConnections | UsageDisconnect => Subject::Member,
            MemberList => Subject::MemberList,
            Range | RangeStream | Txn | Snapshot
            | UsageSizes | QuotaList | HistoryQuotaList | LimitList => Subject::Read,
            _ => Subject::Cluster,
        }
    }

    /// Whether its client resumes it at once if it ends with Unavailable.
    pub fn is_resumed(self) -> bool {
        matches!(self, Rpc::Watch | Rpc::LeaseKeepAlive)
    }

    /// Whether it may wait for other clients for any time.
    pub fn is_open_ended(self) -> bool {
        self.is_resumed() || matches!(self, Rpc::Observe | Rpc::Lock | Rpc::Campaign)
    }

    pub(crate) fn has_password(self) -> bool {
        matches!(
            self,
            Rpc::Authenticate | Rpc::UserAdd | Rpc::UserChangePassword
        )
    }
}
