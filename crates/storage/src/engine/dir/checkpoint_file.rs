//! What a checkpoint is written to: one file, compressed, of changes in the order in which they are to be made.
//!
//! ```text
//!   file   := "rusd checkpoint format 1\n"  frame*  end
//!   frame  := length u32 | crc u32 | changes, deflated     (integers big-endian; crc is CRC-32C of what follows)
//!   end    := 0 u32      | crc u32 | tally                 (records u64, bytes u64, sum u128)
//! ```
//!
//! Nobody reads from a checkpoint but the one who makes an engine of it again, so it needs no order that allows to look
//! something up, no free space and no index: about the bytes of the records themselves, before they are compressed. It
//! is made while the engine is written, so a record may come more than once, or be removed again; what the changes come
//! to in the end is the state.
//!
//! Format 2 is the same with another first line. It holds no records of `kv_rev`: those are in [`Parts`](super::Parts).
//!
//! Making it and using it takes the memory of one frame. The [`Tally`] at its end says what the engine that is made of
//! it has to hold, whatever was damaged.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;

use super::name::Name;
use super::{io_error, parts};
use crate::engine::{
    Engine, EngineError, Op, Tally, WriteBatch, check_checkpoint_room, codec, files,
};

const MAGIC: &[u8] = b"rusd checkpoint format 1\n";
const MAGIC_WITH_PARTS: &[u8] = b"rusd checkpoint format 2\n";

/// Changes that make a frame. Far more than what the compression looks back at, 32 KiB.
const FRAME_BYTES: usize = 256 << 10;

/// A checkpoint that is being written.
pub struct CheckpointFile {
    name: Name,
    path: PathBuf,
    file: File,
    unsynced: files::Unsynced,
    /// Parts of it with changes.
    frames: u64,
    /// Changes that are not in the file yet.
    changes: Vec<u8>,
}

/// What is to be a checkpoint: complete, durable, and read back.
pub struct Proven {
    pub(super) name: Name,
}

impl CheckpointFile {
    pub(super) fn create(base: &Path, name: Name) -> Result<Self, EngineError> {
        Self::create_as(base, name, MAGIC)
    }

    pub(super) fn create_with_parts(base: &Path, name: Name) -> Result<Self, EngineError> {
        Self::create_as(base, name, MAGIC_WITH_PARTS)
    }

    pub(super) fn name(&self) -> String {
        self.name.to_string()
    }

    fn create_as(base: &Path, name: Name, magic: &[u8]) -> Result<Self, EngineError> {
        let path = base.join(name.to_string());
        let create = || {
            let mut file = files::create(&path)?;
            match file.write_all(magic) {
                Ok(()) => Ok(file),
                // A full disk should not get fuller with each try. If it stays, the next open removes it.
                Err(error) => files::remove_if_there(&path).and(Err(error)),
            }
        };
        let file = create().map_err(|error| io_error(&path, "create", &error))?;
        Ok(Self {
            name,
            path,
            file,
            unsynced: files::Unsynced::default(),
            frames: 0,
            changes: Vec::with_capacity(FRAME_BYTES),
        })
    }

    /// Adds records.
    pub fn load(&mut self, records: &[(Bytes, Bytes)]) -> Result<(), EngineError> {
        records.iter().try_for_each(|(key, value)| {
            codec::put(&mut self.changes, key, value);
            self.end_full_frame()
        })
    }

    /// Adds changes, of what it has already too.
    pub fn change(&mut self, changes: &WriteBatch) -> Result<(), EngineError> {
        changes.ops().iter().try_for_each(|op| {
            match op {
                Op::Put { key, value } => codec::put(&mut self.changes, key, value),
                Op::Delete { key } => codec::delete(&mut self.changes, key),
            }
            self.end_full_frame()
        })
    }

    /// Makes durable what is in the file.
    pub fn persist(&mut self) -> Result<(), EngineError> {
        self.unsynced.clear();
        let synced = self.file.sync_data();
        synced.map_err(|error| io_error(&self.path, "sync", &error))
    }

    /// Whether the disk has room for more of it.
    pub fn check_room(&self) -> Result<(), EngineError> {
        check_checkpoint_room(&self.path, 0)
    }

    /// Gives up, and removes the file.
    pub fn abandon(self) -> Result<(), EngineError> {
        files::remove_if_there(&self.path).map_err(|error| io_error(&self.path, "remove", &error))
    }

    /// Completes the file, whose changes come to records of this tally, and reads it back: the log will be cut for it.
    /// If that fails, or `goes_on` says no more, the file is removed.
    pub fn prove(
        mut self,
        tally: &Tally,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<Proven, EngineError> {
        let proven = self.finish(tally).and_then(|()| self.read_back(goes_on));
        if let Err(error) = proven {
            if let Err(error) = self.abandon() {
                tracing::warn!(%error, "cannot remove an unfinished checkpoint; the next start removes it");
            }
            return Err(error);
        }
        Ok(Proven { name: self.name })
    }

    fn read_back(&self, goes_on: &dyn Fn() -> bool) -> Result<(), EngineError> {
        let file = File::open(&self.path);
        let file = file.and_then(|file| files::forget_cached(&file).map(|()| file));
        let file = file.map_err(|error| io_error(&self.path, "read back", &error))?;
        let mut frames = 0;
        read(&self.path, file, &mut |_changes| {
            frames += 1;
            match goes_on() {
                true => Ok(()),
                false => Err(EngineError::fatal(
                    "checkpoint",
                    &self.path,
                    "its verification was stopped",
                )),
            }
        })?;
        if frames != self.frames {
            let reason = format!("wrote {} frames, but read back {frames}", self.frames);
            return Err(EngineError::rebuild("checkpoint", &self.path, reason));
        }
        Ok(())
    }

    fn finish(&mut self, tally: &Tally) -> Result<(), EngineError> {
        if !self.changes.is_empty() {
            self.end_frame()?;
        }
        let tally = tally.encode();
        self.write(0, &tally)?;
        let base = self.path.parent().unwrap_or(&self.path);
        let synced = files::sync(&self.file).and_then(|()| files::sync_dir(base));
        synced.map_err(|error| io_error(&self.path, "sync", &error))
    }

    fn end_full_frame(&mut self) -> Result<(), EngineError> {
        match self.changes.len() < FRAME_BYTES {
            true => Ok(()),
            false => self.end_frame(),
        }
    }

    fn end_frame(&mut self) -> Result<(), EngineError> {
        let mut deflated = DeflateEncoder::new(Vec::new(), Compression::fast());
        let deflated = deflated
            .write_all(&self.changes)
            .and_then(|()| deflated.finish())
            .map_err(|error| io_error(&self.path, "compress data for", &error))?;
        self.changes.clear();
        self.frames += 1;
        self.write(deflated.len() as u32, &deflated)?;
        match self.unsynced.add(deflated.len()) {
            true => self.persist(),
            false => Ok(()),
        }
    }

    fn write(&mut self, length: u32, content: &[u8]) -> Result<(), EngineError> {
        let mut frame = Vec::with_capacity(8 + content.len());
        frame.extend_from_slice(&length.to_be_bytes());
        frame.extend_from_slice(&crc32c::crc32c(content).to_be_bytes());
        frame.extend_from_slice(content);
        let written = self.file.write_all(&frame);
        written.map_err(|error| io_error(&self.path, "write", &error))
    }
}

/// Makes the changes of a checkpoint on an empty engine. `done` is told of every frame, in bytes of its changes.
///
/// [`EngineError::Rebuild`] means that the checkpoint is damaged.
pub(super) fn restore(
    path: &Path,
    engine: &dyn Engine,
    done: &mut dyn FnMut(u64),
) -> Result<(), EngineError> {
    let expected = visit(path, &mut |changes| {
        engine.write(&changes)?;
        done(changes.bytes() as u64);
        Ok(())
    })?;
    match engine.tally().filter(|found| *found != expected) {
        None => Ok(()),
        Some(found) => {
            let reason = format!("expected {expected}, found {found}");
            Err(EngineError::rebuild("checkpoint", path, reason))
        }
    }
}

/// Visits all changes of a checkpoint and of its parts, as the disk has them. Returns the tally that they must come to.
pub(super) fn visit(
    path: &Path,
    visit: &mut dyn FnMut(WriteBatch) -> Result<(), EngineError>,
) -> Result<Tally, EngineError> {
    let file = File::open(path).and_then(|file| files::forget_cached(&file).map(|()| file));
    let file = file.map_err(|error| parts::read_error(path, &error))?;
    let (expected, has_parts) = read(path, file, visit)?;
    if has_parts {
        parts::restore(path, visit)?;
    }
    Ok(expected)
}

/// Reads a whole checkpoint. Returns what its changes have to come to, and whether it has parts.
fn read(
    path: &Path,
    file: File,
    visit: &mut dyn FnMut(WriteBatch) -> Result<(), EngineError>,
) -> Result<(Tally, bool), EngineError> {
    let damaged = |reason: &str| EngineError::rebuild("checkpoint", path, reason);
    let mut file = BufReader::new(file);
    let magic = take(&mut file, MAGIC.len() as u64);
    let magic = magic.map_err(|error| io_error(path, "read", &error))?;
    if magic != MAGIC && magic != MAGIC_WITH_PARTS {
        return Err(damaged("it has no checkpoint header"));
    }
    loop {
        let frame = Frame::read(&mut file).map_err(|error| io_error(path, "read", &error))?;
        match frame.ok_or_else(|| damaged("a frame is missing, or its checksum is wrong"))? {
            Frame::Changes(deflated) => {
                let changes = inflate(&deflated).and_then(codec::decode);
                visit(changes.ok_or_else(|| damaged("a frame cannot be decoded"))?)?;
            }
            Frame::End(tally) => {
                let tally = Tally::decode(&tally)
                    .ok_or_else(|| damaged("its last frame cannot be decoded"))?;
                return Ok((tally, magic == MAGIC_WITH_PARTS));
            }
        }
    }
}

enum Frame {
    Changes(Vec<u8>),
    End(Vec<u8>),
}

impl Frame {
    /// `None` if what there is is not one. Nothing is taken into memory before its checksum is known to be right: a
    /// damaged length may be that of the whole file.
    fn read(file: &mut (impl Read + Seek)) -> io::Result<Option<Self>> {
        let header = take(file, 8)?;
        let Some((length, crc)) = header.split_first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length);
        let bytes = match length {
            0 => Tally::BYTES as u64,
            length => length.into(),
        };
        let begin = file.stream_position()?;
        if checksum(&mut file.take(bytes))?.to_be_bytes() != crc {
            return Ok(None);
        }
        file.seek(SeekFrom::Start(begin))?;
        let content = take(file, bytes)?;
        Ok(Some(match length {
            0 => Self::End(content),
            _ => Self::Changes(content),
        }))
    }
}

fn checksum(content: &mut impl Read) -> io::Result<u32> {
    let (mut crc, mut part) = (0, [0; 16 << 10]);
    loop {
        match content.read(&mut part)? {
            0 => return Ok(crc),
            bytes => crc = crc32c::crc32c_append(crc, &part[..bytes]),
        }
    }
}

/// So many bytes, or what there is.
fn take(file: &mut impl Read, bytes: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    file.take(bytes).read_to_end(&mut content)?;
    Ok(content)
}

fn inflate(deflated: &[u8]) -> Option<Bytes> {
    let mut changes = Vec::with_capacity(FRAME_BYTES);
    DeflateDecoder::new(deflated)
        .read_to_end(&mut changes)
        .ok()?;
    Some(changes.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use super::*;
    use crate::engine::{Direction, EngineKind, EngineOptions, Tree};

    fn engine(dir: &Path) -> Arc<dyn Engine> {
        crate::engine::open(dir, &EngineOptions::new(EngineKind::Redb)).unwrap()
    }

    fn content(engine: &dyn Engine) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut all = Vec::new();
        let visit = &mut |key: &[u8], value: &[u8]| {
            all.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        engine
            .scan(b"", &[0xff], Direction::Forward, visit)
            .unwrap();
        all
    }

    /// A checkpoint of a few frames, with records that were changed while it was made; and what it comes to.
    fn checkpoint(base: &Path) -> (PathBuf, Arc<dyn Engine>) {
        let name = Name::parse("checkpoint-000007-redb").unwrap();
        let mut file = CheckpointFile::create(base, name).unwrap();
        let live = engine(&base.join("live"));
        let key = |n: u32| Bytes::from(Tree::KvRev.key(&n.to_be_bytes()));
        let mut loaded = WriteBatch::new();
        let records: Vec<_> = (0..400)
            .map(|n| (key(n), Bytes::from(vec![n as u8; 2000])))
            .collect();
        for (key, value) in &records {
            loaded.put(key.clone(), value.clone());
        }
        file.load(&records).unwrap();
        live.write(&loaded).unwrap();
        let mut changes = WriteBatch::new();
        changes.delete(key(3));
        changes.put(key(5), "changed");
        changes.put(key(3000), "appended");
        changes.put(Tree::Meta.key(b"applied"), "7");
        file.change(&changes).unwrap();
        live.write(&changes).unwrap();
        file.finish(&live.tally().unwrap()).unwrap();
        (file.path, live)
    }

    #[test]
    fn an_engine_made_of_it_holds_what_the_changes_come_to() {
        let base = tempfile::tempdir().unwrap();
        let (path, live) = checkpoint(base.path());
        assert!(path.metadata().unwrap().len() < 40_000, "it is compressed");
        let restored = engine(&base.path().join("restored"));
        let (mut frames, mut bytes) = (0, 0);
        let mut count = |part| (frames, bytes) = (frames + 1, bytes + part);
        restore(&path, &*restored, &mut count).unwrap();
        assert!(frames > 2 && bytes > 800_000);
        assert_eq!(content(&*restored), content(&*live));
        assert_eq!(restored.tally(), live.tally());
    }

    /// The disk has not kept what it was given, and says nothing.
    #[test]
    fn one_that_does_not_read_back_as_it_was_written_is_none() {
        let base = tempfile::tempdir().unwrap();
        let name = Name::parse("checkpoint-000007-redb").unwrap();
        let mut file = CheckpointFile::create(base.path(), name).unwrap();
        let records: Vec<_> = (0..400_u32)
            .map(|n| {
                let key = Tree::KvRev.key(&n.to_be_bytes());
                (Bytes::from(key), Bytes::from(vec![n as u8; 2000]))
            })
            .collect();
        file.load(&records).unwrap();
        let path = file.path.clone();
        let mut kept = std::fs::read(&path).unwrap();
        let at = kept.len() / 2;
        kept[at] ^= 1;
        std::fs::write(&path, kept).unwrap();
        let error = file.prove(&Tally::default(), &|| true).err().unwrap();
        assert!(error.is_rebuild(), "{error}");
        assert!(!path.exists());
    }

    #[test]
    fn p7_whatever_is_wrong_with_it_is_damage() {
        let base = tempfile::tempdir().unwrap();
        let (path, _) = checkpoint(base.path());
        let whole = std::fs::read(&path).unwrap();
        let restored = engine(&base.path().join("restored"));
        let frame =
            |at: usize| 8 + u32::from_be_bytes(whole[at..at + 4].try_into().unwrap()) as usize;
        let second = MAGIC.len() + frame(MAGIC.len());
        let without_a_frame = [MAGIC, &whole[second..]].concat();
        let mut damaged = vec![without_a_frame, Vec::new()];
        for at in (0..whole.len())
            .step_by(whole.len() / 40)
            .chain(whole.len() - 40..whole.len())
        {
            damaged.push(whole[..at].to_vec());
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            damaged.push(flipped);
        }
        for bytes in damaged {
            std::fs::write(&path, bytes).unwrap();
            let error = restore(&path, &*restored, &mut |_| {}).unwrap_err();
            assert!(error.is_rebuild(), "{error}");
            assert!(
                error.to_string().contains(path.to_str().unwrap()),
                "{error}"
            );
        }
    }
}
