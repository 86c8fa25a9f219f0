//! Serves all watchers of a topic from one watch on the cluster.
//!
//! ```text
//!   cluster --upstream--> follow ---> feed: a watch hub ---> session --progress--> output --> client
//!           --upstream--> history --^ (one for each topic)   (one for each stream)
//! ```
//!
//! A feed runs the core of the server's watch hub. So a watcher that is behind is served from a ring of recent
//! revisions, or from history, which is a temporary watch on the cluster.
//!
//! The watches of all feeds with the same credentials share one stream to a member (`stream`).
//!
//! A member ends a shared stream whenever anybody loses read access, before it sends a later write. It names each
//! signed-out token in the same order, and the stream continues. So a watcher gets the events of a watch on the cluster
//! only after a check that began after that watch was created (`access`).

mod access;
mod feed;
mod follow;
mod history;
mod idle;
mod output;
mod progress;
mod session;
mod stream;
mod subscribers;
mod upstream;

pub use access::{denial, is_temporary};

use crate::cluster::{Caller, Cluster};
use crate::namespace::Namespace;
use crate::wire::Requests;
use access::Access;
use bytes::Bytes;
use feed::Running;
use futures_util::stream::{BoxStream, StreamExt, try_unfold};
use parking_lot::Mutex;
use rusd_messages::MemoryBudget;
use rusd_messages::watch::StreamId;
use rusd_proto::etcdserverpb::WatchCreateRequest;
use rusd_proto::etcdserverpb::watch_create_request::FilterType;
use session::Session;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;
use stream::{Route, Stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use upstream::Upstream;

/// A member splits a response that exceeds its largest request by this much.
const FRAGMENT_MARGIN_BYTES: usize = 512 << 10;
/// Feeds that reconnect at a time, and feeds that read history. After a failure, all of them want to at once.
const RECOVERIES_MAX: usize = 128;

/// What watchers must have in common to share a watch. The keys are those in the cluster.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Topic {
    key: Bytes,
    range_end: Bytes,
    prev_kv: bool,
    filters: Vec<i32>,
}

impl Topic {
    fn of(request: &WatchCreateRequest, namespace: Option<&Namespace>) -> Self {
        let key: &[u8] = if request.key.is_empty() {
            b"\0"
        } else {
            &request.key
        };
        let known = [FilterType::Noput as i32, FilterType::Nodelete as i32];
        let mut topic = Self {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(&request.range_end),
            prev_kv: request.prev_kv,
            filters: known
                .into_iter()
                .filter(|it| request.filters.contains(it))
                .collect(),
        };
        if let Some(namespace) = namespace {
            namespace.range(&mut topic.key, &mut topic.range_end);
        }
        topic
    }

    fn has_no_keys(&self) -> bool {
        !matches!(self.range_end[..], [] | [0]) && self.key >= self.range_end
    }
}

/// What all watch streams share.
pub struct Watches {
    cluster: Arc<Cluster>,
    namespace: Option<Namespace>,
    streams: Mutex<HashMap<Caller, Weak<Stream>>>,
    reconnects: Semaphore,
    history_reads: Semaphore,
    /// When a feed last found no leader.
    leaderless_at: Mutex<Option<Instant>>,
    fragment_bytes: usize,
    budget: &'static MemoryBudget,
    feeds: Mutex<HashMap<Topic, Weak<Running>>>,
    subscriptions: AtomicUsize,
    next_subscription: AtomicU64,
    /// Counts the watches that members have created, and notices of sign-outs. It orders them with the permission checks.
    created: AtomicU64,
    /// The bytes that watches and subscriptions may take, without their events.
    memory: Arc<Semaphore>,
}

impl Watches {
    pub fn new(
        cluster: Arc<Cluster>,
        namespace: Option<Namespace>,
        request_bytes_max: usize,
        budget: &'static MemoryBudget,
    ) -> Self {
        let memory = budget
            .limit
            .scale_usize(2 * rusd_watch::limits::WATCHES_BYTES);
        Self {
            streams: Mutex::default(),
            reconnects: Semaphore::new(RECOVERIES_MAX),
            history_reads: Semaphore::new(RECOVERIES_MAX),
            leaderless_at: Mutex::default(),
            cluster,
            namespace,
            fragment_bytes: request_bytes_max + FRAGMENT_MARGIN_BYTES,
            budget,
            feeds: Mutex::default(),
            subscriptions: AtomicUsize::new(0),
            next_subscription: AtomicU64::new(0),
            created: AtomicU64::new(0),
            memory: Arc::new(Semaphore::new(memory)),
        }
    }

    pub fn serve(
        self: &Arc<Self>,
        caller: Caller,
        requests: Requests,
    ) -> BoxStream<'static, Result<Bytes, Status>> {
        let session = Box::new(Session::new(self.clone(), caller, requests));
        try_unfold(session, |mut session| async move {
            Ok::<_, Status>(Some((session.next().await?, session)))
        })
        .boxed()
    }

    /// Watches a range on a stream of its own, without credentials, at a member that has a leader.
    pub async fn observe(
        self: &Arc<Self>,
        key: Bytes,
        range_end: Bytes,
    ) -> Result<Upstream, Status> {
        let topic = Topic {
            key,
            range_end,
            ..Topic::default()
        };
        let caller = Caller::default().with_leader();
        Upstream::open(Access::new(self, &topic, &caller), Route::Own, 0).await
    }

    fn next_id(&self) -> StreamId {
        StreamId(self.next_subscription.fetch_add(1, Ordering::Relaxed))
    }

    fn feed(&self, topic: &Topic) -> Option<Arc<Running>> {
        self.feeds.lock().get(topic)?.upgrade()
    }

    fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.memory
            .clone()
            .try_acquire_many_owned(bytes.try_into().ok()?)
            .ok()
    }
}
