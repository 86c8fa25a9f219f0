//! The write-ahead log: opaque records in a ring of pages on the tree's own device.
//!
//! The ring is filled with zeros once and then recycled, so a durable write changes no metadata of a file system.
//! Records that arrive while a write is in flight form a *group* and ride the next. A group is cut into *frames* of
//! whole pages, so no write touches a page that holds an acknowledged record. A frame is written only when the one
//! before is durable: a crash can tear the last alone, and a bad frame with a successor is damage, which is reported.
//! Damage to the last frame looks like a crash during its write, and ends the log.

mod frame;
mod groups;
mod replay;
mod writer;

pub use replay::Replay;

use crate::block::{BlockDevice, Buffer, GATHER_MAX};
use crate::executor::{Notify, spawn};
use groups::Groups;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

/// When a write is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WalMode {
    /// When that is asked for.
    #[default]
    None,
    /// Soon after it is acknowledged.
    Batched {
        /// The longest that the idle log lets a record wait.
        interval: Duration,
        /// So many waiting bytes are written at once. Writers wait while more than twice as many are not durable.
        bytes: usize,
    },
    /// Before it is acknowledged. Concurrent writes share one write to the device.
    PerOp,
}

/// The pages of a device that belong to a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Region {
    /// Where they begin.
    pub first_page: u64,
    /// How many there are.
    pub pages: u64,
    /// Random. It tells this log's frames from those of another, and from records made to look like frames.
    pub salt: u64,
}

/// A place in the log: the number of pages written before it, over all laps of the ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub u64);

/// Stands for a record and all before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    appended_bytes: u64,
}

/// The record would overwrite others that are not released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the log is full: release a part of it")
    }
}

impl std::error::Error for Full {}

/// The appending end of a log, for any thread. A task of the executor that made it does the writing.
///
/// After one failed write nothing more is written or acknowledged. Dropping it loses what is not durable.
pub struct Wal(Arc<Shared>);

struct Shared {
    groups: Mutex<Groups>,
    /// Not the writer's own, so that dropping the log lets go of it at once.
    device: Mutex<Option<Arc<dyn BlockDevice>>>,
    /// Why the writer has ended.
    end: OnceLock<io::Error>,
    to_writer: Notify,
    from_writer: Notify,
}

impl Wal {
    /// Makes an empty log, which begins at `Position(0)`.
    pub async fn create(
        device: Arc<dyn BlockDevice>,
        region: Region,
        mode: WalMode,
    ) -> io::Result<Self> {
        region.check(device.pages(), Position(0))?;
        let zeros = Arc::new(Buffer::zeroed(1));
        for done in (0..region.pages).step_by(GATHER_MAX) {
            let pages = (region.pages - done).min(GATHER_MAX as u64) as usize;
            device
                .write(region.first_page + done, vec![zeros.clone(); pages])
                .await?;
        }
        device.flush().await?;
        Ok(Self::start(
            device,
            Groups::new(region, mode, Position(0)..Position(0)),
        ))
    }

    fn start(device: Arc<dyn BlockDevice>, groups: Groups) -> Self {
        let shared = Arc::new(Shared {
            groups: Mutex::new(groups),
            device: Mutex::new(Some(device)),
            end: OnceLock::new(),
            to_writer: Notify::new(),
            from_writer: Notify::new(),
        });
        spawn(writer::Writer(shared.clone()).run());
        Self(shared)
    }

    /// Whether a record of that size surely fits when everything is released.
    pub fn can_hold(&self, record_bytes: usize) -> bool {
        self.0.groups.lock().can_hold(record_bytes)
    }

    /// Adds a record, which will be replayed whole or not at all.
    pub fn append(&self, record: &[u8]) -> Result<Ticket, Full> {
        self.change(|groups| groups.append(record))
    }

    /// Waits for as long as the mode demands.
    pub async fn acknowledged(&self, ticket: Ticket) -> io::Result<()> {
        self.until(|groups| groups.is_acknowledged(ticket)).await
    }

    /// Makes all records so far durable.
    pub async fn sync(&self) -> io::Result<()> {
        let ticket = self.change(Groups::hurry);
        self.until(|groups| groups.is_durable(ticket)).await
    }

    /// The position from which a replay gives exactly the records appended after this call.
    pub fn cut(&self) -> Position {
        self.change(Groups::cut)
    }

    /// Allows what lies before a [`cut`](Self::cut) to be overwritten.
    pub fn release(&self, position: Position) {
        self.0.groups.lock().release(position);
    }

    /// The pages that are not released.
    pub fn used_pages(&self) -> u64 {
        self.0.groups.lock().used_pages()
    }

    /// Syncs, and whatever comes of that waits until the writer has let go of the device.
    pub async fn close(&self) -> io::Result<()> {
        let synced = self.sync().await;
        self.change(Groups::close);
        self.0
            .from_writer
            .until(|| self.0.end.get().is_some())
            .await;
        synced
    }

    /// Wakes the writer only if its duty changes, which most appends do not.
    fn change<T>(&self, change: impl FnOnce(&mut Groups) -> T) -> T {
        let mut groups = self.0.groups.lock();
        let duty = groups.duty();
        let outcome = change(&mut groups);
        if groups.duty() != duty {
            drop(groups);
            self.0.to_writer.notify_all();
        }
        outcome
    }

    async fn until(&self, holds: impl Fn(&Groups) -> bool) -> io::Result<()> {
        let holds = || holds(&self.0.groups.lock());
        self.0
            .from_writer
            .until(|| self.0.end.get().is_some() || holds())
            .await;
        match self.0.end.get() {
            Some(error) if !holds() => Err(io::Error::new(
                error.kind(),
                format!("the write-ahead log: {error}"),
            )),
            _ => Ok(()),
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.0.device.lock().take();
        self.change(Groups::close);
    }
}
