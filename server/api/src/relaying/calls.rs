//! What relaying needs to know about each call.

use crate::own::OwnRpc;
use crate::{CallType, Rpc};

/// A call of etcd's services or of rusd's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnyRpc {
    /// One of etcd's API.
    Etcd(Rpc),
    /// One of rusd's own services.
    Own(OwnRpc),
}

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

impl AnyRpc {
    /// `Maintenance.Snapshot`.
    pub const SNAPSHOT: Self = Self::Etcd(Rpc::Snapshot);

    /// The call at `/service/method`.
    pub fn at(path: &str) -> Option<Self> {
        Rpc::at(path)
            .map(Self::Etcd)
            .or_else(|| OwnRpc::at(path).map(Self::Own))
    }

    /// `/service/method`.
    pub fn path(self) -> &'static str {
        match self {
            Self::Etcd(rpc) => rpc.path(),
            Self::Own(rpc) => rpc.path(),
        }
    }

    /// Which sides of the call stream.
    pub fn kind(self) -> CallType {
        match self {
            Self::Etcd(rpc) => rpc.kind(),
            Self::Own(_) => CallType::Unary,
        }
    }

    #[rustfmt::skip]
    pub(crate) fn subject(self) -> Subject {
        use {OwnRpc::*, Rpc::*};
        match self {
            Self::Etcd(HealthCheck | HealthList | HealthWatch) => Subject::Probe,
            Self::Etcd(Status | Hash | HashKv | Defragment | MoveLeader)
            | Self::Own(BackupNow | DiagnosisExamine | InsightMetrics | InsightDoctor | MembershipStatus)
            | Self::Own(UsageActivity | UsageClients) => Subject::Member,
            Self::Etcd(MemberList) => Subject::MemberList,
            Self::Etcd(Range | RangeStream | Txn | Snapshot)
            | Self::Own(UsageSizes | QuotaList | HistoryQuotaList | LimitList) => Subject::Read,
            _ => Subject::Cluster,
        }
    }

    /// Whether its client resumes it at once if it ends with Unavailable.
    pub fn is_resumed(self) -> bool {
        matches!(self, Self::Etcd(Rpc::Watch | Rpc::LeaseKeepAlive))
    }

    /// Whether it may wait for other clients for any time.
    pub fn is_open_ended(self) -> bool {
        self.is_resumed() || matches!(self, Self::Etcd(Rpc::Observe | Rpc::Lock | Rpc::Campaign))
    }

    pub(crate) fn has_password(self) -> bool {
        matches!(
            self,
            Self::Etcd(Rpc::Authenticate | Rpc::UserAdd | Rpc::UserChangePassword)
        )
    }
}
