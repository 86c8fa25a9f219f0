//! The Policy service, which manages quotas and rate limits. [`enforce`] applies them to requests.

mod enforce;
mod meters;

pub(in crate::api) use enforce::Enforcer;

use crate::api::auth::Authorizer;
use crate::api::consensus::Consensus;
use crate::api::context::answered;
use crate::api::own::OwnRpc;
use crate::api::services::cluster::Cluster;
use crate::api::{Api, Caller};
use rusd_messages::MemberId;
use rusd_messages::cells::capabilities::Capability;
use rusd_proto::etcdserverpb::{RequestHeader, ResponseHeader};
use rusd_proto::rusdpb::policy_change::Kind;
use rusd_proto::rusdpb::{self as pb, PolicyChange};
use rusd_proto::{Code, EtcdError};
use rusd_state::policy::{self, PolicyView, quota};
use rusd_storage::ReadAt;

impl Api {
    /// Enforces the policies of a state machine.
    pub(crate) fn with_policies(self, view: PolicyView) -> Self {
        let policies = Enforcer::new(view);
        Self { policies, ..self }
    }

    /// Creates or replaces the quota of a prefix.
    pub async fn quota_set(
        &self,
        caller: &Caller,
        request: pb::QuotaSetRequest,
    ) -> Result<pb::QuotaSetResponse, EtcdError> {
        self.own_unary(OwnRpc::QuotaSet, caller, request.clone(), async {
            let quota = request.quota.unwrap_or_default();
            let header = self
                .change_policy(caller, Kind::SetQuota(quota.clone()))
                .await?;
            let meters = self.policies.meters();
            let at = meters.policies.find_quota(&quota.prefix);
            let exceeded = at.map_or(0, |at| meters.quotas[at].get());
            let status = Some(quota_status(&**self.context.views.peek(), quota, exceeded));
            Ok(pb::QuotaSetResponse { header, status })
        })
        .await
    }

    /// Lists the quotas with their usage.
    pub async fn quota_list(
        &self,
        caller: &Caller,
        request: pb::QuotaListRequest,
    ) -> Result<pb::QuotaListResponse, EtcdError> {
        self.own_unary(OwnRpc::QuotaList, caller, request, async {
            self.catch_up_unless(request.serializable).await?;
            let (meters, view) = (self.policies.meters(), self.context.views.load());
            let quotas = meters.policies.quotas().iter().zip(&meters.quotas);
            let quotas =
                quotas.map(|(quota, count)| quota_status(&*view, quota.clone(), count.get()));
            Ok(pb::QuotaListResponse {
                header: Some(self.context.header_at(view.revision().0)),
                quotas: quotas.collect(),
            })
        })
        .await
    }

    /// Deletes the quota of a prefix.
    pub async fn quota_delete(
        &self,
        caller: &Caller,
        request: pb::QuotaDeleteRequest,
    ) -> Result<pb::QuotaDeleteResponse, EtcdError> {
        self.own_unary(OwnRpc::QuotaDelete, caller, request.clone(), async {
            let header = self
                .change_policy(caller, Kind::DeleteQuota(request))
                .await?;
            Ok(pb::QuotaDeleteResponse { header })
        })
        .await
    }

    /// Creates or replaces the rate limit of a user or a prefix.
    pub async fn limit_set(
        &self,
        caller: &Caller,
        request: pb::LimitSetRequest,
    ) -> Result<pb::LimitSetResponse, EtcdError> {
        self.own_unary(OwnRpc::LimitSet, caller, request.clone(), async {
            let change = Kind::SetLimit(request.limit.unwrap_or_default());
            let header = self.change_policy(caller, change).await?;
            Ok(pb::LimitSetResponse { header })
        })
        .await
    }

    /// Lists the rate limits.
    pub async fn limit_list(
        &self,
        caller: &Caller,
        request: pb::LimitListRequest,
    ) -> Result<pb::LimitListResponse, EtcdError> {
        self.own_unary(OwnRpc::LimitList, caller, request, async {
            self.catch_up_unless(request.serializable).await?;
            let meters = self.policies.meters();
            let limits = meters.policies.limits().iter().zip(&meters.limits);
            let limits = limits.map(|(limit, meter)| pb::LimitStatus {
                limit: Some(limit.clone()),
                exceeded: meter.exceeded.get(),
            });
            Ok(pb::LimitListResponse {
                header: Some(self.context.header()),
                limits: limits.collect(),
            })
        })
        .await
    }

    /// Deletes the rate limit of a user or a prefix.
    pub async fn limit_delete(
        &self,
        caller: &Caller,
        request: pb::LimitDeleteRequest,
    ) -> Result<pb::LimitDeleteResponse, EtcdError> {
        self.own_unary(OwnRpc::LimitDelete, caller, request.clone(), async {
            let header = self
                .change_policy(caller, Kind::DeleteLimit(request))
                .await?;
            Ok(pb::LimitDeleteResponse { header })
        })
        .await
    }

    async fn catch_up_unless(&self, is_serializable: bool) -> Result<(), EtcdError> {
        let consensus = Consensus::of(&self.context);
        match is_serializable {
            true => Ok(()),
            false if consensus.raft().is_learner() => Err(EtcdError::LearnerUnsupported),
            false => consensus.linearize().await,
        }
    }

    /// Proposes a change, and waits until it is applied here. A deletion needs no member but a quorum.
    async fn change_policy(
        &self,
        caller: &Caller,
        kind: Kind,
    ) -> Result<Option<ResponseHeader>, EtcdError> {
        policy::validate(&kind)?;
        self.catch_up_unless(false).await?;
        let (auth, cluster) = (Authorizer::of(&self.context), Cluster::of(&self.context));
        let who = auth.authorize(caller, |may| may.root()).await?;
        let members = match kind {
            Kind::SetQuota(_) | Kind::SetLimit(_) => cluster.members_with_policies()?,
            Kind::DeleteQuota(_) | Kind::DeleteLimit(_) => Vec::new(),
        };
        let kind = Some(kind);
        let (mut request, extension) = policy::entry(PolicyChange { kind, members });
        request.header = who.user.as_deref().map(|user| RequestHeader {
            username: user.to_owned(),
            auth_revision: who.revision,
            ..RequestHeader::default()
        });
        let consensus = cluster.consensus();
        let applied = consensus.proposer().propose_extended(request, &extension)?;
        consensus.in_time(answered(applied)).await?;
        Ok(Some(consensus.header()))
    }
}

fn quota_status(reader: &impl ReadAt, quota: pb::Quota, exceeded: u64) -> pb::QuotaStatus {
    let usage = quota::usage(reader, &quota);
    pb::QuotaStatus {
        quota: Some(quota),
        bytes: usage.bytes,
        keys: usage.keys,
        exceeded,
    }
}

impl Cluster<'_> {
    /// The IDs of all members, if each of them is known to support policies.
    fn members_with_policies(self) -> Result<Vec<u64>, EtcdError> {
        let (own, members) = (self.consensus().member(), self.members());
        for member in &members {
            let id = MemberId(member.id);
            if id == own || self.connections().supports(id, Capability::Policies) {
                continue;
            }
            let reason = match self.connections().is_etcd(id) {
                Some(true) => "runs etcd: replace it with rusd",
                Some(false) => "runs rusd release d290ad7 or older: upgrade it",
                None => "is not connected: start it or remove it",
            };
            let name = member.name.escape_default();
            let text = format!(
                "quotas and limits need the support of every member, and member {id} (\"{name}\") {reason}"
            );
            return Err(policy::error(Code::FailedPrecondition, &text));
        }
        Ok(members.iter().map(|member| member.id).collect())
    }
}
