//! The Watch service: one stream with many watches, between a client and the watch hub.
//!
//! Two parties serve a stream. A task takes the client's requests and tells them to the hub, as many at a time
//! as the stream has credits. The response side drains the stream's queue, completes headers, cuts large
//! responses into pieces for those who want that, and tells the hub when there is room again. When either
//! ends, so does the other.

mod permit;
mod responses;
mod unread;

pub use responses::Responses;

use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::context::{Limits, WatchPorts, refused, stopped};
use crate::observe::metrics::Received;
use crate::observe::observed::Observed;
use crate::observe::usage::Creating;
use crate::{Answers, Api, Caller, ClientKey, Context, Rpc};
use futures_core::Stream;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt, unfold};
use permit::{Permit, Ranges, may_watch};
use rusd_messages::watch::sink::Interrupt;
use rusd_messages::watch::{
    Credits, FromStream, OpenStream, Seen, SinkLimits, StreamId, StreamRequest, WatchRefusal,
    part_of_one, pieces, sink,
};
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use rusd_proto::ids::Revision;
use rusd_proto::{Code, EtcdError};
use rusd_state::kv::gaps;
use rusd_storage::{ReadAt, Views};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use tokio::sync::Semaphore;

/// The requests of one stream that are checked at a time. A request counts once for each KiB.
const CHECKS_MAX: usize = 16;

/// What the watch streams of a member share.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    next: AtomicU64,
    /// Each open one holds a clone.
    open: Arc<()>,
    ranges: Arc<Ranges>,
}

handles! {
    /// The handles of the Watch service.
    Watches<'a>(context) {
        consensus: Consensus<'a> = Consensus::of(context),
        hub: &'a WatchPorts = &context.ports.watch,
        views: &'a Views = &context.views,
        limits: &'a Limits = &context.limits,
    }
}

impl Api {
    /// Opens a stream of watches. A client that has no more requests keeps its watches until it ends the call.
    pub async fn watch<R>(
        &self,
        caller: &Caller,
        requests: R,
    ) -> Result<Answers<Responses>, EtcdError>
    where
        R: Stream<Item = Result<WatchRequest, EtcdError>> + Send + Unpin + 'static,
    {
        self.streaming(Rpc::Watch, caller, async {
            self.open_stream(caller, self.metered(caller, requests))
                .await
        })
        .await
    }

    async fn open_stream<R>(&self, caller: &Caller, requests: R) -> Result<Responses, EtcdError>
    where
        R: Stream<Item = Result<WatchRequest, EtcdError>> + Send + Unpin + 'static,
    {
        let context = &self.context;
        let watches = Watches::of(context);
        watches.consensus().check_serving()?;
        let hub = watches.hub();
        wake_streams_from_here(hub);
        let stream = StreamId(self.streams.next.fetch_add(1, Ordering::Relaxed));
        let open = self.streams.open.clone();
        let limits = SinkLimits {
            bytes: part_of_one(
                context.budget.clients.unread_events,
                hub.sink_limits.bytes,
                Arc::strong_count(&open),
            ),
            ..hub.sink_limits
        };
        let (sink, reader, credits) = sink(limits);
        let key = ClientKey::of(caller, self.client_user(caller).as_deref());
        // A call that is canceled here must leave no stream in the hub.
        hub.open
            .send_while_polled(key.client.0, key.connection.0, OpenStream { stream, sink })
            .await
            .map_err(stopped)?;
        let usage = self.usage.watches(caller);
        let ranges = self.streams.ranges.clone();
        let permit = Arc::new(Permit::new(context.clone(), ranges, caller.clone()));
        let requests = Requests {
            stream,
            permit: permit.clone(),
            creating: usage.creating.clone(),
            received: Received::on(Rpc::Watch),
            requests,
            credits,
            caller: caller.clone(),
            context: context.clone(),
        };
        let end = self.stream_end(caller.requires_leader);
        let over = tokio::spawn(until_over(requests, end, reader.interrupt()));
        Ok(Responses::new(
            (stream, reader),
            (over, permit),
            usage,
            (context.clone(), caller.clone()),
            open,
        ))
    }
}

/// Lets the hub wake many streams with one message: woken here, they are next to each other in the run
/// queue, and what they have to say on one connection is written together.
fn wake_streams_from_here(hub: &WatchPorts) {
    let Some(queue) = hub.wakes.lock().ok().and_then(|mut it| it.take()) else {
        return;
    };
    rusd_messages::spawn(async move {
        while let Ok(wake) = queue.recv_async().await {
            wake.open().wakers.into_iter().for_each(Waker::wake);
        }
    });
}

/// Resolves to the reason when the stream is to end before its client goes away.
async fn until_over<R>(
    requests: Requests<R>,
    end: impl Future<Output = EtcdError>,
    _interrupt: Interrupt,
) -> EtcdError
where
    R: Stream<Item = Result<WatchRequest, EtcdError>> + Send + Unpin,
{
    let (context, permit) = (requests.context.clone(), requests.permit.clone());
    tokio::select! {
        error = requests.take_all() => error,
        error = Consensus::of(&context).until_unable() => error,
        error = permit.until_withdrawn() => error,
        error = end => error,
    }
}

/// The client's side of a stream.
struct Requests<R> {
    stream: StreamId,
    permit: Arc<Permit>,
    creating: Creating,
    received: Received,
    requests: R,
    credits: Credits,
    caller: Caller,
    context: Arc<Context>,
}

impl<R> Requests<R>
where
    R: Stream<Item = Result<WatchRequest, EtcdError>> + Send + Unpin,
{
    /// Tells the hub every request. A client that has no more of them keeps its watches: this returns only
    /// when something is wrong.
    async fn take_all(mut self) -> EtcdError {
        let (stream, context, caller) = (self.stream, self.context.clone(), self.caller.clone());
        let (hub, room) = (
            &Watches::of(&context).hub().request,
            Semaphore::new(CHECKS_MAX),
        );
        let permit = self.permit.clone();
        let mut checked = self.checked((&context, &caller, &permit), &room);
        loop {
            let request = match checked.next().await.unwrap_or(Err(EtcdError::Stopped)) {
                Ok(request) => request,
                Err(error) => return error,
            };
            if let Err(error) = hub.deliver(FromStream { stream, request }) {
                return refused(error);
            }
        }
    }

    /// The requests in order. A member catches up before it refuses a watch, so they are checked concurrently to share
    /// that round trip.
    fn checked<'a>(
        &'a mut self,
        (context, caller, permit): (&'a Context, &'a Caller, &'a Permit),
        room: &'a Semaphore,
    ) -> BoxStream<'a, Result<StreamRequest, EtcdError>> {
        let checks = unfold(self, move |this| async move {
            // A large request stays the last one read, because only that one counts against the memory for requests.
            drop(room.acquire().await);
            let union = this.next().await;
            // An error takes all the room too, so that nothing is read after it.
            let kib = union
                .as_ref()
                .map_or(CHECKS_MAX, |it| it.encoded_len() / 1024);
            let held = room.acquire_many((kib + 1).min(CHECKS_MAX) as u32).await;
            // Boxed, so that an idle stream keeps no room for it.
            let check = Box::pin(async move {
                let union = union?;
                let refusal = match &union {
                    RequestUnion::CreateRequest(create) => {
                        refusal(context, caller, permit, create).await?
                    }
                    _ => None,
                };
                Ok((union, refusal, held))
            });
            Some((check, this))
        });
        checks
            .buffered(CHECKS_MAX)
            .map_ok(move |(union, refusal, _held)| {
                if let RequestUnion::CreateRequest(create) = &union {
                    permit.creating(refusal.is_none().then_some(create));
                }
                Watches::of(context).typed(union, refusal)
            })
            .boxed()
    }

    /// The next request, once the stream has a credit for it.
    async fn next(&mut self) -> Result<RequestUnion, EtcdError> {
        loop {
            let union = match self.requests.next().await {
                Some(Ok(request)) => request.request_union,
                None => std::future::pending().await,
                Some(Err(error)) if error.code() == Code::Canceled => {
                    return Err(EtcdError::WatchCanceled);
                }
                Some(Err(error)) => return Err(error),
            };
            self.received.message();
            // Requests of no known kind are ignored (W-01).
            let Some(union) = union else {
                continue;
            };
            if !self.credits.take().await {
                return Err(EtcdError::Stopped);
            }
            if let RequestUnion::CreateRequest(create) = &union {
                self.creating.push(&create.key);
            }
            return Ok(union);
        }
    }
}

impl Watches<'_> {
    fn typed(self, union: RequestUnion, refusal: Option<WatchRefusal>) -> StreamRequest {
        match union {
            RequestUnion::CreateRequest(request) => {
                let view = self.views().peek();
                let start = Revision(request.start_revision);
                let seen = Seen {
                    revision: view.revision().0,
                    compacted_revision: gaps::compacted_for_watch(&view, start).0,
                };
                match refusal {
                    Some(refusal) => StreamRequest::Refuse { refusal, seen },
                    None => StreamRequest::Create { request, seen },
                }
            }
            RequestUnion::CancelRequest(request) => StreamRequest::Cancel {
                watch_id: request.watch_id,
            },
            RequestUnion::ProgressRequest(_) => StreamRequest::Progress,
        }
    }
}

/// Why the caller may not have this watch (W-08).
async fn refusal(
    context: &Context,
    caller: &Caller,
    permit: &Permit,
    create: &WatchCreateRequest,
) -> Result<Option<WatchRefusal>, EtcdError> {
    let mut observed = Observed::new(context, caller, None);
    observed.begin(Rpc::Watch, create)?;
    let verdict = Authorizer::of(context)
        .authorize(caller, |may| may_watch(may, &create.key, &create.range_end));
    let verdict = verdict.await.and_then(|who| permit.prove().map(|()| who));
    observed.end(verdict.as_ref().map(|it| it as _));
    Ok(verdict.err().map(|error| match error {
        _ if create.start_revision < 0 => WatchRefusal::NegativeRevision,
        EtcdError::InvalidAuthToken => WatchRefusal::InvalidAuthToken,
        EtcdError::AuthOldRevision => WatchRefusal::AuthOldRevision,
        EtcdError::UserEmpty => WatchRefusal::UserEmpty,
        _ => WatchRefusal::PermissionDenied,
    }))
}
