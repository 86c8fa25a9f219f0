//! Files of checksummed frames, written and read in order.
//!
//! ```text
//!   file   := first line | frame*
//!   frame  := length u32 | crc u32 | content
//! ```
//!
//! `crc` is the CRC-32C of the first line and of the lengths and contents of all frames so far. A frame therefore
//! verifies only in its own file and at its own place.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use super::{crash, files};

const HEADER_BYTES: u64 = 8;

/// The error for a file whose content is not what was written.
pub(super) fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

/// A place between two frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub bytes: u64,
    pub crc: u32,
}

impl Position {
    fn after_line(line: &[u8]) -> Self {
        Self {
            bytes: line.len() as u64,
            crc: crc32c::crc32c(line),
        }
    }

    fn after(self, length: u32, content: &[u8]) -> Self {
        let crc = crc32c::crc32c_append(self.crc, &length.to_be_bytes());
        Self {
            bytes: self.bytes + HEADER_BYTES + u64::from(length),
            crc: crc32c::crc32c_append(crc, content),
        }
    }
}

/// Appends frames to a file.
pub(super) struct FrameWriter {
    file: Arc<File>,
    position: Position,
}

impl FrameWriter {
    /// Creates the file, or empties it.
    pub(super) fn create(path: &Path, line: &[u8]) -> io::Result<Self> {
        crash::point()?;
        rusd_held_files::check(path)?;
        let mut file = File::create(path)?;
        // Its inode may have been that of a longer file.
        crash::syncing(&file);
        file.write_all(line)?;
        Ok(Self {
            file: Arc::new(file),
            position: Position::after_line(line),
        })
    }

    /// Continues a file at `position`, and discards what follows it.
    pub(super) fn resume(path: &Path, position: Position) -> io::Result<Self> {
        crash::point()?;
        rusd_held_files::check(path)?;
        let file = OpenOptions::new().append(true).open(path)?;
        file.set_len(position.bytes)?;
        Ok(Self {
            file: Arc::new(file),
            position,
        })
    }

    pub(super) fn write(&mut self, content: &[u8]) -> io::Result<()> {
        let length = u32::try_from(content.len()).map_err(|_| invalid("a frame is too long"))?;
        let next = self.position.after(length, content);
        let frame = [&length.to_be_bytes(), &next.crc.to_be_bytes(), content].concat();
        crash::point()?;
        (&*self.file).write_all(&frame)?;
        self.position = next;
        Ok(())
    }

    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// The file, to be synced on another thread.
    pub(super) fn file(&self) -> Arc<File> {
        self.file.clone()
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        files::sync(&self.file)
    }
}

/// Reads the frames of a file.
pub(super) struct FrameReader {
    file: BufReader<File>,
    position: Position,
    file_bytes: u64,
}

impl FrameReader {
    pub(super) fn open(path: &Path, line: &[u8]) -> io::Result<Self> {
        let file = File::open(path)?;
        let file_bytes = file.metadata()?.len();
        let (mut file, mut found) = (BufReader::new(file), Vec::new());
        file.by_ref()
            .take(line.len() as u64)
            .read_to_end(&mut found)?;
        if found != line {
            return Err(invalid("a file does not start with the name of its format"));
        }
        Ok(Self {
            file,
            position: Position::after_line(line),
            file_bytes,
        })
    }

    /// Continues at a place that a writer of this file has reported.
    pub(super) fn seek(&mut self, position: Position) -> io::Result<()> {
        self.position = position;
        self.file.seek(SeekFrom::Start(position.bytes)).map(drop)
    }

    /// Replaces `content` by that of the next frame. False at the end of the file.
    pub(super) fn next(&mut self, content: &mut Vec<u8>) -> io::Result<bool> {
        let left = self.file_bytes.saturating_sub(self.position.bytes);
        if left == 0 {
            return Ok(false);
        }
        let torn = || invalid("a frame is incomplete");
        let left = left.checked_sub(HEADER_BYTES).ok_or_else(torn)?;
        let (mut length, mut crc) = ([0; 4], [0; 4]);
        self.file.read_exact(&mut length)?;
        self.file.read_exact(&mut crc)?;
        let length = u32::from_be_bytes(length);
        if u64::from(length) > left {
            return Err(torn());
        }
        content.resize(length as usize, 0);
        self.file.read_exact(content)?;
        let next = self.position.after(length, content);
        if next.crc.to_be_bytes() != crc {
            return Err(invalid("the checksum of a frame is wrong"));
        }
        self.position = next;
        Ok(true)
    }

    pub(super) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }
}

/// Takes a fixed number of bytes from the front of a frame's content.
pub(super) fn take_array<const N: usize>(from: &mut &[u8]) -> io::Result<[u8; N]> {
    let (first, rest) = from.split_first_chunk().ok_or_else(ends_early)?;
    *from = rest;
    Ok(*first)
}

/// Takes a varint from the front of a frame's content.
#[inline]
pub(super) fn take_number(from: &mut &[u8]) -> io::Result<u64> {
    // Most are below 128, and a start reads eight for each key.
    if let [first @ ..0x80, rest @ ..] = *from {
        *from = rest;
        return Ok(u64::from(*first));
    }
    prost::encoding::decode_varint(from).map_err(|_| ends_early())
}

/// Takes a varint and that many bytes from the front of a frame's content.
#[inline]
pub(super) fn take_bytes<'a>(from: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let length = usize::try_from(take_number(from)?).map_err(|_| ends_early())?;
    let (first, rest) = from.split_at_checked(length).ok_or_else(ends_early)?;
    *from = rest;
    Ok(first)
}

/// The counterpart of [`take_bytes`].
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    prost::encoding::encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn ends_early() -> io::Error {
    invalid("a frame ends inside a field")
}
