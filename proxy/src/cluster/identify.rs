//! Asks a new connection for the ID of its cluster, without credentials.

use super::member::Connection;
use super::{ATTEMPT_TIMEOUT, Call, Caller, Request, within};
use crate::{methods, wire};
use bytes::Bytes;
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use std::sync::Arc;
use tonic::Status;

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A member refuses a watch of an empty range, and that response has a header. It needs no leader and no login.
pub(super) async fn cluster_id(connection: &Arc<Connection>) -> Result<u64, Status> {
    let key = Bytes::from_static(b"health");
    let create = WatchCreateRequest {
        key: key.clone(),
        range_end: key,
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let watch = Caller::default().request(methods::WATCH, &WatchRequest { request_union });
    let asked = async {
        match ask(connection, watch).await {
            Ok(id) => Ok(id),
            // A learner serves no watches, and neither does a member that cannot relay them.
            Err(error) => {
                let status = Caller::default().request(methods::STATUS, &());
                ask(connection, status).await.map_err(|_| error)
            }
        }
    };
    within(ATTEMPT_TIMEOUT, asked).await
}

async fn ask(connection: &Arc<Connection>, request: Request) -> Result<u64, Status> {
    let mut call = Call::start(connection.clone(), &request, RESPONSE_BYTES_MAX).await?;
    let response = call.message().await?;
    let response: Option<wire::AnyResponse> = response.as_ref().map(wire::decode).transpose()?;
    let header = response.and_then(|it| it.header);
    let missing = || Status::unavailable("the response has no header");
    header.map(|it| it.cluster_id).ok_or_else(missing)
}
