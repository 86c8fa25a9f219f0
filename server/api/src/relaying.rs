//! The shell of relaying: gathers the facts for [`core`], and publishes its state.
//! `server/rpc/src/grpc/relay` carries the calls.

mod calls;
pub mod core;

use self::core::{Core, Facts};
use super::auth::Authorizer;
use super::consensus::{Consensus, refusal};
use super::observe::observed::Observed;
use super::{Api, Caller, Rpc};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use prometheus::IntGauge;
use prost::Message;
use rusd_messages::metrics::gauge;
use rusd_messages::{MemberId, MemberStatus, Writer};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::quorum::Condition;
use rusd_storage::ReadAt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// How often a relaying member checks whether it has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Each running peer sends a health report within this time, and has applied what was committed before.
const REPORTS_WAIT: Duration = Duration::from_millis(1_500);
/// The key that `etcdctl endpoint health` reads.
const HEALTH_KEY: &[u8] = b"health";

static RELAYING: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_member_relaying",
        "1 while this member does not follow the Raft log, and relays or refuses its clients' calls.",
    )
});

/// Why this member is relaying. None if it follows the log.
pub fn cause(status: &MemberStatus) -> Option<&'static str> {
    Some(match status.log_fault() {
        Some(Condition::MissingFiles) => {
            "missing_files: the data directory, the log or the storage was deleted, moved or replaced"
        }
        Some(Condition::FullDisk) => {
            "full_disk: the Raft log accepts no entries until the disk has free space"
        }
        Some(_) => "slow_disk: too many entries wait for the disk",
        None if status.relaying.get() => {
            "catching_up: the disk has recovered, and the member is still behind"
        }
        None => return None,
    })
}

/// Relays a call that a handler makes for its client.
pub trait Detour: Send + Sync {
    /// The encoded responses to one encoded request. Without a peer, the first item is the [`refusal`].
    fn call(
        self: Arc<Self>,
        rpc: Rpc,
        caller: Caller,
        request: Bytes,
    ) -> BoxStream<'static, Result<Bytes, EtcdError>>;
}

/// The core, and what every call reads of it without a lock.
#[derive(Debug, Default)]
pub(super) struct Relaying {
    core: Mutex<Core>,
    /// A copy of [`Core::returned`].
    returned: AtomicI64,
    detour: OnceLock<Weak<dyn Detour>>,
}

impl Api {
    /// Sets the transport that carries relayed calls. Only the first call has an effect.
    pub fn set_detour(&self, detour: Weak<dyn Detour>) {
        self.relaying.detour.get_or_init(|| detour);
    }

    /// None while this member follows the log.
    pub(super) fn detour(&self) -> Option<Arc<dyn Detour>> {
        self.relaying
            .detour
            .get()
            .filter(|_| self.is_relaying())?
            .upgrade()
    }

    pub(crate) fn is_relaying(&self) -> bool {
        cause(&self.context.status).is_some()
    }

    /// Whether a call must ask the core. A stream can return a revision just before this member applies it.
    pub fn may_need_peer(&self) -> bool {
        let returned = self.relaying.returned.load(Ordering::Acquire);
        self.is_relaying() || returned > 0 && returned > self.revision()
    }

    /// Gives the core an input or a question, and publishes its state.
    pub fn with_relaying<T>(&self, work: impl FnOnce(&mut Core, &Facts) -> T) -> T {
        let (context, status) = (&self.context, &self.context.status);
        let mut core = (self.relaying.core.lock()).unwrap_or_else(PoisonError::into_inner);
        let fault = status.log_fault();
        let facts = Facts {
            takes_entries: fault.is_none(),
            revision: self.revision(),
            lacks_files: fault == Some(Condition::MissingFiles),
            has_auth: context.auth_enabled(),
            others_may_commit: status
                .raft
                .leader()
                .is_some_and(|it| match it == context.member {
                    true => !fault.is_some_and(Condition::is_paused),
                    false => !context.connections.health().is_paused(it),
                }),
        };
        let result = work(&mut core, &facts);
        (self.relaying.returned).store(core.returned(), Ordering::Release);
        if Writer::of(&status.relaying).set(core.is_behind()) {
            RELAYING.set(core.is_behind().into());
            // Wakes the streams of the health service.
            context.serving.send_modify(|_| {});
        }
        result
    }

    /// Waits until this member stops following the log, and returns when it has caught up again.
    pub async fn relay_through_next_fault(&self) {
        let consensus = Consensus::of(&self.context);
        LazyLock::force(&RELAYING);
        consensus.until_unable().await;
        self.with_relaying(|core, _| core.log_stopped());
        tracing::warn!(
            cause = cause(consensus.status()),
            "this member cannot follow the Raft log; ending watches and relaying calls to another member"
        );
        let limit = consensus.limits().election_timeout;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let has_read = timeout(limit, consensus.linearize()).await == Ok(Ok(()));
            if has_read && self.with_relaying(Core::read_completed) {
                break;
            }
        }
        tracing::info!("this member follows the Raft log again; stopped relaying");
    }

    /// The newest revision that this member has applied.
    pub fn revision(&self) -> i64 {
        self.context.views.peek().revision().0
    }

    /// Whether this member follows the log, and has a revision within an election timeout.
    pub async fn serves_revision(&self, revision: i64) -> bool {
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

    /// Whether this member sends a snapshot with a revision, although it does not follow the log.
    pub fn saves_revision(&self, revision: i64) -> bool {
        self.with_relaying(|_, facts| core::answers_alone(Rpc::Snapshot, revision, facts))
    }

    /// The peer with the newest state, if that is newer than this member's. It waits for fresh health reports.
    pub async fn newer_peer(&self) -> Option<MemberId> {
        let connections = &self.context.connections;
        if !connections.all().is_empty() {
            tokio::time::sleep(REPORTS_WAIT).await;
        }
        let reports = connections.health().reports(|_| true).into_iter();
        let connected = reports.filter(|(id, _)| connections.get(*id).is_some());
        let applied = self.context.applied.borrow().0;
        core::newer_peer(connected.map(|(id, (_, it))| (id, it.applied)), applied)
    }

    /// Rejects a call whose success would make this member look like a healthy voter.
    pub fn check_relayed(&self, rpc: Rpc, request: Option<&Bytes>) -> Result<(), EtcdError> {
        let linearizable = request
            .filter(|_| rpc == Rpc::Range)
            .and_then(|it| pb::RangeRequest::decode(it.clone()).ok())
            .filter(|it| !it.serializable);
        if self.context.status.raft.is_learner()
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
    pub async fn authorize_for_peer(
        &self,
        rpc: Rpc,
        caller: &Caller,
    ) -> Result<Arc<str>, EtcdError> {
        let auth = Authorizer::of(&self.context);
        auth.authorize_call(rpc, caller).await?;
        Ok(auth.user_of(caller).unwrap_or_default())
    }

    /// Writes the audit record of a local call whose caller a peer has rejected.
    pub fn audit_denial(&self, rpc: Rpc, caller: &Caller, denial: &EtcdError) {
        let mut observed = Observed::new(&self.context, caller, None);
        let _denied_anyway = observed.begin(rpc, &());
        observed.end(Err(denial));
    }
}
