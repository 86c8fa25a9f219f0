//! The services that rusd has and etcd does not. One table defines their names, functions and gateway routes.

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
        Backup = "rusdpb.Backup" {
            BackupNow = "Now", "backup/now", backup_now;
        }
        Diagnosis = "rusdpb.Diagnosis" {
            DiagnosisExamine = "Examine", "diagnosis/examine", diagnosis_examine;
        }
        History = "rusdpb.History" {
            HistoryQuotaSet = "QuotaSet", "history/quota/set", history_quota_set;
            HistoryQuotaList = "QuotaList", "history/quota/list", history_quota_list;
        }
        Insight = "rusdpb.Insight" {
            InsightMetrics = "Metrics", "insight/metrics", insight_metrics;
            InsightDoctor = "Doctor", "insight/doctor", insight_doctor;
        }
        Membership = "rusdpb.Membership" {
            MembershipResize = "Resize", "membership/resize", membership_resize;
            MembershipStatus = "Status", "membership/status", membership_status;
        }
        Policy = "rusdpb.Policy" {
            QuotaSet = "QuotaSet", "policy/quota/set", quota_set;
            QuotaList = "QuotaList", "policy/quota/list", quota_list;
            QuotaDelete = "QuotaDelete", "policy/quota/delete", quota_delete;
            LimitSet = "LimitSet", "policy/limit/set", limit_set;
            LimitList = "LimitList", "policy/limit/list", limit_list;
            LimitDelete = "LimitDelete", "policy/limit/delete", limit_delete;
        }
        Session = "rusdpb.Session" {
            SessionEnd = "End", "session/end", session_end;
        }
        Usage = "rusdpb.Usage" {
            UsageSizes = "Sizes", "usage/sizes", usage_sizes;
            UsageActivity = "Activity", "usage/activity", usage_activity;
            UsageClients = "Clients", "usage/clients", usage_clients;
            UsageConnections = "Connections", "usage/connections", usage_connections;
            UsageDisconnect = "Disconnect", "usage/disconnect", usage_disconnect;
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
