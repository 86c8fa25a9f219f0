//! The checks that an apply mode leaves out. They run before the proposal instead, so that a request to a rusd member
//! meets the newest rules in every mode.

use super::auth::Authorizer;
use super::cluster::Cluster;
use super::{Api, Caller};
use rusd_messages::LeaseId;
use rusd_proto::EtcdError;
use rusd_proto::apply_mode::{ApplyMode, Quirk};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_state::ModeView;
use rusd_state::auth::Access;
use rusd_state::kv::quota;
use rusd_state::machine::is_nested;
use std::collections::BTreeSet;

impl Api {
    /// Follows the apply mode of a state machine.
    pub(crate) fn with_modes(self, modes: ModeView) -> Self {
        Self { modes, ..self }
    }

    fn mode(&self) -> ApplyMode {
        self.modes.load().current
    }

    /// Catches up with the leader if the mode will not check a write's permissions when it is applied. The check before
    /// the proposal is then the only one, and must see every acknowledged change of the users.
    pub(super) async fn catch_up_for_mode(
        &self,
        txn: Option<&pb::TxnRequest>,
    ) -> Result<(), EtcdError> {
        let mode = self.mode();
        if mode.has(Quirk::NestedTxnUnchecked) && txn.is_some_and(is_nested)
            || mode.has(Quirk::AlarmSuspendsAuth)
                && !self.context.published.load().alarms.is_empty()
        {
            let auth = Authorizer::of(&self.context);
            Box::pin(auth.consensus().linearize()).await?;
        }
        Ok(())
    }

    /// Checks a write transaction against NOSPACE, and against the keys of its leases.
    pub(super) async fn check_txn_for_mode(
        &self,
        caller: &Caller,
        txn: &pb::TxnRequest,
    ) -> Result<(), EtcdError> {
        let (mode, auth) = (self.mode(), Authorizer::of(&self.context));
        if mode == ApplyMode::NEWEST {
            return Ok(());
        }
        // Boxed, so that the future of every transaction stays small.
        Box::pin(async move {
            let is_full = || {
                self.context
                    .published
                    .load()
                    .has_alarm(pb::AlarmType::Nospace)
            };
            if mode.has(Quirk::NestedPutIgnoresNospace) && is_full() && quota::txn_cost(txn) > 0 {
                auth.consensus().linearize().await?;
                if is_full() {
                    return Err(EtcdError::NoSpace);
                }
            }
            let mut leases = BTreeSet::new();
            if mode.has(Quirk::TxnPutUnchecked) {
                collect_leases(txn, &mut leases);
            }
            self.check_leases(caller, leases).await
        })
        .await
    }

    /// Checks a revocation against the keys of the lease.
    pub(super) async fn check_revoke_for_mode(
        &self,
        caller: &Caller,
        lease: i64,
    ) -> Result<(), EtcdError> {
        let unchecked = self.mode().has(Quirk::AlarmSuspendsAuth).then_some(lease);
        self.check_leases(caller, unchecked.into_iter().collect())
            .await
    }

    async fn check_leases(&self, caller: &Caller, leases: BTreeSet<i64>) -> Result<(), EtcdError> {
        let auth = Authorizer::of(&self.context);
        if leases.is_empty() || !auth.guard().views.load().is_enabled() {
            return Ok(());
        }
        // Another member may just have attached a key.
        auth.consensus().linearize().await?;
        let leases: Vec<LeaseId> = leases.into_iter().map(LeaseId).collect();
        auth.authorize_leases(caller, Access::Write, &leases).await
    }

    /// Refuses an update that would list a learner as a voter.
    pub(super) async fn check_update_for_mode(&self, member: u64) -> Result<(), EtcdError> {
        if !self.mode().has(Quirk::UpdateUnflagsLearner) {
            return Ok(());
        }
        let cluster = Cluster::of(&self.context);
        cluster.consensus().linearize().await?;
        match cluster
            .members()
            .iter()
            .any(|it| it.id == member && it.is_learner)
        {
            true => Err(EtcdError::NotBesideEtcd(
                "the cluster's etcd patch cannot update a learner: promote it first, or remove it and add it again",
            )),
            false => Ok(()),
        }
    }
}

fn collect_leases(txn: &pb::TxnRequest, leases: &mut BTreeSet<i64>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Request::RequestPut(put)) if put.lease != 0 => drop(leases.insert(put.lease)),
            Some(Request::RequestTxn(nested)) => collect_leases(nested, leases),
            _ => {}
        }
    }
}
