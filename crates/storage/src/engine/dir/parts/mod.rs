//! The records of a large checkpoint, in parts that the next checkpoint reuses.
//!
//! ```text
//!   checkpoint-000005-redb                        format 2: all trees but the records, and the tally of everything
//!   checkpoint-parts/checkpoint-000005-redb.list  its parts, in order of revision
//!   checkpoint-parts/part-000012                  the records of one range of revisions, and removals of them
//!
//!   list    := "rusd checkpoint list format 1\n" | frame(listed*)
//!   listed  := number u64 | start | end | tally | bytes ever added u64 | length of the file u64 | its last crc u32
//!   start, end := length varint | key             the part holds the records from start on and below end
//!   part    := "rusd checkpoint part format 1\n" | frame(zstd(changes))*
//! ```
//!
//! Records never change: they are appended, and compaction removes them. A checkpoint appends new records to the last
//! part, and removals to the parts that have those records. A list names the length of each part, so appending does not
//! change an earlier checkpoint.
//!
//! [`Parts`] mirrors the live engine in the ranges that its parts cover. Everything else is a gap, which the next
//! checkpoint fills from the engine. A part that is damaged, or of which much is removed, becomes a gap.
//!
//! Removals are noted in memory, and a restart loses those since the last checkpoint. The tallies of the parts then do
//! not add up to the engine's, and [`Parts::reconcile`] finds them again. No checkpoint is completed until they add up.

mod list;
mod page;
mod part;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use bytes::Bytes;

pub use self::page::{PartFrame, PartPage};
use self::part::Part;
use super::{CheckpointFile, EngineDir, checkpoint, io_error};
use crate::engine::files::Stamp;
use crate::engine::{
    Direction, Engine, EngineError, Op, Tally, Tree, WriteBatch, check_checkpoint_room, codec,
    files,
};

const DIR: &str = "checkpoint-parts";
/// Removals that wait in memory, over all parts.
const REMOVALS_BYTES_MAX: usize = 4 << 20;

/// The parts of the last checkpoint and of the next one.
pub struct Parts {
    dir: PathBuf,
    /// A part takes no more records once it was given so many bytes.
    part_bytes: u64,
    /// In order, without overlap.
    parts: Vec<Part>,
    last_number: u64,
    removals_bytes: usize,
    discarded: u64,
    /// A part was found missing or damaged since this was last asked for.
    has_damage: bool,
}

impl EngineDir {
    /// The parts of the checkpoint, to be continued in parts of about `part_bytes`. There must be only one at a time.
    pub fn checkpoint_parts(&self, part_bytes: u64) -> Parts {
        let dir = self.base.join(DIR);
        let named = self.checkpoint().map(|checkpoint| checkpoint.name());
        // If `CHECKPOINT` is damaged, any of the files may be those of the checkpoint.
        if named.is_some() || !checkpoint::is_named(&self.base) {
            remove_unlisted(&self.base, named.as_deref());
        }
        let listed = named.filter(|named| files::may_exist(&list::path(&dir, named)));
        let parts = listed.map_or(Ok(Vec::new()), |named| list::read(&dir, &named));
        let mut parts = parts.unwrap_or_else(|error| {
            let path = dir.display();
            tracing::warn!(
                %path,
                %error,
                "cannot read the checkpoint's list of parts; the next one copies all records"
            );
            Vec::new()
        });
        for part in &mut parts {
            part.stamp = Stamp::of(&part.path(&dir));
        }
        Parts {
            last_number: parts.iter().map(|part| part.number).max().unwrap_or(0),
            dir,
            part_bytes,
            parts,
            removals_bytes: 0,
            discarded: 0,
            has_damage: false,
        }
    }
}

/// Removes the parts that the named checkpoint does not need.
pub(super) fn remove_unlisted(base: &Path, checkpoint: Option<&str>) {
    let dir = base.join(DIR);
    if let Err(error) = list::remove_unlisted(&dir, checkpoint) {
        let path = dir.display();
        tracing::warn!(%path, %error, "cannot remove the unused parts of the checkpoint");
    }
}

/// The list of a checkpoint in `base`.
pub(super) fn list_path(base: &Path, checkpoint: &str) -> PathBuf {
    list::path(&base.join(DIR), checkpoint)
}

/// What the parts in `base` take on the disk.
pub(super) fn disk_bytes(base: &Path) -> u64 {
    files::bytes_below(&base.join(DIR)).unwrap_or(0)
}

/// What an error in reading a file of a checkpoint means.
pub(super) fn read_error(path: &Path, error: &io::Error) -> EngineError {
    match error.kind() {
        ErrorKind::InvalidData | ErrorKind::NotFound | ErrorKind::UnexpectedEof => {
            EngineError::rebuild("checkpoint", path, error)
        }
        _ => io_error(path, "read", error),
    }
}

/// Visits the changes of all parts of the checkpoint in this file.
pub(super) fn restore(
    checkpoint: &Path,
    visit: &mut dyn FnMut(WriteBatch) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let dir = checkpoint.with_file_name(DIR);
    let name = checkpoint.file_name().unwrap_or_default().to_string_lossy();
    let parts = list::read(&dir, &name);
    for part in parts.map_err(|error| read_error(&list::path(&dir, &name), &error))? {
        let failed = |error| read_error(&part.path(&dir), &error);
        let file = fs::File::open(part.path(&dir));
        file.and_then(|file| files::forget_cached(&file))
            .map_err(failed)?;
        let mut reader = part.read(&dir, None).map_err(failed)?;
        while let Some(changes) = reader.next().map_err(failed)? {
            visit(changes)?;
        }
    }
    Ok(())
}

impl Parts {
    /// Whether there are no parts.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The tally of their records and of `others`.
    pub fn tally_with(&self, others: Tally) -> Tally {
        self.parts
            .iter()
            .map(|part| part.tally)
            .fold(others, Tally::plus)
    }

    /// The first part that ends above `key`.
    fn first_beyond(&self, key: &[u8]) -> usize {
        self.parts.partition_point(|part| &part.end[..] <= key)
    }

    /// The first range that no part covers and that ends above `cursor`. The last gap ends where the tree ends.
    pub fn gap_from(&self, cursor: &[u8]) -> Range<Vec<u8>> {
        let (first, end) = Tree::KvRev.range();
        let (before, after) = self.parts.split_at(self.first_beyond(cursor));
        let mut start = before.last().map_or(&first, |before| &before.end);
        for part in after {
            if start < &part.start && cursor < &part.start[..] {
                return start.clone()..part.start.clone();
            }
            start = &part.end;
        }
        start.clone()..end
    }

    /// How many parts with records have become gaps so far.
    pub fn discarded(&self) -> u64 {
        self.discarded
    }

    /// Adds the first records of a gap, in order.
    pub fn load(&mut self, records: &[(Bytes, Bytes)]) -> Result<(), EngineError> {
        let sizes = records.iter().map(|(key, value)| key.len() + value.len());
        let mut page = PartPage::with_capacity(sizes.sum());
        records.iter().for_each(|(key, value)| page.add(key, value));
        self.load_frame(page.compress())
    }

    /// As [`load`](Self::load), for records that are compressed already.
    pub fn load_frame(&mut self, frame: PartFrame) -> Result<(), EngineError> {
        if frame.tally.records == 0 {
            return Ok(());
        }
        let at = self.part_for(&frame.keys.start);
        let at = at.map_err(|error| io_error(&self.dir, "create a part in", &error))?;
        let part = &mut self.parts[at];
        part.tally = part.tally.plus(frame.tally);
        part.loaded_bytes += frame.tally.bytes;
        part.end = frame.keys.end;
        let mut written = frame.compressed.and_then(|it| part.append(&self.dir, &it));
        if written.is_ok() && part.loaded_bytes >= self.part_bytes {
            // Little is then left to sync at the end.
            written = part.sync(&self.dir);
        }
        self.has_damage |= written.is_err() && part.is_listed;
        written.map_err(|error| io_error(&self.discard(at), "write", &error))
    }

    /// The part before the gap that has `key` if it has room, or else a new one.
    fn part_for(&mut self, key: &[u8]) -> io::Result<usize> {
        let at = self.first_beyond(key);
        let before = at.checked_sub(1).map(|before| &self.parts[before]);
        if before.is_some_and(|before| before.loaded_bytes < self.part_bytes) {
            return Ok(at - 1);
        }
        let start = before.map_or_else(|| Tree::KvRev.range().0, |before| before.end.clone());
        files::create_dir_all(&self.dir)?;
        self.last_number += 1;
        if self.dir.join(part::name(self.last_number)).try_exists()? {
            self.last_number = list::highest_number(&self.dir)?.max(self.last_number) + 1;
        }
        let part = Part::create(&self.dir, self.last_number, &start)?;
        self.parts.insert(at, part);
        Ok(at)
    }

    /// Makes a part a gap. Returns the path of its file.
    fn discard(&mut self, at: usize) -> PathBuf {
        let part = self.parts.remove(at);
        self.discarded += u64::from(part.tally != Tally::default());
        let path = part.path(&self.dir);
        if !part.is_listed {
            // If it stays, the next complete checkpoint removes it.
            let _left = files::remove_tree(&path);
        }
        path
    }

    fn discard_failed(&mut self, at: usize, error: &io::Error) {
        self.has_damage = true;
        let path = self.discard(at);
        let path = path.display();
        tracing::warn!(%path, %error, "a part of the checkpoint is unusable; its records will be copied again");
    }

    /// Makes gaps of the parts that another process has changed or removed. It reads no content. False if there were
    /// none.
    pub fn discard_disturbed(&mut self) -> bool {
        let before = self.parts.len();
        for at in (0..before).rev() {
            if let Err(error) = self.parts[at].check_undisturbed(&self.dir) {
                self.discard_failed(at, &error);
            }
        }
        self.parts.len() < before
    }

    /// Whether a part was found missing or damaged since the last call. The checkpoint is then incomplete until the
    /// next one.
    pub fn take_damage(&mut self) -> bool {
        std::mem::take(&mut self.has_damage)
    }

    /// Notes the records that a batch removes. Call it before `live` is given the batch. An error is one of `live`.
    pub fn note(&mut self, live: &dyn Engine, batch: &WriteBatch) -> Result<(), EngineError> {
        let covered = |op: &Op| {
            let Op::Delete { key } = op else { return None };
            let at = self.first_beyond(key);
            (self.parts.get(at)?.start[..] <= key[..]).then(|| (at, key.clone()))
        };
        let removed: Vec<(usize, Bytes)> = batch.ops().iter().filter_map(covered).collect();
        for of_part in removed.chunk_by(|one, next| one.0 == next.0) {
            let (part, mut deletes) = (&mut self.parts[of_part[0].0], batch.empty_part());
            let before = part.removals.len();
            for (_, key) in of_part {
                deletes.delete(key.clone());
                codec::delete(&mut part.removals, key);
            }
            self.removals_bytes += part.removals.len() - before;
            if let Err(error) = part.tally.change(live, &deletes) {
                self.discard(of_part[0].0);
                return Err(error);
            }
        }
        if self.removals_bytes > REMOVALS_BYTES_MAX {
            self.write_removals();
        }
        Ok(())
    }

    /// Writes the removals that wait. A part that has no records left, or cannot be written, becomes a gap.
    pub fn write_removals(&mut self) {
        for at in (0..self.parts.len()).rev() {
            if self.parts[at].tally == Tally::default() {
                self.discard(at);
            } else if let Err(error) = self.parts[at].write_removals(&self.dir) {
                self.discard_failed(at, &error);
            }
        }
        self.removals_bytes = 0;
    }

    /// Makes gaps of the parts of which a quarter is removed, the emptiest first, until `bytes_max` of records are in
    /// those gaps. Parts of which half is removed become gaps beyond that too. It stops earlier if the disk has no room
    /// to copy them and `other_bytes` more.
    pub fn discard_sparse(&mut self, bytes_max: u64, other_bytes: u64) {
        let percent =
            |part: &Part| u128::from(part.tally.bytes) * 100 / u128::from(part.loaded_bytes.max(1));
        let sparse = self.parts.iter().filter(|part| percent(part) <= 75);
        let mut sparse: Vec<_> = sparse.map(|part| (percent(part), part.number)).collect();
        sparse.sort_unstable();
        let mut bytes = 0;
        for (percent, number) in sparse {
            let Some(at) = self.parts.iter().position(|part| part.number == number) else {
                continue;
            };
            let more = bytes + self.parts[at].tally.bytes;
            let is_enough = bytes >= bytes_max && percent > 50;
            if is_enough || check_checkpoint_room(&self.dir, more + other_bytes).is_err() {
                return;
            }
            self.discard(at);
            bytes = more;
        }
    }

    /// Compares the first part from `cursor` on with the engine, and notes the removals that it lacks. A part that
    /// differs in another way becomes a gap. Returns the next cursor; None if no part was left. An error is one of
    /// `live`.
    pub fn reconcile(
        &mut self,
        live: &dyn Engine,
        cursor: &[u8],
    ) -> Result<Option<Vec<u8>>, EngineError> {
        let at = self.first_beyond(cursor);
        let Some(part) = self.parts.get_mut(at) else {
            return Ok(None);
        };
        let (mut found, mut keys, next) = (Tally::default(), Vec::new(), part.end.clone());
        live.scan(&part.start, &next, Direction::Forward, &mut |key, value| {
            found.add(key, value);
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        if found != part.tally {
            match reduce(&self.dir, part, &keys, found) {
                Ok(true) => {}
                Ok(false) => drop(self.discard(at)),
                Err(error) => self.discard_failed(at, &error),
            }
        }
        Ok(Some(next))
    }

    /// Fails, with the amounts, if the disk has no room for `bytes` more of records at the parts' compression ratio.
    /// Without one full part's worth to measure that, it asks only for the margin.
    pub fn check_room(&self, bytes: u64) -> Result<(), EngineError> {
        let base = self.dir.parent().unwrap_or(&self.dir);
        let loaded: u64 = self.parts.iter().map(|part| part.loaded_bytes).sum();
        let stored: u64 = self.parts.iter().map(|part| part.position.bytes).sum();
        let ratio = match loaded >= self.part_bytes {
            true => stored as f64 / loaded as f64,
            false => 0.0,
        };
        check_checkpoint_room(base, (bytes as f64 * ratio) as u64)
    }

    /// The next [`SealedParts::prove`] reads all parts, and not only what is new.
    pub fn distrust(&mut self) {
        self.parts.iter_mut().for_each(|part| part.verified = None);
    }

    /// The parts as they are now, for the checkpoint in `file`. None if removals wait to be
    /// [written](Self::write_removals), or a part is missing or was changed.
    pub fn seal(&mut self, file: &CheckpointFile) -> Option<SealedParts> {
        if self.discard_disturbed() || self.parts.iter().any(|part| !part.removals.is_empty()) {
            return None;
        }
        self.parts.iter_mut().for_each(|part| part.is_listed = true);
        Some(SealedParts {
            dir: self.dir.clone(),
            checkpoint: file.name(),
            parts: self.parts.clone(),
            failed: Vec::new(),
        })
    }

    /// Takes over which parts were verified, and makes gaps of those that failed.
    pub fn proven(&mut self, sealed: SealedParts) {
        for proven in sealed.parts {
            let at = self.first_beyond(&proven.start);
            let is_same = |part: &&mut Part| part.number == proven.number;
            if let Some(part) = self.parts.get_mut(at).filter(is_same) {
                part.verified = proven.verified;
                if sealed.failed.contains(&proven.number) {
                    self.has_damage = true;
                    self.discard(at);
                }
            }
        }
    }

    /// Removes the parts that an unfinished checkpoint has created.
    pub fn abandon(&mut self) {
        while let Some(at) = self.parts.iter().rposition(|part| !part.is_listed) {
            self.discard(at);
        }
    }

    /// Makes gaps of all parts: there is no checkpoint any more, or the next one is a single file.
    pub fn clear(&mut self) {
        self.abandon();
        self.parts.clear();
    }
}

/// Adds the removals that leave a part with exactly `keys`, whose records add up to `wanted`. False if no removals do.
fn reduce(dir: &Path, part: &mut Part, keys: &[Vec<u8>], wanted: Tally) -> io::Result<bool> {
    part.write_removals(dir)?;
    let (mut kept, mut gone) = (Tally::default(), BTreeSet::new());
    let mut reader = part.read(dir, None)?;
    while let Some(changes) = reader.next()? {
        for op in changes.ops() {
            let is_live = keys.binary_search_by(|key| key[..].cmp(op.key())).is_ok();
            match op {
                Op::Put { key, value } if is_live => kept.add(key, value),
                Op::Put { key, .. } => drop(gone.insert(key.to_vec())),
                Op::Delete { .. } if is_live => return Ok(false),
                Op::Delete { key } => drop(gone.remove(&key[..])),
            }
        }
    }
    if kept != wanted {
        return Ok(false);
    }
    for key in gone {
        codec::delete(&mut part.removals, &key);
    }
    part.tally = wanted;
    part.write_removals(dir).map(|()| true)
}

/// The parts of one checkpoint, to be made durable on another thread.
pub struct SealedParts {
    dir: PathBuf,
    checkpoint: String,
    parts: Vec<Part>,
    /// The numbers of the parts that could not be synced or read back.
    failed: Vec<u64>,
}

impl SealedParts {
    /// Syncs and reads back what is new in each part, and writes their list. This must succeed before
    /// [`CheckpointFile::prove`]. Whether it does or not, [`Parts::proven`] is to be told.
    pub fn prove(&mut self, goes_on: &dyn Fn() -> bool) -> Result<(), EngineError> {
        let (dir, mut result) = (&self.dir, Ok(()));
        for part in &mut self.parts {
            if !goes_on() {
                return Err(EngineError::fatal(
                    "checkpoint",
                    dir,
                    "its verification was stopped",
                ));
            }
            if part.verified == Some(part.position) {
                continue;
            }
            let read_back = part.sync(dir).and_then(|()| {
                let mut reader = part.read(dir, part.verified)?;
                while reader.next()?.is_some() {}
                Ok(())
            });
            match read_back {
                Ok(()) => part.verified = Some(part.position),
                Err(error) => {
                    self.failed.push(part.number);
                    result = Err(read_error(&part.path(dir), &error));
                }
            }
        }
        result?;
        files::create_dir_all(dir)
            .and_then(|()| list::write(dir, &self.checkpoint, &self.parts))
            .map_err(|error| io_error(dir, "write the list of parts in", &error))
    }
}
