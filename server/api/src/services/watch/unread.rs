//! Sends events that the hub has left in history, a part at a time.
//!
//! A revision is one message. gRPC and WebSockets send its length first, so the events are read twice from one pinned
//! view: to measure them, and to send them. The pin holds up compaction, so a client that stops reading loses its
//! stream.

use super::pieces::{event_len, mark_fragment};
use crate::reading::{Readers, Step};
use crate::{Caller, Context, Part, PartMemory, TextBytes};
use bytes::Bytes;
use rusd_messages::watch::Unread;
use rusd_net::listen::memory::{Reserved, Share, count_evicted_stream};
use rusd_proto::etcdserverpb::WatchResponse;
use rusd_proto::ids::Revision;
use rusd_proto::{Code, EtcdError};
use rusd_state::kv::events;
use rusd_storage::{
    At, Change, ChangeKind, KeyRange, PinnedView, ReadAt, RecordRevision, SlowReader,
    StorageResult, Views,
};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The records that are read for one part, plus one.
const PART_BYTES: usize = 128 << 10;
/// How long a client may take for one part.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection that sends the parts.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) share: Arc<Share>,
    /// The memory that a part takes there, in multiples of its size.
    pub(super) copies: usize,
    /// Set if it must know the size of a message's text before the first part.
    pub(super) text_bytes: Option<TextBytes>,
}

/// The result of the first pass over the events.
#[derive(Clone, Copy, Default)]
struct Sizes {
    encoded: u64,
    text: u64,
    /// The memory of the largest part.
    largest_part: usize,
}

/// Why the events were not sent.
#[derive(Debug)]
pub(super) enum Failure {
    /// They are compacted. No part was sent.
    Compacted,
    /// The stream has to end. Its client resumes from the last revision that it has.
    Stream(EtcdError),
}

/// Clients retry a watch after this code.
fn unavailable(cause: impl std::fmt::Display) -> Failure {
    Failure::Stream(EtcdError::Unreadable {
        code: Code::Unavailable,
        text: format!("rusd: cannot send a large watch response: {cause}"),
    })
}

/// A response whose events a task reads.
#[derive(Debug)]
pub(super) struct Reading {
    parts: mpsc::Receiver<Part<WatchResponse>>,
    task: JoinHandle<Result<(), Failure>>,
}

impl Reading {
    /// `head` is the response without events. With `fragment`, each part is a message of its own.
    pub(super) fn start(
        context: Arc<Context>,
        (caller, transport): (Caller, Option<Transport>),
        unread: Unread,
        (head, fragment): (WatchResponse, bool),
    ) -> Self {
        let (sender, parts) = mpsc::channel(1);
        let job = Job {
            context,
            caller,
            transport,
            sender,
        };
        let task = tokio::spawn(async move { job.run(unread, head, fragment).await });
        Self { parts, task }
    }

    /// The next part. After None or a failure it must not be called again.
    pub(super) fn poll_next(
        &mut self,
        context: &mut TaskContext<'_>,
    ) -> Poll<Result<Option<Part<WatchResponse>>, Failure>> {
        if let Some(part) = ready!(self.parts.poll_recv(context)) {
            return Poll::Ready(Ok(Some(part)));
        }
        let ended = ready!(Pin::new(&mut self.task).poll(context));
        Poll::Ready(
            ended
                .unwrap_or(Err(Failure::Stream(EtcdError::Stopped)))
                .map(|()| None),
        )
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Job {
    context: Arc<Context>,
    caller: Caller,
    transport: Option<Transport>,
    sender: mpsc::Sender<Part<WatchResponse>>,
}

impl Job {
    async fn run(
        &self,
        unread: Unread,
        mut head: WatchResponse,
        fragment: bool,
    ) -> Result<(), Failure> {
        // This bounds the streams that pin a view and occupy the readers.
        let turn = self.reserve(PART_BYTES).await;
        let mut cursor =
            Cursor::pin(Readers::of(&self.context).views(), unread).ok_or(Failure::Compacted)?;
        let transport = self.transport.as_ref().filter(|_| !fragment);
        let text_bytes = transport.and_then(|it| it.text_bytes);
        let sizes = self.measure(cursor.clone(), text_bytes).await?;
        let mut rest_bytes = sizes.encoded;
        drop(turn);
        while rest_bytes > 0 {
            let slot = tokio::time::timeout(SEND_TIMEOUT, async {
                let slot = self.sender.reserve().await.ok()?;
                Some((slot, self.reserve(sizes.largest_part).await))
            });
            let slot = slot
                .await
                .inspect_err(|_| count_evicted_stream())
                .ok()
                .flatten();
            let (slot, reserved) =
                slot.ok_or_else(|| unavailable("timed out waiting for the client or for memory"))?;
            let events;
            (events, cursor) = self.next_events(cursor).await?;
            let left = rest_bytes
                .checked_sub(encoded_bytes(&events) as u64)
                .filter(|_| !events.is_empty());
            rest_bytes = left.ok_or_else(|| unavailable("its events have changed"))?;
            let memory = reserved.map_or(PartMemory::Own, PartMemory::Reserved);
            slot.send(match fragment {
                true => {
                    let mut piece = WatchResponse {
                        events,
                        ..head.clone()
                    };
                    if rest_bytes > 0 {
                        mark_fragment(&mut piece, cursor.next.main.0);
                    }
                    Part::whole(piece, memory)
                }
                false => Part {
                    message: WatchResponse {
                        events,
                        ..std::mem::take(&mut head)
                    },
                    rest_bytes,
                    events_text_bytes: sizes.text,
                    memory,
                },
            });
        }
        Ok(())
    }

    async fn reserve(&self, bytes: usize) -> Option<Reserved> {
        let Transport { share, copies, .. } = self.transport.clone()?;
        share.hold(bytes * copies).await
    }

    async fn measure(
        &self,
        mut cursor: Cursor,
        text_bytes: Option<TextBytes>,
    ) -> Result<Sizes, Failure> {
        let mut sizes = Sizes::default();
        self.read(move || {
            let events = cursor.next()?;
            let bytes = encoded_bytes(&events);
            sizes.encoded += bytes as u64;
            sizes.text += text_bytes.map_or(0, |of| of(&events));
            sizes.largest_part = sizes.largest_part.max(bytes + size_of_val(&events[..]));
            Ok(cursor.is_done().then_some(sizes))
        })
        .await
    }

    /// The next part that has events, and where the one after it begins.
    async fn next_events(&self, mut cursor: Cursor) -> Result<(Vec<Bytes>, Cursor), Failure> {
        self.read(move || {
            let events = cursor.next()?;
            Ok((!events.is_empty() || cursor.is_done()).then(|| (events, cursor.clone())))
        })
        .await
    }

    /// Repeats `step` on the reader threads until it has an answer.
    async fn read<T: Send + 'static>(
        &self,
        mut step: impl FnMut() -> StorageResult<Option<T>> + Send + 'static,
    ) -> Result<T, Failure> {
        let answer =
            Readers::of(&self.context).in_turns(&self.caller, move |_| Ok(Step::of(step()?, || 0)));
        let answer = match &self.transport {
            Some(transport) => transport.share.working(answer).await,
            None => answer.await,
        };
        answer.map_err(unavailable)
    }
}

fn encoded_bytes(events: &[Bytes]) -> usize {
    events.iter().map(|event| event_len(event.len())).sum()
}

/// A position in the events of a watch.
#[derive(Clone)]
struct Cursor {
    view: PinnedView,
    unread: Unread,
    keys: KeyRange,
    next: RecordRevision,
}

impl Cursor {
    /// None if the first revision is compacted. If only the one before it is, its events have no previous records.
    fn pin(views: &Views, unread: Unread) -> Option<Self> {
        let first = Revision(*unread.revisions.start());
        let view = views
            .pin_for_watches(At::Revision(first.previous()))
            .or_else(|_| views.pin_for_watches(At::Revision(first)))
            .ok()?
            .for_reader(SlowReader::Response);
        let keys = KeyRange::from_wire(unread.key.clone(), unread.range_end.clone());
        // A range without any record has no events. That spares most watchers the scan of a large delete.
        let size = view.size(&keys);
        let is_untouched =
            size.keys == 0 && size.history_bytes == 0 && view.compacted_revision() < first;
        let main = match is_untouched {
            true => Revision(*unread.revisions.end()).next(),
            false => first,
        };
        Some(Self {
            view,
            unread,
            keys,
            next: RecordRevision { main, sub: 0 },
        })
    }

    fn is_done(&self) -> bool {
        self.next.main.0 > *self.unread.revisions.end()
    }

    /// The marshalled events among the next records.
    fn next(&mut self) -> StorageResult<Vec<Bytes>> {
        if self.is_done() {
            return Ok(Vec::new());
        }
        let Self {
            view, unread, keys, ..
        } = self;
        let (through, wanted) = (Revision(*unread.revisions.end()), |key: &[u8]| {
            keys.contains(key)
        });
        let (changes, next) =
            view.history_part(self.next, through, PART_BYTES, unread.previous, &wanted)?;
        self.next = next;
        let passes = |change: &&Change| match change.kind {
            ChangeKind::Put => !unread.no_put,
            ChangeKind::Delete => !unread.no_delete,
        };
        let changes: Vec<&Change> = changes.iter().filter(passes).collect();
        let previous = match unread.previous {
            true => events::previous_of_all(&**view, &changes)?,
            false => vec![None; changes.len()],
        };
        view.check()?;
        let pairs = changes.into_iter().zip(previous);
        Ok(pairs
            .map(|(change, previous)| events::encode(change, previous))
            .collect())
    }
}
