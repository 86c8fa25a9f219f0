//! Where each message has its keys.

use super::Namespace;
use prost::Message;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::response_op::Response;
use rusd_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use tonic::Status;

pub(crate) trait Inbound: Message + Default {
    fn enter(&mut self, namespace: &Namespace);
}

pub(crate) trait Outbound: Message + Default {
    fn leave(&mut self, namespace: &Namespace) -> Result<(), Status>;
}

/// Implements a trait's only method for each row.
macro_rules! table {
    ($trait:ident::$method:ident($it:ident, $namespace:ident) -> $result:ty; $($message:ty => $body:expr,)*) => {
        $(impl $trait for $message {
            fn $method(&mut self, $namespace: &Namespace) -> $result {
                let $it = self;
                $body
            }
        })*
    };
}

table! {
    Inbound::enter(it, namespace) -> ();
    pb::RangeRequest => namespace.range(&mut it.key, &mut it.range_end),
    pb::DeleteRangeRequest => namespace.range(&mut it.key, &mut it.range_end),
    pb::Compare => namespace.range(&mut it.key, &mut it.range_end),
    pb::PutRequest => namespace.key(&mut it.key),
    pb::TxnRequest => {
        it.compare.iter_mut().for_each(|compare| compare.enter(namespace));
        it.success.iter_mut().chain(&mut it.failure).for_each(|op| op.enter(namespace));
    },
    pb::RequestOp => match &mut it.request {
        Some(Request::RequestRange(range)) => range.enter(namespace),
        Some(Request::RequestPut(put)) => put.enter(namespace),
        Some(Request::RequestDeleteRange(delete)) => delete.enter(namespace),
        Some(Request::RequestTxn(txn)) => txn.enter(namespace),
        None => {}
    },
    lock::LockRequest => namespace.prepend(&mut it.name),
    lock::UnlockRequest => namespace.key(&mut it.key),
    election::CampaignRequest => namespace.prepend(&mut it.name),
    election::LeaderRequest => namespace.prepend(&mut it.name),
    election::ProclaimRequest => it.leader.iter_mut().for_each(|leader| leader.enter(namespace)),
    election::ResignRequest => it.leader.iter_mut().for_each(|leader| leader.enter(namespace)),
    election::LeaderKey => {
        namespace.prepend(&mut it.name);
        namespace.key(&mut it.key);
    },
}

table! {
    Outbound::leave(it, namespace) -> Result<(), Status>;
    pb::RangeResponse => it.kvs.iter_mut().try_for_each(|kv| namespace.strip_record(kv)),
    pb::RangeStreamResponse => it.range_response.iter_mut().try_for_each(|range| range.leave(namespace)),
    pb::PutResponse => namespace.strip_record(&mut it.prev_kv),
    pb::DeleteRangeResponse => it.prev_kvs.iter_mut().try_for_each(|kv| namespace.strip_record(kv)),
    pb::TxnResponse => it.responses.iter_mut().try_for_each(|op| op.leave(namespace)),
    pb::ResponseOp => match &mut it.response {
        Some(Response::ResponseRange(range)) => range.leave(namespace),
        Some(Response::ResponsePut(put)) => put.leave(namespace),
        Some(Response::ResponseDeleteRange(delete)) => delete.leave(namespace),
        Some(Response::ResponseTxn(txn)) => txn.leave(namespace),
        None => Ok(()),
    },
    pb::LeaseTimeToLiveResponse => {
        it.keys.retain(|key| namespace.contains(key));
        it.keys.iter_mut().try_for_each(|key| namespace.strip(key))
    },
    lock::LockResponse => namespace.strip(&mut it.key),
    election::CampaignResponse => it.leader.iter_mut().try_for_each(|leader| leader.leave(namespace)),
    election::LeaderResponse => it.kv.iter_mut().try_for_each(|kv| namespace.strip(&mut kv.key)),
    election::LeaderKey => namespace.strip(&mut it.name).and(namespace.strip(&mut it.key)),
}
