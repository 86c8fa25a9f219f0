//! The base of the index: the entries of one state of the engine, sorted by key and then by revision.

use std::io;
use std::path::{Path, PathBuf};

use prost::encoding::encode_varint;

use super::IndexEntry;
use crate::engine::frames::{
    FrameReader, FrameWriter, invalid, put_bytes, take_array, take_bytes, take_number,
};
use crate::engine::{check_room, files};

const FIRST_LINE: &[u8] = b"rusd index base format 1\n";
const NAME: &str = "base";
const TEMPORARY_NAME: &str = "base.tmp";
const FRAME_BYTES: usize = 128 << 10;
/// The file is synced in steps of this size, so that no long sync delays the log's.
const SYNC_BYTES: u64 = 8 << 20;

/// The first frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    /// The sum of the engine's tally in the state that the base describes.
    pub sum: u128,
    /// The number of the journal that continues from that state.
    pub next_journal: u64,
}

/// Reads the entries in order.
pub(super) struct BaseReader {
    pub head: Head,
    frames: FrameReader,
    frame: Vec<u8>,
    /// How much of the frame has been read.
    at: usize,
    /// The key of the last entry.
    pub key: Vec<u8>,
}

impl BaseReader {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let mut frames = FrameReader::open(&dir.join(NAME), FIRST_LINE)?;
        let mut frame = Vec::new();
        frames.next(&mut frame)?;
        let fields = &mut &frame[..];
        let head = Head {
            sum: u128::from_be_bytes(take_array(fields)?),
            next_journal: u64::from_be_bytes(take_array(fields)?),
        };
        if head.next_journal >= 1 << 62 {
            return Err(invalid("the base names an impossible journal"));
        }
        Ok(Self {
            head,
            frames,
            at: frame.len(),
            frame,
            key: Vec::new(),
        })
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.frames.file_bytes()
    }

    /// The next entry. None after the last, and then this must not be called again.
    #[inline]
    pub(super) fn next(&mut self) -> io::Result<Option<IndexEntry>> {
        if self.at == self.frame.len() {
            if !self.frames.next(&mut self.frame)? {
                return Err(invalid("the base is truncated"));
            }
            self.at = 0;
            if self.frame.is_empty() {
                return Ok(None);
            }
        }
        let mut rest = &self.frame[self.at..];
        let shared = take_number(&mut rest)?;
        if shared > self.key.len() as u64 {
            return Err(invalid("a key shares more than the key before it has"));
        }
        self.key.truncate(shared as usize);
        self.key.extend_from_slice(take_bytes(&mut rest)?);
        let entry = IndexEntry::decode(&mut rest)?;
        self.at = self.frame.len() - rest.len();
        Ok(Some(entry))
    }
}

/// Writes the next base beside the current one.
pub(super) struct BaseWriter {
    dir: PathBuf,
    frames: FrameWriter,
    frame: Vec<u8>,
    key: Vec<u8>,
    synced_bytes: u64,
}

impl BaseWriter {
    pub(super) fn create(dir: &Path, head: Head) -> io::Result<Self> {
        let mut frames = FrameWriter::create(&dir.join(TEMPORARY_NAME), FIRST_LINE)?;
        let next_journal = head.next_journal.to_be_bytes();
        frames.write(&[&head.sum.to_be_bytes()[..], &next_journal].concat())?;
        Ok(Self {
            dir: dir.to_owned(),
            frames,
            frame: Vec::new(),
            key: Vec::new(),
            synced_bytes: 0,
        })
    }

    pub(super) fn add(&mut self, key: &[u8], entry: &IndexEntry) -> io::Result<()> {
        let pairs = self.key.iter().zip(key);
        let shared = pairs.take_while(|(last, next)| last == next).count();
        encode_varint(shared as u64, &mut self.frame);
        put_bytes(&mut self.frame, &key[shared..]);
        entry.encode(&mut self.frame);
        self.key.truncate(shared);
        self.key.extend_from_slice(&key[shared..]);
        match self.frame.len() < FRAME_BYTES {
            true => Ok(()),
            false => self.end_frame(),
        }
    }

    fn end_frame(&mut self) -> io::Result<()> {
        check_room(&self.dir, 0).map_err(io::Error::other)?;
        self.frames.write(&self.frame)?;
        self.frame.clear();
        let bytes = self.frames.position().bytes;
        if bytes - self.synced_bytes >= SYNC_BYTES {
            self.synced_bytes = bytes;
            self.frames.sync()?;
        }
        Ok(())
    }

    /// Replaces the current base, atomically.
    pub(super) fn finish(mut self) -> io::Result<()> {
        if !self.frame.is_empty() {
            self.end_frame()?;
        }
        self.frames.write(&[])?;
        self.frames.sync()?;
        files::rename(&self.dir.join(TEMPORARY_NAME), &self.dir.join(NAME))?;
        files::sync_dir(&self.dir)
    }
}

/// Whether `dir` has a base, usable or not.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(NAME).is_file()
}

/// Removes what an interrupted [`BaseWriter`] has left.
pub(super) fn remove_temporary(dir: &Path) -> io::Result<()> {
    files::remove_if_there(&dir.join(TEMPORARY_NAME))
}
