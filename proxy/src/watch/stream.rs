//! A watch stream to a member. All feeds with the same credentials share one.

use super::Watches;
use crate::cluster::{Caller, too_large};
use crate::{methods, wire};
use futures_util::future::{Fuse, FutureExt};
use parking_lot::Mutex;
use rusd_messages::watch::{SIGN_OUTS_WATCH_ID, StreamId};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{self as pb, WatchResponse};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::sleep;
use tonic::Status;

/// All shared streams together are asked for progress this often. That keeps the revision to resume from ahead of
/// compaction, and finds a connection that is lost without notice.
const POLL_INTERVAL: Duration = Duration::from_secs(7);
/// One stream is asked at least this often.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(120);
/// A request for progress is repeated this often while a watch waits.
const PROGRESS_RETRY: Duration = Duration::from_millis(25);
/// The responses that watches have not taken yet. Beyond this the stream is not read.
const QUEUED_BYTES_MAX: usize = 1 << 20;
const RESPONSE_BYTES_MIN: usize = 256;
/// The watch ID of requested progress.
pub const ALL: i64 = -1;

pub type Stream = Mutex<State>;
/// The subscriptions of one client that were [idle](super::idle), and whose watch has since had a response or ended.
pub(super) type Woken = Arc<Mutex<BTreeSet<StreamId>>>;
type Queued = (
    Result<Box<WatchResponse>, Status>,
    Option<OwnedSemaphorePermit>,
);

/// The stream that a watch is created on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// That of its credentials. Responses must be taken promptly. A member ends it when it is cut off from its leader,
    /// and when anybody loses read access.
    Shared,
    /// A new one, which may be left unread. It needs a leader only if the caller does.
    Own,
}

pub struct State {
    /// It differs from the IDs of all subscriptions.
    id: StreamId,
    /// It is drained into the connection at once. A watch sends two requests, and those for progress are paced.
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    slots: HashMap<i64, Slot>,
    last_id: i64,
    /// A refusal has no watch ID, so confirmations are matched by their order.
    creating: VecDeque<i64>,
    /// Watches that wait for progress, each with the lowest revision that it can use. The others get progress only when
    /// the stream ends, so an idle one costs nothing.
    waiting: HashMap<i64, i64>,
    is_asking: bool,
    /// The numbers of requests for progress and of answers, and the header of the last answer.
    asked: u64,
    answered: u64,
    progress: pb::ResponseHeader,
    failure: Option<Status>,
}

struct Slot {
    queue: mpsc::Sender<Queued>,
    /// How many responses were put into it.
    delivered: u64,
    start: Start,
    /// Whether the member has confirmed it. One that only waits for progress never is.
    is_confirmed: bool,
    /// The next response wakes them.
    idle: HashMap<StreamId, Woken>,
}

impl Slot {
    fn wake(&mut self) {
        for (subscription, woken) in self.idle.drain() {
            woken.lock().insert(subscription);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.wake();
    }
}

/// When a watch began.
#[derive(Clone, Copy, Default)]
pub(super) struct Start {
    asked_before: u64,
    /// The member's revision and the number of answers at the confirmation.
    created: Option<(i64, u64)>,
}

impl Start {
    /// Whether an answer holds for this watch. In etcd, a confirmation can overtake the answer to an earlier request,
    /// which says nothing about the history that this watch has yet to get.
    fn is_covered(&self, answered: u64, revision: i64) -> bool {
        self.created
            .is_some_and(|(created_revision, answered_before)| {
                answered > answered_before
                    && (revision > created_revision || answered > self.asked_before)
            })
    }

    /// An answer that holds for the result holds for both confirmed watches.
    pub(super) fn and(self, other: Self) -> Self {
        let [a, b] = [self, other].map(|it| it.created.unwrap_or_default());
        Self {
            asked_before: self.asked_before.max(other.asked_before),
            created: Some((a.0.max(b.0), a.1.max(b.1))),
        }
    }
}

impl State {
    pub(super) fn new(id: StreamId, requests: mpsc::UnboundedSender<pb::WatchRequest>) -> Self {
        Self {
            id,
            requests,
            slots: HashMap::new(),
            last_id: 0,
            creating: VecDeque::new(),
            waiting: HashMap::new(),
            is_asking: false,
            asked: 0,
            answered: 0,
            progress: pb::ResponseHeader::default(),
            failure: None,
        }
    }

    fn send(&self, request: RequestUnion) {
        let request_union = Some(request);
        let _failed = self.requests.send(pb::WatchRequest { request_union });
    }

    /// The member ignores this while a watch of the stream is behind.
    fn ask(&mut self) {
        (self.asked, self.is_asking) = (self.asked + 1, true);
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    }

    fn deliver(&mut self, id: i64, queued: Queued) {
        let Some(slot) = self.slots.get_mut(&id) else {
            return;
        };
        slot.delivered += 1;
        slot.wake();
        // A watch must end rather than miss a response.
        if slot.queue.try_send(queued).is_err() {
            self.slots.remove(&id);
        }
    }

    /// Passes the last answer to a watch, if it holds for that.
    fn tell_progress(&mut self, id: i64) -> bool {
        let slot = self.slots.get(&id);
        let is_covered =
            slot.is_none_or(|it| it.start.is_covered(self.answered, self.progress.revision));
        if is_covered {
            let response = WatchResponse {
                header: Some(self.progress),
                watch_id: ALL,
                ..Default::default()
            };
            self.deliver(id, (Ok(Box::new(response)), None));
        }
        is_covered
    }

    pub(super) fn route(
        &mut self,
        response: WatchResponse,
        fits: Result<(), Status>,
        share: Option<OwnedSemaphorePermit>,
    ) {
        let (mut id, header) = (response.watch_id, response.header.unwrap_or_default());
        if response.created {
            id = self.creating.pop_front().unwrap_or(ALL);
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.start.created = Some((header.revision, self.answered));
                slot.is_confirmed = true;
            }
        } else if id == SIGN_OUTS_WATCH_ID {
            let confirmed = self.slots.iter().filter(|(_, it)| it.is_confirmed);
            for id in Vec::from_iter(confirmed.map(|(id, _)| *id)) {
                self.deliver(id, (Ok(Box::new(response.clone())), None));
            }
        } else if id == ALL {
            (self.answered, self.progress, self.is_asking) = (self.answered + 1, header, false);
            let waiting = std::mem::take(&mut self.waiting).into_iter();
            let still_waits =
                |&(id, lowest): &_| header.revision < lowest || !self.tell_progress(id);
            self.waiting = waiting.filter(still_waits).collect();
            if self.waiting.values().any(|it| *it <= header.revision) {
                self.ask();
            }
        }
        self.deliver(id, (fits.map(|()| Box::new(response)), share));
    }

    pub(super) fn end(&mut self, failure: Option<Status>) {
        for id in self.slots.keys().copied().collect::<Vec<_>>() {
            self.tell_progress(id);
        }
        (self.failure, self.slots) = (failure, HashMap::new());
    }
}

impl Watches {
    pub(super) fn stream(self: &Arc<Self>, route: Route, caller: &Caller) -> Arc<Stream> {
        if route == Route::Own {
            return self.start(caller.clone());
        }
        let (caller, mut shared) = (caller.for_feeds(), self.streams.lock());
        let known = shared.entry(caller.clone()).or_default();
        let stream = known.upgrade().unwrap_or_else(|| self.start(caller));
        *known = Arc::downgrade(&stream);
        stream
    }

    fn start(self: &Arc<Self>, caller: Caller) -> Arc<Stream> {
        let (requests, outbox) = mpsc::unbounded_channel();
        let stream = Arc::new(Mutex::new(State::new(self.next_id(), requests)));
        let (this, weak) = (self.clone(), Arc::downgrade(&stream));
        rusd_messages::spawn(async move {
            let failure = this.run(&caller, &weak, outbox).await.err();
            let mut shared = this.streams.lock();
            if shared.get(&caller).is_some_and(|it| it.ptr_eq(&weak)) {
                shared.remove(&caller);
            }
            drop(shared);
            if let Some(stream) = weak.upgrade() {
                stream.lock().end(failure);
            }
        });
        stream
    }

    /// Ends with a failure, or when the last watch is gone.
    async fn run(
        &self,
        caller: &Caller,
        stream: &Weak<Stream>,
        mut outbox: mpsc::UnboundedReceiver<pb::WatchRequest>,
    ) -> Result<(), Status> {
        let first = outbox.recv().await.unwrap_or_default();
        let open = |it: &Caller| self.cluster.first_call(it.request(methods::WATCH, &first));
        let mut call = match open(&caller.with_leader()).await {
            Err(error) if wire::is(&error, EtcdError::NoLeader) && !caller.requires_leader => {
                open(caller).await?
            }
            opened => opened?,
        };
        // A response that is too large must fail only its own watch.
        let max = std::mem::replace(&mut call.bytes_max, i32::MAX as usize);
        let room = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
        let (mut poll, mut is_silent) = (pin!(sleep(POLL_INTERVAL)), false);
        let mut retry = pin!(Fuse::terminated());
        loop {
            tokio::select! {
                request = outbox.recv() => {
                    let Some(request) = request else { return Ok(()) };
                    if let Some(RequestUnion::ProgressRequest(_)) = request.request_union {
                        retry.set(sleep(PROGRESS_RETRY).fuse());
                    }
                    call.send(wire::encode(&request), false);
                }
                () = &mut retry => if let Some(stream) = stream.upgrade() {
                    let mut state = stream.lock();
                    if state.waiting.is_empty() { state.is_asking = false } else { state.ask() }
                },
                message = call.message() => {
                    let message = message?.ok_or_else(|| Status::unavailable("the member ended the watch stream"))?;
                    let length = message.len() - wire::PREFIX_BYTES;
                    let fits = if length <= max { Ok(()) } else { Err(too_large(length, max)) };
                    let bytes = length.clamp(RESPONSE_BYTES_MIN, QUEUED_BYTES_MAX);
                    let share = room.clone().acquire_many_owned(bytes as u32).await.ok();
                    let response = wire::decode(&message)?;
                    let Some(stream) = stream.upgrade() else { return Ok(()) };
                    stream.lock().route(response, fits, share);
                    is_silent = false;
                }
                () = &mut poll => {
                    if std::mem::replace(&mut is_silent, true) {
                        call.distrust();
                        return Err(wire::status(EtcdError::Timeout));
                    }
                    let Some(stream) = stream.upgrade() else { return Ok(()) };
                    stream.lock().ask();
                    let streams = self.streams.lock().len().max(1) as u32;
                    poll.set(sleep(POLL_INTERVAL_MAX.min(POLL_INTERVAL * streams)));
                }
            }
        }
    }
}

/// How many responses of a watch have been taken.
#[derive(Clone, Default)]
pub(super) struct Cursor {
    pub(super) stream: Weak<Stream>,
    watch: i64,
    pub(super) taken: u64,
}

impl Cursor {
    /// Has the next response of the watch wake a subscription. Returns the ID of the stream and the start of the watch.
    /// None if a response is ahead of this cursor, or the watch has ended.
    pub(super) fn wake_on_next(
        &self,
        subscription: StreamId,
        woken: &Woken,
    ) -> Option<(StreamId, Start)> {
        let stream = self.stream.upgrade()?;
        let state = &mut *stream.lock();
        let slot = state.slots.get_mut(&self.watch)?;
        (slot.delivered == self.taken && slot.start.created.is_some()).then(|| {
            slot.idle.insert(subscription, woken.clone());
            (state.id, slot.start)
        })
    }

    /// Undoes [`wake_on_next`](Self::wake_on_next).
    pub(super) fn forget(&self, subscription: StreamId) {
        if let Some(stream) = self.stream.upgrade()
            && let Some(slot) = stream.lock().slots.get_mut(&self.watch)
        {
            slot.idle.remove(&subscription);
        }
    }
}

/// Dropping it cancels the watch.
pub struct Watch {
    stream: Arc<Stream>,
    id: i64,
    responses: mpsc::Receiver<Queued>,
    pub(super) taken: u64,
    is_on_member: bool,
}

impl Watch {
    pub fn new(stream: Arc<Stream>, request: pb::WatchCreateRequest) -> Self {
        Self::with(stream, true, |state, watch_id| {
            state.creating.push_back(watch_id);
            state.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                watch_id,
                ..request
            }));
            Start {
                asked_before: state.asked,
                created: None,
            }
        })
    }

    /// One that the member does not know. It gets only new answers about progress that hold for `start`.
    pub(super) fn for_progress(stream: Arc<Stream>, start: Start) -> Self {
        Self::with(stream, false, |state, _| {
            start.and(Start {
                asked_before: 0,
                created: Some((0, state.answered)),
            })
        })
    }

    fn with(
        stream: Arc<Stream>,
        is_on_member: bool,
        begin: impl FnOnce(&mut State, i64) -> Start,
    ) -> Self {
        let (queue, responses) = mpsc::channel(2 * QUEUED_BYTES_MAX / RESPONSE_BYTES_MIN);
        let mut state = stream.lock();
        state.last_id += 1;
        let id = state.last_id;
        if state.failure.is_none() {
            let slot = Slot {
                queue,
                delivered: 0,
                start: begin(&mut state, id),
                is_confirmed: false,
                idle: HashMap::new(),
            };
            state.slots.insert(id, slot);
        }
        drop(state);
        Self {
            stream,
            id,
            responses,
            taken: 0,
            is_on_member,
        }
    }

    pub(super) fn cursor(&self) -> Cursor {
        Cursor {
            stream: Arc::downgrade(&self.stream),
            watch: self.id,
            taken: self.taken,
        }
    }

    /// The future may be dropped without losing a response.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        if let Some((response, _share)) = self.responses.recv().await {
            self.taken += 1;
            return response.map(|it| *it);
        }
        let failure = self.stream.lock().failure.clone();
        Err(failure.unwrap_or_else(|| Status::unavailable("the proxy fell behind its watch")))
    }

    /// Has the member asked until it reports progress through `lowest` at least. Concurrent requests are merged.
    pub(crate) fn request_progress(&self, lowest: i64) {
        let mut state = self.stream.lock();
        state.waiting.insert(self.id, lowest);
        if !state.is_asking {
            state.ask();
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let (mut state, watch_id) = (self.stream.lock(), self.id);
        state.slots.remove(&watch_id);
        state.waiting.remove(&watch_id);
        if self.is_on_member {
            state.send(RequestUnion::CancelRequest(pb::WatchCancelRequest {
                watch_id,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_that_a_confirmation_has_overtaken_does_not_count() {
        let slot = |created| Start {
            asked_before: 3,
            created,
        };
        assert!(!slot(None).is_covered(4, 11));
        let resumed = slot(Some((10, 2)));
        assert!(!resumed.is_covered(2, 11) && !resumed.is_covered(3, 10));
        assert!(resumed.is_covered(3, 11) && resumed.is_covered(4, 10));
    }
}
