//! The services that rusd has and etcd does not. One table defines their names, gRPC handlers and gateway routes.

use super::observe::slow::Asked;
use super::{Api, Caller, Rpc};
use prost::Message;
use rusd_process::audit::KeyUse;
use rusd_proto::{Code, EtcdError};
use std::fmt::Debug;

/// Passes the table of services to the macro `$with`. Every call is unary. A row names the call, its gRPC method, its
/// gateway path below `/v3/rusd/`, and its function in [`Api`].
#[rustfmt::skip]
#[macro_export]
macro_rules! own_rpcs {
    ($with:ident) => { $with! {
        Backup = "rusdpb.Backup", backup_server::BackupServer {
            BackupNow = "Now", "backup/now", now as backup_now: BackupNowRequest -> BackupNowResponse;
        }
        Diagnosis = "rusdpb.Diagnosis", diagnosis_server::DiagnosisServer {
            DiagnosisExamine = "Examine", "diagnosis/examine",
                examine as diagnosis_examine: ExamineRequest -> ExamineResponse;
        }
        History = "rusdpb.History", history_server::HistoryServer {
            HistoryQuotaSet = "QuotaSet", "history/quota/set",
                quota_set as history_quota_set: HistoryQuotaSetRequest -> QuotaSetResponse;
            HistoryQuotaList = "QuotaList", "history/quota/list",
                quota_list as history_quota_list: QuotaListRequest -> HistoryQuotaListResponse;
        }
        Insight = "rusdpb.Insight", insight_server::InsightServer {
            InsightMetrics = "Metrics", "insight/metrics",
                metrics as insight_metrics: MetricsRequest -> MetricsResponse;
            InsightDoctor = "Doctor", "insight/doctor", doctor as insight_doctor: DoctorRequest -> DoctorResponse;
        }
        Membership = "rusdpb.Membership", membership_server::MembershipServer {
            MembershipResize = "Resize", "membership/resize",
                resize as membership_resize: ResizeRequest -> ResizeResponse;
            MembershipStatus = "Status", "membership/status",
                status as membership_status: MembershipStatusRequest -> MembershipStatus;
        }
        Policy = "rusdpb.Policy", policy_server::PolicyServer {
            QuotaSet = "QuotaSet", "policy/quota/set", quota_set as quota_set: QuotaSetRequest -> QuotaSetResponse;
            QuotaList = "QuotaList", "policy/quota/list",
                quota_list as quota_list: QuotaListRequest -> QuotaListResponse;
            QuotaDelete = "QuotaDelete", "policy/quota/delete",
                quota_delete as quota_delete: QuotaDeleteRequest -> QuotaDeleteResponse;
            LimitSet = "LimitSet", "policy/limit/set", limit_set as limit_set: LimitSetRequest -> LimitSetResponse;
            LimitList = "LimitList", "policy/limit/list",
                limit_list as limit_list: LimitListRequest -> LimitListResponse;
            LimitDelete = "LimitDelete", "policy/limit/delete",
                limit_delete as limit_delete: LimitDeleteRequest -> LimitDeleteResponse;
        }
        Session = "rusdpb.Session", session_server::SessionServer {
            SessionEnd = "End", "session/end", end as session_end: SessionEndRequest -> SessionEndResponse;
        }
        Usage = "rusdpb.Usage", usage_server::UsageServer {
            UsageSizes = "Sizes", "usage/sizes", sizes as usage_sizes: SizesRequest -> SizesResponse;
            UsageActivity = "Activity", "usage/activity",
                activity as usage_activity: ActivityRequest -> ActivityResponse;
            UsageClients = "Clients", "usage/clients", clients as usage_clients: ClientsRequest -> ClientsResponse;
            UsageConnections = "Connections", "usage/connections",
                connections as usage_connections: ConnectionsRequest -> ConnectionsResponse;
            UsageDisconnect = "Disconnect", "usage/disconnect",
                disconnect as usage_disconnect: DisconnectRequest -> DisconnectResponse;
        }
    } };
}
pub use own_rpcs;

/// A request as the logs show it. It must hold no value and no password.
struct Shown<M>(M);

/// The logs show at most so many characters of a request.
const SHOWN_CHARS_MAX: usize = 1024;

impl<M: Message + Debug> Asked for Shown<M> {
    fn content(&self) -> String {
        let content = format!("{:?}", self.0);
        content.chars().take(SHOWN_CHARS_MAX).collect()
    }

    fn size_bytes(&self) -> usize {
        self.0.encoded_len()
    }

    fn keys(&self) -> Vec<KeyUse> {
        Vec::new()
    }
}

/// InvalidArgument, with a text that names the field, its value and the remedy.
pub(super) fn invalid(text: String) -> EtcdError {
    let code = Code::InvalidArgument;
    EtcdError::Unreadable { code, text }
}

impl Api {
    /// Answers a call of rusd's own services. The logs show the request.
    pub(super) async fn own_unary<T: Message + 'static>(
        &self,
        rpc: Rpc,
        caller: &Caller,
        request: impl Message + Debug,
        answer: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        self.unary(rpc, caller, Shown(request), answer).await
    }
}
