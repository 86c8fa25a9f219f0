//! The operations of a partition, for any thread.

use std::sync::Arc;

use super::committer::Job;
use super::shared::Shared;
use super::snapshot::View;
use super::{Accounting, Recovery, Snapshot, Stats};

use crate::block::OnFull;
use crate::error::{Error, Result};
use crate::mailbox::Reply;
use crate::page::PageId;
use crate::range::{Direction, Scan};
use crate::tree::merge::Sweep;
use crate::value::Value;
use crate::writebuf::{Batch, WriteBuffer};

/// How often a compaction moves the end of the file into gaps. Each time leaves gaps where the moved pages' parents
/// were, but far fewer.
const LOWERINGS_MAX: usize = 3;

/// A [`Partition`](crate::Partition), from any thread.
///
/// Its futures run on any executor, or in [`wait`](crate::wait). They do their work on the thread that polls them, and
/// are ready at once unless they need the device. They may be dropped: a write then takes effect whole or not at all.
///
/// When a commit or the log has failed, all later writes fail with that error until the partition is opened again.
/// Reads go on.
#[derive(Clone)]
pub struct Handle(Arc<Users>);

/// Dropped with the last handle, snapshot or scan.
struct Users(Arc<Shared>);

impl Drop for Users {
    fn drop(&mut self) {
        self.0.shut();
    }
}

impl Handle {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(Arc::new(Users(shared)))
    }

    #[inline]
    pub(super) fn shared(&self) -> &Shared {
        &self.0.0
    }

    /// The value of `key`.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Value>> {
        View::new(self.shared())?
            .get(&self.shared().cache, key)
            .await
    }

    /// Sets `key` to `value`: a [`batch`](Self::batch) of one.
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        let mut batch = Batch::new();
        batch.put(key, value);
        self.batch(&batch).await
    }

    /// Removes `key`, present or not: a [`batch`](Self::batch) of one.
    pub async fn delete(&self, key: &[u8]) -> Result<()> {
        let mut batch = Batch::new();
        batch.delete(key);
        self.batch(&batch).await
    }

    /// Applies all of `batch` at once. It is visible on return, and durable as the [`WalMode`](crate::WalMode) says.
    /// While both write buffers are full, it waits.
    pub async fn batch(&self, batch: &Batch) -> Result<()> {
        self.shared().write(batch).await
    }

    /// The records from `start` to before `end`, ascending, as they are now.
    pub async fn scan(&self, start: &[u8], end: Option<&[u8]>) -> Result<Scan> {
        self.snapshot()?.into_scan(start, end, Direction::Forward)
    }

    /// The same records, descending.
    pub async fn scan_back(&self, start: &[u8], end: Option<&[u8]>) -> Result<Scan> {
        self.snapshot()?.into_scan(start, end, Direction::Backward)
    }

    /// The partition as it is now.
    pub fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot {
            view: View::new(self.shared())?,
            handle: self.clone(),
        })
    }

    /// Commits all that was written before the call. Writes go on meanwhile.
    pub async fn flush(&self) -> Result<()> {
        self.shared().jobs.ask(Job::Flush).await
    }

    /// Makes durable all that was written before the call: by the log if there is one, else by a commit.
    pub async fn sync(&self) -> Result<()> {
        self.shared().sync().await
    }

    /// Puts records with strictly ascending keys straight into the tree, past write buffers and log. They are durable
    /// on return. A failure or a crash leaves the first so many of them. Logged writes wait meanwhile.
    pub async fn bulk_load(
        &self,
        records: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Result<()> {
        let Shared { jobs, config, .. } = self.shared();
        self.shared().ensure_open()?;
        let (mut records, mut last_key, mut committing) = (records.into_iter().fuse(), None, None);
        loop {
            // One run is gathered while the one before is committed.
            let run = gather(&mut records, &mut last_key, config.write_buffer_bytes);
            if let Some(committed) = committing.take() {
                committed.await?;
            }
            let changes = run?.into_sorted();
            if changes.is_empty() {
                return Ok(());
            }
            let (reply, committed) = Reply::new();
            jobs.send(Job::Load(changes, reply)).await;
            committing = Some(committed);
        }
    }

    /// Packs all records tightly at the start of the device, and cuts off the rest.
    ///
    /// It works in ordinary commits of about a write buffer each, so it needs little room, a crash does no harm, and
    /// reads and writes go on. The pages of a snapshot stay where they are, beside their copies.
    pub async fn compact(&self) -> Result<()> {
        self.flush().await?;
        self.sweep(None).await?;
        for _ in 0..LOWERINGS_MAX {
            let used = self.stats().used_pages;
            if self.shared().layers().tree.meta.pages <= used + used / 64 {
                break;
            }
            self.sweep(Some(used)).await?;
        }
        self.shared().jobs.ask(Job::Truncate).await
    }

    async fn sweep(&self, boundary: Option<PageId>) -> Result<()> {
        let Shared { jobs, config, .. } = self.shared();

        // Appends must not keep it going for ever.
        let mut steps_left = 4 * self.stats().used_pages.div_ceil(config.step_pages() as u64);
        let mut unswept = Some(Vec::new());
        while let Some(start) = unswept.filter(|_| steps_left > 0) {
            unswept = jobs
                .ask(|reply| Job::Sweep(Sweep { start, boundary }, reply))
                .await?;
            steps_left -= 1;
        }
        Ok(())
    }

    /// Reads all of the last commit from the device, and verifies checksums, the order of keys, and that no page is
    /// lost or used twice. Commits wait meanwhile.
    pub async fn check(&self) -> Result<Accounting> {
        self.shared().jobs.ask(Job::Check).await
    }

    /// Lets a commit wait when the file cannot grow. Only the first call counts. The partition's thread blocks
    /// meanwhile, so the device must resize without that thread, as a file does.
    pub fn on_full(&self, repeat: &OnFull) {
        self.shared().on_full.get_or_init(|| repeat.clone());
    }

    /// Sizes and counters.
    pub fn stats(&self) -> Stats {
        self.shared().stats()
    }

    /// What opening found.
    pub fn recovery(&self) -> Recovery {
        self.shared().recovery
    }

    /// Commits, and lets go of the device even if that fails. Other calls then fail with [`Error::Closed`]; this one
    /// answers the same again.
    pub async fn close(&self) -> Result<()> {
        self.shared().jobs.send(Job::Close).await;
        self.shared().ended().await;
        self.shared()
            .closed
            .get()
            .cloned()
            .unwrap_or(Err(Error::Closed))
    }
}

/// The next records that make up `bytes`.
fn gather<K: AsRef<[u8]>>(
    records: &mut impl Iterator<Item = (K, impl AsRef<[u8]>)>,
    last_key: &mut Option<K>,
    bytes: usize,
) -> Result<Batch> {
    let mut run = Batch::new();
    for (key, value) in records {
        if last_key
            .as_ref()
            .is_some_and(|last| last.as_ref() >= key.as_ref())
        {
            return Err(Error::Unsorted);
        }
        run.put(key.as_ref(), value.as_ref());
        run.validate()?;
        *last_key = Some(key);
        if WriteBuffer::cost(&run) >= bytes {
            break;
        }
    }
    Ok(run)
}
