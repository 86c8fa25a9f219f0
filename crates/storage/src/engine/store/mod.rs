//! Our own `store` as an engine: one partition in one file, without a log of its own.
//!
//! ```text
//!   key                       the value; compressed if it is a revision    (compression)
//!   head of key ++ SHA-256    key and value, if the key is too long        (long_keys)
//!   0xff ++ number            a dictionary
//! ```
//!
//! - `write` goes into the partition's write buffer, on the caller's thread. The partition's thread commits the buffer
//!   when it is full, and for `persist`, while writes go on into a second one.
//! - Reads run on the caller's thread too.
//! - Records are not [`Packed`](super::Packed): appends fill the pages anyway, and each page has a checksum.
//! - The file is read through the kernel's page cache, not by io_uring. That cache survives a restart, grows into free
//!   memory and shrinks under a limit, and containers that forbid io_uring behave as all other hosts do.

mod compression;
mod image;
mod long_keys;
mod lz4;
mod read;
mod read_only;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use store::block::file::FileBlockDevice;
// redb reads the kernel's page cache in the same way.
pub(super) use store::block::file::{Cached, PageCache};
use store::block::{BlockDevice, DeviceKind, PAGE_BYTES};
use store::{Batch, Handle, Partition, PartitionConfig, WalMode};

use self::compression::{Compressor, Dictionaries};
pub use self::image::FILE_FORMAT;
use super::overlay::Overlay;
use super::{
    Capabilities, Direction, Engine, EngineError, EngineOptions, EngineStats, FileImage, Op, Tree,
    Visit, WriteBatch, files, misses,
};

const NAME: &str = "store";

/// The file, in the engine's directory.
const FILE: &str = "data.store";

/// The first byte of the key of a dictionary, beyond all trees.
const DICTIONARY: u8 = 0xff;

/// Each of two. Appends gain nothing from more, and each commit syncs the disk that the log is waiting for.
const WRITE_BUFFER_BYTES: usize = 2 << 20;

/// How much of a bulk load is one batch.
const LOAD_BATCH_BYTES: usize = 256 << 10;

/// A partition in a directory.
pub struct Store {
    dir: PathBuf,
    partition: Handle,
    dictionaries: Dictionaries,
    /// Held by the one who writes.
    compressor: Mutex<Compressor>,
}

fn error(dir: &Path, action: &str, failed: store::Error) -> EngineError {
    match failed {
        store::Error::Io(failed) if failed.kind() == ErrorKind::WouldBlock => EngineError::fatal(
            NAME,
            dir,
            "another process has it open; stop that process first",
        ),
        store::Error::Io(failed) => EngineError::io(NAME, dir, action, &failed),
        store::Error::Corrupt { page, reason } => {
            EngineError::rebuild(NAME, dir, format!("{action}: page {page}: {reason}"))
        }
        store::Error::NotAStore => {
            EngineError::rebuild(NAME, dir, format!("its file {FILE:?} has no meta page"))
        }
        store::Error::Closed => EngineError::Closed { engine: NAME },
        failed => EngineError::fatal(NAME, dir, format!("{action}: {failed}")),
    }
}

/// Only a call of the partition that needs the disk is not ready at once.
fn poll_once<T>(call: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    call.poll(&mut Context::from_waker(Waker::noop()))
}

/// Waits for a call of the partition.
fn wait<T>(call: impl Future<Output = T>) -> T {
    let mut call = pin!(call);
    match poll_once(call.as_mut()) {
        Poll::Ready(output) => output,
        Poll::Pending => misses::wait(|| store::wait(call.as_mut())),
    }
}

/// As [`wait`], for a read that its caller may [give up](misses::without_waiting).
fn wait_to_read<T>(read: impl Future<Output = T>) -> Result<T, EngineError> {
    let mut read = pin!(read);
    match poll_once(read.as_mut()) {
        Poll::Ready(output) => Ok(output),
        Poll::Pending if misses::gives_up() => Err(EngineError::Closed { engine: NAME }),
        Poll::Pending => Ok(misses::wait(|| store::wait(read.as_mut()))),
    }
}

impl Store {
    /// Opens the partition in `dir`; `exists` says that there has to be one.
    pub fn open(dir: &Path, options: &EngineOptions, exists: bool) -> Result<Self, EngineError> {
        let engine = Self::open_quietly(dir, options, exists)?;
        let path = dir.display();
        tracing::info!(%path, "opened the storage engine");
        if engine.partition.recovery().fell_back {
            tracing::warn!(%path, "one of the two storage roots is torn or damaged; recovering from the other");
        }
        Ok(engine)
    }

    /// As [`open`](Self::open), without a log line.
    pub(super) fn open_quietly(
        dir: &Path,
        options: &EngineOptions,
        exists: bool,
    ) -> Result<Self, EngineError> {
        let open = |path: &Path| FileBlockDevice::open_at_most(path, 0, DeviceKind::Buffered);
        Self::open_on(dir, options, exists, open)
    }

    /// Opens the partition in `dir` without a change to its file.
    pub(super) fn open_read_only(dir: &Path, options: &EngineOptions) -> Result<Self, EngineError> {
        Self::open_on(dir, options, true, Overlay::open)
    }

    fn open_on<D: BlockDevice>(
        dir: &Path,
        options: &EngineOptions,
        exists: bool,
        open: fn(&Path) -> io::Result<D>,
    ) -> Result<Self, EngineError> {
        let path = dir.join(FILE);
        if exists && matches!(path.try_exists(), Ok(false)) {
            return Err(EngineError::rebuild(
                NAME,
                dir,
                format!("its file {FILE:?} is missing"),
            ));
        }
        let config = PartitionConfig::default()
            .cache_size(usize::try_from(options.cache_bytes).unwrap_or(usize::MAX) / PAGE_BYTES)
            .write_buffer_bytes(WRITE_BUFFER_BYTES)
            .wal_mode(WalMode::None);
        let partition = Handle::spawn(NAME, async move || {
            let device = Arc::new(open(&path)?);
            match Partition::open_with(device.clone(), config).await {
                Err(store::Error::NotAStore) if !exists => {
                    Partition::create_with(device, config).await
                }
                opened => opened,
            }
        });
        let engine = Self {
            dir: dir.to_owned(),
            partition: partition.map_err(|failed| error(dir, "open", failed))?,
            dictionaries: Dictionaries::default(),
            compressor: Mutex::default(),
        };
        while let Some(number) = engine.dictionaries.next_number()
            && let Some(found) = engine.run("open", engine.partition.get(&[DICTIONARY, number]))?
        {
            engine.dictionaries.push(&found);
        }
        Ok(engine)
    }

    fn run<T>(
        &self,
        action: &str,
        call: impl Future<Output = store::Result<T>>,
    ) -> Result<T, EngineError> {
        wait(call).map_err(|failed| error(&self.dir, action, failed))
    }
}

impl Engine for Store {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_full(&self, repeat: &super::OnFull) {
        self.partition.on_full(repeat);
    }

    fn file_image(&self) -> Result<Option<Box<dyn FileImage>>, EngineError> {
        self.image()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        wait_to_read(self.read(key, &self.expander()))?
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.read_many(keys)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        self.read_range(start..end.min(&[DICTIONARY]), direction, visit)
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        let mut compressor = self.compressor.lock();
        // Written before the first record that needs it, so no prefix of the writes has that without it.
        let keep = |number, dictionary: &[u8]| {
            self.run(
                "write",
                self.partition.put(&[DICTIONARY, number], dictionary),
            )
        };
        let (mut changes, mut stored) = (Batch::new(), Vec::new());
        for op in batch.ops() {
            if op.key().starts_with(&[DICTIONARY]) {
                return Err(EngineError::fatal(
                    NAME,
                    &self.dir,
                    "a batch has a key that belongs to no tree",
                ));
            }
            let stored_key = long_keys::stored_key(op.key());
            let Op::Put { key, value } = op else {
                changes.delete(&stored_key);
                continue;
            };
            if long_keys::is_long(key) {
                long_keys::join(key, value, &mut stored);
            } else if key.starts_with(&[Tree::KvRev.prefix()]) {
                compressor.compress(value, &self.dictionaries, &mut stored, keep)?;
            } else {
                compression::plain(value, &mut stored);
            }
            changes.put(&stored_key, &stored);
        }
        self.run("write", self.partition.batch(&changes))
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.run("persist", self.partition.flush())?;
        let stats = self.partition.stats();
        if stats.snapshot_alarm {
            let (path, held_bytes) = (self.dir.display(), stats.pending_pages * PAGE_BYTES as u64);
            tracing::warn!(
                %path, held_bytes,
                "a long-running read prevents the storage engine from reusing free space"
            );
        }
        Ok(())
    }

    /// Every commit builds its pages from the bottom up, so there is no faster way than to write.
    fn bulk_load(
        &self,
        sorted: &mut dyn Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<(), EngineError> {
        super::load_in_batches(self, sorted, LOAD_BATCH_BYTES)
    }

    fn stats(&self) -> Result<EngineStats, EngineError> {
        // The partition has its statistics also when it is closed.
        self.partition
            .snapshot()
            .map_err(|failed| error(&self.dir, "measure", failed))?;
        let disk_bytes = files::bytes_below(&self.dir)
            .map_err(|failed| EngineError::io(NAME, &self.dir, "measure", &failed))?;
        let stats = self.partition.stats();
        Ok(EngineStats {
            disk_bytes,
            cache_bytes: Some(stats.cached_pages * PAGE_BYTES as u64),
            free_bytes: Some(stats.free_pages * PAGE_BYTES as u64),
        })
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            snapshots: true,
            bounded_memory: true,
            concurrent_persist: true,
        }
    }

    fn close(&self) -> Result<(), EngineError> {
        self.run("persist", self.partition.close())
    }
}
