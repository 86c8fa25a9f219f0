//! Entries that only etcd proposes, and that the generated decoder refuses. A client without any rights can have some
//! of them committed, so a member beside etcd must not stop at them.

use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{Compare, InternalRaftRequest, RequestHeader, RequestOp, TxnRequest};
use crate::kind::RequestKind;
use crate::member_json::MemberJson;
use crate::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use crate::request::{Fields, HEADER, first_request_field};
use bytes::Bytes;
use prost::Message;
use std::ops::Range;

/// etcd lets transactions nest as deep as `--max-txn-ops`; this is twice its default.
const DEPTH_MAX: usize = 256;
/// The fields of `InternalRaftRequest` that are about users and roles.
const AUTH_FIELDS: Range<u32> = 1100..1300;

/// What such an entry means.
#[derive(Debug, PartialEq)]
pub enum OddEntry {
    /// The same as this request.
    Request(Box<InternalRaftRequest>),
    /// Nothing: it is about a user or role whose name is not UTF-8, as etcd 3.6 allows, and there is no such. Or it
    /// reads etcd 3.5's v2 store, or expires keys there.
    NoEffect,
    /// It adds such a user or role, if whom the header names may do that.
    AddsName(Option<RequestHeader>),
}

impl OddEntry {
    /// None if it is none of these.
    pub fn read(data: &Bytes) -> Option<Self> {
        let header = field(data, HEADER)
            .map(RequestHeader::decode)
            .transpose()
            .ok()?;
        let number = first_request_field(data)?;
        let request = match RequestKind::of(data) {
            RequestKind::AuthUserAdd | RequestKind::AuthRoleAdd => {
                return Some(Self::AddsName(header));
            }
            _ if AUTH_FIELDS.contains(&number) => return Some(Self::NoEffect),
            RequestKind::Txn => InternalRaftRequest {
                header,
                txn: Some(deep_txn(data.slice_ref(field(data, number)?), 0)?),
                ..InternalRaftRequest::default()
            },
            _ => return of_v2(data),
        };
        Some(Self::Request(Box::new(request)))
    }
}

fn field(message: &[u8], number: u32) -> Option<&[u8]> {
    Some(Fields(message).find(|field| field.number == number)?.value)
}

/// A `TxnRequest`, with its operations still encoded.
#[derive(Message)]
struct Level {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    success: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    failure: Vec<Bytes>,
}

/// Reads one level at a time: the generated decoder follows a hundred messages, which are 49 transactions.
fn deep_txn(encoded: Bytes, depth: usize) -> Option<TxnRequest> {
    const NESTED: u32 = 4;
    let level = Level::decode(encoded).ok().filter(|_| depth <= DEPTH_MAX)?;
    let read = |operations: Vec<Bytes>| {
        let mut read = Vec::new();
        for encoded in operations {
            read.push(match field(&encoded, NESTED) {
                Some(nested) => RequestOp {
                    request: Some(Request::RequestTxn(deep_txn(
                        encoded.slice_ref(nested),
                        depth + 1,
                    )?)),
                },
                None => RequestOp::decode(encoded).ok()?,
            });
        }
        Some(read)
    };
    Some(TxnRequest {
        compare: level.compare,
        success: read(level.success)?,
        failure: read(level.failure)?,
    })
}

/// A request of etcd 2. Members of 3.5 publish themselves and the version so, and the log of a quiet cluster still
/// begins with that long after it was upgraded.
#[derive(Message)]
struct V2Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
    #[prost(string, tag = "4")]
    value: String,
}

/// Whether an entry is a v2 request that rusd can apply. Such a request has no header.
pub(crate) fn is_known_v2(data: &Bytes) -> bool {
    // `OddEntry::read` goes by the first field, which must be the method.
    first_request_field(data) == Some(2)
        && field(data, HEADER).is_none()
        && InternalRaftRequest::decode(data.clone()).is_err()
        && of_v2(data).is_some()
}

fn of_v2(data: &[u8]) -> Option<OddEntry> {
    let old = V2Request::decode(data).ok()?;
    match old.method.as_str() {
        "PUT" => Some(OddEntry::Request(Box::new(of_v2_put(old)?))),
        // With `--enable-v2`, each request for `/health` proposes a QGET.
        "QGET" | "SYNC" => Some(OddEntry::NoEffect),
        _ => None,
    }
}

fn of_v2_put(old: V2Request) -> Option<InternalRaftRequest> {
    let mut request = InternalRaftRequest::default();
    if old.path == "/0/version" {
        request.cluster_version_set = Some(ClusterVersionSetRequest { ver: old.value });
        return Some(request);
    }
    let id = old
        .path
        .strip_prefix("/0/members/")?
        .strip_suffix("/attributes")?;
    let mut published: serde_json::Value = serde_json::from_str(&old.value).ok()?;
    published
        .as_object_mut()?
        .insert("id".to_owned(), u64::from_str_radix(id, 16).ok()?.into());
    let MemberJson {
        id,
        name,
        client_urls,
        ..
    } = serde_json::from_value(published).ok()?;
    request.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest {
        member_id: id,
        member_attributes: Some(Attributes { name, client_urls }),
        incarnation: None,
        pin: None,
    });
    Some(request)
}
