//! Which pinned state a page is read from, and how long each pin is kept. Compaction waits for pins.

use crate::timing::Timeouts;
use rusd_messages::snapshot::{FindPin, FoundPin, PageRead};
use rusd_messages::{Index, MemberId};
use rusd_state::snapshot::Pin;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A shared handle to a pinned state. Dropping the last handle releases the pin.
pub trait Pinned: Clone {
    /// The applied index of the state.
    fn index(&self) -> Index;
    /// Whether the state lists this member.
    fn has_member(&self, member: MemberId) -> bool;
    /// Whether the state machine has ended the pin. No page can be read from it then.
    fn is_ended(&self) -> bool {
        false
    }
}

impl Pinned for Arc<Pin> {
    fn index(&self) -> Index {
        Pin::index(self)
    }

    fn has_member(&self, member: MemberId) -> bool {
        Pin::has_member(self, member)
    }

    fn is_ended(&self) -> bool {
        Pin::is_ended(self)
    }
}

/// At most one pin per known member. Members share a pin where they can.
pub struct Pins<P> {
    timeouts: Timeouts,
    now_ms: u64,
    held: BTreeMap<MemberId, Held<P>>,
}

/// The pin of one member's transfer.
struct Held<P> {
    pin: P,
    /// When the first page was read.
    since_ms: u64,
    until_ms: u64,
}

impl<P: Pinned> Pins<P> {
    /// No pins.
    pub fn new(timeouts: Timeouts) -> Self {
        Self {
            timeouts,
            now_ms: 0,
            held: BTreeMap::new(),
        }
    }

    /// Chooses the pin for a page request.
    pub fn find(&mut self, request: FindPin<P>) {
        let fits = |pin: &&P| match request.is_first {
            true => pin.index() >= request.index && pin.has_member(request.member),
            false => pin.index() == request.index,
        };
        self.held.retain(|_, it| !it.pin.is_ended());
        if request.is_first {
            // A member that keeps restarting its transfer must not hold an old pin forever.
            self.held.remove(&request.member);
        }
        // Its own comes first: two pins of one index have the same records, but not the same file.
        let own = self.held.get(&request.member).into_iter();
        let held = own.chain(self.held.values()).map(|it| &it.pin);
        let found = match request.fresh.iter().chain(held).find(fits) {
            Some(pin) => FoundPin::Use(pin.clone()),
            None if request.is_first && request.fresh.is_none() => FoundPin::PinNow,
            None => FoundPin::Missing,
        };
        request.reply.send(found);
    }

    /// Keeps the pin for the member's next request.
    pub fn page_read(&mut self, read: PageRead<P>) {
        let earlier = self.held.get(&read.member);
        let since_ms = earlier.map_or(self.now_ms, |it| it.since_ms);
        let keep_ms = match read.is_last {
            // Compaction must not wait longer than a repeat of the whole transfer would take.
            true => (self.timeouts.linger_ms).min(self.now_ms.saturating_sub(since_ms)),
            false => self.timeouts.peer_ms,
        };
        let held = Held {
            pin: read.pin,
            since_ms,
            until_ms: self.now_ms + keep_ms,
        };
        self.held.insert(read.member, held);
    }

    /// Releases the pin of a transfer that has ended.
    pub(crate) fn release(&mut self, member: MemberId) {
        self.held.remove(&member);
    }

    /// Releases the pins that have expired.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.held
            .retain(|_, it| it.until_ms > now_ms && !it.pin.is_ended());
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub(crate) fn next_tick_ms(&self) -> Option<u64> {
        self.held.values().map(|it| it.until_ms).min()
    }

    /// The pin held for each member.
    pub fn held(&self) -> impl Iterator<Item = (MemberId, &P)> {
        self.held.iter().map(|(member, it)| (*member, &it.pin))
    }
}
