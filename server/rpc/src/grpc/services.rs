//! etcd's services: each call is decoded, handed to [`Api`] and its answer or error put into gRPC's words.

use super::codec::{Framing, Marshalled};
use super::large_reply::{self, Records};
use super::status::{error, status};
use super::streams::{self, Messages};
use super::{Answer, Received};
use bytes::Bytes;
use futures_core::Stream;
use rusd_api::marshalled::Reply;
use rusd_api::timeouts::until;
use rusd_api::{Api, Caller, Part, PartMemory, Rpc};
use rusd_net::listen::memory::{Full, Reserved, SMALL_BYTES, Share};
use rusd_net::listen::own_task;
use rusd_proto::EtcdError;
use rusd_proto::codec::CountingCodec;
use rusd_proto::etcdserverpb::*;
use rusd_proto::health::HealthCheckRequest;
use rusd_proto::v3electionpb::LeaderRequest;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};
use tower::service_fn;

/// How long after its deadline a call is given up here. Once its message has been read, its answer at the deadline
/// itself comes from [`Api`], which counts it.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);
/// The compares and operations of a transaction that stays on its connection's task.
const SHORT_TXN_PARTS_MAX: usize = 16;

/// The services as one call sees them.
#[derive(Debug)]
pub(super) struct Services {
    api: Arc<Api>,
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
    fn sent<M: Records + Unpin + 'static>(
        &self,
        answers: Result<
            impl Stream<Item = Result<M, EtcdError>> + Send + Unpin + 'static,
            EtcdError,
        >,
    ) -> Result<Response<Messages>, Status> {
        let parts = answers.map_err(status)?.map(|answer| answer.map(Part::own));
        Ok(streams::response(self.share.clone(), parts))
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

impl Services {
    /// Reads the messages of a call, and passes them to its function.
    pub(super) fn answer(
        self: Arc<Self>,
        rpc: Rpc,
        framing: Framing,
        request: http::Request<Received>,
    ) -> Answer {
        macro_rules! served {
            ($kind:ident, $codec:expr, |$message:ident| $answer:expr) => {
                Box::pin(async move {
                    let service = service_fn(|it: Request<_>| {
                        let $message = it.into_inner();
                        $answer
                    });
                    Ok(framing.server($codec).$kind(service, request).await)
                })
            };
            ($kind:ident, $function:ident) => {
                served!($kind, CountingCodec::default(), |message| self
                    .$function(message))
            };
        }
        match rpc {
            Rpc::Range => served!(unary, range),
            Rpc::Put => served!(unary, put),
            Rpc::DeleteRange => served!(unary, delete_range),
            Rpc::Txn => served!(unary, txn),
            Rpc::RangeStream => served!(server_streaming, range_stream),
            Rpc::Snapshot => served!(server_streaming, snapshot),
            Rpc::Observe => served!(server_streaming, observe),
            Rpc::HealthWatch => served!(server_streaming, health_watch),
            Rpc::Watch => served!(streaming, watch),
            Rpc::LeaseKeepAlive => served!(streaming, lease_keep_alive),
            _ => served!(unary, Marshalled, |message| self.unary(rpc, message)),
        }
    }

    /// Any call that has a handler.
    async fn unary(&self, rpc: Rpc, request: Bytes) -> Result<Response<Box<dyn Reply>>, Status> {
        let handler = rpc
            .handler()
            .ok_or_else(|| Status::unimplemented(rpc.path()))?;
        let reply = handler(&self.api, &self.caller, request);
        // tonic gives the same code and text for a typed message.
        let reply = reply.map_err(|invalid| Status::internal(invalid.to_string()))?;
        reply.await.map(Response::new).map_err(status)
    }

    // These four start on the task of their connection. Their futures are pinned here because an async function
    // that takes one by value holds it twice, and every call would copy both.

    async fn put(&self, request: PutRequest) -> Result<Response<PutResponse>, Status> {
        let caller = self.caller_with_deadline();
        self.large(
            self.api.put_bytes(&request),
            pin!(self.api.put(caller, request)),
        )
        .await
    }

    async fn range(&self, request: RangeRequest) -> Result<Response<RangeResponse>, Status> {
        let caller = self.caller_with_deadline();
        if !request.range_end.is_empty() {
            own_task().await;
        }
        let reply_bytes = self.api.range_bytes(&request);
        if Api::is_list(&request, reply_bytes) {
            return Box::pin(self.list(request, reply_bytes)).await;
        }
        self.large(reply_bytes, pin!(self.api.range(caller, request)))
            .await
    }

    async fn txn(&self, request: TxnRequest) -> Result<Response<TxnResponse>, Status> {
        let caller = self.caller_with_deadline();
        if !is_short(&request) {
            own_task().await;
        }
        self.large(
            self.api.txn_bytes(&request),
            pin!(self.api.txn(caller, request)),
        )
        .await
    }

    async fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let caller = self.caller_with_deadline();
        if !request.range_end.is_empty() {
            own_task().await;
        }
        self.large(
            self.api.delete_bytes(&request),
            pin!(self.api.delete_range(caller, request)),
        )
        .await
    }

    async fn range_stream(&self, request: RangeRequest) -> Result<Response<Messages>, Status> {
        let reserved = self.reserve(self.api.chunk_bytes(&request)).await?;
        let chunks = self
            .api
            .range_stream(&self.caller, request)
            .await
            .map_err(status)?;
        let memory = move || {
            reserved
                .clone()
                .map_or(PartMemory::Own, PartMemory::Reserved)
        };
        let parts = chunks.map(move |chunk| Ok(Part::whole(chunk?, memory())));
        Ok(streams::response(self.share.clone(), parts))
    }

    async fn snapshot(&self, request: SnapshotRequest) -> Result<Response<Messages>, Status> {
        self.sent(self.api.snapshot(&self.caller, request).await)
    }

    async fn observe(&self, request: LeaderRequest) -> Result<Response<Messages>, Status> {
        self.sent(self.api.observe(&self.caller, request).await)
    }

    async fn health_watch(
        &self,
        request: HealthCheckRequest,
    ) -> Result<Response<Messages>, Status> {
        self.sent(self.api.health_watch(&self.caller, request).await)
    }

    async fn watch(&self, requests: Streaming<WatchRequest>) -> Result<Response<Messages>, Status> {
        let requests = requests.map(|request| request.map_err(error));
        let answers = self.api.watch(&self.caller, requests).await;
        let parts = answers
            .map_err(status)?
            .in_parts(self.share.clone(), 1, None);
        Ok(streams::light_response(self.share.clone(), parts))
    }

    async fn lease_keep_alive(
        &self,
        requests: Streaming<LeaseKeepAliveRequest>,
    ) -> Result<Response<Messages>, Status> {
        let requests = requests.map(|request| request.map_err(error));
        self.sent(self.api.lease_keep_alive(&self.caller, requests).await)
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
