//! Ends one simple token.
//!
//! The entry is an `auth_status` request, followed by a `rusdpb.SignOutEntry`. etcd and earlier releases apply it
//! without effect. Tokens are no part of the state, so those members stay consistent.

use prost::Message;
use rusd_proto::ApplyReply;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::rusdpb::SignOutEntry;

use super::{Applied, Effect};
use crate::auth::TokenChange;

/// The request that carries a sign-out, and the bytes to append to its encoding.
pub fn entry(token_number: u64) -> (InternalRaftRequest, Vec<u8>) {
    let carrier = InternalRaftRequest {
        auth_status: Some(pb::AuthStatusRequest {}),
        ..InternalRaftRequest::default()
    };
    let token_number = Some(token_number);
    (carrier, SignOutEntry { token_number }.encode_to_vec())
}

/// None if the entry is no sign-out. The proposing member has verified the token, and no alarm blocks the entry.
pub(super) fn apply(data: &[u8]) -> Option<Applied> {
    let number = SignOutEntry::decode(data).ok()?.token_number?;
    Some(Applied::reply(ApplyReply::Done).with(Effect::Tokens(TokenChange::SignedOut(number))))
}
