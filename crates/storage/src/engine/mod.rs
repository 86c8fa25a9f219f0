//! Where records rest: ordered maps on disk, behind one small trait.
//!
//! An engine is a *materialisation* of the Raft log, not the point of
//! durability. The log is synced before an entry counts; what an engine holds
//! can be replayed from it. That is why the contract is unusual:
//!
//! ```text
//!   write(batch)   atomic over the whole key space, visible on return,
//!                  NOT durable
//!   persist()      everything written before the call survives power loss
//!   crash          the state is that after some prefix of the batches, and
//!                  never shorter than what the last persist covered
//! ```
//!
//! A batch carries the applied index along with the records, so after a crash
//! the log is replayed from wherever the surviving prefix ended, and nothing
//! is applied twice or lost.
//!
//! All logical trees share one key space, one prefix byte each ([`Tree`]);
//! this is what makes one batch atomic across all of them on every engine.
//!
//! | engine | files | for |
//! |---|---|---|
//! | `store` | `store/` | the server's default: bounded memory, compressed records, snapshots sent as pages |
//! | `redb` | `redb/` | bounded memory, on a widely used library |
//! | `sled` | `sled/` | data that fits in memory, with plenty of that |
//! | `memory` | `memory.rs` | tests and the simulator, with injected faults |
//!
//! `docs/reference/performance.md` compares them. Where sled finds a segment damaged, it opens with an earlier or a mixed state;
//! the [`Tally`] is what notices that.

mod batch;
mod codec;
mod crash;
mod damage;
mod dir;
mod error;
mod files;
mod format;
mod frames;
mod image;
mod index_files;
mod inspected;
mod memory;
mod misses;
mod opening;
mod overlay;
mod packed;
mod redb;
#[cfg(target_os = "linux")]
mod reserved_blocks;
mod sled;
mod small_file;
mod store;
mod tallied;
mod tally;
mod tree;
mod volume;

use std::mem::ManuallyDrop;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

#[cfg(test)]
pub(crate) use self::crash::counted::survives;
#[cfg(target_os = "linux")]
pub use self::sled::sync_log;
pub use ::store::block::OnFull;
pub(crate) use batch::Deferred;
pub use batch::{Op, WriteBatch};
use damage::Marking;
pub use damage::forget as forget_damage;
pub use dir::{
    Checkpoint, CheckpointFile, EngineDir, Import, PartFrame, PartPage, Parts, Proven, Replacement,
    Retired, Rewrite, SealedParts, Spare,
};
pub use error::EngineError;
pub use files::replace as replace_file;
use format::Layout;
pub use image::FileImage;
pub(crate) use index_files::IndexEntry;
pub use index_files::{IndexFiles, IndexPolicy};
pub use inspected::Inspected;
pub use memory::{Faults, Memory};
pub use misses::{WaitHook, missed_recently, set_wait_hook, without_waiting};
pub use opening::{catches_here, caught, opening};
pub use packed::Packed;
pub use small_file::{Copies, SmallFile};
use tallied::{Counted, Tallied};
pub use tally::Tally;
pub use tree::Tree;
pub use volume::{Volume, check_checkpoint_room, check_room};

/// The order in which a scan visits keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the smallest key up.
    Forward,
    /// From the largest key down.
    Backward,
}

/// What a scan calls for every record: key, then value.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// What an engine can do beyond the contract of [`Engine`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// A scan sees one point in time, however long it runs.
    pub snapshots: bool,
    /// Memory stays near `cache_bytes` whatever the size of the data.
    pub bounded_memory: bool,
    /// `persist` runs beside writes; otherwise writes wait for it.
    pub concurrent_persist: bool,
}

/// How large an engine is right now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// What its files take on the disk, holes not counted.
    pub disk_bytes: u64,
    /// Bytes its cache holds, where the engine can tell.
    pub cache_bytes: Option<u64>,
    /// How much of its files holds nothing, where the engine can tell.
    pub free_bytes: Option<u64>,
}

impl EngineStats {
    /// About what a rewrite would give back, if the records have `logical_bytes` before any compression.
    pub fn reclaimable_bytes(&self, logical_bytes: u64) -> u64 {
        self.free_bytes
            .unwrap_or(self.disk_bytes.saturating_sub(logical_bytes))
    }
}

/// Which engine stores the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// sled 0.34.
    Sled,
    /// redb.
    #[default]
    Redb,
    /// Our own, the crate `store`.
    Store,
    /// Nothing on disk.
    Memory,
}

impl EngineKind {
    const ALL: [Self; 4] = [Self::Sled, Self::Redb, Self::Store, Self::Memory];

    /// The engine of a new data directory. [`default`](Self::default) stays redb, because a program that embeds the
    /// storage opens its existing directory with that.
    pub const FOR_NEW_DATA: Self = Self::Store;

    /// The [`FileImage`] that it can [import](EngineDir::begin_import), if any.
    pub fn file_format(self) -> Option<&'static str> {
        (self == Self::Store).then_some(store::FILE_FORMAT)
    }

    /// The file that an open engine keeps open.
    fn open_file(self, dir: &Path) -> Option<std::path::PathBuf> {
        match self {
            Self::Sled => Some(dir.join("db")),
            Self::Redb => Some(dir.join(redb::FILE)),
            Self::Store => Some(store::Store::file(dir)),
            Self::Memory => None,
        }
    }

    /// The name used on the command line, in directory names and in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Redb => "redb",
            Self::Store => "store",
            Self::Memory => "memory",
        }
    }
}

impl std::fmt::Display for EngineKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for EngineKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == name);
        kind.ok_or_else(|| {
            let names = Self::ALL.map(Self::name);
            format!("unknown storage engine {name:?}: expected one of {names:?}")
        })
    }
}

/// What an engine is opened with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineOptions {
    /// Which engine.
    pub kind: EngineKind,
    /// How much memory its cache may take. It takes what the data needs, up to
    /// this.
    pub cache_bytes: u64,
}

impl EngineOptions {
    /// An engine with the cache that suits it: sled's should hold all data,
    /// since it does not keep to a smaller one; redb does well with little, as
    /// what it reads again comes from the cache of the file system. It fills its
    /// cache under small writes too, however little data there is, so this is
    /// part of what a quiet member takes. The same holds for `store`.
    pub fn new(kind: EngineKind) -> Self {
        let cache_bytes = match kind {
            EngineKind::Sled => 1 << 30,
            EngineKind::Redb | EngineKind::Store => 32 << 20,
            EngineKind::Memory => 0,
        };
        Self { kind, cache_bytes }
    }

    /// An engine whose cache is sized for a process that may use `memory_bytes`. The kernel's page cache is behind
    /// those of redb and `store`, which therefore need room only for the upper levels of their trees.
    pub fn within(kind: EngineKind, memory_bytes: u64) -> Self {
        let (share, bytes_max) = match kind {
            EngineKind::Redb | EngineKind::Store => (256, 1 << 30),
            EngineKind::Sled => (4, 1 << 30),
            EngineKind::Memory => return Self::new(kind),
        };
        let bytes_min = (memory_bytes / 32).clamp(4 << 20, 32 << 20);
        let cache_bytes = (memory_bytes / share).clamp(bytes_min, bytes_max);
        Self { kind, cache_bytes }
    }
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self::new(EngineKind::default())
    }
}

/// An ordered map from byte strings to byte strings; see the module's
/// documentation for what it promises after a crash.
///
/// Keys are full keys: [`Tree::key`] has put the prefix byte in front.
pub trait Engine: Send + Sync + 'static {
    /// The name of the engine: `sled`, `redb`, `store` or `memory`.
    fn name(&self) -> &'static str;

    /// What its records have to add up to, as the last batch left them; `None` if it does not keep count.
    fn tally(&self) -> Option<Tally> {
        None
    }

    /// The key index that it keeps on disk once it is large; `None` if it cannot verify what it reads.
    fn index_files(&self) -> Option<&IndexFiles> {
        None
    }

    /// Its file with all writes so far; `None` if its records are better copied one by one. To be called between two
    /// writes. It may wait for the disk.
    fn file_image(&self) -> Result<Option<Box<dyn FileImage>>, EngineError> {
        Ok(None)
    }

    /// Lets writes wait when the disk is full. An engine that cannot wait ignores this, and its writes fail.
    fn on_full(&self, _repeat: &OnFull) {}

    /// The value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// The values of `keys`, which are in strictly ascending order, one for each.
    /// Not a snapshot: writes beside it may show in some of them.
    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// Visits the records of `[start, end)` in order until `visit` breaks.
    ///
    /// It sees every write that returned before the call. Writes that run
    /// beside it may or may not be seen.
    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError>;

    /// Applies a batch: all of it or nothing, visible on return, not durable.
    /// A read that runs beside it may see part of it.
    ///
    /// There is one writer at a time; engines serialise callers.
    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError>;

    /// On return everything written before the call survives power loss. May
    /// be called beside `write`, on another thread.
    fn persist(&self) -> Result<(), EngineError>;

    /// Loads records in ascending key order into a key range that is empty,
    /// faster than `write` would. Not atomic; durable only after `persist`.
    fn bulk_load(
        &self,
        sorted: &mut dyn Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<(), EngineError>;

    /// How large the engine is.
    fn stats(&self) -> Result<EngineStats, EngineError>;

    /// What the engine can do beyond the contract.
    fn capabilities(&self) -> Capabilities;

    /// Persists and lets go of the files. Calls after it fail with
    /// [`EngineError::Closed`]; closing twice is fine.
    fn close(&self) -> Result<(), EngineError>;
}

/// [`Engine::bulk_load`] by ordinary writes of about `batch_bytes` each.
fn load_in_batches(
    engine: &dyn Engine,
    sorted: &mut dyn Iterator<Item = (Bytes, Bytes)>,
    batch_bytes: usize,
) -> Result<(), EngineError> {
    let mut batch = WriteBatch::new();
    for (key, value) in sorted {
        batch.put(key, value);
        if batch.bytes() >= batch_bytes {
            engine.write(&batch)?;
            batch.clear();
        }
    }
    engine.write(&batch)
}

/// Opens the engine in `dir`, creating both if they are absent.
pub fn open(dir: &Path, options: &EngineOptions) -> Result<Arc<dyn Engine>, EngineError> {
    // A merge of the stored index sorts its journals in memory. The cache shows how much the process can spare.
    let merge_bytes = options.cache_bytes.max(4 << 20);
    let mut policy = IndexPolicy::default();
    policy.journal_bytes = policy.journal_bytes.min(merge_bytes / 8);
    let engine = open_with(dir, options, policy)?;
    if let Some(index) = engine.index_files() {
        index.limit_merges(merge_bytes);
    }
    Ok(engine)
}

/// As [`open`], with other sizes for the key index on disk.
pub fn open_with(
    dir: &Path,
    options: &EngineOptions,
    index: IndexPolicy,
) -> Result<Arc<dyn Engine>, EngineError> {
    let name = options.kind.name();
    files::create_dir_all(dir).map_err(|error| EngineError::io(name, dir, "create", &error))?;
    let found = format::check(dir, options.kind)?;
    let engine = open_files(dir, options, found, index)?;
    match found {
        Some(Layout::Current) => format::repair(dir, options.kind),
        Some(Layout::Uncounted) | None => format::mark(dir, options.kind)?,
    }
    Ok(engine)
}

/// Opens a new engine for temporary data. It has one file, which it keeps open, so `dir` may be removed at once.
/// Only [`Engine::stats`] fails then.
pub fn open_scratch(dir: &Path, cache_bytes: u64) -> Result<Arc<dyn Engine>, EngineError> {
    let kind = EngineKind::Store;
    let options = EngineOptions { kind, cache_bytes };
    Ok(Arc::new(store::Store::open_quietly(dir, &options, false)?))
}

/// Opens the engine that has to be in `dir`; if it is not, it is to be rebuilt.
pub fn open_existing(dir: &Path, options: &EngineOptions) -> Result<Arc<dyn Engine>, EngineError> {
    check_existing(dir, options.kind)?;
    open(dir, options)
}

/// Refuses a directory that has no format mark, or is marked as damaged.
fn check_existing(dir: &Path, kind: EngineKind) -> Result<Layout, EngineError> {
    let Some(layout) = format::check(dir, kind)? else {
        let reason = "its format mark is missing";
        return Err(EngineError::rebuild(kind.name(), dir, reason));
    };
    damage::check(dir, kind.name())?;
    Ok(layout)
}

/// Removes a closed engine and all its data.
pub fn destroy(dir: &Path) -> Result<(), EngineError> {
    files::remove_tree(dir)
        .map_err(|error| EngineError::io("engine directory", dir, "remove", &error))
}

fn open_files(
    dir: &Path,
    options: &EngineOptions,
    found: Option<Layout>,
    index: IndexPolicy,
) -> Result<Arc<dyn Engine>, EngineError> {
    let exists = found.is_some();
    match options.kind {
        EngineKind::Sled => {
            let engine = sled::Sled::open(dir, options, exists)?;
            // Only a scan of all records shows that sled has fallen back to an older page.
            guarded(Packed::new(engine, dir), dir, found, None)
        }
        EngineKind::Redb => {
            let engine = redb::Redb::open(dir, options, exists)?;
            guarded(Packed::new(engine, dir), dir, found, Some(index))
        }
        EngineKind::Store => {
            let engine = store::Store::open(dir, options, exists)?;
            guarded(engine, dir, found, Some(index))
        }
        EngineKind::Memory => Ok(Arc::new(Memory::new())),
    }
}

/// What every engine with files has around it.
fn guarded<E: Engine>(
    engine: E,
    dir: &Path,
    found: Option<Layout>,
    index: Option<IndexPolicy>,
) -> Result<Arc<dyn Engine>, EngineError> {
    let (engine, counted) = count(engine, dir, found)?;
    let tallied = Tallied::new(engine, dir, counted, index);
    Ok(Arc::new(Marking::new(tallied, dir)))
}

/// Reads what an engine has to hold.
fn count<E: Engine>(
    engine: E,
    dir: &Path,
    found: Option<Layout>,
) -> Result<(E, Counted), EngineError> {
    // A damaged engine is never dropped. Ending it means to write, which it may do wrong, or panic at while it unwinds,
    // and that would end the process.
    let engine = ManuallyDrop::new(engine);
    let counted = caught(|| match found {
        Some(Layout::Uncounted) => {
            tracing::warn!(
                directory = %dir.display(),
                "the storage has an earlier format without record counts; counting its records. Records lost before \
                 this start cannot be detected"
            );
            Counted::taken(&*engine)
        }
        Some(Layout::Current) | None => Counted::stored(&*engine, dir),
    });
    let counted = counted.map_err(|panic| EngineError::rebuild(engine.name(), dir, panic))??;
    Ok((ManuallyDrop::into_inner(engine), counted))
}

/// Lets go of a damaged engine without ending it, for the rest of the process: a panic while it unwinds would end that.
pub fn forget(engine: Arc<dyn Engine>) {
    std::mem::forget(engine);
}
