//! The Lease service.

#[cfg(test)]
mod tests;

use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::context::{ask, query, query_for};
use crate::observe::metrics::Received;
use crate::observe::steps::{Operation, Steps};
use crate::{Answers, Api, Caller, ClientKey, REPLY_COPIES_MAX, Rpc, check_reply};
use bytes::Bytes;
use futures_core::Stream;
use rusd_messages::lease::{ListLeases, TimeToLive};
use rusd_messages::mvcc::{LEASE_KEYS_MAX, LeaseKeys};
use rusd_messages::peers::LeaderQuestion;
use rusd_messages::raft::Asker;
use rusd_messages::{LeaseId, Port, Renewer};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::auth::Access;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use tokio_stream::StreamExt;

/// The longest time to live, in seconds (L-01).
const MAX_TTL_S: i64 = 9_000_000_000;
/// The answer for a lease that does not exist (L-07).
const NO_LEASE_TTL: i64 = -1;

/// What comes of a stream of renewals.
pub type Renewed =
    Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, EtcdError>> + Send>>;

/// Ends a stream with the error of `end`, so that its client renews at another member in time (G-04).
fn until(mut renewed: Renewed, end: impl Future<Output = EtcdError> + Send + 'static) -> Renewed {
    let mut lost = Some(Box::pin(end));
    Box::pin(futures_util::stream::poll_fn(move |task| {
        match lost.as_mut().map(|it| it.as_mut().poll(task)) {
            Some(Poll::Pending) => renewed.as_mut().poll_next(task),
            Some(Poll::Ready(error)) => {
                lost = None;
                Poll::Ready(Some(Err(error)))
            }
            None => Poll::Ready(None),
        }
    }))
}

/// Checks the TTL of a grant, raises it to this member's minimum, and chooses an ID if there is none.
pub(crate) fn complete_grant(
    request: &mut pb::LeaseGrantRequest,
    min_ttl_s: i64,
) -> Result<(), EtcdError> {
    if request.ttl > MAX_TTL_S {
        return Err(EtcdError::LeaseTtlTooLarge);
    }
    request.ttl = request.ttl.max(min_ttl_s);
    if request.id == 0 {
        request.id = choose_id();
    }
    Ok(())
}

impl Api {
    /// Grants a lease. Like etcd, looks at the quota first.
    pub async fn lease_grant(
        &self,
        caller: &Caller,
        request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, EtcdError> {
        let steps = &Steps::of(Operation::LeaseGrant);
        let answer = pin!(self.write(caller, request, steps));
        self.unary_in_steps(Rpc::LeaseGrant, caller, request, Some(steps), answer)
            .await
    }

    /// Ends a lease, and deletes its keys.
    pub async fn lease_revoke(
        &self,
        caller: &Caller,
        request: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, EtcdError> {
        let steps = &Steps::of(Operation::LeaseRevoke);
        let answer = pin!(self.write(caller, request, steps));
        self.unary_in_steps(Rpc::LeaseRevoke, caller, request, Some(steps), answer)
            .await
    }

    /// Renews leases concurrently, and responds in the order of the requests.
    pub async fn lease_keep_alive<R>(
        &self,
        caller: &Caller,
        requests: R,
    ) -> Result<Answers<Renewed>, EtcdError>
    where
        R: Stream<Item = Result<pb::LeaseKeepAliveRequest, EtcdError>> + Send + 'static,
    {
        let context = self.context.clone();
        self.streaming(Rpc::LeaseKeepAlive, caller, async {
            let received = Received::on(Rpc::LeaseKeepAlive);
            let (requires_leader, record) = (caller.requires_leader, self.usage.renewals(caller));
            let (requests, caller) = (self.metered(caller, requests), Arc::new(caller.clone()));
            let mut renewals = Box::pin(requests.map(move |request| {
                let (context, caller) = (context.clone(), caller.clone());
                if request.is_ok() {
                    received.message();
                }
                async move { Leases::of(&context).renew(&caller, request?.id).await }
            }));
            let mut pipeline = self.renewals.open();
            let renewed: Renewed = Box::pin(futures_util::stream::poll_fn(move |task| {
                let next = pipeline.poll_next(task, |task| renewals.as_mut().poll_next(task));
                if let Poll::Ready(Some(Ok(response))) = &next {
                    record(response);
                }
                next
            }));
            Ok(until(renewed, self.stream_end(requires_leader)))
        })
        .await
    }

    /// Says what is left of a lease.
    pub async fn lease_time_to_live(
        &self,
        caller: &Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, EtcdError> {
        let leases = Leases::of(&self.context);
        let (auth, consensus) = (leases.auth(), leases.consensus());
        self.unary(Rpc::LeaseTimeToLive, caller, request, async {
            auth.authorize(caller, |may| may.authenticated()).await?;
            let (lease, keys) = (LeaseId(request.id), request.keys);
            let here = || leases.time_to_live_here(lease, keys, None);
            let question = |reply| LeaderQuestion::TimeToLive { lease, keys, reply };
            let answer = consensus.at_leader(here, question).await?;
            let mut response = answer.unwrap_or_else(|| pb::LeaseTimeToLiveResponse {
                id: request.id,
                ttl: NO_LEASE_TTL,
                ..pb::LeaseTimeToLiveResponse::default()
            });
            auth.authorize(caller, |may| may.leased(Access::Read, &response.keys))
                .await?;
            response.header = Some(consensus.header());
            Ok(response)
        })
        .await
    }

    /// Lists all leases.
    pub(crate) async fn lease_leases(
        &self,
        caller: &Caller,
        _: pb::LeaseLeasesRequest,
    ) -> Result<pb::LeaseLeasesResponse, EtcdError> {
        self.unary(Rpc::LeaseLeases, caller, (), async {
            let service = Leases::of(&self.context);
            let key = ClientKey::of(caller, service.auth().user_of(caller).as_deref());
            let listed = query_for(key, service.list_leases(), |reply| ListLeases { reply });
            let leases = service.consensus().in_time(listed).await?;
            let bytes = size_of_val(&leases[..]) as u64;
            check_reply(bytes, bytes * REPLY_COPIES_MAX as u64)?;
            service
                .auth()
                .authorize_leases(caller, Access::Read, &leases)
                .await?;
            Ok(pb::LeaseLeasesResponse {
                header: Some(service.consensus().header()),
                leases: leases
                    .into_iter()
                    .map(|id| pb::LeaseStatus { id: id.0 })
                    .collect(),
            })
        })
        .await
    }
}

/// A positive id that nobody has chosen before, as far as chance goes; a collision is refused as any taken id.
pub(crate) fn choose_id() -> i64 {
    let id = i64::from_ne_bytes(rand::random());
    (id & i64::MAX).max(1)
}

handles! {
    /// The handles of the Lease service.
    Leases<'a>(context) {
        consensus: Consensus<'a> = Consensus::of(context),
        auth: Authorizer<'a> = Authorizer::of(context),
        renewer: &'a Renewer = &context.renewer,
        time_to_live: &'a Port<TimeToLive> = &context.ports.time_to_live,
        list_leases: &'a Port<ListLeases> = &context.ports.list_leases,
        lease_keys: &'a Port<LeaseKeys> = &context.ports.lease_keys,
    }
}

impl Leases<'_> {
    /// Makes sure that the lease timer of this member is the one that counts (L-05): it leads, and has applied every
    /// lease granted before the call. Costs nothing while nobody else has a vote.
    async fn confirm_leadership(self, asker: Option<Asker>) -> Result<(), EtcdError> {
        let raft = self.consensus().raft();
        let term = raft.term();
        let linearized = self.consensus().linearize_as_leader(asker).await;
        // A follower's reads are confirmed too, and its timer may not have heard yet that it leads no more.
        match (linearized, self.consensus().is_leader()) {
            (Ok(()), true) if raft.term() == term => Ok(()),
            (Err(error), false) => Err(error),
            _ => Err(EtcdError::NotPrimary),
        }
    }

    /// One renewal (L-04): 0 for a lease that does not exist (any more). The header is from before it.
    async fn renew(
        self,
        caller: &Caller,
        id: i64,
    ) -> Result<pb::LeaseKeepAliveResponse, EtcdError> {
        // The client opens the stream again, and that one is relayed.
        self.consensus().check_serving()?;
        let (header, lease) = (self.consensus().header(), LeaseId(id));
        self.auth()
            .authorize_leases(caller, Access::Write, &[lease])
            .await?;
        let question = |reply| LeaderQuestion::Renew { lease, reply };
        let here = || self.renew_here(lease, None);
        let ttl = self.consensus().at_leader(here, question).await?;
        Ok(pb::LeaseKeepAliveResponse {
            header: Some(header),
            id,
            ttl,
        })
    }

    /// Renews a lease, if this member leads: the seconds it has again, or 0.
    pub(crate) async fn renew_here(
        self,
        lease: LeaseId,
        asker: Option<Asker>,
    ) -> Result<i64, EtcdError> {
        let at_ms = self.consensus().clock().now_ms();
        self.confirm_leadership(asker).await?;
        if let Some(ttl) = self.renewer().renew_in_place(lease, at_ms) {
            return Ok(ttl);
        }
        let renewed = Box::pin(self.renewer().renew_at_timer(lease, at_ms));
        self.consensus().in_time(renewed).await
    }

    /// What is left of a lease, if this member leads; without a header.
    pub(crate) async fn time_to_live_here(
        self,
        id: LeaseId,
        keys: bool,
        asker: Option<Asker>,
    ) -> Result<Option<pb::LeaseTimeToLiveResponse>, EtcdError> {
        let at_ms = self.consensus().clock().now_ms();
        self.confirm_leadership(asker).await?;
        let remaining = ask(self.time_to_live(), |reply| TimeToLive { id, at_ms, reply });
        let Some(remaining) = self.consensus().in_time(remaining).await? else {
            return Ok(None);
        };
        let keys = match keys {
            true => self::keys(self.consensus(), self.lease_keys(), id).await?,
            false => Vec::new(),
        };
        let bytes: u64 = keys.iter().map(|key| key.len() as u64).sum();
        check_reply(bytes, bytes * REPLY_COPIES_MAX as u64)?;
        Ok(Some(pb::LeaseTimeToLiveResponse {
            header: None,
            id: id.0,
            ttl: remaining.ttl_s,
            granted_ttl: remaining.granted_ttl_s,
            keys,
        }))
    }
}

/// All keys of a lease. They are asked for in parts: what is attached or detached meanwhile may be among them or
/// not.
pub(crate) async fn keys(
    consensus: Consensus<'_>,
    port: &Port<LeaseKeys>,
    lease: LeaseId,
) -> Result<Vec<Bytes>, EtcdError> {
    let mut keys: Vec<Bytes> = Vec::new();
    loop {
        let from = keys
            .last()
            .map_or(Bytes::new(), |last| [&last[..], b"\0"].concat().into());
        let more = query(port, |reply| LeaseKeys { lease, from, reply });
        let more = consensus.in_time(more).await?.unwrap_or_default();
        let is_last = more.len() < LEASE_KEYS_MAX;
        keys.extend(more);
        // Any number of listings may be under way.
        check_reply(size_of_val(&keys[..]) as u64, 0)?;
        if is_last {
            return Ok(keys);
        }
    }
}
