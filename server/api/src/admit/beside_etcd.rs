//! What is not proposed, or in another form, while the cluster has members of etcd: an entry that they die of kills
//! them again at each start (PP-55), and one that they apply differently parts the cluster.

use crate::services::cluster::Cluster;
use rusd_messages::MemberId;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::response_op::Response;
use rusd_state::etcd_limits::{check_txn, is_plain};

impl Cluster<'_> {
    /// Whether a member is one of etcd: by its own word, or by the state while it is away.
    pub(crate) fn is_etcd(self, member: &pb::Member) -> bool {
        let by_state = || self.published().load().looks_like_etcd(member);
        member.id != self.consensus().member().0
            && self
                .connections()
                .is_etcd(MemberId(member.id))
                .unwrap_or_else(by_state)
    }

    fn is_mixed(self) -> bool {
        self.published()
            .load()
            .members
            .iter()
            .any(|member| self.is_etcd(member))
    }

    /// Members of etcd go by their own `--max-learners` as they apply a change, which this one cannot know (PP-50). So
    /// beside them it proposes only what etcd's default and its own limit both allow. Returns the limit for the entry.
    pub(crate) async fn may_add_learner(self) -> Result<u32, EtcdError> {
        if !self.is_mixed() {
            return Ok(rusd_proto::standby::learners_max(
                &self.members(),
                self.learners_max(),
            ));
        }
        self.consensus().linearize().await?;
        match self.learners_max() == 0 || self.members().iter().any(|member| member.is_learner) {
            true => Err(EtcdError::TooManyLearners),
            false => Ok(1),
        }
    }

    /// Peer URLs that Go certainly reads.
    pub(crate) fn may_be_at(self, urls: &[String]) -> Result<(), EtcdError> {
        match urls.iter().all(|url| is_plain(url)) || !self.is_mixed() {
            true => Ok(()),
            false => Err(EtcdError::BadPeerUrls),
        }
    }

    /// Makes a transaction that writes one that all members apply alike.
    pub(crate) fn fit_txn(self, txn: &mut pb::TxnRequest) -> Result<Wrapped, EtcdError> {
        if !self.is_mixed() {
            return Ok(Wrapped::default());
        }
        let with_auth = self.guard().views.load().is_enabled();
        check_txn(txn, with_auth).map_err(EtcdError::NotBesideEtcd)?;
        Ok(Wrapped {
            success: wrap(&mut txn.success),
            failure: wrap(&mut txn.failure),
        })
    }
}

/// Which operations of each branch were put into a transaction of their own.
#[derive(Default)]
pub(crate) struct Wrapped {
    success: Vec<usize>,
    failure: Vec<usize>,
}

/// A range at a revision that is compacted or yet to come fails its whole transaction. etcd 3.6 drops the ranges that
/// nobody waits for before it looks at that, and would write. It does not look for them a level further down.
fn wrap(branch: &mut [pb::RequestOp]) -> Vec<usize> {
    let mut wrapped = Vec::new();
    for (at, operation) in branch.iter_mut().enumerate() {
        if matches!(&operation.request, Some(Request::RequestRange(range)) if range.revision != 0) {
            let success = vec![std::mem::take(operation)];
            operation.request = Some(Request::RequestTxn(pb::TxnRequest {
                success,
                ..pb::TxnRequest::default()
            }));
            wrapped.push(at);
        }
    }
    wrapped
}

impl Wrapped {
    /// Makes the response that of the transaction as it was asked for.
    pub(crate) fn undo(self, response: &mut pb::TxnResponse) {
        for at in if response.succeeded {
            self.success
        } else {
            self.failure
        } {
            if let Some(operation) = response.responses.get_mut(at)
                && let Some(Response::ResponseTxn(nested)) = &mut operation.response
            {
                *operation = nested.responses.pop().unwrap_or_default();
            }
        }
    }
}
