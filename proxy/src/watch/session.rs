//! The watch stream of one client. It runs only while the client takes responses.

use super::access::{Access, Verdict};
use super::feed::Subscription;
use super::idle::Idle;
use super::output::Output;
use super::progress::Progress;
use super::stream::Cursor;
use super::upstream::HUB_KEY;
use super::{Topic, Watches};
use crate::cluster::Caller;
use crate::wire::{self, Requests};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, OptionFuture};
use futures_util::stream::{self, BoxStream, FuturesUnordered, SelectAll, StreamExt, TryStreamExt};
use rusd_messages::watch::{
    Content, Response, Seen, SinkReader, StreamId, StreamRequest, WatchRefusal,
};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tonic::Status;

/// Responses that are taken from one feed at a time.
const BATCH_RESPONSES: usize = 256;
/// How long a progress request may hold events back.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// Requests that are checked with the cluster concurrently.
const PIPELINE: usize = 16;

/// A request of the client, ready to be carried out.
enum Command {
    Create(Box<(WatchCreateRequest, Topic, Verdict)>),
    Cancel(i64),
    Progress,
    Nothing,
}

/// Responses of a feed, each with whether the hub waits for the room that it has left. Empty if the feed has ended.
type Batch = (StreamId, Vec<(Response, bool)>);

struct Watcher {
    /// Its id in the hub. It is never used again, so late responses to a cancelled watcher reach nobody.
    serial: i64,
    subscription: StreamId,
    start_revision: i64,
    /// It has been sent all its events through this revision.
    sent_through: i64,
    /// The answers to progress requests before its confirmation. Those say nothing about it.
    answers_before: u64,
    _memory: OwnedSemaphorePermit,
}

impl Watcher {
    /// Takes note of a response that is passed to `progress`.
    fn note(&mut self, response: &Response, progress: &Progress) {
        match response.content {
            Content::Created => self.answers_before = progress.answered.0,
            // It has ended, and its client knows what it has missed.
            Content::Compacted { .. } => self.sent_through = progress.sent,
            _ => self.sent_through = self.sent_through.max(response.revision),
        }
    }

    /// The revision that its cancellation reports. No event through it is missing (W-13).
    fn complete_through(&self, progress: &Progress) -> i64 {
        match progress.answered {
            (answers, revision) if answers > self.answers_before => self.sent_through.max(revision),
            _ => self.sent_through,
        }
    }
}

pub struct Session {
    watches: Arc<Watches>,
    caller: Caller,
    commands: BoxStream<'static, Result<Command, Status>>,
    /// While a hub has yet to confirm a watcher, later commands wait. Clients match confirmations by their order.
    is_creating: bool,
    /// A create request that is checked again. Later commands wait for it too.
    repeated: Option<BoxFuture<'static, Result<Command, Status>>>,
    topics: HashMap<Topic, StreamId>,
    subscriptions: HashMap<StreamId, Subscription>,
    batches: SelectAll<BoxStream<'static, Batch>>,
    /// By the id that the client knows.
    watchers: HashMap<i64, Watcher>,
    ids_by_serial: HashMap<i64, i64>,
    next_id: i64,
    last_serial: i64,
    header: ResponseHeader,
    progress: Progress,
    idle: Idle,
    /// The answers that this round awaits for groups of idle subscriptions.
    groups: FuturesUnordered<BoxFuture<'static, (StreamId, Option<i64>)>>,
    /// The start revision and the serial of each watcher that began in the future.
    starts: BTreeSet<(i64, i64)>,
    hold_until: Option<Instant>,
    output: Output,
}

async fn prepare(watches: Arc<Watches>, caller: Caller, message: Bytes) -> Result<Command, Status> {
    let WatchRequest { request_union } = wire::decode(&message)?;
    Ok(match request_union {
        Some(RequestUnion::CreateRequest(request)) => admit(watches, caller, request).await?,
        Some(RequestUnion::CancelRequest(request)) => Command::Cancel(request.watch_id),
        Some(RequestUnion::ProgressRequest(_)) => Command::Progress,
        None => Command::Nothing,
    })
}

async fn admit(
    watches: Arc<Watches>,
    caller: Caller,
    request: WatchCreateRequest,
) -> Result<Command, Status> {
    let topic = Topic::of(&request, watches.namespace.as_ref());
    let access = Access::new(&watches, &topic, &caller);
    let verdict = Box::pin(access.admit(request.start_revision)).await?;
    Ok(Command::Create(Box::new((request, topic, verdict))))
}

/// The request for a feed's hub, which knows the watcher as `serial`.
fn hub_request(request: &WatchCreateRequest, serial: i64, verdict: &Verdict) -> StreamRequest {
    StreamRequest::Create {
        request: WatchCreateRequest {
            key: HUB_KEY,
            watch_id: serial,
            start_revision: request.start_revision,
            progress_notify: request.progress_notify,
            fragment: request.fragment,
            prev_kv: request.prev_kv,
            ..Default::default()
        },
        seen: Seen {
            revision: verdict.header.revision,
            compacted_revision: verdict.compacted,
        },
    }
}

fn batches(id: StreamId, mut reader: SinkReader) -> BoxStream<'static, Batch> {
    let batches = stream::poll_fn(move |context| {
        let first = ready!(reader.poll_next(context));
        let more = std::iter::from_fn(|| reader.try_next()).take(BATCH_RESPONSES - 1);
        Poll::Ready(first.map(|first| (id, std::iter::once(first).chain(more).collect())))
    });
    batches.chain(stream::iter([(id, Vec::new())])).boxed()
}

fn cursor_of(subscriptions: &HashMap<StreamId, Subscription>, id: StreamId) -> Option<Cursor> {
    subscriptions
        .get(&id)?
        .feed()
        .subscribers
        .lock()
        .cursor_of(id)
}

impl Session {
    pub fn new(watches: Arc<Watches>, caller: Caller, requests: Requests) -> Self {
        let (shared, asking) = (watches.clone(), caller.clone());
        let commands = requests
            .into_stream()
            .map_ok(move |it| prepare(shared.clone(), asking.clone(), it));
        Self {
            watches,
            caller,
            // A client that sends no more requests keeps its watches.
            commands: commands
                .try_buffered(PIPELINE)
                .chain(stream::pending())
                .boxed(),
            is_creating: false,
            repeated: None,
            topics: HashMap::new(),
            subscriptions: HashMap::new(),
            batches: SelectAll::new(),
            watchers: HashMap::new(),
            ids_by_serial: HashMap::new(),
            next_id: 0,
            last_serial: 0,
            header: ResponseHeader::default(),
            progress: Progress::default(),
            idle: Idle::default(),
            groups: FuturesUnordered::new(),
            starts: BTreeSet::new(),
            hold_until: None,
            output: Output::default(),
        }
    }

    /// The next chunk of the response body.
    pub async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            if let Some(chunk) = self.output.chunk(
                &mut self.progress.ready,
                self.header,
                self.watches.fragment_bytes,
            ) {
                return Ok(chunk);
            }
            let hold_until = self.hold_until;
            let held_too_long = OptionFuture::from(hold_until.map(tokio::time::sleep_until));
            let takes_commands = !self.is_creating && self.repeated.is_none();
            tokio::select! {
                Some((id, batch)) = self.batches.next() => self.receive(id, batch)?,
                Some(command) = self.commands.next(), if takes_commands => self.execute(command?),
                Some(command) = OptionFuture::from(self.repeated.as_mut()) => {
                    self.repeated = None;
                    self.execute(command?);
                }
                Some((id, revision)) = self.groups.next() => self.group_reached(id, revision),
                Some(()) = held_too_long => self.progress.end_round(),
            }
            self.ask_for_progress();
            self.hold_until = self
                .progress
                .is_holding()
                .then(|| hold_until.unwrap_or_else(|| Instant::now() + HOLD_MAX));
        }
    }

    /// Begins a requested round if none is under way, and asks the feeds and groups that the round waits for.
    fn ask_for_progress(&mut self) {
        if !self.progress.is_active() {
            self.groups.clear();
            if std::mem::take(&mut self.progress.is_requested) {
                let subscriptions = &self.subscriptions;
                self.progress
                    .ask(self.idle.begin_round(|id| cursor_of(subscriptions, id)));
            }
        }
        let lowest = self.progress.sent;
        for id in self.progress.to_ask.drain(..) {
            if let Some(feed) = self.subscriptions.get(&id).map(Subscription::feed) {
                feed.subscribers.lock().progress_wanted.insert(id, lowest);
                feed.progress.notify_one();
            } else {
                self.groups
                    .push(self.idle.ask(id, lowest).map(move |it| (id, it)).boxed());
            }
        }
    }

    fn group_reached(&mut self, id: StreamId, revision: Option<i64>) {
        self.progress.ask(self.idle.take_woken());
        // A member does not answer before all watches of a stream have started (W-16).
        let have_started = |at: &i64| self.starts.last().is_none_or(|(start, _)| start <= at);
        let revision = match self.idle.has_group(id) {
            true => revision.filter(have_started).unwrap_or(0),
            // Each of its members now answers for itself.
            false => i64::MAX,
        };
        self.progress.reached(id, revision);
    }

    fn receive(&mut self, id: StreamId, batch: Vec<(Response, bool)>) -> Result<(), Status> {
        let Some(feed) = self.subscriptions.get(&id).map(Subscription::feed) else {
            return Ok(());
        };
        if batch.is_empty() {
            return Err(feed
                .update(|it| it.leave(id))
                .unwrap_or_else(|| wire::status(EtcdError::Stopped)));
        }
        if batch.iter().any(|(_, hub_waits)| *hub_waits) {
            feed.update(|it| it.hub.sink_ready(id));
        }
        // The member and the term are not worth waiting for a delivery to others.
        if let Some(subscribers) = feed.subscribers.try_lock() {
            self.header = subscribers.header.unwrap_or(self.header);
        }
        let mut has_created = false;
        for (mut response, _) in batch {
            if matches!(response.content, Content::ProgressOfAll) {
                self.progress.reached(id, response.revision);
            } else if let Some(watch_id) = self.ids_by_serial.get(&response.watch_id) {
                response.watch_id = *watch_id;
                if let Some(watcher) = self.watchers.get_mut(watch_id) {
                    watcher.note(&response, &self.progress);
                }
                if matches!(response.content, Content::Created) {
                    (self.is_creating, has_created) = (false, true);
                    self.idle.activate(id);
                    self.confirm(response);
                } else {
                    self.progress.send(response);
                }
            }
        }
        // The confirmation has ended any round.
        if has_created {
            self.idle.settle(id, cursor_of(&self.subscriptions, id));
        }
        Ok(())
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Create(create) => {
                let (request, topic, verdict) = *create;
                self.header = verdict.header;
                if let Err(refusal) = self.create(&request, topic, &verdict) {
                    let revision = verdict.header.revision;
                    self.progress.send(Response {
                        watch_id: -1,
                        revision,
                        content: Content::Refused(refusal),
                    });
                }
            }
            Command::Cancel(watch_id) => self.cancel(watch_id),
            Command::Progress => self.progress.is_requested = true,
            Command::Nothing => {}
        }
    }

    /// Sends a response that changes the set of watchers. A round of progress starts again with the new set.
    fn confirm(&mut self, response: Response) {
        self.progress.restart();
        self.progress.send(response);
    }

    fn create(
        &mut self,
        request: &WatchCreateRequest,
        topic: Topic,
        verdict: &Verdict,
    ) -> Result<(), WatchRefusal> {
        let is_taken = request.watch_id != 0 && self.watchers.contains_key(&request.watch_id);
        match verdict.refusal {
            _ if request.start_revision < 0 => return Err(WatchRefusal::NegativeRevision),
            Some(refusal) => return Err(refusal),
            None if topic.has_no_keys() => return Err(WatchRefusal::EmptyRange),
            None if is_taken => return Err(WatchRefusal::DuplicateId),
            None => {}
        }
        let _memory = self
            .watches
            .reserve(rusd_watch::limits::WATCH_BYTES)
            .ok_or(WatchRefusal::TooMany)?;
        self.last_serial += 1;
        let serial = self.last_serial;
        let create = hub_request(request, serial, verdict);
        let Some(subscription) = self.subscribe(topic, verdict)? else {
            let (watches, caller) = (self.watches.clone(), self.caller.clone());
            self.repeated = Some(Box::pin(admit(watches, caller, request.clone())));
            return Ok(());
        };
        subscription.watchers += 1;
        subscription.feed().update(|it| {
            // Without a quorum the feed gets no events, so it reads them as history.
            let is_history = verdict.is_local || it.header.is_none();
            let through = if is_history {
                verdict.header.revision
            } else {
                0
            };
            match it.accept(verdict.header, through) {
                Ok(()) => it.hub.request(subscription.id, create),
                Err(error) => it.evict(&error, |_, id, _| id == subscription.id),
            }
        });
        let watcher = Watcher {
            serial,
            subscription: subscription.id,
            start_revision: request.start_revision,
            sent_through: match request.start_revision {
                0 => verdict.header.revision,
                start => verdict.header.revision.min(start - 1),
            },
            answers_before: u64::MAX,
            _memory,
        };
        let watch_id = if request.watch_id == 0 {
            self.free_id()
        } else {
            request.watch_id
        };
        self.watchers.insert(watch_id, watcher);
        self.ids_by_serial.insert(serial, watch_id);
        if request.start_revision > verdict.header.revision {
            self.starts.insert((request.start_revision, serial));
        }
        self.is_creating = true;
        Ok(())
    }

    fn free_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// None if the feed has resumed since the check began. The caller may have lost its access in between.
    fn subscribe(
        &mut self,
        topic: Topic,
        verdict: &Verdict,
    ) -> Result<Option<&mut Subscription>, WatchRefusal> {
        if let Some(id) = self.topics.get(&topic) {
            return Ok(self.subscriptions.get_mut(id));
        }
        let joined = Subscription::new(&self.watches, &topic, &self.caller);
        let (subscription, reader) = joined.ok_or(WatchRefusal::TooMany)?;
        // After the join, so that a feed that resumes later checks this caller itself.
        if subscription.feed().subscribers.lock().upstream > verdict.through_upstream {
            return Ok(None);
        }
        self.batches.push(batches(subscription.id, reader));
        self.topics.insert(topic, subscription.id);
        let entry = self.subscriptions.entry(subscription.id);
        Ok(Some(entry.or_insert(subscription)))
    }

    fn cancel(&mut self, watch_id: i64) {
        let Some(watcher) = self.watchers.remove(&watch_id) else {
            return;
        };
        let (id, serial) = (watcher.subscription, watcher.serial);
        self.ids_by_serial.remove(&serial);
        self.starts.remove(&(watcher.start_revision, serial));
        if let Some(subscription) = self.subscriptions.get_mut(&id) {
            let cancel = StreamRequest::Cancel { watch_id: serial };
            subscription.feed().update(|it| it.hub.request(id, cancel));
            subscription.watchers -= 1;
            if subscription.watchers == 0 {
                self.topics.remove(&subscription.feed().topic);
                self.subscriptions.remove(&id);
                self.idle.remove(id);
            }
        }
        self.confirm(Response {
            watch_id,
            revision: watcher.complete_through(&self.progress),
            content: Content::Canceled,
        });
    }
}
