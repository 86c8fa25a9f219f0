//! What the watch hub is told, and from when on it has to read history instead.
//!
//! Nobody ever waits for the hub. What its queue cannot take it reads from history later, and so it does with what
//! happened just before its first stream opened.

use super::Effect;
use rusd_messages::cells::history_holds::HistoryHolds;
use rusd_messages::cells::watch_demand::KeySpan;
use rusd_messages::watch::{Committed, Lagged, RevisionEvents, WatchDemand};
use rusd_proto::ids::Revision;
use rusd_storage::{ReadAt, Views};
use std::ops::RangeInclusive;
use std::sync::Arc;

pub(super) struct Hub {
    demand: Arc<WatchDemand>,
    /// The hub has to read history through here, and its queue had no room to say so.
    lagging_through: Option<i64>,
    /// The newest revision that the hub was told of, or was to be told of.
    newest: i64,
    /// The newest revision that can be read.
    published: i64,
    views: Views,
}

impl Hub {
    pub(super) fn new(demand: Arc<WatchDemand>, views: Views) -> Self {
        Self {
            demand,
            lagging_through: None,
            newest: 0,
            published: 0,
            views,
        }
    }

    pub(super) fn wants_events(&self) -> bool {
        self.demand.events()
    }

    pub(super) fn wants_previous(&self) -> bool {
        self.demand.previous()
    }

    /// This revision can be read now. True if the hub is to be told of it.
    pub(super) fn published(&mut self, revision: i64) -> bool {
        self.published = revision;
        self.demand.published(revision)
    }

    /// Tells the hub of published revisions; None if their events were not made, as nobody was there.
    pub(super) fn tell(
        &mut self,
        newest: i64,
        revisions: Option<Vec<RevisionEvents>>,
        effects: &mut Vec<Effect>,
    ) {
        debug_assert!(
            revisions.as_ref().is_none_or(|revisions| {
                revisions.last().map(|last| last.revision) == Some(newest)
                    && revisions.is_sorted_by(|one, next| one.revision + 1 == next.revision)
            }),
            "every revision in order, without gaps, through the newest"
        );
        let first = self.published + 1;
        if !self.published(newest) {
            return;
        }
        self.newest = newest;
        let news = match revisions {
            Some(revisions) if self.lagging_through.is_none() => {
                Effect::Committed(Committed { revisions })
            }
            _ => self.leave_in_history(first..=newest),
        };
        effects.push(news);
    }

    /// Tells the hub of a published revision with too many events to send. Watchers in its span read it from history.
    pub(super) fn tell_span(&mut self, span: KeySpan, effects: &mut Vec<Effect>) {
        let revision = span.revision;
        self.demand.set_span(span);
        self.tell(revision, None, effects);
    }

    /// Whether the next tick tells the hub of a lag.
    pub(super) fn is_untold(&self) -> bool {
        self.lagging_through.is_some()
    }

    pub(super) fn tick(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        self.demand.holds().tick(now_ms);
        self.update_hold();
        if let Some(through) = self.lagging_through {
            effects.push(self.lagged(through));
        }
    }

    pub(super) fn holds(&self) -> &HistoryHolds {
        self.demand.holds()
    }

    /// Keeps what a compaction at `revision` would remove, until the hub says what it needs. Readers must not have
    /// seen the compaction yet.
    pub(super) fn hold_compacted(&self, revision: i64) {
        let before = self.views.peek().compacted_revision().0;
        self.holds().open_compaction(before.max(1)..=revision);
        self.update_hold();
    }

    /// Returns whether a hold after a compaction has kept anything.
    pub(super) fn end_compaction_holds(&self) -> bool {
        let has_kept = self.holds().end_compactions();
        self.update_hold();
        has_kept
    }

    /// Keeps the events that watchers have yet to read, and the revision before them for `prev_kv`.
    pub(super) fn update_hold(&self) {
        let oldest = self.demand.holds().oldest();
        self.views
            .hold_for_watches(oldest.map(|it| Revision(it).previous()));
    }

    fn leave_in_history(&mut self, revisions: RangeInclusive<i64>) -> Effect {
        let through = *revisions.end();
        self.demand.holds().open(revisions);
        self.update_hold();
        self.lagged(through)
    }

    /// Said once, unless it is refused.
    fn lagged(&mut self, through: i64) -> Effect {
        self.lagging_through = None;
        Effect::Lagged(Lagged { through })
    }

    pub(super) fn committed_refused(&mut self, refused: &Committed) -> Option<Effect> {
        let (first, last) = refused.revisions.first().zip(refused.revisions.last())?;
        Some(self.leave_in_history(first.revision..=last.revision))
    }

    /// The revisions after a bulk delete may be among the effects already. The hub takes the gap before them as a lag.
    pub(super) fn lagged_refused(&mut self, refused: Lagged) {
        self.lagging_through = Some(refused.through.max(self.newest));
    }
}
