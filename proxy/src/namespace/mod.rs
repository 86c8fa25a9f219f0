//! Adds a prefix to the keys of requests, and removes it from those of responses.

mod leases;
mod locks;
mod messages;

pub(crate) use leases::Grants;

use crate::cluster::Request;
use crate::{methods, wire};
use bytes::{Buf, Bytes};
use messages::{Inbound, Outbound};
use prost::Message;
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use tonic::Status;

/// Methods and services that neither read nor write keys. Any other that has no translation is refused.
const WITHOUT_KEYS: [&str; 12] = [
    methods::COMPACT,
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/Downgrade",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/MoveLeader",
    methods::STATUS,
    "/etcdserverpb.Auth",
    "/etcdserverpb.Cluster",
    "/grpc.health.v1.Health",
    "/rusdpb.Session",
];

#[derive(Clone)]
pub struct Namespace {
    prefix: Bytes,
    /// Whether the names of locks and elections get no prefix.
    has_bare_locks: bool,
}

type Rewrite = fn(&Namespace, Bytes) -> Result<Bytes, Status>;

fn enter<M: Inbound>(namespace: &Namespace, request: Bytes) -> Result<Bytes, Status> {
    let mut request: M = wire::decode(&request)?;
    request.enter(namespace);
    Ok(wire::encode(&request))
}

fn leave<M: Outbound>(namespace: &Namespace, response: Bytes) -> Result<Bytes, Status> {
    let mut response: M = wire::decode(&response)?;
    response.leave(namespace)?;
    Ok(wire::encode(&response))
}

fn keep(_: &Namespace, message: Bytes) -> Result<Bytes, Status> {
    Ok(message)
}

impl Namespace {
    /// The prefix is not empty.
    pub fn new(prefix: &str, has_bare_locks: bool) -> Self {
        let prefix = Bytes::copy_from_slice(prefix.as_bytes());
        Self {
            prefix,
            has_bare_locks,
        }
    }

    /// Translates the request, and returns what translates its responses.
    pub fn translate(&self, request: &mut Request) -> Result<Rewrite, Status> {
        let path = request.path.as_str();
        let service = path.rsplit_once('/').unwrap_or_default().0;
        let (inward, outward): (Rewrite, Rewrite) = match path {
            methods::RANGE => (enter::<pb::RangeRequest>, leave::<pb::RangeResponse>),
            methods::RANGE_STREAM => (enter::<pb::RangeRequest>, leave::<pb::RangeStreamResponse>),
            methods::PUT => (enter::<pb::PutRequest>, leave::<pb::PutResponse>),
            methods::DELETE_RANGE => (
                enter::<pb::DeleteRangeRequest>,
                leave::<pb::DeleteRangeResponse>,
            ),
            methods::TXN => (enter::<pb::TxnRequest>, leave::<pb::TxnResponse>),
            methods::TIME_TO_LIVE => (keep, leave::<pb::LeaseTimeToLiveResponse>),
            _ if self.has_bare_locks
                && matches!(service, "/v3lockpb.Lock" | "/v3electionpb.Election") =>
            {
                (keep, keep)
            }
            methods::LOCK => (enter::<lock::LockRequest>, leave::<lock::LockResponse>),
            "/v3lockpb.Lock/Unlock" => (enter::<lock::UnlockRequest>, keep),
            methods::CAMPAIGN => (
                enter::<election::CampaignRequest>,
                leave::<election::CampaignResponse>,
            ),
            "/v3electionpb.Election/Proclaim" => (enter::<election::ProclaimRequest>, keep),
            "/v3electionpb.Election/Resign" => (enter::<election::ResignRequest>, keep),
            "/v3electionpb.Election/Leader" | "/v3electionpb.Election/Observe" => (
                enter::<election::LeaderRequest>,
                leave::<election::LeaderResponse>,
            ),
            _ if WITHOUT_KEYS.contains(&path) || WITHOUT_KEYS.contains(&service) => (keep, keep),
            _ => {
                return Err(Status::permission_denied(format!(
                    "a proxy with --namespace does not serve {path}: call a member directly"
                )));
            }
        };
        request.message = inward(self, std::mem::take(&mut request.message))?;
        Ok(outward)
    }

    pub(crate) fn prepend(&self, name: &mut Bytes) {
        *name = [&self.prefix[..], &name[..]].concat().into();
    }

    /// An empty key stays empty, so that the cluster rejects it.
    fn key(&self, key: &mut Bytes) {
        if !key.is_empty() {
            self.prepend(key);
        }
    }

    pub fn range(&self, key: &mut Bytes, end: &mut Bytes) {
        self.key(key);
        if key.is_empty() {
            end.clear();
        } else if end[..] == [0] {
            let mut beyond = self.prefix.to_vec();
            // UTF-8 has no byte 0xff.
            if let Some(last) = beyond.last_mut() {
                *last += 1;
            }
            *end = beyond.into();
        } else {
            self.key(end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
    }

    fn strip(&self, key: &mut Bytes) -> Result<(), Status> {
        if !self.contains(key) {
            return Err(Status::internal(
                "the cluster sent a key outside the proxy's --namespace",
            ));
        }
        key.advance(self.prefix.len());
        Ok(())
    }

    /// Strips the key of a marshalled `KeyValue`, if there is one.
    pub(crate) fn strip_record(&self, record: &mut Bytes) -> Result<(), Status> {
        if !record.is_empty() {
            let mut decoded: KeyValue = wire::unmarshal(record.clone())?;
            self.strip(&mut decoded.key)?;
            *record = decoded.encode_to_vec().into();
        }
        Ok(())
    }
}
