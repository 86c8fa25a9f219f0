//! Answers a progress request of a stream whose watchers follow several feeds.
//!
//! A client resumes every watch after the revision of the answer. So all events through that revision must come
//! before the answer, and all later ones after it.
//!
//! A round asks each feed, or its [group](super::idle). If one answers below a revision that the client has seen, that
//! revision becomes a barrier. Later events are then held back until all feeds have reached it.

use bytes::Bytes;
use rusd_messages::watch::pieces::revision_of;
use rusd_messages::watch::{Content, Events, Response, StreamId};
use std::collections::{HashMap, HashSet, VecDeque};

/// A round that holds back more is abandoned. A member may also leave a progress request unanswered.
const HELD_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub struct Progress {
    /// Effect: responses for the client, in order.
    pub ready: VecDeque<Response>,
    /// Effect: feeds to ask for progress through `sent` at least.
    pub to_ask: Vec<StreamId>,
    /// The highest revision in a response so far.
    pub sent: i64,
    /// How many requests have been answered, and the revision of the last answer.
    pub answered: (u64, i64),
    waiting: HashSet<StreamId>,
    reached: HashMap<StreamId, i64>,
    /// Set while `sent` is a barrier.
    held: Option<Vec<Response>>,
    held_bytes: usize,
    /// Whether a request waits for a round. The answers of one that has begun may be too old for it.
    pub is_requested: bool,
}

impl Progress {
    pub(crate) fn is_active(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Begins a round, or adds feeds to it.
    pub fn ask(&mut self, feeds: impl IntoIterator<Item = StreamId>) {
        let new = feeds.into_iter().filter(|it| self.waiting.insert(*it));
        self.to_ask.extend(new);
    }

    /// Ends the round, if there is one, and requests another in its place.
    pub fn restart(&mut self) {
        self.is_requested |= self.is_active();
        self.end_round();
    }

    /// Ends the round, and releases what it has held back.
    pub fn end_round(&mut self) {
        self.waiting.clear();
        self.reached = HashMap::new();
        self.to_ask.clear();
        self.held_bytes = 0;
        for response in self.held.take().unwrap_or_default() {
            self.send(response);
        }
    }

    /// All watchers of a feed have been sent everything through `revision`. With 0 the feed cannot say so, and
    /// the request stays unanswered.
    pub fn reached(&mut self, feed: StreamId, revision: i64) {
        if !self.waiting.remove(&feed) {
            return;
        }
        self.reached.insert(feed, revision);
        if self.is_active() {
            return;
        }
        let lowest = self.reached.values().copied().min().unwrap_or_default();
        if (1..self.sent).contains(&lowest) {
            let behind = self.reached.iter().filter(|(_, at)| **at < self.sent);
            self.waiting.extend(behind.map(|(feed, _)| feed));
            self.held.get_or_insert_default();
            return self.to_ask.extend(&self.waiting);
        }
        if lowest > 0 {
            if !self.is_holding() {
                self.sent = lowest;
            }
            self.answered = (self.answered.0 + 1, self.sent);
            self.ready.push_back(Response {
                watch_id: -1,
                revision: self.sent,
                content: Content::ProgressOfAll,
            });
        }
        self.end_round();
    }

    /// Passes a response on, as far as the barrier allows.
    pub fn send(&mut self, mut response: Response) {
        // After the answer, such progress would take the client back.
        let is_early = response.content == Content::Progress && response.revision <= self.sent;
        let Some(held) = self.held.as_mut().filter(|_| !is_early) else {
            self.sent = self.sent.max(response.revision);
            return self.ready.push_back(response);
        };
        if let Content::Events { events, fragment } = &mut response.content {
            let count = events
                .as_slice()
                .partition_point(|it| revision_of(it).is_some_and(|at| at <= self.sent));
            let early = &events.as_slice()[..count];
            if count > 0 {
                let events = Events::from(early.into(), 0, early.iter().map(Bytes::len).sum());
                self.ready.push_back(Response {
                    watch_id: response.watch_id,
                    revision: response.revision.min(self.sent),
                    content: Content::Events {
                        events,
                        fragment: *fragment,
                    },
                });
            }
            *events = events.skip(count);
            if events.is_empty() {
                return;
            }
            self.held_bytes += events.bytes();
        }
        held.push(response);
        self.held_bytes += size_of::<Response>();
        if self.held_bytes > HELD_BYTES_MAX {
            self.end_round();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use rusd_proto::mvccpb::{Event, KeyValue};

    const A: StreamId = StreamId(0);
    const B: StreamId = StreamId(1);

    fn events(watch_id: i64, revisions: &[i64]) -> Response {
        let event = |&mod_revision| {
            let kv = KeyValue {
                mod_revision,
                ..Default::default()
            }
            .encode_to_vec()
            .into();
            Bytes::from(
                Event {
                    kv,
                    ..Default::default()
                }
                .encode_to_vec(),
            )
        };
        let events = Events::from(revisions.iter().map(event).collect(), 0, 0);
        Response {
            watch_id,
            revision: revisions[revisions.len() - 1],
            content: Content::Events {
                events,
                fragment: false,
            },
        }
    }

    /// The client has seen revision 7 of A, and B is at 5.
    fn at_a_barrier() -> Progress {
        let mut progress = Progress::default();
        progress.ask([A, B]);
        progress.reached(B, 5);
        progress.send(events(0, &[7]));
        progress.to_ask.clear();
        progress.reached(A, 8);
        assert_eq!(progress.to_ask, [B]);
        progress.ready.clear();
        progress.send(events(0, &[9]));
        progress
    }

    #[test]
    fn progress_separates_the_events_of_all_feeds() {
        let mut progress = at_a_barrier();
        progress.send(events(1, &[6, 7, 8]));
        progress.reached(B, 10);
        let answer = Response {
            watch_id: -1,
            revision: 7,
            content: Content::ProgressOfAll,
        };
        assert_eq!(
            progress.ready,
            [events(1, &[6, 7]), answer, events(0, &[9]), events(1, &[8])]
        );
    }

    #[test]
    fn periodic_progress_below_the_barrier_comes_before_the_answer() {
        let mut progress = at_a_barrier();
        progress.send(Response {
            watch_id: 1,
            revision: 6,
            content: Content::Progress,
        });
        progress.reached(B, 7);
        assert!(progress.ready.iter().map(|it| it.revision).eq([6, 7, 9]));
    }

    #[test]
    fn an_abandoned_round_loses_no_event() {
        let mut progress = at_a_barrier();
        progress.end_round();
        progress.reached(B, 10);
        assert_eq!(progress.ready, [events(0, &[9])]);
    }
}
