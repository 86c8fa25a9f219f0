//! The server's side of a watch stream: from the hub's responses to messages.

use super::permit::Permit;
use super::unread::{Failure, Reading, Transport};
use super::{Watches, pieces};
use crate::context::TRANSPORT_OVERHEAD_BYTES;
use crate::observe::durations::SendLoop;
use crate::observe::usage::StreamWatches;
use crate::{Answers, Caller, Context, Part, PartMemory, TextBytes};
use futures_core::Stream;
use rusd_messages::watch::{
    CloseStream, Content, Events, Response, SIGN_OUTS_WATCH_ID, SinkReader, SinkReady, StreamId,
};
use rusd_net::listen::memory::Share;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::WatchResponse;
use rusd_storage::ReadAt;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Instant;
use tokio::task::JoinHandle;

/// Responses in a row after which the response side looks whether the stream is over, though there are more.
const RESPONSES_BETWEEN_LOOKS: u32 = 64;

type Next = Result<Part<WatchResponse>, EtcdError>;

/// The server's side of a stream.
#[derive(Debug)]
pub struct Responses {
    stream: StreamId,
    reader: SinkReader,
    /// The response that waits behind a notice of sign-outs.
    held: Option<Box<Response>>,
    /// What is left of a response that goes out in pieces.
    pieces: Option<pieces::Pieces>,
    /// The events that are being sent. They stay charged to the hub's budget meanwhile.
    sending: Option<Events>,
    /// The watch whose events are being read from history.
    reading: Option<(i64, Reading)>,
    /// Watches that compaction has overtaken here. The hub feeds them until their client cancels them.
    compacted: BTreeSet<i64>,
    /// The parts so far, for a caller that takes whole messages.
    collected: Option<Box<WatchResponse>>,
    /// None for a caller within the process.
    transport: Option<Transport>,
    over: JoinHandle<EtcdError>,
    permit: Arc<Permit>,
    ended: bool,
    responses_until_look: u32,
    send_loop: SendLoop,
    usage: StreamWatches,
    context: Arc<Context>,
    caller: Caller,
    _open: Arc<()>,
}

impl Responses {
    pub(super) fn new(
        (stream, reader): (StreamId, SinkReader),
        (over, permit): (JoinHandle<EtcdError>, Arc<Permit>),
        usage: StreamWatches,
        (context, caller): (Arc<Context>, Caller),
        open: Arc<()>,
    ) -> Self {
        Self {
            stream,
            reader,
            held: None,
            pieces: None,
            sending: None,
            reading: None,
            compacted: BTreeSet::new(),
            collected: None,
            transport: None,
            over,
            permit,
            ended: false,
            responses_until_look: RESPONSES_BETWEEN_LOOKS,
            send_loop: SendLoop::default(),
            usage,
            context,
            caller,
            _open: open,
        }
    }

    fn poll_part(&mut self, context: &mut TaskContext<'_>) -> Poll<Option<Next>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let asked = self.send_loop.asked();
        let Poll::Ready(next) = self.poll_response(context) else {
            SendLoop::flush();
            return Poll::Pending;
        };
        self.ended = next.is_err();
        if let Ok(part) = &next {
            let now = asked.unwrap_or_else(Instant::now);
            self.usage.sent(&part.message, now);
            self.send_loop.send(&part.message, Some(now));
        }
        Poll::Ready(Some(next))
    }

    fn poll_response(&mut self, context: &mut TaskContext<'_>) -> Poll<Next> {
        loop {
            if let Some(piece) = self.pieces.as_mut().and_then(Iterator::next) {
                return Poll::Ready(Ok(Part::whole(piece, PartMemory::Shared)));
            }
            (self.pieces, self.sending) = (None, None);
            if let Some(next) = ready!(self.poll_reading(context)) {
                return Poll::Ready(next);
            }
            let next = match self.held.take() {
                Some(response) => Poll::Ready(*response),
                None => self.poll_hub(context)?,
            };
            // The response has left the hub first, so every sign-out from before its writes is found.
            if self.caller.takes_sign_outs
                && let Some(notice) = self.notice_of_sign_outs(context)?
            {
                if let Poll::Ready(response) = next {
                    self.held = Some(Box::new(response));
                }
                return Poll::Ready(Ok(Part::own(notice)));
            }
            if let Some(message) = self.take(ready!(next)) {
                return Poll::Ready(Ok(Part::whole(message, PartMemory::Shared)));
            }
        }
    }

    fn notice_of_sign_outs(
        &self,
        context: &TaskContext<'_>,
    ) -> Result<Option<WatchResponse>, EtcdError> {
        let numbers = self.permit.untold_sign_outs(context.waker())?;
        Ok((!numbers.is_empty()).then(|| WatchResponse {
            watch_id: SIGN_OUTS_WATCH_ID,
            cancel_reason: Vec::from_iter(numbers.iter().map(u64::to_string)).join(","),
            ..Default::default()
        }))
    }

    /// The next part from history. None if nothing is being read.
    fn poll_reading(&mut self, context: &mut TaskContext<'_>) -> Poll<Option<Next>> {
        let Some((watch_id, reading)) = &mut self.reading else {
            return Poll::Ready(None);
        };
        let (watch_id, next) = (*watch_id, ready!(reading.poll_next(context)));
        if !matches!(next, Ok(Some(_))) {
            self.reading = None;
        }
        Poll::Ready(match next {
            Ok(part) => part.map(Ok),
            Err(Failure::Stream(error)) => Some(Err(error)),
            Err(Failure::Compacted) => {
                self.compacted.insert(watch_id);
                let compacted_revision = Watches::of(&self.context)
                    .views()
                    .peek()
                    .compacted_revision()
                    .0;
                let response = Response {
                    watch_id,
                    revision: 0,
                    content: Content::Compacted { compacted_revision },
                };
                Some(Ok(Part::own(self.message(response).0)))
            }
        })
    }

    fn poll_hub(&mut self, context: &mut TaskContext<'_>) -> Poll<Result<Response, EtcdError>> {
        if self.responses_until_look == 0
            && let Poll::Ready(error) = self.poll_over(context)
        {
            return Poll::Ready(Err(error));
        }
        match self.reader.poll_next(context) {
            Poll::Ready(Some((response, wake_hub))) => {
                self.responses_until_look = self.responses_until_look.saturating_sub(1);
                if wake_hub {
                    let (hub, stream) = (Watches::of(&self.context).hub(), self.stream);
                    // A hub that has stopped has let go of the sink as well, which is noticed next.
                    let _stopped = hub.sink_ready.deliver(SinkReady { stream });
                }
                Poll::Ready(self.permit.admit(&response).map(|()| response))
            }
            Poll::Ready(None) => Poll::Ready(Err(EtcdError::Stopped)),
            Poll::Pending if self.reader.is_interrupted() => self.poll_over(context).map(Err),
            Poll::Pending => {
                self.responses_until_look = RESPONSES_BETWEEN_LOOKS;
                Poll::Pending
            }
        }
    }

    /// Whether the other side has found a reason to end.
    fn poll_over(&mut self, context: &mut TaskContext<'_>) -> Poll<EtcdError> {
        self.responses_until_look = RESPONSES_BETWEEN_LOOKS;
        let over = ready!(Pin::new(&mut self.over).poll(context));
        Poll::Ready(over.unwrap_or(EtcdError::Stopped))
    }

    /// The message of a response. None if it is dropped, or comes in pieces or from history.
    fn take(&mut self, response: Response) -> Option<WatchResponse> {
        let watch_id = response.watch_id;
        match &response.content {
            Content::Canceled => drop(self.compacted.remove(&watch_id)),
            Content::Created | Content::Refused(_) | Content::ProgressOfAll => {}
            _ if self.compacted.contains(&watch_id) => return None,
            Content::Events { events, .. } => self.sending = Some(events.clone()),
            Content::Progress | Content::Compacted { .. } => {}
        }
        let (message, may_be_split) = self.message(response);
        if let Some(unread) = self.sending.as_ref().and_then(Events::unread) {
            let client = (self.caller.clone(), self.transport.clone());
            let reading = Reading::start(
                self.context.clone(),
                client,
                unread.clone(),
                (message, may_be_split),
            );
            self.reading = Some((watch_id, reading));
        } else if may_be_split {
            let limit_bytes =
                Watches::of(&self.context).limits().max_request_bytes + TRANSPORT_OVERHEAD_BYTES;
            self.pieces = Some(pieces::split(message, limit_bytes));
        } else {
            return Some(message);
        }
        None
    }

    fn message(&self, response: Response) -> (WatchResponse, bool) {
        let header = Watches::of(&self.context)
            .consensus()
            .header_at(response.revision);
        response.into_message(header)
    }
}

impl Answers<Responses> {
    /// For a transport that sends a message while its parts are read. It takes `copies` of each from `share`.
    pub fn in_parts(
        mut self,
        share: Arc<Share>,
        copies: usize,
        text_bytes: Option<TextBytes>,
    ) -> impl Stream<Item = Next> + Unpin {
        self.stream.transport = Some(Transport {
            share,
            copies,
            text_bytes,
        });
        futures_util::stream::poll_fn(move |context| {
            let next = ready!(self.stream.poll_part(context));
            let is_last = matches!(&next, Some(Ok(part)) if part.rest_bytes == 0);
            self.count(
                next.as_ref()
                    .map(|it| it.as_ref().map(|part| &part.message)),
                is_last,
            );
            Poll::Ready(next)
        })
    }
}

/// Whole messages, whatever their size.
impl Stream for Responses {
    type Item = Result<WatchResponse, EtcdError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while let Some(part) = ready!(this.poll_part(context)?) {
            let mut message = part.message;
            if let Some(mut earlier) = this.collected.take() {
                earlier.events.append(&mut message.events);
                message = *earlier;
            }
            if part.rest_bytes == 0 {
                return Poll::Ready(Some(Ok(message)));
            }
            this.collected = Some(Box::new(message));
        }
        Poll::Ready(None)
    }
}

/// When either side ends the call, this removes the stream from the hub and stops reading its requests.
impl Drop for Responses {
    fn drop(&mut self) {
        self.over.abort();
        SendLoop::flush();
        let stream = self.stream;
        // A hub that has stopped has forgotten it already.
        let _stopped = Watches::of(&self.context)
            .hub()
            .close
            .deliver(CloseStream { stream });
    }
}
