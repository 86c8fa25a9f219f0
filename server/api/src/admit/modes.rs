//! The checks that an apply mode leaves out. They run before the proposal instead, so that a request to a rusd member
//! meets the newest rules in every mode.

use super::write::Kind;
use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::services::cluster::Cluster;
use crate::{Api, Caller};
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
    pub fn with_modes(self, modes: ModeView) -> Self {
        Self { modes, ..self }
    }

    fn mode(&self) -> ApplyMode {
        self.modes.load().current
    }

    /// Whether the mode leaves out any check.
    pub(super) fn has_quirks(&self) -> bool {
        self.mode() != ApplyMode::NEWEST
    }

    /// Catches up with the leader if the mode will not check a write's permissions when it is applied. The check before
    /// the proposal is then the only one, and must see every acknowledged change of the users.
    pub(super) async fn catch_up_for_mode(&self, write: Kind<'_>) -> Result<(), EtcdError> {
        let mode = self.mode();
        let is_suspended =
            mode.has(Quirk::AlarmSuspendsAuth) && !self.context.published.load().alarms.is_empty();
        let is_unchecked = match write {
            // An alarm refuses these.
            Kind::Put(_) | Kind::Grant => false,
            Kind::Txn(txn) => is_suspended || mode.has(Quirk::NestedTxnUnchecked) && is_nested(txn),
            Kind::Delete(_) | Kind::Revoke(_) => is_suspended,
        };
        if is_unchecked {
            Consensus::of(&self.context).linearize().await?;
        }
        Ok(())
    }

    /// Checks a transaction against NOSPACE, and a transaction or a revocation against the keys of its leases.
    pub(super) async fn check_for_mode(
        &self,
        caller: &Caller,
        write: Kind<'_>,
    ) -> Result<(), EtcdError> {
        let (mode, mut leases) = (self.mode(), BTreeSet::new());
        match write {
            Kind::Txn(txn) => {
                let published = &self.context.published;
                let is_full = || published.load().has_alarm(pb::AlarmType::Nospace);
                if mode.has(Quirk::NestedPutIgnoresNospace) && is_full() && quota::txn_cost(txn) > 0
                {
                    Consensus::of(&self.context).linearize().await?;
                    if is_full() {
                        return Err(EtcdError::NoSpace);
                    }
                }
                if mode.has(Quirk::TxnPutUnchecked) {
                    collect_leases(txn, &mut leases);
                }
            }
            Kind::Revoke(lease) if mode.has(Quirk::AlarmSuspendsAuth) => leases.extend([lease]),
            _ => {}
        }
        self.check_leases(caller, leases).await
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
    pub(crate) async fn check_update_for_mode(&self, member: u64) -> Result<(), EtcdError> {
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
