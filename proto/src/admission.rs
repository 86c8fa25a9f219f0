//! The log entry by which a cluster admits a process that it cannot call back.
//!
//! It is a publication with a marker in its header, so earlier releases can replay it.

use crate::etcdserverpb::{InternalRaftRequest, Member, RequestHeader};
use crate::ids::{MemberId, RequestId};
use crate::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use crate::{Incarnation, request};
use bytes::Bytes;
use prost::Message;

const MARKER: &str = "rusd:admission";
/// The number of `cluster_member_attr_set`.
const PUBLICATION_FIELD: u32 = 1301;

/// The entry that admits `process`. It keeps the member's attributes and its pin.
pub fn encode(member: &Member, process: Incarnation) -> Bytes {
    let request = InternalRaftRequest {
        header: Some(RequestHeader {
            username: MARKER.to_owned(),
            ..RequestHeader::default()
        }),
        cluster_member_attr_set: Some(ClusterMemberAttrSetRequest {
            member_id: member.id,
            member_attributes: Some(Attributes {
                name: member.name.clone(),
                client_urls: member.client_ur_ls.clone(),
            }),
            incarnation: Some(process),
            pin: None,
        }),
        ..InternalRaftRequest::default()
    };
    // No caller waits for it. The IDs of callers contain the time.
    request::encode(RequestId(1), request)
}

/// Whether a publication with this header is an admission.
pub fn is_marked(header: Option<&RequestHeader>) -> bool {
    header.is_some_and(|it| it.username == MARKER)
}

/// The process that an entry admits. Entries of other kinds are not decoded.
pub fn decode(data: &[u8]) -> Option<(MemberId, Incarnation)> {
    request::first_request_field(data).filter(|it| *it == PUBLICATION_FIELD)?;
    let request = InternalRaftRequest::decode(data).ok()?;
    let publication = request.cluster_member_attr_set?;
    is_marked(request.header.as_ref())
        .then_some((MemberId(publication.member_id), publication.incarnation?))
}
