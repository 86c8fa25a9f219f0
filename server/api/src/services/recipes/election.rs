//! The Election service.

use super::queue::Queue;
use super::{Agent, Changes, failure, only, put};
use crate::auth::{access_changed, is_denial};
use crate::{Answers, Api, Caller, Rpc};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::v3electionpb::{self as pb, LeaderKey};
use rusd_proto::{Code, EtcdError};
use std::sync::Arc;

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
const NO_LEADER_KEY: &str = r#""leader" field must be provided"#;
/// How often an observer reads again because users or roles have changed during its read.
const RACES_MAX: u32 = 16;

/// Each leader of an election, and each value that it proclaims.
pub type Leaders = BoxStream<'static, Result<pb::LeaderResponse, EtcdError>>;

impl Api {
    /// Waits until the caller leads (X-03).
    pub async fn campaign(
        self: &Arc<Self>,
        caller: &Caller,
        request: pb::CampaignRequest,
    ) -> Result<pb::CampaignResponse, EtcdError> {
        let pb::CampaignRequest { name, lease, value } = request;
        self.follow(Rpc::Campaign, caller, |agent| async move {
            let (mut place, lease) = agent.enqueue(&name, lease, Some(value)).await?;
            let leader = LeaderKey {
                name,
                key: place.key.clone(),
                rev: place.created,
                lease,
            };
            // etcd tells a candidate whose key is gone that it has won, and then two believe that they lead.
            place.turn().await?.ok_or_else(|| failure(NOT_LEADER))?;
            Ok(pb::CampaignResponse {
                header: Some(place.header),
                leader: Some(leader),
            })
        })
        .await
    }

    /// Changes a leader's value without an election (X-03).
    pub(crate) async fn proclaim(
        self: &Arc<Self>,
        caller: &Caller,
        request: pb::ProclaimRequest,
    ) -> Result<pb::ProclaimResponse, EtcdError> {
        self.follow(Rpc::Proclaim, caller, |agent| async move {
            let leader = request.leader.ok_or_else(|| failure(NO_LEADER_KEY))?;
            agent.proclaim(&leader, request.value).await
        })
        .await
    }

    /// Lets the next candidate lead (X-03).
    pub async fn resign(
        self: &Arc<Self>,
        caller: &Caller,
        request: pb::ResignRequest,
    ) -> Result<pb::ResignResponse, EtcdError> {
        self.follow(Rpc::Resign, caller, |agent| async move {
            let leader = request.leader.ok_or_else(|| failure(NO_LEADER_KEY))?;
            let header = agent.withdraw(&leader.key, leader.rev).await?.header;
            Ok(pb::ResignResponse { header })
        })
        .await
    }

    /// Who leads an election (X-04).
    pub async fn leader(
        self: &Arc<Self>,
        caller: &Caller,
        request: pb::LeaderRequest,
    ) -> Result<pb::LeaderResponse, EtcdError> {
        self.follow(Rpc::Leader, caller, |agent| async move {
            let seen = agent.get(Queue::named(&request.name).front()).await?;
            let kv = seen.kv.ok_or_else(|| failure(NO_LEADER))?;
            Ok(leading(seen.header, kv))
        })
        .await
    }

    /// Who leads an election, from now on (X-04). After a fault of this member, or a loss of access, the stream ends
    /// with Unavailable. Any other error ends it with OK, as in etcd.
    pub async fn observe(
        self: &Arc<Self>,
        caller: &Caller,
        request: pb::LeaderRequest,
    ) -> Result<Answers<Leaders>, EtcdError> {
        let observer = Observer {
            agent: Agent::new(self, caller),
            queue: Queue::named(&request.name),
            proclamations: None,
        };
        let leaders = stream::try_unfold(observer, |mut observer| async move {
            match observer.next().await {
                Ok(leader) => Ok(Some((leader, observer))),
                Err(error) if error.code() == Code::Unavailable => Err(error),
                Err(error) if is_denial(&error) && observer.agent.caller.proven_user.is_some() => {
                    Err(access_changed())
                }
                Err(_) => Ok(None),
            }
        });
        let leaders: Leaders = leaders.fuse().boxed();
        self.streaming(Rpc::Observe, caller, std::future::ready(Ok(leaders)))
            .await
    }
}

impl Agent {
    async fn proclaim(
        &self,
        leader: &LeaderKey,
        value: Bytes,
    ) -> Result<pb::ProclaimResponse, EtcdError> {
        let lease = self.lease_or_default(leader.lease).await?;
        let put = vec![put(&leader.key, value, lease)];
        let txn = self
            .if_created_at(&leader.key, leader.rev, put, vec![])
            .await?;
        match txn.succeeded {
            true => Ok(pb::ProclaimResponse { header: txn.header }),
            false => Err(failure(NOT_LEADER)),
        }
    }
}

/// Follows one leader until its key is gone, then finds the next.
struct Observer {
    agent: Agent,
    queue: Queue,
    proclamations: Option<Changes>,
}

impl Observer {
    async fn next(&mut self) -> Result<pb::LeaderResponse, EtcdError> {
        if let Some(mut proclamations) = self.proclamations.take()
            && let Some((header, kv)) = proclamations.next_put().await?
        {
            self.proclamations = Some(proclamations);
            return Ok(leading(header, kv));
        }
        let (header, kv) = elected(&mut self.agent, &self.queue).await?;
        self.proclamations = Some(self.agent.changes(only(&kv.key), header.revision).await?);
        Ok(leading(header, kv))
    }
}

/// The leader, or else the first candidate to come.
async fn elected(
    agent: &mut Agent,
    queue: &Queue,
) -> Result<(ResponseHeader, KeyValue), EtcdError> {
    let mut races = 0;
    loop {
        let seen = match agent.get(queue.front()).await {
            Err(EtcdError::AuthOldRevision) if agent.caller.proven_user.is_some() => {
                races += 1;
                match races < RACES_MAX {
                    true => continue,
                    false => return Err(access_changed()),
                }
            }
            seen => seen?,
        };
        agent.prove();
        if let Some(kv) = seen.kv {
            return Ok((seen.header, kv));
        }
        let mut candidates = agent.changes(queue.front(), seen.header.revision).await?;
        if let Some((mut header, kv)) = candidates.next_put().await? {
            header.revision = kv.mod_revision;
            return Ok((header, kv));
        }
    }
}

fn leading(header: ResponseHeader, kv: KeyValue) -> pb::LeaderResponse {
    pb::LeaderResponse {
        header: Some(header),
        kv: Some(kv),
    }
}
