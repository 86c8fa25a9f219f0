//! etcd's services: each call is decoded, handed to [`Api`] and its answer or error put into gRPC's words.

use super::large_reply::{self, Records};
use super::metadata;
use super::status::{error, status};
use crate::api::{Answers, Api, Caller, Peer, lease, range_stream, recipes, snapshot, watch};
use crate::listen::memory::{Call, Full, Reserved, SMALL_BYTES, Share};
use futures_core::Stream;
use futures_util::future::BoxFuture;
use prost::Message;
use rusd_proto::EtcdError;
use rusd_proto::{etcdserverpb::*, v3electionpb::*, v3lockpb::*};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};

/// The services as one connection sees them.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) api: Arc<Api>,
    peer: Arc<Peer>,
    share: Arc<Share>,
}

impl Services {
    pub(super) fn new(api: Arc<Api>, peer: Arc<Peer>, share: Arc<Share>) -> Self {
        Self { api, peer, share }
    }

    /// Room for a reply of about so many bytes, before it is read.
    async fn reserve(&self, reply_bytes: usize) -> Result<Option<Reserved>, Status> {
        let held = self.share.reserve(reply_bytes).await;
        let held = held.map_err(|Full| status(EtcdError::TooManyRequests))?;
        Ok(held.map(Reserved::new))
    }

    /// Answers a call whose reply may be large: room for about so many bytes is reserved before it is read. What turns
    /// out large without having been expected to waits for room then.
    async fn large<T: Records>(
        &self,
        reply_bytes: usize,
        answer: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<Response<T>, Status> {
        let reserved = self.reserve(reply_bytes).await?;
        let reply = match &reserved {
            Some(_) => self.share.working(answer).await,
            None => answer.await,
        };
        let reply = reply.map_err(status)?;
        let reserved = match reserved {
            None => self.reserve(reply.encoded_len()).await?,
            reserved => reserved,
        };
        Ok(holding(large_reply::response(reply)?, reserved))
    }

    /// Takes a request apart: who asks, and what.
    pub(super) fn received<M>(&self, request: Request<M>) -> (Caller, M) {
        let (metadata, extensions, message) = request.into_parts();
        let deadline = extensions.get().copied();
        (
            metadata::caller(metadata.as_ref(), deadline, &self.peer),
            message,
        )
    }
}

/// The response of a call that streams.
pub(super) fn sent<S: Stream>(
    call: Option<Arc<Call>>,
    answers: Result<Answers<S>, EtcdError>,
) -> Result<Response<Messages<S>>, Status> {
    let answers = answers.map_err(status)?;
    Ok(Response::new(Messages {
        answers,
        call,
        large: None,
    }))
}

/// The call that a request on a stream belongs to.
pub(super) fn call_of<M>(request: &Request<M>) -> Option<Arc<Call>> {
    request.extensions().get().cloned()
}

/// A service of unary calls; what else it has comes as it is.
macro_rules! service {
    ($service:path { $($method:ident: $request:ident -> $response:ident;)* } $($rest:tt)*) => {
        #[tonic::async_trait]
        impl $service for Services {
            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let (caller, request) = self.received(request);
                self.api.$method(&caller, request).await.map(Response::new).map_err(status)
            })*
            $($rest)*
        }
    };
}

service! {
    kv_server::Kv {
        put: PutRequest -> PutResponse;
        compact: CompactionRequest -> CompactionResponse;
    }

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let (caller, request) = self.received(request);
        self.large(self.api.range_bytes(&request), self.api.range(&caller, request)).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let (caller, request) = self.received(request);
        self.large(self.api.txn_bytes(&request), self.api.txn(&caller, request)).await
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let (caller, request) = self.received(request);
        self.large(0, self.api.delete_range(&caller, request)).await
    }

    type RangeStreamStream = Messages<range_stream::Chunks>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (caller, request) = self.received(request);
        let reserved = self.reserve(self.api.chunk_bytes(&request)).await?;
        let response = sent(None, self.api.range_stream(&caller, request).await)?;
        Ok(holding(response, reserved))
    }
}

service! {
    watch_server::Watch {}

    type WatchStream = Messages<watch::Responses>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let call = call_of(&request);
        let (caller, requests) = self.received(request);
        sent(call, self.api.watch(&caller, requests.map(|request| request.map_err(error))).await)
    }
}

service! {
    lease_server::Lease {
        lease_grant: LeaseGrantRequest -> LeaseGrantResponse;
        lease_revoke: LeaseRevokeRequest -> LeaseRevokeResponse;
        lease_time_to_live: LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse;
        lease_leases: LeaseLeasesRequest -> LeaseLeasesResponse;
    }

    type LeaseKeepAliveStream = Messages<lease::Renewed>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let call = call_of(&request);
        let (caller, requests) = self.received(request);
        sent(call, self.api.lease_keep_alive(&caller, requests.map(|request| request.map_err(error))).await)
    }
}

service! {
    cluster_server::Cluster {
        member_list: MemberListRequest -> MemberListResponse;
        member_add: MemberAddRequest -> MemberAddResponse;
        member_remove: MemberRemoveRequest -> MemberRemoveResponse;
        member_update: MemberUpdateRequest -> MemberUpdateResponse;
        member_promote: MemberPromoteRequest -> MemberPromoteResponse;
    }
}

service! {
    maintenance_server::Maintenance {
        alarm: AlarmRequest -> AlarmResponse;
        status: StatusRequest -> StatusResponse;
        defragment: DefragmentRequest -> DefragmentResponse;
        hash: HashRequest -> HashResponse;
        hash_kv: HashKvRequest -> HashKvResponse;
        move_leader: MoveLeaderRequest -> MoveLeaderResponse;
        downgrade: DowngradeRequest -> DowngradeResponse;
    }

    type SnapshotStream = Messages<snapshot::Blobs>;

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let call = call_of(&request);
        let (caller, request) = self.received(request);
        sent(call, self.api.snapshot(&caller, request).await)
    }
}

service! {
    auth_server::Auth {
        auth_enable: AuthEnableRequest -> AuthEnableResponse;
        auth_disable: AuthDisableRequest -> AuthDisableResponse;
        auth_status: AuthStatusRequest -> AuthStatusResponse;
        authenticate: AuthenticateRequest -> AuthenticateResponse;
        user_add: AuthUserAddRequest -> AuthUserAddResponse;
        user_get: AuthUserGetRequest -> AuthUserGetResponse;
        user_list: AuthUserListRequest -> AuthUserListResponse;
        user_delete: AuthUserDeleteRequest -> AuthUserDeleteResponse;
        user_change_password: AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse;
        user_grant_role: AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse;
        user_revoke_role: AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse;
        role_add: AuthRoleAddRequest -> AuthRoleAddResponse;
        role_get: AuthRoleGetRequest -> AuthRoleGetResponse;
        role_list: AuthRoleListRequest -> AuthRoleListResponse;
        role_delete: AuthRoleDeleteRequest -> AuthRoleDeleteResponse;
        role_grant_permission: AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse;
        role_revoke_permission: AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse;
    }
}

service! {
    lock_server::Lock {
        lock: LockRequest -> LockResponse;
        unlock: UnlockRequest -> UnlockResponse;
    }
}

service! {
    election_server::Election {
        campaign: CampaignRequest -> CampaignResponse;
        proclaim: ProclaimRequest -> ProclaimResponse;
        leader: LeaderRequest -> LeaderResponse;
        resign: ResignRequest -> ResignResponse;
    }

    type ObserveStream = Messages<recipes::Leaders>;

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let call = call_of(&request);
        let (caller, request) = self.received(request);
        sent(call, self.api.observe(&caller, request).await)
    }
}

/// A response, and the room that was reserved for it.
fn holding<T>(mut response: Response<T>, reserved: Option<Reserved>) -> Response<T> {
    if let Some(reserved) = reserved {
        response.extensions_mut().insert(reserved);
    }
    response
}

/// Answers of a stream as tonic sends them.
pub(super) struct Messages<S: Stream> {
    answers: Answers<S>,
    /// Holds the memory of large ones; None if that is reserved for the whole stream.
    call: Option<Arc<Call>>,
    /// One that waits for memory.
    large: Option<(S::Item, BoxFuture<'static, ()>)>,
}

impl<S, T> Stream for Messages<S>
where
    S: Stream<Item = Result<T, EtcdError>> + Unpin,
    T: Message + Unpin,
{
    type Item = Result<T, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.large.is_none() {
            let next = ready!(Pin::new(&mut this.answers).poll_next(context));
            let (Some(Ok(message)), Some(call)) = (&next, &this.call) else {
                return Poll::Ready(next.map(|message| message.map_err(status)));
            };
            let bytes = message.encoded_len();
            if bytes <= SMALL_BYTES {
                return Poll::Ready(next.map(|message| message.map_err(status)));
            }
            let room: BoxFuture<'static, ()> = Box::pin(call.clone().make_room(bytes));
            this.large = next.map(|message| (message, room));
        }
        if let Some((_, room)) = &mut this.large {
            ready!(room.as_mut().poll(context));
        }
        let large = this.large.take();
        Poll::Ready(large.map(|(message, _)| message.map_err(status)))
    }
}
