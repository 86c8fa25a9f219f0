//! The Policy and History services, which manage quotas and rate limits. [`enforce`] applies them to requests.

mod diagnosis;
mod enforce;
mod meters;
mod support;

pub(crate) use enforce::Enforcer;

use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::context::answered;
use crate::{Api, Caller, Rpc};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{RequestHeader, ResponseHeader};
use rusd_proto::rusdpb::policy_change::Kind;
use rusd_proto::rusdpb::{self as pb, PolicyChange};
use rusd_state::policy::{self, PolicyView, address, history, quota};
use rusd_storage::ReadAt;

impl Api {
    /// Enforces the policies of a state machine.
    pub fn with_policies(self, view: PolicyView) -> Self {
        let policies = Enforcer::new(view);
        Self { policies, ..self }
    }

    /// Creates or replaces the quota of a prefix.
    pub async fn quota_set(
        &self,
        caller: &Caller,
        request: pb::QuotaSetRequest,
    ) -> Result<pb::QuotaSetResponse, EtcdError> {
        let set = self.set_quota(caller, request.quota.clone(), 0);
        self.own_unary(Rpc::QuotaSet, caller, request, set).await
    }

    /// Creates or replaces the quota of a prefix, with a bound on its history.
    pub async fn history_quota_set(
        &self,
        caller: &Caller,
        request: pb::HistoryQuotaSetRequest,
    ) -> Result<pb::QuotaSetResponse, EtcdError> {
        let set = self.set_quota(caller, request.quota.clone(), request.max_history_bytes);
        self.own_unary(Rpc::HistoryQuotaSet, caller, request, set)
            .await
    }

    async fn set_quota(
        &self,
        caller: &Caller,
        quota: Option<pb::Quota>,
        max_history_bytes: u64,
    ) -> Result<pb::QuotaSetResponse, EtcdError> {
        let quota = quota.unwrap_or_default();
        let change = Kind::SetQuota(history::stored(quota.clone(), max_history_bytes)?);
        let header = self
            .change_policy(caller, change, max_history_bytes)
            .await?;
        let meters = self.policies.meters();
        let at = meters.policies.find_quota(&quota.prefix);
        let exceeded = at.map_or(0, |at| meters.quotas[at].exceeded.get());
        let status = Some(quota_status(&**self.context.views.peek(), quota, exceeded));
        Ok(pb::QuotaSetResponse { header, status })
    }

    /// Lists the history of the prefixes that have a quota.
    pub async fn history_quota_list(
        &self,
        caller: &Caller,
        request: pb::QuotaListRequest,
    ) -> Result<pb::HistoryQuotaListResponse, EtcdError> {
        self.own_unary(Rpc::HistoryQuotaList, caller, request, async {
            self.catch_up_unless(request.serializable).await?;
            let (meters, view) = (self.policies.meters(), self.context.views.load());
            let status = |pb::Quota { prefix, .. }: &pb::Quota| pb::HistoryQuotaStatus {
                prefix: prefix.clone(),
                history_bytes: view.counted_size(prefix).history_bytes,
                max_history_bytes: meters.policies.max_history_bytes(prefix),
            };
            Ok(pb::HistoryQuotaListResponse {
                header: Some(self.context.header_at(view.revision().0)),
                quotas: meters.policies.quotas().iter().map(status).collect(),
            })
        })
        .await
    }

    /// Lists the quotas with their usage.
    pub async fn quota_list(
        &self,
        caller: &Caller,
        request: pb::QuotaListRequest,
    ) -> Result<pb::QuotaListResponse, EtcdError> {
        self.own_unary(Rpc::QuotaList, caller, request, async {
            self.catch_up_unless(request.serializable).await?;
            let (meters, view) = (self.policies.meters(), self.context.views.load());
            let quotas = meters.policies.quotas().iter().zip(&meters.quotas);
            let quotas = quotas.map(|(quota, meter)| {
                let bound = meters.policies.max_history_bytes(&quota.prefix);
                quota_status(
                    &*view,
                    history::shown(quota.clone(), bound),
                    meter.exceeded.get(),
                )
            });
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
        self.own_unary(Rpc::QuotaDelete, caller, request.clone(), async {
            let header = self
                .change_policy(caller, Kind::DeleteQuota(request), 0)
                .await?;
            Ok(pb::QuotaDeleteResponse { header })
        })
        .await
    }

    /// Creates or replaces the rate limit of a user, an address or a prefix.
    pub async fn limit_set(
        &self,
        caller: &Caller,
        request: pb::LimitSetRequest,
    ) -> Result<pb::LimitSetResponse, EtcdError> {
        self.own_unary(Rpc::LimitSet, caller, request.clone(), async {
            let mut limit = request.limit.unwrap_or_default();
            address::store(&mut limit.address, &mut limit.user, &limit.prefix)?;
            let header = self.change_policy(caller, Kind::SetLimit(limit), 0).await?;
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
        self.own_unary(Rpc::LimitList, caller, request, async {
            self.catch_up_unless(request.serializable).await?;
            let meters = self.policies.meters();
            let limits = meters.policies.limits().iter().zip(&meters.limits);
            let limits = limits.map(|(limit, meter)| pb::LimitStatus {
                limit: Some(address::shown(limit.clone())),
                exceeded: meter.exceeded.get(),
            });
            Ok(pb::LimitListResponse {
                header: Some(self.context.header()),
                limits: limits.collect(),
            })
        })
        .await
    }

    /// Deletes the rate limit of a user, an address or a prefix.
    pub async fn limit_delete(
        &self,
        caller: &Caller,
        mut request: pb::LimitDeleteRequest,
    ) -> Result<pb::LimitDeleteResponse, EtcdError> {
        self.own_unary(Rpc::LimitDelete, caller, request.clone(), async {
            address::store(&mut request.address, &mut request.user, &request.prefix)?;
            let header = self
                .change_policy(caller, Kind::DeleteLimit(request), 0)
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

    /// Proposes a change, and waits until it is applied here.
    async fn change_policy(
        &self,
        caller: &Caller,
        kind: Kind,
        max_history_bytes: u64,
    ) -> Result<Option<ResponseHeader>, EtcdError> {
        policy::validate(&kind)?;
        self.catch_up_unless(false).await?;
        let (auth, consensus) = (Authorizer::of(&self.context), Consensus::of(&self.context));
        let who = auth.authorize(caller, |may| may.root()).await?;
        let members = self.members_that_allow(&kind)?;
        let kind = Some(kind);
        let (mut request, mut extension) = policy::entry(PolicyChange { kind, members });
        extension.extend(history::entry(max_history_bytes));
        request.header = who.user.as_deref().map(|user| RequestHeader {
            username: user.to_owned(),
            auth_revision: who.revision,
            ..RequestHeader::default()
        });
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
