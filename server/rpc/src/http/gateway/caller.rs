//! What the headers of a request say of its caller. gRPC's metadata comes with the prefix `Grpc-Metadata-`.

use super::errors::invalid;
use bytes::Bytes;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use rusd_api::{ApiVersion, Caller, Peer, snapshot};
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::time::Instant;

pub(in crate::http) fn of(headers: &HeaderMap, peer: &Arc<Peer>) -> Result<Caller, EtcdError> {
    let mut caller = Caller::new(peer.clone());
    caller.token = headers
        .get("grpc-metadata-token")
        .or_else(|| headers.get(AUTHORIZATION))
        .or_else(|| headers.get("grpc-metadata-authorization"))
        .map(|token| Bytes::copy_from_slice(token.as_bytes()));
    // A browser presents its certificate for any page that posts here.
    caller.ignore_certificate();
    if let Some(value) = headers.get("grpc-metadata-hasleader") {
        caller.requires_leader = value == "true";
    }
    if let Some(value) = headers.get("grpc-metadata-rusd-snapshot") {
        caller.accepts_stale_snapshot = value == snapshot::SERIALIZABLE;
    }
    if let Some(value) = headers.get("grpc-metadata-client-api-version") {
        caller.api_version = ApiVersion::of(value.as_bytes());
    }
    if let Some(value) = headers
        .get("grpc-timeout")
        .filter(|value| !value.is_empty())
    {
        let text = String::from_utf8_lossy(value.as_bytes());
        let timeout = crate::grpc::timeout(value)
            .map_err(|_| invalid(format_args!("invalid grpc-timeout: {text}")))?;
        if !timeout.is_zero() {
            caller.deadline = Instant::now().checked_add(timeout);
        }
    }
    Ok(caller)
}
