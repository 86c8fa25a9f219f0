//! Feeding the watchers that are behind.
//!
//! They wait in two queues per stream: *recent* ones, which the ring can serve, and *old* ones, which need
//! history. Both are served in rounds. A round takes a part of the past (whole revisions), matches it once, and goes
//! over the streams that have room, in turn; a watcher whose next revision lies in the part is sent what it
//! wants of it, moves on to its end, and lines up again at the back or becomes synced. So one page serves
//! everybody who needs it, each stream and each watcher gets its turn, and a stream whose client does not read
//! waits alone.
//!
//! There is one request for history at a time. Most start at the watcher that is furthest behind. It collects the
//! others at their revisions, so they share one pass. The rest go round-robin, so a long replay starves nobody.

use crate::hub::{HistoryRequest, Hub, Page};
use crate::limits::{ROUND_ROBIN_PAGES, ROUNDS_PER_TURN};
use crate::matching::Matching;
use crate::range::Range;
use crate::watcher::State;
use rusd_messages::cells::key_set::KeySet;
use rusd_messages::watch::{Content, Events, Response, RevisionEvents, part_of_one};
use std::sync::Arc;

/// Whole revisions of the past, as much as one response may hold.
struct Part<'r> {
    revisions: &'r [RevisionEvents],
    /// The first revision; it may have no events.
    from: i64,
    /// The one after the last.
    next: i64,
    /// Whether previous records were looked up.
    with_previous: bool,
    /// If set, the events of other keys may be missing.
    keys: Option<&'r KeySet>,
}

impl Part<'_> {
    /// Whether it is one revision whose events are too large to hold in memory.
    fn is_oversized(&self) -> bool {
        matches!(self.revisions, [only] if only.events.is_empty()) && self.next == self.from + 1
    }
}

/// What became of a watcher's turn.
enum Served {
    /// It has what it wants of the part.
    Done,
    /// Its stream has no room.
    Full,
    /// The part is not for it.
    Elsewhere,
}

impl Hub {
    /// Feeds watchers from the ring and the page at hand, as far as a turn goes, and asks for history.
    pub(crate) fn catch_up(&mut self) {
        // Old watchers go first. Recent ones could fill their stream in every turn.
        if self.old > 0 {
            self.page_round();
            self.ask();
        }
        for _ in 0..ROUNDS_PER_TURN {
            if !self.ring_round() {
                break;
            }
        }
        self.page_round();
        self.ask();
    }

    /// Whether [`turn`](Self::turn) has more to do without waiting for anything.
    pub fn has_more(&self) -> bool {
        let streams = self.ready.iter().map(|stream| &self.streams[*stream]);
        self.page_is_due
            || streams
                .into_iter()
                .any(|stream| !stream.blocked && !stream.recent.is_empty())
    }

    /// Serves a page of the ring to the recent watchers; false if there is none that could be served.
    fn ring_round(&mut self) -> bool {
        let Some(from) = self.earliest_recent() else {
            return false;
        };
        let revisions = self.ring.page(from, self.config.batch_bytes);
        let Some(last) = revisions.last() else {
            return false;
        };
        let part = Part {
            revisions: &revisions,
            from,
            next: last.revision + 1,
            with_previous: self.ring.covers(from, true),
            keys: None,
        };
        self.serve(&part, State::Recent);
        true
    }

    /// The smallest next revision at the heads of the queues of recent watchers. Those that the ring cannot
    /// serve any more move to the old ones.
    fn earliest_recent(&mut self) -> Option<i64> {
        let mut earliest = None;
        for stream in &self.ready {
            let stream = &mut self.streams[*stream];
            if stream.blocked {
                continue;
            }
            while let Some(key) = stream.recent.front().copied() {
                let watcher = &mut self.watchers[key];
                if self
                    .ring
                    .covers(watcher.next_revision, watcher.wants.previous)
                {
                    let next = watcher.next_revision;
                    earliest = Some(earliest.map_or(next, |earliest: i64| earliest.min(next)));
                    break;
                }
                stream.recent.pop_front();
                watcher.state = State::Old;
                stream.old.push_back(key);
                stream.page_is_news = true;
                self.old += 1;
            }
        }
        earliest
    }

    /// Replaces the page at hand. The next round offers it to all ready streams.
    pub(crate) fn set_page(&mut self, page: Page) {
        let from = page.from;
        // A single watcher never needs a page that it has passed.
        if let Some(earlier) = self.page.replace(page)
            && (self.old > 1 || earlier.from > from)
        {
            self.earlier_pages.keep(earlier, self.now_ms);
        }
        self.page_is_due = true;
        for stream in &self.ready {
            self.streams[*stream].page_is_news = true;
        }
    }

    /// Offers the page at hand to the streams that have not had the chance.
    fn page_round(&mut self) {
        self.page_is_due = false;
        let Some(page) = self.page.take() else {
            return;
        };
        let mut new_to_some = false;
        for stream in &self.ready {
            let stream = &mut self.streams[*stream];
            new_to_some |= std::mem::take(&mut stream.page_is_news) && !stream.old.is_empty();
        }
        if new_to_some {
            let part = Part {
                revisions: &page.revisions,
                from: page.from,
                next: page.next,
                with_previous: page.with_previous,
                keys: page.keys.as_deref(),
            };
            self.serve(&part, State::Old);
        }
        if self.old > 0 {
            self.page = Some(page);
        } else {
            self.earlier_pages.clear();
        }
    }

    /// Gives every ready stream its turn with a part of the past.
    fn serve(&mut self, part: &Part<'_>, queue: State) {
        let mut matching = Matching::new(part.revisions, &mut self.groups, |group| {
            group.has_unsynced()
        });
        let ready = std::mem::take(&mut self.ready);
        for stream in &ready {
            for _ in 0..self.streams[*stream].queue(queue).len() {
                if self.streams[*stream].blocked {
                    break;
                }
                let Some(key) = self.streams[*stream].queue(queue).pop_front() else {
                    break;
                };
                match self.serve_watcher(key, part, &mut matching) {
                    Served::Full => {
                        self.streams[*stream].queue(queue).push_front(key);
                        self.streams[*stream].blocked = true;
                    }
                    Served::Done => {
                        self.watchers[key].next_revision = part.next;
                        self.requeue(key);
                    }
                    Served::Elsewhere => self.requeue(key),
                }
            }
        }
        matching.finish(&mut self.groups);
        for stream in ready {
            let queue = &mut self.streams[stream];
            queue.ready = !queue.blocked && !queue.is_synced();
            if queue.ready {
                self.ready.push_back(stream);
            }
        }
    }

    /// Lines a watcher up again that was taken from the head of its queue.
    fn requeue(&mut self, key: u32) {
        self.old -= usize::from(self.watchers[key].state == State::Old);
        self.settle(key);
    }

    fn serve_watcher(&mut self, key: u32, part: &Part<'_>, matching: &mut Matching<'_>) -> Served {
        let watcher = &mut self.watchers[key];
        let next = watcher.next_revision;
        if next < part.from || next >= part.next || (watcher.wants.previous && !part.with_previous)
        {
            return Served::Elsewhere;
        }
        let group = self.groups.get(watcher.group);
        if let Some(keys) = part.keys
            && let (first, last) = group.range().bounds()
            && !keys.covers(first, last.map(|last| &last[..]))
        {
            return Served::Elsewhere;
        }
        let events = if self.streams_read_history && part.is_oversized() {
            // Each stream would scan the whole revision. A later page, of single keys only, serves them together.
            if matches!(group.range(), Range::One(_)) && part.keys.is_some_and(KeySet::has_ranges) {
                return Served::Elsewhere;
            }
            Events::left_unread(
                watcher.unread(group.range(), next..=next),
                self.config.batch_bytes,
            )
        } else {
            let batch = group
                .entry
                .and_then(|entry| matching.batch(entry as usize, watcher, &self.budget));
            match batch.and_then(|batch| batch.for_watcher(watcher, group.range())) {
                Some((events, _)) => events,
                None => return Served::Done,
            }
        };
        let count = events.len() as u64;
        let response = Response {
            watch_id: watcher.watch_id,
            // Clients resume after this revision, so it must not be ahead of the part (W-13).
            revision: part.next - 1,
            content: Content::Events {
                events: events.held_by(self.holds.get(&key)),
                fragment: watcher.fragment,
            },
        };
        let stream = watcher.stream;
        if self.streams[stream].sink.offer(response).is_err() {
            return Served::Full;
        }
        watcher.heard = true;
        self.events_sent += count;
        self.mark_dirty(stream);
        Served::Done
    }

    /// The keys of the old watchers whose next revision is `revision`, and whose streams have room.
    fn keys_waiting_at(&self, revision: i64) -> KeySet {
        let streams = self.ready.iter().map(|stream| &self.streams[*stream]);
        let intervals = streams
            .filter(|stream| !stream.blocked)
            .flat_map(|stream| &stream.old)
            .map(|key| &self.watchers[*key])
            .filter(|watcher| watcher.next_revision == revision)
            .map(|watcher| self.groups.get(watcher.group).range().bounds())
            .map(|(first, last)| (first.clone(), last.cloned()));
        KeySet::new(intervals.collect())
    }

    /// The old watcher whose revision the next page starts at. Its stream has room.
    fn next_to_serve(&mut self) -> Option<u32> {
        for stream in &self.ready {
            let stream = &mut self.streams[*stream];
            // A page that the stream cannot take would be replaced by the next one, and read again.
            stream.blocked |= !stream.old.is_empty() && !stream.sink.has_room();
        }
        let waits = |stream: &u32| {
            let stream = &self.streams[*stream];
            !stream.blocked && !stream.old.is_empty()
        };
        let first = self.ready.iter().position(waits)?;
        let stream = self.ready[first];
        self.pages_chosen += 1;
        if !self.pages_chosen.is_multiple_of(ROUND_ROBIN_PAGES) {
            let streams = self.ready.iter().filter(|stream| waits(stream));
            let keys = streams.flat_map(|stream| self.streams[*stream].old.iter().copied());
            let oldest = keys.min_by_key(|key| self.watchers[*key].next_revision);
            // If that is the next one in line, the page counts as its turn.
            if oldest.as_ref() != self.streams[stream].old.front() {
                return oldest;
            }
        }
        self.ready.rotate_left(first + 1);
        let old = &mut self.streams[stream].old;
        old.rotate_left(1);
        old.back().copied()
    }

    /// Reuses an earlier page or asks for one, unless a request is in flight.
    fn ask(&mut self) {
        if self.old == 0 || self.asked.is_some() || self.retry_at_tick {
            return;
        }
        let Some(key) = self.next_to_serve() else {
            return;
        };
        let watcher = &self.watchers[key];
        if let Some(page) =
            self.earlier_pages
                .take(watcher.next_revision, watcher.wants.previous, self.now_ms)
        {
            return self.set_page(page);
        }
        let request = HistoryRequest {
            token: self.next_token,
            from_revision: watcher.next_revision,
            through_revision: self.revision,
            // A stream holds what it was sent of a page until its client reads it.
            max_bytes: part_of_one(
                self.config.unread_bytes,
                self.config.page_bytes,
                self.streams.len(),
            ),
            with_previous: self.previous_wanted() > 0,
        };
        self.next_token += 1;
        self.asked_keys = Arc::new(self.keys_waiting_at(request.from_revision));
        self.asked = Some(request);
        self.to_ask = Some(request);
    }
}
