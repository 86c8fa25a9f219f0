//! Inputs for a hub that relays one watch of another server. It gets only the revisions that have events in that watch.

use super::Hub;
use crate::stream::NO_WATCH;
use rusd_messages::watch::{Content, RevisionEvents, StreamId, StreamRequest};

impl Hub {
    /// The newest revision that has been passed on.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Passes on revisions, given in ascending order. All others through `through` have no events.
    pub fn relay(&mut self, revisions: impl Iterator<Item = RevisionEvents>, through: i64) {
        let empty = |revision| RevisionEvents {
            revision,
            with_previous: true,
            events: Default::default(),
        };
        // The ring covers what lies between its first and last entry, so both ends of a gap may need one.
        let next = self.revision.saturating_add(1);
        let mut revisions = revisions
            .chain([empty(through)])
            .filter(|it| it.revision >= next)
            .peekable();
        if !self.ring.covers(next, false) && revisions.peek().is_some_and(|it| it.revision > next) {
            self.pending.push(empty(next));
        }
        for revision in revisions {
            if revision.revision <= self.pending.last().map_or(self.revision, |it| it.revision) {
                continue;
            }
            self.add_pending(revision);
        }
        self.pass_on();
    }

    /// Sends periodic progress now. The other server has found that an interval passed without events.
    pub fn relay_progress(&mut self) {
        for (_, watcher) in self.watchers.iter_mut() {
            watcher.heard = false;
        }
        for (_, stream) in self
            .streams
            .iter_mut()
            .filter(|(_, it)| it.progress_watchers > 0)
        {
            stream.progress_from.get_or_insert(i64::MIN);
        }
        self.tell_progress();
    }

    /// Takes a progress request. Where a server would stay silent, the stream gets an answer with revision 0.
    pub fn answer_progress(&mut self, id: StreamId) {
        self.pass_on();
        self.flush();
        self.request(id, StreamRequest::Progress);
        if let Some(stream) = self.stream(id).filter(|it| !self.streams[*it].dirty) {
            self.respond(stream, NO_WATCH, 0, Content::ProgressOfAll);
        }
    }

    /// Whether all watchers of the stream follow live events, and its reader has taken all responses.
    pub fn is_drained(&self, id: StreamId) -> bool {
        let stream = self.stream(id).map(|it| &self.streams[it]);
        self.pending.is_empty()
            && stream.is_some_and(|it| it.is_synced() && it.lost.is_empty() && it.sink.is_empty())
    }

    /// Whether a watcher of the stream waits for a page of history.
    pub fn needs_history(&self, id: StreamId) -> bool {
        self.stream(id)
            .is_some_and(|stream| !self.streams[stream].old.is_empty())
    }

    /// Changes the size of the ring, for hubs that share memory.
    pub fn limit_ring(&mut self, bytes: usize) {
        self.ring.resize(
            bytes,
            bytes / (crate::limits::RING_BYTES / crate::limits::RING_REVISIONS),
        );
    }
}
