//! When this member relays its clients' calls, and which ones. `src/rpc/relay` carries them.

use super::auth::Authorizer;
use super::call::Method;
use super::consensus::{Consensus, refusal};
use super::observe::observed::Observed;
use super::own::OwnRpc;
use super::{Api, CallType, Caller, Rpc};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use prometheus::IntGauge;
use prost::Message;
use rusd_messages::RaftStatus;
use rusd_messages::metrics::gauge;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_storage::ReadAt;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// How often a relaying member checks whether it has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The key that `etcdctl endpoint health` reads.
const HEALTH_KEY: &[u8] = b"health";

static RELAYING: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_member_relaying",
        "1 while this member does not follow the Raft log, and relays or refuses its clients' calls.",
    )
});

/// Why this member is relaying. None if it follows the log.
pub(crate) fn cause(raft: &RaftStatus) -> Option<&'static str> {
    let vitals = &raft.vitals;
    if vitals.appends_paused.get() {
        Some("full_disk: the Raft log accepts no entries until the disk has free space")
    } else if vitals.overrun.get() {
        Some("slow_disk: too many entries wait for the disk")
    } else if vitals.relaying.get() {
        Some("catching_up: the disk has recovered, and the member is still behind")
    } else {
        None
    }
}

/// A call of etcd's services or of rusd's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnyRpc {
    Etcd(Rpc),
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
    /// The call at `/service/method`.
    pub(crate) fn at(path: &str) -> Option<Self> {
        Rpc::at(path)
            .map(Self::Etcd)
            .or_else(|| OwnRpc::at(path).map(Self::Own))
    }

    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Etcd(rpc) => rpc.path(),
            Self::Own(rpc) => rpc.path(),
        }
    }

    pub(crate) fn kind(self) -> CallType {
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

    pub(crate) fn has_password(self) -> bool {
        matches!(
            self,
            Self::Etcd(Rpc::Authenticate | Rpc::UserAdd | Rpc::UserChangePassword)
        )
    }
}

/// Relays a call that a handler makes for its client.
pub(crate) trait Detour: Send + Sync {
    /// The encoded responses to one encoded request. Without a peer, the first item is the [`refusal`].
    fn call(
        self: Arc<Self>,
        rpc: Rpc,
        caller: Caller,
        request: Bytes,
    ) -> BoxStream<'static, Result<Bytes, EtcdError>>;
}

impl Api {
    pub(crate) fn set_detour(&self, detour: Weak<dyn Detour>) {
        self.detour.get_or_init(|| detour);
    }

    /// None while this member follows the log.
    pub(super) fn detour(&self) -> Option<Arc<dyn Detour>> {
        self.detour.get().filter(|_| self.is_relaying())?.upgrade()
    }

    pub(crate) fn is_relaying(&self) -> bool {
        cause(&self.context.raft).is_some()
    }

    /// Waits until this member stops following the log, and returns when it has caught up again.
    pub(crate) async fn relay_through_next_fault(&self) {
        let consensus = Consensus::of(&self.context);
        LazyLock::force(&RELAYING);
        consensus.until_unable().await;
        self.publish_relaying(true);
        tracing::warn!(
            cause = cause(consensus.raft()),
            "this member cannot follow the Raft log; ending watches and relaying calls to another member"
        );
        let limit = consensus.limits().election_timeout;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if timeout(limit, consensus.linearize()).await == Ok(Ok(())) {
                break;
            }
        }
        self.publish_relaying(false);
        tracing::info!("this member follows the Raft log again; stopped relaying");
    }

    fn publish_relaying(&self, is_relaying: bool) {
        self.context.raft.vitals.relaying.set(is_relaying);
        RELAYING.set(is_relaying.into());
        // Wakes the streams of the health service.
        self.context.serving.send_modify(|_| {});
    }

    /// The newest revision that this member has applied.
    pub(crate) fn revision(&self) -> i64 {
        self.context.views.peek().revision().0
    }

    /// Whether this member follows the log, and has a revision within an election timeout.
    pub(crate) async fn serves_revision(&self, revision: i64) -> bool {
        let mut applied = self.context.applied.clone();
        let reached = async {
            applied
                .wait_for(|_| self.revision() >= revision)
                .await
                .is_ok()
        };
        !self.is_relaying()
            && timeout(self.context.limits.election_timeout, reached).await == Ok(true)
    }

    /// Whether this member may answer a call that no peer takes. It has returned revisions up to `returned`. Handlers
    /// still refuse writes and linearizable reads while the log is not followed.
    pub(crate) fn may_answer_alone(&self, rpc: AnyRpc, returned: i64) -> bool {
        let is_current = self.revision() >= returned;
        let can_serve = self.context.raft.vitals.can_serve();
        match rpc.subject() {
            Subject::Probe | Subject::Member | Subject::MemberList => true,
            // This member misses revocations.
            Subject::Read => is_current && (can_serve || !self.context.auth_enabled()),
            Subject::Cluster => is_current && can_serve,
        }
    }

    /// Rejects a call whose success would make this member look like a healthy voter.
    pub(crate) fn check_relayed(
        &self,
        rpc: AnyRpc,
        request: Option<&Bytes>,
    ) -> Result<(), EtcdError> {
        let AnyRpc::Etcd(rpc) = rpc else {
            return Ok(());
        };
        let linearizable = request
            .filter(|_| rpc == Rpc::Range)
            .and_then(|it| pb::RangeRequest::decode(it.clone()).ok())
            .filter(|it| !it.serializable);
        if self.context.raft.is_learner()
            && (linearizable.is_some() || !rpc.is_served_by_learners())
        {
            return Err(EtcdError::LearnerUnsupported);
        }
        match linearizable.is_some_and(|it| it.key == HEALTH_KEY && it.range_end.is_empty()) {
            true => Err(refusal()),
            false => Ok(()),
        }
    }

    /// Checks the caller of a call that a relaying peer will answer. Returns its user, which is empty if auth is off.
    pub(crate) async fn authorize_for_peer(
        &self,
        rpc: AnyRpc,
        caller: &Caller,
    ) -> Result<Arc<str>, EtcdError> {
        let auth = Authorizer::of(&self.context);
        match rpc {
            AnyRpc::Etcd(rpc) => rpc.authorize(auth, caller).await?,
            AnyRpc::Own(rpc) => rpc.authorize(auth, caller).await?,
        }
        Ok(auth.user_of(caller).unwrap_or_default())
    }

    /// Writes the audit record of a local call whose caller a peer has rejected.
    pub(crate) fn audit_denial(&self, rpc: AnyRpc, caller: &Caller, denial: &EtcdError) {
        let mut observed = Observed::new(&self.context, caller);
        let _denied_anyway = match rpc {
            AnyRpc::Etcd(rpc) => rpc.observe(&mut observed, &()),
            AnyRpc::Own(rpc) => rpc.observe(&mut observed, &()),
        };
        observed.end(Err::<&(), _>(denial));
    }
}
