//! One part of a checkpoint: the records of a range of revisions, and the removals since.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::engine::files::Stamp;
use crate::engine::frames::{FrameReader, FrameWriter, Position, invalid};
use crate::engine::{Tally, WriteBatch, codec, files};

const FIRST_LINE: &[u8] = b"rusd checkpoint part format 1\n";
pub(super) const NAME_PREFIX: &str = "part-";
/// zstd's fastest regular level.
const LEVEL: i32 = 1;
/// The window covers a whole frame. That finds earlier versions of a large object, which is smaller and also faster.
const WINDOW_LOG: u32 = 21;
/// Up to this size, the length that a frame states is allocated at once.
const STATED_BYTES_MAX: u64 = 8 << 20;

#[derive(Clone, Debug)]
pub(super) struct Part {
    pub number: u64,
    /// It holds the records from `start` on and below `end`.
    pub start: Vec<u8>,
    pub end: Vec<u8>,
    /// Of the records that remain after all of its changes, `removals` included.
    pub tally: Tally,
    /// The bytes of all records that it was ever given.
    pub loaded_bytes: u64,
    /// The end of its changes. What follows in the file belongs to no checkpoint.
    pub position: Position,
    /// Encoded changes that are not in the file yet.
    pub removals: Vec<u8>,
    /// How far the file was synced and read back.
    pub verified: Option<Position>,
    /// A list may name it, so its file stays until another checkpoint is complete.
    pub is_listed: bool,
    /// The file as this process has left it, or first saw it.
    pub stamp: Option<Stamp>,
}

impl Part {
    pub(super) fn create(dir: &Path, number: u64, start: &[u8]) -> io::Result<Self> {
        let file = FrameWriter::create(&dir.join(name(number)), FIRST_LINE)?;
        Ok(Self {
            number,
            start: start.to_vec(),
            end: start.to_vec(),
            tally: Tally::default(),
            loaded_bytes: 0,
            position: file.position(),
            removals: Vec::new(),
            verified: None,
            is_listed: false,
            stamp: Stamp::of(&dir.join(name(number))),
        })
    }

    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(name(self.number))
    }

    /// Appends [compressed](compress) changes as one frame.
    pub(super) fn append(&mut self, dir: &Path, compressed: &[u8]) -> io::Result<()> {
        self.check_undisturbed(dir)?;
        let mut file = FrameWriter::resume(&self.path(dir), self.position)?;
        file.write(compressed)?;
        (self.position, self.stamp) = (file.position(), Stamp::of(&self.path(dir)));
        Ok(())
    }

    /// Fails if the file is missing, or is not as this process has left it.
    pub(super) fn check_undisturbed(&self, dir: &Path) -> io::Result<()> {
        match Stamp::of(&self.path(dir)) {
            None => Err(invalid("it is missing")),
            found if found == self.stamp => Ok(()),
            Some(_) => Err(invalid("another process has changed it")),
        }
    }

    pub(super) fn write_removals(&mut self, dir: &Path) -> io::Result<()> {
        match std::mem::take(&mut self.removals) {
            removals if removals.is_empty() => Ok(()),
            removals => self.append(dir, &compress(&removals)?),
        }
    }

    /// Syncs the file, so that the next read asks the disk.
    pub(super) fn sync(&self, dir: &Path) -> io::Result<()> {
        let file = File::open(self.path(dir))?;
        files::sync(&file)?;
        files::forget_cached(&file)
    }

    /// Reads its changes after `from`, or all of them.
    pub(super) fn read(&self, dir: &Path, from: Option<Position>) -> io::Result<PartReader> {
        let mut frames = FrameReader::open(&self.path(dir), FIRST_LINE)?;
        if let Some(from) = from {
            frames.seek(from)?;
        }
        Ok(PartReader {
            frames,
            frame: Vec::new(),
            end: self.position,
        })
    }
}

pub(super) fn compress(changes: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
    compressor.window_log(WINDOW_LOG)?;
    compressor.compress(changes)
}

/// Streaming copies each byte twice more, so it is only for large frames.
fn expand(frame: &[u8]) -> io::Result<Vec<u8>> {
    match zstd::zstd_safe::get_frame_content_size(frame) {
        Ok(Some(bytes @ ..=STATED_BYTES_MAX)) => zstd::bulk::decompress(frame, bytes as usize),
        _ => zstd::decode_all(frame),
    }
}

pub(super) fn name(number: u64) -> String {
    format!("{NAME_PREFIX}{number:06}")
}

pub(super) struct PartReader {
    frames: FrameReader,
    frame: Vec<u8>,
    end: Position,
}

impl PartReader {
    /// The changes of the next frame.
    pub(super) fn next(&mut self) -> io::Result<Option<WriteBatch>> {
        let position = self.frames.position();
        if position == self.end {
            return Ok(None);
        }
        if position.bytes >= self.end.bytes || !self.frames.next(&mut self.frame)? {
            return Err(invalid("it is not the part that the checkpoint lists"));
        }
        let changes = expand(&self.frame).ok();
        let changes = changes.and_then(|changes| codec::decode(changes.into()));
        let malformed = || invalid("a frame is malformed");
        changes.map(Some).ok_or_else(malformed)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn frames_of_any_size_expand_as_in_earlier_releases() {
        let object: [u8; 15_000] = StdRng::seed_from_u64(1).random();
        for gap in [0, 900_000, STATED_BYTES_MAX as usize] {
            let changes = [&object[..], &vec![0; gap], &object].concat();
            let frame = compress(&changes).unwrap();
            assert_eq!(frame.len() < 20_000, gap < 1 << 20);
            assert!(expand(&frame).unwrap() == changes);
            assert!(zstd::decode_all(&frame[..]).unwrap() == changes);
            assert!(expand(&frame[..frame.len() - 1]).is_err());
        }
    }
}
