//! Merges journals with the base: into a new base, or for a start.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use super::base::{self, BaseReader, BaseWriter, Head};
use super::journal::{self, Change, JournalReader};
use super::{IndexEntry, IndexPolicy};
use crate::engine::frames::invalid;
use crate::revision::RecordRevision;

/// A merge is due once the journals have so many times the size of one, and half the size of the base.
const JOURNALS_MIN: u64 = 4;

/// The bounds on the journals that one merge takes in.
#[derive(Clone, Copy)]
pub(super) struct MergeSizes {
    bytes_min: u64,
    bytes_max: u64,
}

impl MergeSizes {
    pub(super) fn new(policy: IndexPolicy, bytes_max: u64) -> Self {
        Self {
            bytes_min: JOURNALS_MIN * policy.journal_bytes,
            bytes_max,
        }
    }
}

/// A record that a journal has added.
struct Added {
    revision: RecordRevision,
    /// Where its key is in [`Changes::bytes`]. Its entry follows the key.
    key: Range<u32>,
    is_removed: bool,
}

/// The net effect of some journals.
#[derive(Default)]
struct Changes {
    bytes: Vec<u8>,
    /// In order of revision while the journals are read, then by key.
    added: Vec<Added>,
    /// Records of the base.
    removed: Vec<RecordRevision>,
    /// The state after the changes.
    sum: u128,
}

impl Changes {
    /// Reads the journals that follow a base, up to the number `end`.
    fn read(dir: &Path, base: Head, end: u64) -> io::Result<Self> {
        let mut changes = Self {
            sum: base.sum,
            ..Self::default()
        };
        for number in base.next_journal..end {
            let mut journal = JournalReader::open(dir, number, changes.sum)?;
            while let Some(mut frame) = journal.next()? {
                while !frame.is_empty() {
                    changes.apply(Change::decode(&mut frame)?)?;
                }
            }
            changes.sum = journal.sum;
            if number == base.next_journal {
                changes.reserve((end - number - 1) as usize);
            }
        }
        let bytes = &changes.bytes;
        changes.added.retain(|added| !added.is_removed);
        let order = |added: &Added| (added.key(bytes), added.revision);
        changes.added.sort_unstable_by_key(order);
        changes.removed.sort_unstable();
        Ok(changes)
    }

    /// Makes room for so many more journals like the first. Vectors that double leave as much again to the allocator.
    fn reserve(&mut self, journals: usize) {
        let more = |len: usize| (len + len / 4).saturating_mul(journals);
        // Without the room, they grow as needed.
        let _refused = self.bytes.try_reserve(more(self.bytes.len()));
        let _refused = self.added.try_reserve(more(self.added.len()));
        let _refused = self.removed.try_reserve(more(self.removed.len()));
    }

    fn apply(&mut self, change: Change<'_>) -> io::Result<()> {
        match change {
            Change::Removed(revision) => {
                let added = &mut self.added;
                match added.binary_search_by_key(&revision, |added| added.revision) {
                    Ok(at) => added[at].is_removed = true,
                    Err(_) => self.removed.push(revision),
                }
            }
            Change::Added(key, entry) => {
                // The revisions of a discarded batch are written again when the log replays it.
                while self.added.pop_if(|last| last.is_removed).is_some() {}
                let last = self.added.last();
                if last.is_some_and(|last| last.revision >= entry.revision) {
                    return Err(invalid("records were not added in order"));
                }
                let place = |bytes: usize| {
                    u32::try_from(bytes).map_err(|_| invalid("the journals are too long"))
                };
                self.added.push(Added {
                    revision: entry.revision,
                    key: place(self.bytes.len())?..place(self.bytes.len() + key.len())?,
                    is_removed: false,
                });
                self.bytes.extend_from_slice(key);
                entry.encode(&mut self.bytes);
            }
        }
        Ok(())
    }

    /// Visits the entries of the base as changed, by key and then by revision.
    fn merge(
        &self,
        base: &mut BaseReader,
        mut visit: impl FnMut(&[u8], &IndexEntry) -> io::Result<()>,
    ) -> io::Result<()> {
        let removed = RevisionSet::new(&self.removed);
        let mut added = self.added.iter().peekable();
        loop {
            let entry = base.next()?;
            let is_before =
                |next: &&Added| entry.is_none() || next.key(&self.bytes) < &base.key[..];
            while let Some(next) = added.next_if(is_before) {
                let entry = IndexEntry::decode(&mut &self.bytes[next.key.end as usize..])?;
                visit(next.key(&self.bytes), &entry)?;
            }
            match entry {
                None => return Ok(()),
                Some(entry) if removed.contains(entry.revision) => {}
                Some(entry) => visit(&base.key, &entry)?,
            }
        }
    }
}

impl Added {
    fn key<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.key.start as usize..self.key.end as usize]
    }
}

/// Sorted revisions, behind a bitmap that spares most absent ones the search.
struct RevisionSet<'a> {
    sorted: &'a [RecordRevision],
    bits: Vec<u64>,
}

impl<'a> RevisionSet<'a> {
    fn new(sorted: &'a [RecordRevision]) -> Self {
        let bits = vec![0; (sorted.len() / 4).next_power_of_two()];
        let mut set = Self { sorted, bits };
        for &revision in sorted {
            let (word, bit) = set.place(revision);
            set.bits[word] |= bit;
        }
        set
    }

    fn place(&self, revision: RecordRevision) -> (usize, u64) {
        let mixed = revision
            .main
            .0
            .wrapping_add(revision.sub.wrapping_mul(40_503)) as usize;
        ((mixed / 64) & (self.bits.len() - 1), 1 << (mixed % 64))
    }

    fn contains(&self, revision: RecordRevision) -> bool {
        let (word, bit) = self.place(revision);
        self.bits[word] & bit != 0 && self.sorted.binary_search(&revision).is_ok()
    }
}

/// Writes a new base if the journals below `end` are at least `times` the size that makes a merge due. It takes in
/// only that size of them, which bounds its memory. False if nothing was due.
fn merge_if_due(
    dir: &Path,
    sizes: MergeSizes,
    end: u64,
    times: u64,
    is_stopped: &AtomicBool,
) -> io::Result<bool> {
    let mut base = BaseReader::open(dir)?;
    let due_bytes = (base.file_bytes() / 2)
        .min(sizes.bytes_max)
        .max(sizes.bytes_min);
    let (mut bytes, mut next_journal) = (0, base.head.next_journal);
    for number in base.head.next_journal..end {
        if bytes < due_bytes {
            next_journal = number + 1;
        }
        bytes += journal::path(dir, number).metadata()?.len();
    }
    if bytes < times * due_bytes {
        return Ok(false);
    }
    let changes = Changes::read(dir, base.head, next_journal)?;
    let sum = changes.sum;
    let mut next = BaseWriter::create(dir, Head { sum, next_journal })?;
    changes.merge(&mut base, |key, entry| {
        match is_stopped.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::Interrupted.into()),
            false => next.add(key, entry),
        }
    })?;
    next.finish()?;
    journal::remove_others(dir, next_journal..u64::MAX)?;
    Ok(true)
}

/// Visits the entries of the base and of the journals through `last`, which must reach the state `sum`.
pub(super) fn read_all(
    dir: &Path,
    sizes: MergeSizes,
    last: u64,
    sum: u128,
    visit: impl FnMut(&[u8], &IndexEntry) -> io::Result<()>,
) -> io::Result<()> {
    // A restore leaves more journals than should be sorted in memory.
    while merge_if_due(dir, sizes, last, 2, &AtomicBool::new(false))? {}
    let mut base = BaseReader::open(dir)?;
    let changes = Changes::read(dir, base.head, last + 1)?;
    if changes.sum != sum {
        return Err(invalid("it does not describe the engine's current state"));
    }
    changes.merge(&mut base, visit)
}

#[derive(Default)]
struct Orders {
    /// The journals below this number may be merged.
    end: AtomicU64,
    is_stopped: AtomicBool,
}

/// Merges in the background, on a thread that exists only while there may be work. Dropping it stops the thread.
pub(super) struct Merger {
    dir: PathBuf,
    orders: Arc<Orders>,
    /// The thread, which returns the last `end` that it has seen.
    thread: Option<JoinHandle<io::Result<u64>>>,
    /// No merge is due for the journals below this number.
    done: u64,
}

impl Merger {
    pub(super) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            orders: Arc::default(),
            thread: None,
            done: 0,
        }
    }

    /// Allows it to merge the journals below `end`. Returns the error of an earlier merge.
    pub(super) fn allow(&mut self, end: u64, sizes: MergeSizes) -> io::Result<()> {
        self.orders.end.fetch_max(end, Ordering::Release);
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            self.wait()?;
        }
        if self.thread.is_some() || end <= self.done {
            return Ok(());
        }
        let (dir, orders) = (self.dir.clone(), self.orders.clone());
        let thread = std::thread::Builder::new().name("index-merge".to_owned());
        self.thread = Some(thread.spawn(move || {
            loop {
                let end = orders.end.load(Ordering::Acquire);
                if !merge_if_due(&dir, sizes, end, 1, &orders.is_stopped)? {
                    return Ok(end);
                }
            }
        })?);
        Ok(())
    }

    /// Waits until the thread has ended.
    pub(super) fn wait(&mut self) -> io::Result<()> {
        if let Some(thread) = self.thread.take() {
            let panicked = |_| io::Error::other("the merge panicked");
            self.done = thread.join().map_err(panicked)??;
        }
        Ok(())
    }
}

impl Drop for Merger {
    fn drop(&mut self) {
        self.orders.is_stopped.store(true, Ordering::Relaxed);
        if self.wait().is_err() {
            // If it stays, the next open removes it.
            let _left = base::remove_temporary(&self.dir);
        }
    }
}

#[cfg(test)]
pub(super) fn merge_now(dir: &Path, policy: IndexPolicy, end: u64) -> io::Result<bool> {
    merge_if_due(
        dir,
        MergeSizes::new(policy, u64::MAX),
        end,
        1,
        &AtomicBool::new(false),
    )
}
