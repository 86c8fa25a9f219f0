//! What the requests in the log mean to the state machine.

use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::odd_entry::OddEntry;

use crate::auth::{Auth, Identity};
use crate::error::StateError;

/// The request of an entry; None if it certainly has no effect.
pub(crate) fn read(
    index: u64,
    data: &Bytes,
    auth: &Auth,
) -> Result<Option<InternalRaftRequest>, StateError> {
    let is_root = |header| {
        let request = InternalRaftRequest {
            header,
            ..InternalRaftRequest::default()
        };
        auth.rights(Identity::of(&request)).root().is_ok()
    };
    InternalRaftRequest::decode(data.clone())
        .map(Some)
        .or_else(|error| match OddEntry::read(data) {
            Some(OddEntry::Request(request)) => Ok(Some(*request)),
            Some(OddEntry::NoEffect) => Ok(None),
            Some(OddEntry::AddsName(header)) if !is_root(header.clone()) => Ok(None),
            _ => Err(StateError::Undecodable {
                index,
                reason: error.to_string(),
            }),
        })
}

/// Whether the request only reads. Such an entry changes nothing on any member, and nobody can wait for it here:
/// reads do not go through the log.
pub(crate) fn only_reads(request: &InternalRaftRequest) -> bool {
    request.range.is_some()
        || request.auth_status.is_some()
        || request.auth_user_get.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_get.is_some()
        || request.auth_role_list.is_some()
        || request.downgrade_version_test.is_some()
}
