//! The events of a response, and the memory that they hold until their stream has sent them.
//!
//! Watchers that get the same events share one vector, which is charged once to an [`EventBudget`]. Events that do not
//! fit are [`Unread`]: the response only names them, and the stream reads them from history when its client is ready.

use crate::cells::history_holds::HistoryHold;
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// Events up to this size pass even if the budget is spent, so stalled streams do not slow down the others.
const SMALL_BYTES: usize = 16 << 10;
/// Such events fill a stream's queue this many times faster. That bounds them.
const OVERDRAFT_WEIGHT: usize = 16;

/// The memory that the events in the queues of all streams may hold.
#[derive(Clone, Debug)]
pub struct EventBudget {
    held_bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl EventBudget {
    /// A budget of which nothing is spent.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            held_bytes: Arc::default(),
            bytes_max,
        }
    }

    /// Charges the events, which have `bytes` together, until their last clone is dropped. None if they do not fit.
    /// Only one thread may call it.
    pub fn charge(&self, events: Vec<Bytes>, bytes: usize) -> Option<Events> {
        let cost = bytes + events.len() * 2 * size_of::<Bytes>();
        let source = if self.held_bytes.load(Ordering::Relaxed) + cost <= self.bytes_max {
            self.held_bytes.fetch_add(cost, Ordering::Relaxed);
            Source::Charged(self.held_bytes.clone(), cost)
        } else if bytes <= SMALL_BYTES {
            Source::Overdraft
        } else {
            return None;
        };
        Some(Events::new(events, source, bytes))
    }
}

/// Events of one watch that its stream has to read from history. There may be none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The revisions that have them.
    pub revisions: RangeInclusive<i64>,
    /// The first key of the watch.
    pub key: Bytes,
    /// The end of its range, as in a request.
    pub range_end: Bytes,
    /// Whether it wants previous records.
    pub previous: bool,
    /// Whether it filters out puts.
    pub no_put: bool,
    /// Whether it filters out deletes.
    pub no_delete: bool,
}

enum Source {
    Uncounted,
    /// The budget's count, and what these events add to it.
    Charged(Arc<AtomicUsize>, usize),
    Overdraft,
    Unread(Box<(Unread, Option<HistoryHold>)>),
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Self::Charged(held_bytes, cost) = self {
            held_bytes.fetch_sub(*cost, Ordering::Relaxed);
        }
    }
}

struct Shared {
    all: Vec<Bytes>,
    source: Source,
}

/// Tells whether events that were left in history have yet to be sent.
#[derive(Debug)]
pub(crate) struct Unsent(i64, Weak<Shared>);

impl Unsent {
    /// Their first revision. None once they are sent or dropped.
    pub(crate) fn first_revision(&self) -> Option<i64> {
        (self.1.strong_count() > 0).then_some(self.0)
    }
}

/// Marshalled events: a slice of a vector that all watchers who get the same events share.
#[derive(Clone)]
pub struct Events {
    shared: Arc<Shared>,
    first: usize,
    bytes: usize,
}

impl Events {
    fn new(all: Vec<Bytes>, source: Source, bytes: usize) -> Self {
        Self {
            shared: Arc::new(Shared { all, source }),
            first: 0,
            bytes,
        }
    }

    /// The events of `all` from `first` on, which together have `bytes` bytes.
    pub fn from(all: Arc<[Bytes]>, first: usize, bytes: usize) -> Self {
        Self::new(
            all.get(first..).unwrap_or_default().to_vec(),
            Source::Uncounted,
            bytes,
        )
    }

    /// Stands for events that are left in history. `bytes` is what they count for in the stream's queue.
    pub fn left_unread(unread: Unread, bytes: usize) -> Self {
        Self::new(Vec::new(), Source::Unread(Box::new((unread, None))), bytes)
    }

    /// If the events are left in history, keeps them there until the stream has read them.
    #[must_use]
    pub fn held_by(self, hold: Option<&HistoryHold>) -> Self {
        let Some((unread, hold)) = self.unread().zip(hold) else {
            return self;
        };
        let source = Source::Unread(Box::new((unread.clone(), Some(hold.clone()))));
        Self::new(Vec::new(), source, self.bytes)
    }

    /// What the stream has to read, if the events are left in history.
    pub fn unread(&self) -> Option<&Unread> {
        match &self.shared.source {
            Source::Unread(unread) => Some(&unread.0),
            _ => None,
        }
    }

    /// Follows the events, if they are left in history.
    pub(crate) fn unsent(&self) -> Option<Unsent> {
        let first = *self.unread()?.revisions.start();
        Some(Unsent(first, Arc::downgrade(&self.shared)))
    }

    /// These events without the first `count`.
    #[must_use]
    pub fn skip(&self, count: usize) -> Self {
        let skipped_bytes = self.as_slice().iter().take(count).map(Bytes::len).sum();
        Self {
            shared: self.shared.clone(),
            first: self.first + count,
            bytes: self.bytes.saturating_sub(skipped_bytes),
        }
    }

    /// Each as a marshalled `mvccpb.Event`.
    pub fn as_slice(&self) -> &[Bytes] {
        self.shared.all.get(self.first..).unwrap_or_default()
    }

    /// How many events there are.
    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// Bytes of all marshalled events together.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// What they count for in a stream's queue.
    pub(crate) fn queued_bytes(&self) -> usize {
        match self.shared.source {
            Source::Overdraft => self.bytes * OVERDRAFT_WEIGHT,
            _ => self.bytes,
        }
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.as_slice()).finish()
    }
}

impl PartialEq for Events {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice() && self.unread() == other.unread()
    }
}

impl Eq for Events {}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn shared_events_are_charged_once_until_the_last_watcher_has_them() {
        let budget = EventBudget::new(100_500);
        let charge = |bytes| budget.charge(vec![vec![0; bytes].into()], bytes);
        let first = charge(100_000).unwrap();
        let second = first.skip(0);
        drop(first);
        assert!(charge(100_000).is_none());
        assert_eq!(charge(1_000).unwrap().queued_bytes(), 16_000);
        drop(second);
        assert_eq!(charge(100_000).unwrap().queued_bytes(), 100_000);
    }
}
