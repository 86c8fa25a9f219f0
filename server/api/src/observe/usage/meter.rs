//! What requests write to. A request takes one lock, which only the connections of its shard share. Its key takes
//! another lock only if it enters the sample.

use super::accounts::{ClientName, Clients, Connections, RowKey, Traffic, mix};
use super::sample::{self, Sample};
use super::table::{ConnectionTable, Open};
use super::watchers::Watchers;
use super::window::{self, Epoch};
use crate::call::Encoded;
use crate::observe::slow::Asked;
use crate::{Api, Caller, Client, ConnectionId, Peer};
use prost::Message;
use rusd_proto::{Code, EtcdError};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio_stream::{Stream, StreamExt};

const SHARDS: usize = 64;

/// No update can panic halfway, so a poisoned lock is still usable.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A value on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Padded<T>(pub T);

/// The usage of one member.
#[derive(Debug)]
pub(crate) struct Meter {
    pub(super) settings: rusd_settings::Usage,
    started: Instant,
    pub(super) reads: Sampler,
    pub(super) writes: Sampler,
    pub(super) events: Sampler,
    pub(super) watchers: Watchers,
    pub(super) connections: Vec<Padded<Mutex<Connections>>>,
    /// Locked before a shard when both are held.
    pub(super) clients: Mutex<Clients>,
    pub(super) table: OnceLock<Arc<ConnectionTable>>,
}

impl Meter {
    pub(super) fn new(settings: rusd_settings::Usage) -> Self {
        Self {
            settings,
            started: Instant::now(),
            reads: Sampler::default(),
            writes: Sampler::default(),
            events: Sampler::default(),
            watchers: Watchers::default(),
            connections: (0..SHARDS).map(|_| Padded::default()).collect(),
            clients: Mutex::default(),
            table: OnceLock::new(),
        }
    }

    /// The record of a connection. None if it is closed, or if tracking is off.
    pub(super) fn open(&self, peer: &Arc<Peer>) -> Option<Arc<Open>> {
        self.table
            .get()
            .filter(|_| self.settings.tracking)?
            .get(peer)
    }

    /// None if tracking is off.
    pub(super) fn epoch(&self, now: Instant) -> Option<Epoch> {
        let is_on = self.settings.tracking;
        is_on.then(|| Epoch::at(now.saturating_duration_since(self.started)))
    }

    /// The current epoch, and the seconds of its window.
    pub(super) fn window(&self) -> (Epoch, f64) {
        let uptime = self.started.elapsed();
        (Epoch::at(uptime), window::seconds(uptime))
    }

    pub(super) fn count(
        &self,
        (key, peer): (RowKey, &Arc<Peer>),
        epoch: Epoch,
        traffic: &Traffic,
        identify: impl FnOnce() -> ClientName,
    ) {
        let (ConnectionId(connection), _) = key;
        let Padded(shard) = &self.connections[mix(connection) as usize % SHARDS];
        if lock(shard).add(key, epoch, traffic) {
            return;
        }
        let client = identify();
        let mut rows = lock(shard);
        rows.confirm(key, &client, epoch);
        if rows.add(key, epoch, traffic) {
            return;
        }
        drop(rows);
        // A report holds this lock too, so it sees a row that moves exactly once.
        let mut clients = lock(&self.clients);
        let evicted = lock(shard).add_for((key, client, peer), epoch, traffic);
        for row in evicted {
            if let Some(user) = row.client.user()
                && let Some(open) = row.peer.upgrade().and_then(|it| self.open(&it))
            {
                open.remember(user);
            }
            clients.take(row);
        }
    }
}

/// A [`Sample`] whose threshold can be read without its lock.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// An epoch, and the bits of its threshold.
    threshold: Padded<AtomicU64>,
    pub(super) sample: Mutex<Sample>,
}

impl Sampler {
    /// Counts an operation. `key` is called only if the operation may enter the sample.
    pub(super) fn count<K: AsRef<[u8]>>(
        &self,
        epoch: Epoch,
        bytes: usize,
        key: impl FnOnce() -> K,
    ) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let priority = sample::priority(bytes, random());
        let known = self.threshold.0.load(Ordering::Relaxed);
        if known >> 32 == u64::from(epoch.0) && priority <= f32::from_bits(known as u32) {
            return;
        }
        let key = key();
        let threshold = lock(&self.sample).offer(epoch, key.as_ref(), bytes, priority);
        // The bits of positive floats order as the floats do.
        let newest = u64::from(epoch.0) << 32 | u64::from(threshold.to_bits());
        if newest > known {
            self.threshold.0.fetch_max(newest, Ordering::Relaxed);
        }
    }
}

/// A xorshift generator for each thread.
fn random() -> u32 {
    thread_local!(static STATE: Cell<u64> = const { Cell::new(0) });
    let mut state = match STATE.get() {
        0 => rand::random::<u64>() | 1,
        state => state,
    };
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    STATE.set(state);
    (state >> 32) as u32
}

/// Tells the tokens of one connection apart by their last bytes, which are a signature or random. It grants nothing.
fn fingerprint(token: &[u8]) -> u64 {
    let (words, rest) = token[token.len().saturating_sub(24)..].as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let numbers = words.chain(rest.iter().map(|&byte| u64::from(byte)));
    numbers.fold(1, |sum, number| mix(sum ^ number))
}

fn is_rejection(error: &EtcdError) -> bool {
    use Code::{PermissionDenied, ResourceExhausted, Unauthenticated};
    matches!(error, EtcdError::TooManyRequests | EtcdError::UserEmpty)
        || matches!(
            error.code(),
            ResourceExhausted | PermissionDenied | Unauthenticated
        )
}

impl Api {
    /// Counts a call for its client. `answer` is None if the call has no single response, or its client gave up.
    pub(crate) fn count_call(
        &self,
        caller: &Caller,
        (ended, took): (Instant, Duration),
        asked: &dyn Asked,
        answer: Result<Option<&dyn Encoded>, &EtcdError>,
    ) {
        let Some(epoch) = self.usage.meter.epoch(ended) else {
            return;
        };
        let traffic = Traffic {
            requests: 1,
            bytes_in: asked.size_bytes() as u64,
            bytes_out: answer.ok().flatten().map_or(0, Encoded::encoded_bytes) as u64,
            micros: took.as_micros() as u64,
            rejections: answer.is_err_and(is_rejection).into(),
        };
        let credentials = caller.token.as_deref().map_or(0, fingerprint);
        let key = (ConnectionId::of(caller), credentials);
        let identify = || ClientName::of(Client::of(caller, self.client_user(caller).as_deref()));
        let meter = &self.usage.meter;
        meter.count((key, &caller.peer), epoch, &traffic, identify);
    }

    /// Counts a call that a transport has refused for lack of memory.
    pub fn count_overload(&self, caller: &Caller) {
        let refusal = Err(&EtcdError::TooManyRequests);
        self.count_call(caller, (Instant::now(), Duration::ZERO), &(), refusal);
    }

    /// Counts the messages of a stream for the client that opened it.
    pub(crate) fn stream_meter(&self, caller: &Caller) -> StreamMeter {
        let user = self.client_user(caller);
        let client = Client::of(caller, user.as_deref());
        StreamMeter {
            meter: self.usage.meter.clone(),
            key: (ConnectionId::of(caller), !client.id().0),
            client: ClientName::of(client),
            peer: caller.peer.clone(),
        }
    }

    /// Counts each message that a client sends on a stream as a request.
    pub(crate) fn metered<R, M>(
        &self,
        caller: &Caller,
        requests: R,
    ) -> impl Stream<Item = R::Item> + use<R, M>
    where
        R: Stream<Item = Result<M, EtcdError>>,
        M: Message,
    {
        let meter = self.stream_meter(caller);
        requests.map(move |request| {
            request.inspect(|message| {
                meter.count(|traffic| {
                    (traffic.requests, traffic.bytes_in) = (1, message.encoded_len() as u64);
                });
            })
        })
    }
}

/// See [`Api::stream_meter`].
#[derive(Debug)]
pub(crate) struct StreamMeter {
    meter: Arc<Meter>,
    key: RowKey,
    client: ClientName,
    peer: Arc<Peer>,
}

impl StreamMeter {
    /// Counts a message to the client.
    pub(crate) fn sent(&self, message: &impl Message) {
        self.count(|traffic| traffic.bytes_out = message.encoded_len() as u64);
    }

    fn count(&self, fill: impl FnOnce(&mut Traffic)) {
        if let Some(epoch) = self.meter.epoch(Instant::now()) {
            let mut traffic = Traffic::default();
            fill(&mut traffic);
            let row = (self.key, &self.peer);
            self.meter
                .count(row, epoch, &traffic, || self.client.clone());
        }
    }
}
