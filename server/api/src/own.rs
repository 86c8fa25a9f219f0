//! The services that rusd has and etcd does not. One table defines their names, gRPC handlers, gateway routes and
//! permissions. They are not variants of [`Rpc`](super::Rpc), because programs match on that type exhaustively.

use super::auth::Authorizer;
use super::call::Method;
use super::observe::metrics::RpcCounters;
use super::observe::observed::Observed;
use super::observe::slow::Asked;
use super::{Api, Caller};
use prost::Message;
use rusd_process::audit::KeyUse;
use rusd_proto::{Code, EtcdError};
use std::fmt::Debug;

/// Passes the table of services to the macro `$with`. Every call is unary. A row names the call, its gRPC method, its
/// gateway path below `/v3/rusd/`, who may call it, and its function in [`Api`].
#[rustfmt::skip]
#[macro_export]
macro_rules! own_rpcs {
    ($with:ident) => { $with! {
        Backup = "rusdpb.Backup", backup_server::BackupServer {
            BackupNow = "Now", "backup/now", Root, now as backup_now: BackupNowRequest -> BackupNowResponse;
        }
        Diagnosis = "rusdpb.Diagnosis", diagnosis_server::DiagnosisServer {
            DiagnosisExamine = "Examine", "diagnosis/examine", Root,
                examine as diagnosis_examine: ExamineRequest -> ExamineResponse;
        }
        History = "rusdpb.History", history_server::HistoryServer {
            HistoryQuotaSet = "QuotaSet", "history/quota/set", Root,
                quota_set as history_quota_set: HistoryQuotaSetRequest -> QuotaSetResponse;
            HistoryQuotaList = "QuotaList", "history/quota/list", Root,
                quota_list as history_quota_list: QuotaListRequest -> HistoryQuotaListResponse;
        }
        Insight = "rusdpb.Insight", insight_server::InsightServer {
            InsightMetrics = "Metrics", "insight/metrics", Root,
                metrics as insight_metrics: MetricsRequest -> MetricsResponse;
            InsightDoctor = "Doctor", "insight/doctor", Root, doctor as insight_doctor: DoctorRequest -> DoctorResponse;
        }
        Membership = "rusdpb.Membership", membership_server::MembershipServer {
            MembershipResize = "Resize", "membership/resize", Root,
                resize as membership_resize: ResizeRequest -> ResizeResponse;
            MembershipStatus = "Status", "membership/status", Root,
                status as membership_status: MembershipStatusRequest -> MembershipStatus;
        }
        Policy = "rusdpb.Policy", policy_server::PolicyServer {
            QuotaSet = "QuotaSet", "policy/quota/set", Root,
                quota_set as quota_set: QuotaSetRequest -> QuotaSetResponse;
            QuotaList = "QuotaList", "policy/quota/list", Root,
                quota_list as quota_list: QuotaListRequest -> QuotaListResponse;
            QuotaDelete = "QuotaDelete", "policy/quota/delete", Root,
                quota_delete as quota_delete: QuotaDeleteRequest -> QuotaDeleteResponse;
            LimitSet = "LimitSet", "policy/limit/set", Root,
                limit_set as limit_set: LimitSetRequest -> LimitSetResponse;
            LimitList = "LimitList", "policy/limit/list", Root,
                limit_list as limit_list: LimitListRequest -> LimitListResponse;
            LimitDelete = "LimitDelete", "policy/limit/delete", Root,
                limit_delete as limit_delete: LimitDeleteRequest -> LimitDeleteResponse;
        }
        Session = "rusdpb.Session", session_server::SessionServer {
            SessionEnd = "End", "session/end", User, end as session_end: SessionEndRequest -> SessionEndResponse;
        }
        Usage = "rusdpb.Usage", usage_server::UsageServer {
            UsageSizes = "Sizes", "usage/sizes", Root, sizes as usage_sizes: SizesRequest -> SizesResponse;
            UsageActivity = "Activity", "usage/activity", Root,
                activity as usage_activity: ActivityRequest -> ActivityResponse;
            UsageClients = "Clients", "usage/clients", Root,
                clients as usage_clients: ClientsRequest -> ClientsResponse;
        }
    } };
}
pub use own_rpcs;

/// Who may make a call when auth is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Root,
    User,
}

macro_rules! names {
    ($($service:ident = $full_name:literal, $module:ident::$server:ident {
        $($rpc:ident = $name:literal, $route:literal, $access:ident,
            $method:ident as $function:ident: $request:ident -> $response:ident;)*
    })*) => {
        /// A call of one of rusd's own services.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(clippy::enum_variant_names)] // Each begins with its service.
        pub enum OwnRpc {
            $($(#[doc = $name] $rpc,)*)*
        }

        impl OwnRpc {
            /// How many there are.
            pub const COUNT: usize = Self::ALL.len();
            /// All of them, in the order of their numbers.
            pub const ALL: [Self; [$($($name,)*)*].len()] = [$($(Self::$rpc,)*)*];

            /// `/service/method`.
            pub fn path(self) -> &'static str {
                match self {
                    $($(Self::$rpc => concat!("/", $full_name, "/", $name),)*)*
                }
            }

            /// The full name of its service, and its name within that service.
            pub fn names(self) -> (&'static str, &'static str) {
                match self {
                    $($(Self::$rpc => ($full_name, $name),)*)*
                }
            }

            fn access(self) -> Access {
                match self {
                    $($(Self::$rpc => Access::$access,)*)*
                }
            }
        }
    };
}

own_rpcs!(names);

impl OwnRpc {
    /// The call at `/service/method`.
    pub fn at(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|rpc| rpc.path() == path)
    }

    /// Whether rusd has a service of this full name.
    pub fn has_service(full_name: &str) -> bool {
        Self::ALL.iter().any(|rpc| rpc.names().0 == full_name)
    }
}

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

impl Method for OwnRpc {
    fn path(self) -> &'static str {
        Self::path(self)
    }

    fn counters(self) -> &'static RpcCounters {
        RpcCounters::of_own(self)
    }

    fn observe(self, observed: &mut Observed<'_>, asked: &impl Asked) -> Result<(), EtcdError> {
        observed.audit(self.path(), asked)
    }

    fn is_served_by_learners(self) -> bool {
        true
    }

    async fn authorize(self, auth: Authorizer<'_>, caller: &Caller) -> Result<(), EtcdError> {
        let verdict = auth.authorize(caller, |may| match self.access() {
            Access::Root => may.root(),
            Access::User => may.authenticated(),
        });
        verdict.await.map(drop)
    }
}

impl Api {
    /// Answers a call of rusd's own services. The logs show the request.
    pub(super) async fn own_unary<T: Message + 'static>(
        &self,
        rpc: OwnRpc,
        caller: &Caller,
        request: impl Message + Debug,
        answer: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        self.unary(rpc, caller, Shown(request), answer).await
    }
}
