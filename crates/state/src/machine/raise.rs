//! Raises the revision after a recovery, so that no revision is used twice.
//!
//! A force, a restore and a start on a copy only [mark](Mark) the state, while no actor runs. A marked member serves no
//! client until it has applied a [`Raise`]. The mark is in the meta tree, and in no digest. A raise has the same effect
//! with the mark and without it, so a rebuild from the log and the replay of a backup need no mark.

use std::sync::Arc;

use arc_swap::ArcSwap;
use prost::Message;
use rusd_proto::ApplyReply;
use rusd_proto::ids::{Index, Revision};
use rusd_proto::raise::{REVISIONS_PER_MS, Raise, clock_revision};
use rusd_storage::engine::{Engine, EngineError, Tree, WriteBatch};
use rusd_storage::{At, KeyRange, ReadAt};

use super::{Applied, Effect, StateMachine};
use crate::error::StateError;

/// The key of the [`Mark`] in the meta tree.
pub const RECORD: &[u8] = b"raise";
/// What a raise adds to the clock's value if the revision is ahead of the clock.
const STEP: i64 = 1_000_000_000;
/// A raise leaves at least half of what a store can count to.
const RAISED_MAX: i64 = 1 << 60;

/// The record that asks for a raise.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mark {
    /// The log ended with this entry when the state was marked. A raise up to there belongs to an earlier recovery.
    #[prost(uint64, tag = "1")]
    pub log_end: u64,
    /// Present if the state was restored. The raise then compacts, because the source may be of another history.
    #[prost(message, optional, tag = "2")]
    pub restore: Option<Restore>,
}

/// What a restore knows about its source.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Restore {
    /// The highest revision that is known to have been used. It may differ between the members.
    #[prost(int64, tag = "1")]
    pub reached: i64,
    /// Whether the source [never had keys](never_had_keys).
    #[prost(bool, tag = "2")]
    pub is_blank: bool,
}

/// Where a member stands with the raise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaiseState {
    /// The state has no mark, and this process has applied no raise.
    #[default]
    Unmarked,
    /// The member must not serve yet.
    Due(Mark),
    /// This process has applied a raise.
    Raised,
    /// The cluster has dropped the mark without a raise.
    Skipped,
}

impl RaiseState {
    /// The mark, if a raise is due.
    pub fn due(self) -> Option<Mark> {
        match self {
            Self::Due(mark) => Some(mark),
            _ => None,
        }
    }
}

/// The published state. Writer: the state machine, after it has published the keys.
pub type RaiseView = Arc<ArcSwap<RaiseState>>;

/// Whether no key was ever written. A compaction hides that, so the revision of a raise records it: its last two digits
/// are 01 for such a store, as they are after a restore has added a billion to revision 1.
pub fn never_had_keys(keys: &impl ReadAt) -> bool {
    let revision = keys.revision();
    let last_raise = keys.get(b"", At::Newest).ok().flatten();
    revision == Revision(1)
        || last_raise.is_some_and(|it| it.mod_revision.main == revision)
            && revision.0 % REVISIONS_PER_MS == 1
            && count_keys(keys) == 0
}

/// The number of keys without the empty one, which holds the record of a raise and which no client can name.
pub fn count_keys(keys: &impl ReadAt) -> u64 {
    keys.estimate(&KeyRange::From(vec![0].into())).keys
}

impl Mark {
    /// The raise to propose for these keys, at a time in milliseconds since 1970.
    pub fn raise(self, keys: &impl ReadAt, unix_ms: u64) -> Raise {
        let (from, clock) = (keys.revision().0, clock_revision(unix_ms).0);
        let (used, is_blank) = match self.restore {
            Some(restore) => (from.max(restore.reached), restore.is_blank),
            None => (from, never_had_keys(keys)),
        };
        // A later raise from the same revision must end higher, so the clock counts in both cases.
        let to = match clock > used {
            true => clock,
            false => (used - used % REVISIONS_PER_MS).saturating_add(STEP + clock),
        };
        if to > RAISED_MAX {
            return Raise::SKIP;
        }
        Raise {
            from,
            to: to + i64::from(is_blank),
            compacts: self.restore.is_some(),
        }
    }

    /// The mark in an engine.
    fn read(engine: &dyn Engine) -> Result<Option<Self>, StateError> {
        let stored = engine.get(&Tree::Meta.key(RECORD))?;
        let mark = stored.map(|it| Self::decode(&it[..])).transpose();
        mark.map_err(|error| StateError::Damaged {
            tree: "meta",
            reason: format!("the mark for a raise of the revision: {error}"),
        })
    }

    /// Stores a mark, or deletes it.
    pub fn write(mark: Option<Self>, batch: &mut WriteBatch) {
        match mark {
            Some(mark) => batch.put(Tree::Meta.key(RECORD), mark.encode_to_vec()),
            None => batch.delete(Tree::Meta.key(RECORD)),
        }
    }
}

/// The state machine's part.
pub(super) struct Raising {
    pub(super) state: RaiseState,
    view: RaiseView,
    is_published: bool,
}

impl Raising {
    pub(super) fn load(engine: &dyn Engine) -> Result<Self, StateError> {
        Ok(Self {
            state: Mark::read(engine)?.map_or(RaiseState::Unmarked, RaiseState::Due),
            view: RaiseView::default(),
            is_published: false,
        })
    }

    fn set(&mut self, state: RaiseState) {
        (self.state, self.is_published) = (state, false);
    }

    pub(super) fn publish(&mut self) {
        if !std::mem::replace(&mut self.is_published, true) {
            self.view.store(Arc::new(self.state));
        }
    }

    /// Takes over the view of the machine that a snapshot replaces.
    pub(super) fn succeed(&mut self, older: &Self) {
        self.view = older.view.clone();
        self.view.store(Arc::new(self.state));
    }
}

impl StateMachine {
    /// Where other threads read whether a raise is due.
    pub fn raise_view(&self) -> RaiseView {
        self.raising.view.clone()
    }

    /// Marks the state durably, while no actor runs. `log_end` is the last entry of the member's log.
    pub fn mark_for_raise(&mut self, log_end: Index) -> Result<(), EngineError> {
        let mark = Mark {
            log_end: log_end.0,
            ..self.raising.state.due().unwrap_or_default()
        };
        let (engine, mut batch) = (self.engine(), WriteBatch::new());
        Mark::write(Some(mark), &mut batch);
        engine.write(&batch)?;
        engine.persist()?;
        self.raising.set(RaiseState::Due(mark));
        self.raising.publish();
        Ok(())
    }

    /// None if the entry is no raise. Only members propose one, so neither auth nor an alarm blocks it.
    pub(super) fn apply_raise(&mut self, index: u64, data: &[u8]) -> Option<Applied> {
        let raise = Raise::decode_entry(data)?;
        let (mut applied, revision) = (Applied::reply(ApplyReply::Done), Revision(raise.to));
        let is_raised = raise.from == self.store.revision().0 && self.store.raise(revision);
        if is_raised {
            applied.revision = Some(revision);
            if raise.compacts && self.store.compact(revision).is_ok() {
                let physical = false;
                applied = applied.with(Effect::Compacted { revision, physical });
            }
        }
        let state = match (self.raising.state.due(), is_raised) {
            (Some(mark), _) if index <= mark.log_end => return Some(applied),
            (_, true) => RaiseState::Raised,
            (Some(_), false) if raise == Raise::SKIP => RaiseState::Skipped,
            (_, false) => return Some(applied),
        };
        Mark::write(None, self.store.batch());
        self.raising.set(state);
        Some(applied)
    }
}
