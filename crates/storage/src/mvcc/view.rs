//! Read views: what readers see, and where they find the latest.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::pins::{ReadGuard, SlowReader};
use super::read::{Readable, Reading};
use super::shared::Shared;
use super::{HashKv, Hashing, LogPosition, Sizes};
use crate::error::{StorageError, StorageResult};
use crate::index::{Children, IndexView, RangeSize};
use crate::key_range::KeyRange;
use crate::revision::At;

/// Where readers find the latest published view. Cheap to clone, usable from any thread.
///
/// ```
/// use rusd_proto::ids::{LeaseId, Revision};
/// use rusd_storage::engine::Memory;
/// use rusd_storage::{LogPosition, MvccOptions, MvccStore, ReadAt};
/// use std::sync::Arc;
///
/// let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default())?;
/// let views = store.views();
/// let before = views.load();
/// let mut txn = store.begin();
/// txn.put(b"k", b"v", LeaseId::NONE);
/// txn.end();
/// store.seal(LogPosition { index: 10, term: 1 });
/// store.publish();
///
/// assert_eq!((before.revision(), before.applied_index()), (Revision(1), 0));
/// assert_eq!((views.load().revision(), views.load().applied_index()), (Revision(2), 10));
/// # Ok::<(), rusd_storage::StorageError>(())
/// ```
#[derive(Clone)]
pub struct Views {
    pub(super) current: Arc<ArcSwap<ReadView>>,
}

impl Views {
    /// The latest published view.
    pub fn load(&self) -> Arc<ReadView> {
        self.current.load_full()
    }

    /// As [`load`](Self::load), without touching a reference count that all threads share: for a read that is over
    /// at once.
    pub fn peek(&self) -> impl std::ops::Deref<Target = Arc<ReadView>> + use<> {
        self.current.load()
    }

    /// The latest published view, for a read at `at` that takes its time: compaction waits for it.
    pub fn pin(&self, at: At) -> StorageResult<PinnedView> {
        self.pin_with(at, Self::load)
    }

    /// Keeps what is left of the revisions from `oldest` on for watches, also if they are compacted. It replaces the
    /// last hold. Only the store's writer may call it.
    pub fn hold_for_watches(&self, oldest: Option<Revision>) {
        let view = self.peek();
        let pins = &view.shared.pins;
        *view.shared.watch_hold.lock() = oldest.and_then(|it| pins.pin(it.max(pins.floor())));
    }

    /// As [`load`](Self::load), with the revisions that are [held for watches](Self::hold_for_watches).
    pub fn load_for_watches(&self) -> Arc<ReadView> {
        let view = self.load();
        let held = view
            .shared
            .watch_hold
            .lock()
            .as_ref()
            .map(ReadGuard::revision);
        let Some(compacted) = held.filter(|held| *held < view.compacted) else {
            return view;
        };
        Arc::new(ReadView {
            shared: view.shared.clone(),
            index: view.index.clone(),
            compacted,
            ..*view
        })
    }

    /// As [`pin`](Self::pin), with the revisions that are [held for watches](Self::hold_for_watches).
    pub fn pin_for_watches(&self, at: At) -> StorageResult<PinnedView> {
        self.pin_with(at, Self::load_for_watches)
    }

    fn pin_with(&self, at: At, load: fn(&Self) -> Arc<ReadView>) -> StorageResult<PinnedView> {
        loop {
            let view = load(self);
            match view.register(at) {
                Ok(guard) => return Ok(PinnedView::new(view, guard)),
                // Compaction took another step between the load and the registration: the next view knows of it.
                Err(StorageError::Superseded) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The hashes that were kept of the last compactions, the newest first.
    pub fn compaction_hashes(&self) -> Vec<HashKv> {
        self.peek().shared.hashes.all()
    }

    /// HashKV: what was kept of the compaction at that revision, or else computed on the latest view, again on a newer
    /// one if compaction overtook it.
    pub fn hash_kv(&self, at: impl Into<At>) -> StorageResult<HashKv> {
        let mut hashing = Hashing::new(self.clone(), at.into());
        loop {
            if let Some(hash) = hashing.step()? {
                return Ok(hash);
            }
        }
    }
}

/// A view that stays readable, from the revision on that was registered, for as long as anybody holds it.
/// The pin of a [slow reader](Self::for_reader) can end earlier.
#[derive(Clone)]
pub struct PinnedView {
    view: Arc<ReadView>,
    guard: Arc<ReadGuard>,
}

impl PinnedView {
    pub(super) fn new(view: Arc<ReadView>, guard: ReadGuard) -> Self {
        Self {
            view,
            guard: Arc::new(guard),
        }
    }

    /// Lets the store's writer end the pin. Reads of keys then fail as on a view without a pin. Reads of history must
    /// be followed by [`check`](Self::check).
    #[must_use]
    pub fn for_reader(mut self, reader: SlowReader) -> Self {
        // There is no new guard only if the pin has been ended already.
        if let Some(guard) = self.guard.for_reader(reader) {
            self.guard = Arc::new(guard);
        }
        self
    }

    /// Fails with [`Superseded`](StorageError::Superseded) if the pin was ended. What was read may then be incomplete.
    pub fn check(&self) -> StorageResult<()> {
        match self.guard.is_ended() {
            true => Err(StorageError::Superseded),
            false => Ok(()),
        }
    }
}

impl std::ops::Deref for PinnedView {
    type Target = ReadView;

    fn deref(&self) -> &ReadView {
        &self.view
    }
}

impl std::fmt::Debug for PinnedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PinnedView")
            .field("revision", &self.view.revision)
            .finish_non_exhaustive()
    }
}

/// An immutable view of the store as of one publication. Reading it never holds up the writer.
pub struct ReadView {
    pub(super) shared: Arc<Shared>,
    pub(super) index: IndexView,
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) applied: LogPosition,
    pub(super) sizes: Sizes,
}

impl ReadView {
    /// The index of the last log entry this view contains.
    pub fn applied_index(&self) -> u64 {
        self.applied.index
    }

    /// Logical sizes as of this view.
    pub fn sizes(&self) -> Sizes {
        self.sizes
    }

    /// What a range holds as of this view, with its history. Takes O(log n).
    pub fn size(&self, range: &KeyRange) -> RangeSize {
        self.index.size(range)
    }

    /// As [`size`](Self::size) of a quota's prefix, without the history that is [kept](Sizes::kept_bytes) for readers.
    pub fn counted_size(&self, prefix: &Bytes) -> RangeSize {
        let mut size = self.size(&KeyRange::prefix(prefix.clone()));
        if self.sizes.kept_bytes > 0 {
            let kept = self.shared.kept_by_prefix.lock().get(prefix).copied();
            let kept = kept.unwrap_or(0).min(self.sizes.kept_bytes);
            size.history_bytes = size.history_bytes.saturating_sub(kept);
        }
        size
    }

    /// The children of `prefix` with their sizes, from the key `from` on. Each takes O(log n).
    pub fn children(&self, prefix: Bytes, from: &[u8]) -> Children {
        self.index.children(prefix, from)
    }

    /// Keeps physical compaction from removing what is readable at `at` until the guard is
    /// dropped. [`Superseded`](StorageError::Superseded) if it already went further: load a newer view.
    pub fn register(&self, at: impl Into<At>) -> StorageResult<ReadGuard> {
        let at = at.into();
        self.reading().resolve(at)?;
        let revision = at.or_newest(self.revision);
        self.shared
            .pins
            .pin(revision)
            .ok_or(StorageError::Superseded)
    }
}

impl Readable for ReadView {
    fn reading(&self) -> Reading<'_> {
        Reading {
            shared: &self.shared,
            index: &self.index,
            revision: self.revision,
            compacted: self.compacted,
        }
    }
}
