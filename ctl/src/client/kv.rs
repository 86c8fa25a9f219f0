//! Reading and writing keys.

use super::{Client, Connection};
use crate::Result;
use rusd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::lease_client::LeaseClient;
use rusd_proto::etcdserverpb::{self as pb, request_op};

impl Client {
    /// A linearizable read.
    pub async fn range(
        &self,
        to: &Connection,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse> {
        let mut client = KvClient::new(to.channel.clone()).max_decoding_message_size(usize::MAX);
        self.call(client.range(self.request(request))).await
    }

    /// Writes a key if it still has this modification revision. That of an absent key is 0.
    pub async fn put_if_unchanged(
        &self,
        to: &Connection,
        put: pb::PutRequest,
        mod_revision: i64,
    ) -> Result<bool> {
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Mod as i32,
                key: put.key.clone(),
                target_union: Some(TargetUnion::ModRevision(mod_revision)),
                ..pb::Compare::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(request_op::Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };
        let mut client = KvClient::new(to.channel.clone());
        Ok(self
            .call(client.txn(self.request(request)))
            .await?
            .succeeded)
    }

    pub async fn lease_exists(&self, to: &Connection, id: i64) -> Result<bool> {
        let request = self.request(pb::LeaseTimeToLiveRequest { id, keys: false });
        let mut client = LeaseClient::new(to.channel.clone());
        Ok(self.call(client.lease_time_to_live(request)).await?.ttl >= 0)
    }
}
