//! The journals of the index: the records that were added and removed since the base, in the order of the writes.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rusd_proto::ids::Revision;

use super::IndexEntry;
use super::base::Head;
use crate::engine::files;
use crate::engine::frames::{
    FrameReader, FrameWriter, Position, invalid, put_bytes, take_array, take_bytes,
};
use crate::revision::RecordRevision;

const FIRST_LINE: &[u8] = b"rusd index journal format 1\n";
const NAME_PREFIX: &str = "journal-";
/// The sums before and after the changes of a frame.
const SUMS_BYTES: usize = 32;
/// A long run of changes is cut into frames of about this size.
const FRAME_BYTES: usize = 128 << 10;
const REMOVED: u8 = 0;
const ADDED: u8 = 1;

pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{NAME_PREFIX}{number:06}"))
}

/// Removes all journals but the `kept` ones.
pub(super) fn remove_others(dir: &Path, kept: Range<u64>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_prefix(NAME_PREFIX));
        let number = number.and_then(|number| number.parse::<u64>().ok());
        if number.is_some_and(|number| !kept.contains(&number)) {
            files::remove_if_there(&entry.path())?;
        }
    }
    Ok(())
}

/// One change of a frame.
pub(super) enum Change<'a> {
    /// The user's key, and the entry.
    Added(&'a [u8], IndexEntry),
    Removed(RecordRevision),
}

impl<'a> Change<'a> {
    pub(super) fn decode(from: &mut &'a [u8]) -> io::Result<Self> {
        match take_array(from)? {
            [ADDED] => Ok(Self::Added(take_bytes(from)?, IndexEntry::decode(from)?)),
            [REMOVED] => Ok(Self::Removed(RecordRevision {
                main: Revision(i64::from_be_bytes(take_array(from)?)),
                sub: u32::from_be_bytes(take_array(from)?).into(),
            })),
            _ => Err(invalid("a change is of an unknown kind")),
        }
    }
}

/// Reads the frames of one journal, each of which must continue from the state that the one before has reached.
pub(super) struct JournalReader {
    frames: FrameReader,
    frame: Vec<u8>,
    /// The state after the last frame.
    pub sum: u128,
}

impl JournalReader {
    pub(super) fn open(dir: &Path, number: u64, sum: u128) -> io::Result<Self> {
        Ok(Self {
            frames: FrameReader::open(&path(dir, number), FIRST_LINE)?,
            frame: Vec::new(),
            sum,
        })
    }

    /// The changes of the next frame.
    pub(super) fn next(&mut self) -> io::Result<Option<&[u8]>> {
        if !self.frames.next(&mut self.frame)? {
            return Ok(None);
        }
        let mut rest = &self.frame[..];
        if u128::from_be_bytes(take_array(&mut rest)?) != self.sum {
            return Err(invalid("a journal continues from another state"));
        }
        self.sum = u128::from_be_bytes(take_array(&mut rest)?);
        Ok(Some(rest))
    }
}

/// The newest journal.
pub(super) struct Journal {
    dir: PathBuf,
    pub number: u64,
    frames: FrameWriter,
    /// The next frame: room for its sums, then its changes.
    frame: Vec<u8>,
    /// The state after the last frame.
    pub sum: u128,
    /// The size at which the next journal begins.
    bytes_max: u64,
    is_synced: bool,
}

impl Journal {
    /// Begins a journal at the state `sum`.
    pub(super) fn create(dir: &Path, number: u64, sum: u128, bytes_max: u64) -> io::Result<Self> {
        let frames = FrameWriter::create(&path(dir, number), FIRST_LINE)?;
        files::sync_dir(dir)?;
        Ok(Self::with(dir, number, frames, sum, bytes_max))
    }

    /// Finds the place in the journals at which the engine's state `sum` is reached, and discards all that follows.
    pub(super) fn resume(dir: &Path, base: Head, sum: u128, bytes_max: u64) -> io::Result<Self> {
        let first = base.next_journal;
        if base.sum == sum {
            remove_others(dir, 0..0)?;
            return Self::create(dir, first, sum, bytes_max);
        }
        let (number, position) = find(dir, base, sum)?;
        remove_others(dir, first..number + 1)?;
        let frames = FrameWriter::resume(&path(dir, number), position)?;
        Ok(Self::with(dir, number, frames, sum, bytes_max))
    }

    fn with(dir: &Path, number: u64, frames: FrameWriter, sum: u128, bytes_max: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            number,
            frames,
            frame: vec![0; SUMS_BYTES],
            sum,
            bytes_max,
            is_synced: false,
        }
    }

    pub(super) fn add(&mut self, engine_key: &[u8], record: &[u8]) -> io::Result<()> {
        let (key, entry) = IndexEntry::of(engine_key, record)?;
        self.frame.push(ADDED);
        put_bytes(&mut self.frame, key);
        entry.encode(&mut self.frame);
        Ok(())
    }

    pub(super) fn remove(&mut self, engine_key: &[u8]) -> io::Result<()> {
        let revision = RecordRevision::from_engine_key(engine_key);
        let (revision, _) = revision.ok_or_else(|| invalid("a removed key is no revision"))?;
        self.frame.push(REMOVED);
        self.frame.extend(revision.main.0.to_be_bytes());
        self.frame.extend((revision.sub as u32).to_be_bytes());
        Ok(())
    }

    pub(super) fn has_full_frame(&self) -> bool {
        self.frame.len() as u64 >= self.bytes_max.min(FRAME_BYTES as u64)
    }

    /// Writes the changes so far, which bring the engine to the state `sum`.
    pub(super) fn end_frame(&mut self, sum: u128) -> io::Result<()> {
        if sum == self.sum && self.frame.len() == SUMS_BYTES {
            return Ok(());
        }
        self.frame[..16].copy_from_slice(&self.sum.to_be_bytes());
        self.frame[16..SUMS_BYTES].copy_from_slice(&sum.to_be_bytes());
        self.frames.write(&self.frame)?;
        self.frame.truncate(SUMS_BYTES);
        self.frame.shrink_to(2 * FRAME_BYTES);
        (self.sum, self.is_synced) = (sum, false);
        if self.frames.position().bytes >= self.bytes_max {
            self.frames.sync()?;
            *self = Self::create(&self.dir, self.number + 1, sum, self.bytes_max)?;
        }
        Ok(())
    }

    /// The file, if it was written since the last call. The caller syncs it.
    pub(super) fn take_unsynced(&mut self) -> Option<Arc<File>> {
        (!std::mem::replace(&mut self.is_synced, true)).then(|| self.frames.file())
    }
}

/// The journal and the place in it at which the state `sum` is reached.
fn find(dir: &Path, base: Head, sum: u128) -> io::Result<(u64, Position)> {
    let (mut number, mut reached) = (base.next_journal, base.sum);
    while path(dir, number).exists() {
        let mut journal = JournalReader::open(dir, number, reached)?;
        while journal.next()?.is_some() {
            if journal.sum == sum {
                return Ok((number, journal.frames.position()));
            }
        }
        (number, reached) = (number + 1, journal.sum);
    }
    Err(invalid("it does not describe the engine's current state"))
}
