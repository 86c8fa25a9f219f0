//! Open watches by their first key, and the events that they are sent. The watch hub's limits bound both tables.

use super::Usage;
use super::meter::{Meter, lock};
use super::sample::cut;
use super::table::Open;
use crate::Caller;
use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::WatchResponse;
use rusd_proto::mvccpb::Event;
use rusd_storage::Record;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// A report holds the lock for so many keys at a time.
const KEYS_PER_LOCK: usize = 512;

type Key = Arc<[u8]>;

/// How many watches start at each key.
#[derive(Debug, Default)]
pub(super) struct Watchers(Mutex<BTreeMap<Key, u64>>);

impl Watchers {
    /// Returns the copy of the key that all its watches share.
    fn open(&self, key: Key) -> Key {
        let mut counts = lock(&self.0);
        let entry = counts.entry(key);
        let key = entry.key().clone();
        *entry.or_default() += 1;
        key
    }

    fn close(&self, key: &[u8]) {
        let mut counts = lock(&self.0);
        match counts.get_mut(key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(key)),
        }
    }

    /// Visits the keys under a prefix, with the number of their watches.
    pub(super) fn for_each(&self, prefix: &[u8], mut visit: impl FnMut(&[u8], u64)) {
        let mut from = Bound::Included(Key::from(prefix));
        loop {
            let part: Vec<_> = lock(&self.0)
                .range((from, Bound::Unbounded))
                .take_while(|(key, _)| key.starts_with(prefix))
                .take(KEYS_PER_LOCK)
                .map(|(key, count)| (key.clone(), *count))
                .collect();
            part.iter().for_each(|(key, count)| visit(key, *count));
            match part.last() {
                Some((last, _)) => from = Bound::Excluded(last.clone()),
                None => return,
            }
        }
    }
}

/// The keys of the create requests that a stream has passed to the hub. The hub answers them in order, and the stream's
/// credits bound them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Creating(Arc<Mutex<VecDeque<Key>>>);

impl Creating {
    pub(crate) fn push(&self, key: &[u8]) {
        lock(&self.0).push_back(cut(key).into());
    }
}

/// The watches of one stream, as its responses show them.
#[derive(Debug)]
pub(crate) struct StreamWatches {
    meter: Arc<Meter>,
    pub(crate) creating: Creating,
    open: HashMap<i64, Key>,
    connection: Option<Arc<Open>>,
}

impl Usage {
    /// For a new watch stream.
    pub(crate) fn watches(&self, caller: &Caller) -> StreamWatches {
        StreamWatches {
            meter: self.meter.clone(),
            creating: Creating::default(),
            open: HashMap::new(),
            connection: self.meter.open(&caller.peer),
        }
    }
}

impl StreamWatches {
    /// Counts a response of the stream.
    pub(crate) fn sent(&mut self, response: &WatchResponse, now: Instant) {
        let created = response.created.then(|| lock(&self.creating.0).pop_front());
        let Some(epoch) = self.meter.epoch(now) else {
            return;
        };
        let (id, watchers) = (response.watch_id, &self.meter.watchers);
        let closed = match (created, response.canceled) {
            (Some(Some(key)), false) => {
                self.connection.iter().for_each(|it| it.add_watches(1));
                self.open.insert(id, watchers.open(key))
            }
            (None, true) => self.open.remove(&id),
            _ => None,
        };
        if let Some(key) = closed {
            watchers.close(&key);
            self.connection.iter().for_each(|it| it.remove_watches(1));
        }
        for event in &response.events {
            let key = || key_of(event.clone()).unwrap_or_default();
            self.meter.events.count(epoch, 0, key);
        }
    }
}

impl Drop for StreamWatches {
    fn drop(&mut self) {
        for key in self.open.values() {
            self.meter.watchers.close(key);
        }
        if let Some(connection) = &self.connection {
            connection.remove_watches(self.open.len());
        }
    }
}

fn key_of(event: Bytes) -> Option<Bytes> {
    let bytes = Event::decode(event).ok()?.kv;
    Record { bytes }.key().ok()
}
