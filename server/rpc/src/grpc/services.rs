//! etcd's services: each call is decoded, handed to [`Api`] and its answer or error put into gRPC's words.

use super::Answer;
use super::handler::handlers;
use super::large_reply::{self, Records};
use super::status::{error, status};
use super::streams::{self, Messages};
use futures_core::Stream;
use rusd_api::timeouts::until;
use rusd_api::{Api, Caller, Part, PartMemory};
use rusd_net::listen::memory::{Full, Reserved, SMALL_BYTES, Share};
use rusd_net::listen::own_task;
use rusd_proto::EtcdError;
use rusd_proto::{etcdserverpb::*, v3electionpb::*, v3lockpb::*};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};

/// How long after its deadline a call is given up here. Once its message has been read, its answer at the deadline
/// itself comes from [`Api`], which counts it.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);
/// The compares and operations of a transaction that stays on its connection's task.
const SHORT_TXN_PARTS_MAX: usize = 16;

/// The services as one call sees them.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) api: Arc<Api>,
    caller: Caller,
    share: Arc<Share>,
    /// Set once all further waits of the call enforce its deadline themselves.
    handler_has_deadline: AtomicBool,
}

impl Services {
    pub(super) fn new(api: Arc<Api>, caller: Caller, share: Arc<Share>) -> Self {
        Self {
            api,
            caller,
            share,
            handler_has_deadline: AtomicBool::new(false),
        }
    }

    fn given_up_at(&self) -> Option<Instant> {
        let deadline = self.caller.deadline?;
        Some(deadline.checked_add(DEADLINE_GRACE).unwrap_or(deadline))
    }

    /// Answers a unary call before its deadline, although its message may come late, or never.
    pub(super) async fn in_time(&self, answer: &mut Answer) -> <Answer as Future>::Output {
        let given_up_at = || {
            let is_needed = !self.handler_has_deadline.load(Ordering::Relaxed);
            self.given_up_at().filter(|_| is_needed)
        };
        let answered = until(given_up_at, answer).await;
        answered.unwrap_or_else(|| Ok(status(EtcdError::DeadlineExceeded).into_http()))
    }

    /// The caller, for a handler that waits only in [`Api`] and in [`Self::reserve`]. It needs no second timer.
    fn caller_with_deadline(&self) -> &Caller {
        self.handler_has_deadline.store(true, Ordering::Relaxed);
        &self.caller
    }

    /// Room for a reply of about so many bytes, before it is read.
    async fn reserve(&self, reply_bytes: usize) -> Result<Option<Reserved>, Status> {
        if reply_bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let held = Box::pin(self.share.reserve(reply_bytes));
        let held = until(|| self.given_up_at(), held).await;
        let held = held.ok_or_else(|| status(EtcdError::DeadlineExceeded))?;
        let held = held.inspect_err(|_| self.api.count_overload(&self.caller));
        let held = held.map_err(|Full| status(EtcdError::TooManyRequests))?;
        Ok(held.map(Reserved::new))
    }

    /// Answers a call whose reply may be large: room for about so many bytes is reserved before it is read. What turns
    /// out large without having been expected to waits for room then.
    async fn large<T: Records>(
        &self,
        reply_bytes: usize,
        answer: Pin<&mut impl Future<Output = Result<T, EtcdError>>>,
    ) -> Result<Response<T>, Status> {
        let reserved = self.reserve(reply_bytes).await?;
        let reply = match &reserved {
            Some(_) => self.share.working(answer).await,
            None => answer.await,
        };
        let reply = reply.map_err(status)?;
        let reserved = match reserved {
            // `too many requests` would claim that a write was not applied.
            None => self
                .reserve(reply.encoded_len())
                .await
                .map_err(|_| status(EtcdError::Timeout))?,
            reserved => reserved,
        };
        Ok(holding(large_reply::response(reply)?, reserved))
    }

    /// Answers a Range whose records are read while it is sent.
    async fn list(
        &self,
        request: RangeRequest,
        reply_bytes: usize,
    ) -> Result<Response<RangeResponse>, Status> {
        let reserved = self.reserve(reply_bytes).await?;
        let parts = self.api.list(
            &self.caller,
            request,
            (self.share.clone(), reserved.clone()),
        );
        let parts = self.share.working(parts).await.map_err(status)?;
        let response = streams::response(self.share.clone(), parts);
        Ok(holding(
            response.map(|_| RangeResponse::default()),
            reserved,
        ))
    }

    /// The response of a call that streams whole messages.
    pub(super) fn sent<M: Records + Unpin + 'static>(
        &self,
        answers: Result<
            impl Stream<Item = Result<M, EtcdError>> + Send + Unpin + 'static,
            EtcdError,
        >,
    ) -> Result<Response<Messages<M>>, Status> {
        let parts = answers.map_err(status)?.map(|answer| answer.map(Part::own));
        Ok(streams::response(self.share.clone(), parts))
    }

    /// Takes a request apart: who asks, and what.
    pub(super) fn received<M>(&self, request: Request<M>) -> (Caller, M) {
        (self.caller.clone(), request.into_inner())
    }
}

/// Whether a transaction is as little work as a few gets and puts.
fn is_short(txn: &TxnRequest) -> bool {
    use request_op::Request as Operation;
    let is_one_key = |op: &RequestOp| match &op.request {
        Some(Operation::RequestRange(range)) => range.range_end.is_empty(),
        Some(Operation::RequestDeleteRange(delete)) => delete.range_end.is_empty(),
        Some(Operation::RequestPut(_)) | None => true,
        Some(Operation::RequestTxn(_)) => false,
    };
    let parts = txn.compare.len() + txn.success.len() + txn.failure.len();
    // A read-only transaction reads on its task, and each key may miss the cache.
    parts <= SHORT_TXN_PARTS_MAX
        && (parts <= 1 || !rusd_state::kv::txn::is_read_only(txn))
        && txn
            .compare
            .iter()
            .all(|compare| compare.range_end.is_empty())
        && txn.success.iter().chain(&txn.failure).all(is_one_key)
}

/// A service: its unary calls that only pass a request on, the types of its streams, and its other handlers.
macro_rules! service {
    (
        $service:path { $($method:ident: $request:ident -> $response:ident;)* }
        $(type $stream:ident = $messages:ty;)*
        $(handlers! $handlers:tt)?
    ) => {
        impl $service for Services {
            $(type $stream = $messages;)*
            handlers! {$(
                fn $method(services, request: $request) -> $response {
                    let (caller, request) = services.received(request);
                    services.api.$method(&caller, request).await.map(Response::new).map_err(status)
                }
            )*}
            $(handlers! $handlers)?
        }
    };
}

service! {
    kv_server::Kv {
        compact: CompactionRequest -> CompactionResponse;
    }

    type RangeStreamStream = Messages<RangeStreamResponse>;

    handlers! {
        // These four start on the task of their connection. Their futures are pinned here because an async function
        // that takes one by value holds it twice, and every call would copy both.

        fn put(services, request: PutRequest) -> PutResponse {
            let (caller, request) = (services.caller_with_deadline(), request.into_inner());
            services.large(services.api.put_bytes(&request), pin!(services.api.put(caller, request))).await
        }

        fn range(services, request: RangeRequest) -> RangeResponse {
            let (caller, request) = (services.caller_with_deadline(), request.into_inner());
            if !request.range_end.is_empty() {
                own_task().await;
            }
            let reply_bytes = services.api.range_bytes(&request);
            if Api::is_list(&request, reply_bytes) {
                return Box::pin(services.list(request, reply_bytes)).await;
            }
            services.large(reply_bytes, pin!(services.api.range(caller, request))).await
        }

        fn txn(services, request: TxnRequest) -> TxnResponse {
            let (caller, request) = (services.caller_with_deadline(), request.into_inner());
            if !is_short(&request) {
                own_task().await;
            }
            services.large(services.api.txn_bytes(&request), pin!(services.api.txn(caller, request))).await
        }

        fn delete_range(services, request: DeleteRangeRequest) -> DeleteRangeResponse {
            let (caller, request) = (services.caller_with_deadline(), request.into_inner());
            if !request.range_end.is_empty() {
                own_task().await;
            }
            services.large(services.api.delete_bytes(&request), pin!(services.api.delete_range(caller, request))).await
        }

        fn range_stream(services, request: RangeRequest) -> Messages<RangeStreamResponse> {
            let (caller, request) = services.received(request);
            let reserved = services.reserve(services.api.chunk_bytes(&request)).await?;
            let chunks = services.api.range_stream(&caller, request).await.map_err(status)?;
            let memory = move || reserved.clone().map_or(PartMemory::Own, PartMemory::Reserved);
            Ok(streams::response(services.share.clone(), chunks.map(move |chunk| Ok(Part::whole(chunk?, memory())))))
        }
    }
}

service! {
    watch_server::Watch {}

    type WatchStream = Messages<WatchResponse>;

    handlers! {
        fn watch(services, request: Streaming<WatchRequest>) -> Messages<WatchResponse> {
            let (caller, requests) = services.received(request);
            let answers = services.api.watch(&caller, requests.map(|request| request.map_err(error))).await;
            let parts = answers.map_err(status)?.in_parts(services.share.clone(), 1, None);
            Ok(streams::light_response(services.share.clone(), parts))
        }
    }
}

service! {
    lease_server::Lease {
        lease_grant: LeaseGrantRequest -> LeaseGrantResponse;
        lease_revoke: LeaseRevokeRequest -> LeaseRevokeResponse;
        lease_time_to_live: LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse;
        lease_leases: LeaseLeasesRequest -> LeaseLeasesResponse;
    }

    type LeaseKeepAliveStream = Messages<LeaseKeepAliveResponse>;

    handlers! {
        fn lease_keep_alive(services, request: Streaming<LeaseKeepAliveRequest>) -> Messages<LeaseKeepAliveResponse> {
            let (caller, requests) = services.received(request);
            let requests = requests.map(|request| request.map_err(error));
            services.sent(services.api.lease_keep_alive(&caller, requests).await)
        }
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

    type SnapshotStream = Messages<SnapshotResponse>;

    handlers! {
        fn snapshot(services, request: SnapshotRequest) -> Messages<SnapshotResponse> {
            let (caller, request) = services.received(request);
            services.sent(services.api.snapshot(&caller, request).await)
        }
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

    type ObserveStream = Messages<LeaderResponse>;

    handlers! {
        fn observe(services, request: LeaderRequest) -> Messages<LeaderResponse> {
            let (caller, request) = services.received(request);
            services.sent(services.api.observe(&caller, request).await)
        }
    }
}

/// A response, and the room that was reserved for it.
fn holding<T>(mut response: Response<T>, reserved: Option<Reserved>) -> Response<T> {
    if let Some(reserved) = reserved {
        response.extensions_mut().insert(reserved);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use request_op::Request as Operation;

    #[test]
    fn only_a_transaction_on_a_few_single_keys_stays_on_its_connection() {
        let txn = |operation: Operation, times| TxnRequest {
            failure: vec![
                RequestOp {
                    request: Some(operation)
                };
                times
            ],
            ..TxnRequest::default()
        };
        let put = || Operation::RequestPut(PutRequest::default());
        assert!(is_short(&txn(put(), SHORT_TXN_PARTS_MAX)));
        assert!(!is_short(&txn(put(), SHORT_TXN_PARTS_MAX + 1)));
        assert!(!is_short(&txn(Operation::RequestTxn(txn(put(), 1)), 1)));
        let range = RangeRequest {
            range_end: "z".into(),
            ..RangeRequest::default()
        };
        assert!(!is_short(&txn(Operation::RequestRange(range), 1)));
    }
}
