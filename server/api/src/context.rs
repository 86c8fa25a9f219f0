//! What the requests share: the published views, the ports, the ids and the limits.

use super::auth::{Authorizer, Guard};
use super::consensus::Consensus;
use super::proposal::Proposal;
use super::services::cluster::Cluster;
use super::services::lease::{self, Leases};
use super::services::maintenance::Maintenance;
use super::stalls::Stalls;
use super::{Caller, Rpc};
use arc_swap::ArcSwap;
use rusd_messages::cells::connections::Connections;
use rusd_messages::leadership::HandOver;
use rusd_messages::lease::{ListLeases, TimeToLive};
use rusd_messages::members::RaiseAlarm;
use rusd_messages::mvcc::{Defragment, Digest, DigestAt, LeaseKeys, PinState};
use rusd_messages::peers::AskLeader;
use rusd_messages::raft::{Asker, IsInSync, ProposeChange, ReadIndex, TransferLeader};
use rusd_messages::reader::Read;
use rusd_messages::watch::{
    CloseStream, FromStream, OpenStream, SinkLimits, SinkReady, WakeStreams,
};
use rusd_messages::{
    Clock, ClusterId, Delivery, Dropped, Index, LeaseId, MemberId, MemberStatus, MemoryBudget,
    Pending, Port, Proposer, Published, Refused, Renewer, Reply, fatal,
};
use rusd_proto::EtcdError;
use rusd_proto::conf_change::Change;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::quorum::Condition;
use rusd_proto::request::RequestIds;
use rusd_state::KvError;
use rusd_state::auth::Auth;
use rusd_state::kv::range;
use rusd_state::snapshot::Pin;
use rusd_storage::Views;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// What a transport itself may add to a message beyond `--max-request-bytes` (G-10). Larger responses of a watch go out
/// in pieces, if its client wants that.
pub const TRANSPORT_OVERHEAD_BYTES: usize = 512 * 1024;

/// Limits of requests.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The shortest lease, in seconds: one and a half election timeouts, rounded up (L-01).
    pub min_lease_ttl_s: i64,
    /// `--max-request-bytes`.
    pub max_request_bytes: usize,
    /// Those that can change while the member runs.
    pub tunable: Arc<ArcSwap<Tunable>>,
    /// How long a call may wait for consensus: 5 s and two election timeouts.
    pub request_timeout: Duration,
    /// `--warning-apply-duration`.
    pub warning_apply: Duration,
    /// How often a stream that requires a leader looks for one.
    pub election_timeout: Duration,
}

/// Limits of requests that SIGHUP may replace.
#[derive(Clone, Copy, Debug)]
pub struct Tunable {
    /// `--max-txn-ops`.
    pub max_txn_ops: usize,
    /// `--quota-backend-bytes`, its default filled in; None when switched off.
    pub quota_bytes: Option<u64>,
    /// `--nospace-clear-percent`; None when switched off.
    pub nospace_clear_percent: Option<u32>,
    /// `--warning-unary-request-duration`.
    pub warning_unary_request: Duration,
}

/// The ports that requests tell.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Raft: confirmation of leadership.
    pub read_index: Port<ReadIndex>,
    /// The same, for a leader that renews a lease. It waits for no earlier round.
    pub urgent_read_index: Port<rusd_messages::raft::UrgentReadIndex>,
    /// Raft: changes of the membership.
    pub propose_change: Port<ProposeChange>,
    /// Raft: whether a learner may get a vote.
    pub is_in_sync: Port<IsInSync>,
    /// The leader, where another member leads.
    pub ask_leader: Port<AskLeader>,
    /// Raft: leadership transfer.
    pub transfer_leader: Port<TransferLeader>,
    /// Readers: large ranges and HashKV.
    pub read: Port<Read>,
    /// State machine: the keys of a lease.
    pub lease_keys: Port<LeaseKeys>,
    /// State machine: what the state beside the keys adds up to.
    pub digest_at: Port<DigestAt>,
    /// State machine: its state, for a snapshot.
    pub pin: Port<PinState<Pin>>,
    /// State machine: defragmentation.
    pub defragment: Port<Defragment>,
    /// Lease timer: what is left of a lease.
    pub time_to_live: Port<TimeToLive>,
    /// Lease timer: all leases.
    pub list_leases: Port<ListLeases>,
    /// Members: conditions for alarms.
    pub raise_alarm: Port<RaiseAlarm>,
    /// The watch hub.
    pub watch: WatchPorts,
}

/// The watch hub's ports that streams use.
#[derive(Clone, Debug)]
pub struct WatchPorts {
    /// New streams.
    pub open: Port<OpenStream>,
    /// Requests; the stream's credits bound them.
    pub request: Port<FromStream>,
    /// Streams that have room again.
    pub sink_ready: Port<SinkReady>,
    /// Ended streams.
    pub close: Port<CloseStream>,
    /// The streams that the hub wants woken. The first stream takes it to its runtime.
    pub wakes: Arc<std::sync::Mutex<Option<flume::Receiver<Delivery<WakeStreams>>>>>,
    /// The bounds of a stream's queue.
    pub sink_limits: SinkLimits,
}

/// The versions that are reported to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Of the server: `major.minor.patch`.
    pub server: String,
    /// Of the storage, the patch level 0.
    pub storage: String,
}

/// The handles from which the [`Api`](super::Api) is built. Each service borrows the ones that it uses. The methods
/// are for callers outside the services, such as the peer routes and the health checks.
pub struct Context {
    /// This cluster.
    pub cluster: ClusterId,
    /// This member.
    pub member: MemberId,
    /// The versions reported to clients.
    pub versions: Versions,
    /// Limits of requests.
    pub limits: Limits,
    /// Raft: proposals, with the limit of a client's request.
    pub proposer: Proposer,
    /// The ids of changes of the membership.
    pub request_ids: Arc<RequestIds>,
    /// With whom this member is connected.
    pub connections: Arc<Connections>,
    /// `--strict-reconfig-check`: whether changes of the membership that may cost the quorum are refused.
    pub strict_reconfig_check: bool,
    /// `--max-learners`.
    pub learners_max: u32,
    /// What callers are checked against.
    pub guard: Guard,
    /// Renewals of leases.
    pub renewer: Renewer,
    /// What Raft and the other parts publish about this member.
    pub status: MemberStatus,
    /// The read views that the state machine publishes.
    pub views: Views,
    /// The index through which the newest view has applied the log.
    pub applied: watch::Receiver<Index>,
    /// Members, alarms and the cluster version.
    pub published: Arc<ArcSwap<Published>>,
    /// Whether the member serves, for the health service.
    pub serving: Arc<watch::Sender<bool>>,
    /// Whether it does not while it defragments: the gate StopGRPCServiceOnDefrag (M-03).
    pub stop_serving_on_defragment: bool,
    /// Whether writes get on.
    pub stalls: Stalls,
    /// The clock that ticks are made from.
    pub clock: Clock,
    /// The bounds of pools and queues.
    pub budget: &'static MemoryBudget,
    /// The actors.
    pub ports: Ports,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context")
            .field("member", &self.member)
            .finish_non_exhaustive()
    }
}

impl Context {
    /// A complete response header (G-01) at the newest revision of this member.
    pub fn header(&self) -> pb::ResponseHeader {
        Consensus::of(self).header()
    }

    /// A complete response header at a revision.
    pub fn header_at(&self, revision: i64) -> pb::ResponseHeader {
        Consensus::of(self).header_at(revision)
    }

    /// Completes a header that is absent or has only its revision.
    pub fn complete(&self, header: &mut Option<pb::ResponseHeader>) {
        Consensus::of(self).complete(header);
    }

    /// Returns once the newest view is at least as new as every write acknowledged before the call.
    pub async fn linearize(&self) -> Result<(), EtcdError> {
        Consensus::of(self).linearize().await
    }

    /// Whether auth is enabled.
    pub fn auth_enabled(&self) -> bool {
        self.guard.views.load().is_enabled()
    }

    /// The user that a caller's credentials name; None if they name none, or auth is off.
    pub(crate) fn user_of(&self, caller: &Caller) -> Option<Arc<str>> {
        Authorizer::of(self).user_of(caller)
    }

    /// Checks the permission that an RPC needs regardless of its request.
    pub async fn authorize_call(&self, rpc: Rpc, caller: &Caller) -> Result<(), EtcdError> {
        Authorizer::of(self).authorize_call(rpc, caller).await
    }

    /// The members, as of what this one has applied.
    pub fn members(&self) -> Vec<pb::Member> {
        Cluster::of(self).members()
    }

    /// Whether a member runs etcd.
    pub fn is_etcd(&self, member: &pb::Member) -> bool {
        Cluster::of(self).is_etcd(member)
    }

    /// The condition of any member, as far as this one knows it.
    pub fn condition(&self, member: MemberId) -> Condition {
        Cluster::of(self).condition(member)
    }

    /// Promotes a learner, if this member leads. Returns the new member list.
    pub async fn promote_here(&self, member: MemberId) -> Result<Vec<pb::Member>, EtcdError> {
        Cluster::of(self).promote_here(member).await
    }

    /// Changes the membership without the checks of `--strict-reconfig-check`.
    pub async fn change_member(&self, id: MemberId, change: Change) -> Result<(), EtcdError> {
        Cluster::of(self).change(id, change).await
    }

    /// Transfers leadership, and overrides `--leader-priority` for a while.
    pub async fn move_leader(&self, target: MemberId) -> Result<(), EtcdError> {
        Cluster::of(self).move_leader(target).await
    }

    /// Transfers leadership, if this member leads and there is a successor.
    pub async fn hand_over(&self, leadership: &Port<HandOver>) {
        Cluster::of(self).hand_over(leadership).await;
    }

    /// Whether a downgrade is in progress, read linearizably.
    pub async fn is_downgrading(&self) -> Result<bool, EtcdError> {
        Maintenance::of(self).is_downgrading().await
    }

    /// Waits until `index` is applied, and returns the digest of the non-key state at it; None if it is too old.
    pub async fn digest_at(&self, index: Index) -> Result<Option<Digest>, EtcdError> {
        Maintenance::of(self).digest_at(index).await
    }

    /// The hash of the keys at a revision; 0 is the newest.
    pub async fn hash_at(
        &self,
        caller: &Caller,
        revision: i64,
    ) -> Result<pb::HashKvResponse, EtcdError> {
        Maintenance::of(self).hash_at(caller, revision).await
    }

    /// Renews a lease, if this member leads. Returns its TTL in seconds, or 0 if it does not exist.
    pub async fn renew_here(&self, lease: LeaseId, asker: Option<Asker>) -> Result<i64, EtcdError> {
        Leases::of(self).renew_here(lease, asker).await
    }

    /// The remaining TTL of a lease, if this member leads; without a header.
    pub async fn time_to_live_here(
        &self,
        id: LeaseId,
        keys: bool,
        asker: Option<Asker>,
    ) -> Result<Option<pb::LeaseTimeToLiveResponse>, EtcdError> {
        Leases::of(self).time_to_live_here(id, keys, asker).await
    }

    /// Reads one key of the newest view, as etcd's probes do.
    pub fn serializable_read(&self) -> Result<(), EtcdError> {
        let request = pb::RangeRequest {
            key: bytes::Bytes::from_static(b"a"),
            limit: 1,
            serializable: true,
            ..pb::RangeRequest::default()
        };
        range::range_on_newest(&self.views, &request)
            .map(drop)
            .map_err(reply_or_fatal)
    }

    /// Users and roles, as of what this member has applied.
    pub fn auth(&self) -> Arc<Auth> {
        self.guard.views.load_full()
    }

    /// Has a lease granted that each member raises to the shortest that it knows.
    pub async fn grant_shortest(&self) -> Result<LeaseId, EtcdError> {
        let request = pb::LeaseGrantRequest {
            id: lease::choose_id(),
            ttl: 1,
        };
        Ok(LeaseId(Consensus::of(self).propose(request).await?.id))
    }

    /// Ends a lease of this member's own.
    pub async fn revoke(&self, LeaseId(id): LeaseId) -> Result<(), EtcdError> {
        let request = pb::LeaseRevokeRequest { id };
        Consensus::of(self).propose(request).await.map(drop)
    }

    /// Proposes a request in no user's name, and waits until it is applied here.
    pub async fn propose_own(&self, request: impl Proposal) -> Result<(), EtcdError> {
        Consensus::of(self).propose(request).await.map(drop)
    }
}

/// Tells an actor something that it answers, and waits for the answer. It also waits at a full port.
pub(super) async fn ask<M: Send + 'static, T>(
    port: &Port<M>,
    message: impl FnOnce(Reply<Result<T, EtcdError>>) -> M,
) -> Result<T, EtcdError> {
    query(port, message).await?
}

/// As [`ask`], for an answer of any type.
pub(super) async fn query<M: Send + 'static, T>(
    port: &Port<M>,
    message: impl FnOnce(Reply<T>) -> M,
) -> Result<T, EtcdError> {
    let (reply, pending) = Reply::channel();
    port.send(message(reply)).await.map_err(stopped)?;
    unfailing(pending).await
}

/// As [`query`], for costly work. Clients take turns at the port.
pub(super) async fn query_for<M: Send + 'static, T>(
    key: super::ClientKey,
    port: &Port<M>,
    message: impl FnOnce(Reply<T>) -> M,
) -> Result<T, EtcdError> {
    let (reply, pending) = Reply::channel();
    let sent = port.send_for(key.client.0, key.connection.0, message(reply));
    sent.await.map_err(stopped)?;
    unfailing(pending).await
}

/// The error for a message that waited at the port of an actor that has stopped.
pub(super) fn stopped(_: Dropped) -> EtcdError {
    EtcdError::Stopped
}

/// The error for a message that an actor's port did not take.
pub(super) fn refused<M>(refused: Refused<M>) -> EtcdError {
    match refused {
        Refused::Full(_) => rusd_messages::Overload::Mailbox.refuse(),
        Refused::Closed(_) => EtcdError::Stopped,
    }
}

/// Waits for an actor's answer. An unanswered message means that the server is stopping.
pub(super) async fn answered<T>(pending: Pending<Result<T, EtcdError>>) -> Result<T, EtcdError> {
    pending.await.unwrap_or(Err(EtcdError::Stopped))
}

/// As [`answered`], for an answer that is never an error.
pub(super) async fn unfailing<T>(pending: Pending<T>) -> Result<T, EtcdError> {
    pending.await.map_err(|_| EtcdError::Stopped)
}

/// The reply that an error of a read comes to. A failure of this member's own ends the process: nothing it answers
/// could be trusted.
pub(super) fn reply_or_fatal(error: KvError) -> EtcdError {
    error
        .into_reply()
        .unwrap_or_else(|failure| fatal("reading keys", &failure))
}

/// The versions of this member and of its cluster, in JSON (P-10).
pub fn versions_json(context: Option<&Context>) -> String {
    let server = context
        .map(|context| context.versions.server.clone())
        .unwrap_or_default();
    let decided = context.and_then(|context| context.published.load().cluster_version.clone());
    let cluster = decided.as_deref().unwrap_or("not_decided");
    let storage = decided.as_deref().unwrap_or("unknown");
    // Three versions need no escaping, and their order is etcd's.
    format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}","storage":"{storage}"}}"#)
}
