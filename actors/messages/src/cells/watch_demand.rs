//! What the watch hub wants to be told. Writers: the hub (streams, watchers that want previous records) and the state
//! machine (the published revision); each reads what the other writes.
//!
//! A message to a hub without streams would wake its thread for nothing, after every batch of writes. So the state
//! machine asks here first; and as the hub then falls behind, it asks here too, when a stream opens:
//!
//! ```text
//!   state machine                             hub, as its first stream opens
//!     publishes a view, and its revision        says that there is a stream
//!     looks whether there are streams           looks which revision is published
//! ```
//!
//! Each says its part before it looks at the other's, all in one order (`SeqCst`), so at least one of them sees the
//! other's: a revision is told, or the hub knew of it before the stream opened, or both, which does no harm.

use super::history_holds::HistoryHolds;
use super::key_set::KeySet;
use bytes::Bytes;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The bounds of the keys that one revision has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySpan {
    /// The revision.
    pub revision: i64,
    /// No changed key is below this one.
    pub first: Bytes,
    /// No changed key is above this one.
    pub last: Bytes,
}

/// One for a hub and its state machine.
#[derive(Debug, Default)]
pub struct WatchDemand {
    streams: AtomicUsize,
    previous: AtomicUsize,
    published: AtomicI64,
    span: Mutex<Option<KeySpan>>,
    history_keys: Mutex<Option<Arc<KeySet>>>,
    holds: HistoryHolds,
}

impl WatchDemand {
    /// The history that watchers still have to read.
    pub fn holds(&self) -> &HistoryHolds {
        &self.holds
    }

    /// State machine: this revision can be read now. Says whether the hub is to be told of it.
    pub fn published(&self, revision: i64) -> bool {
        self.published.store(revision, Ordering::SeqCst);
        self.streams.load(Ordering::SeqCst) > 0
    }

    /// State machine: the hub is about to be told to read this revision from history. Only the latest span is kept.
    pub fn set_span(&self, span: KeySpan) {
        *self.span.lock().unwrap_or_else(PoisonError::into_inner) = Some(span);
    }

    /// Hub: the span of a revision, if it is known.
    pub fn span(&self, revision: i64) -> Option<KeySpan> {
        let span = self.span.lock().unwrap_or_else(PoisonError::into_inner);
        span.clone().filter(|span| span.revision == revision)
    }

    /// Hub, before it asks for history: the keys that it needs if the page has only one revision. The hub discards the
    /// answers to earlier requests, so only the latest set is kept.
    pub fn set_history_keys(&self, keys: Arc<KeySet>) {
        let slot = self.history_keys.lock();
        *slot.unwrap_or_else(PoisonError::into_inner) = Some(keys);
    }

    /// Reader of history: the keys of the hub's latest request.
    pub fn history_keys(&self) -> Option<Arc<KeySet>> {
        let slot = self.history_keys.lock();
        slot.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Hub: its first stream opens, and is counted until [`set`](Self::set) counts again. Says which revision was
    /// published last, for the hub may not have been told.
    pub fn first_stream(&self) -> i64 {
        self.streams.store(1, Ordering::SeqCst);
        self.published.load(Ordering::SeqCst)
    }

    /// Hub: how many streams there are, and how many watchers want previous records. Never the step from no stream to
    /// one, which is where the order counts.
    pub fn set(&self, streams: usize, previous: usize) {
        self.previous.store(previous, Ordering::Release);
        self.streams.store(streams, Ordering::Release);
    }

    /// Whether anybody is there to be told of events. It may change until they are
    /// [`published`](Self::published).
    pub fn events(&self) -> bool {
        self.streams.load(Ordering::Acquire) > 0
    }

    /// State machine: whether events should come with the records they replaced.
    pub fn previous(&self) -> bool {
        self.previous.load(Ordering::Acquire) > 0
    }
}
