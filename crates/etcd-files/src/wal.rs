//! etcd's write-ahead log: what was acknowledged, and had not reached the backend when etcd ended.
//!
//! ```text
//!   file    := frame* | zeros                    member/wal/<number>-<first index>.wal, in order of their names
//!   frame   := length u56 le | 0x80 + padding u8, or 0 | record | padding to 8 bytes
//!   record  := protobuf { 1 kind, 2 crc, 3 data }          crc: CRC-32C of the data of all records so far
//!   kind    := 1 ids | 2 raftpb.Entry | 3 raftpb.HardState | 4 the crc that a file begins with | 5 a snapshot's place
//! ```
//!
//! An entry replaces those from its index on. All that remain are applied, also beyond the logged commit index: etcd
//! acknowledges before it notes that. The price is that a write whose client got no answer may take effect.

mod writer;

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use rusd_bbolt::Source;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::ids::{Index, Term};
use rusd_proto::request::has_plain_password;
use rusd_proto::{EtcdError, raftpb};
use rusd_state::{Entry, EntryKind, StateMachine};

use crate::BackupError;

pub use writer::{SEGMENT_BYTES, WalWriter, snap_file};

pub(crate) const IDS: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const HARD_STATE: i64 = 3;
pub(crate) const CRC: i64 = 4;
pub(crate) const SNAPSHOT: i64 = 5;

/// What a disk writes whole or not at all.
const SECTOR_BYTES: usize = 512;
/// etcd commits its backend ten times a second.
const TAIL_BYTES_MAX: usize = 2 << 30;
/// How much of a file is read at a time.
const READ_BYTES: u64 = 1 << 20;

#[derive(Message)]
pub(crate) struct Record {
    #[prost(int64, tag = "1")]
    pub kind: i64,
    #[prost(uint32, tag = "2")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

#[derive(Clone, Copy, Message)]
pub(crate) struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Ids {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// A snapshot record.
#[derive(Clone, Message)]
pub(crate) struct Snapshot {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(message, optional, tag = "3")]
    pub conf: Option<raftpb::ConfState>,
}

/// The file in `member/snap` that belongs to a snapshot record. It holds a `raftpb.Snapshot`.
#[derive(Message)]
pub(crate) struct SnapFile {
    #[prost(uint32, tag = "1")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

/// The verified records of one file.
pub(crate) struct Records<'a> {
    name: &'a str,
    file: &'a dyn Source,
    /// The last file may end in a write that a crash has torn.
    is_last: bool,
    /// Runs through all files. None before the first record: older files are removed.
    pub crc: Option<u32>,
    /// Where the frame that was read last begins.
    at: u64,
    /// Where the next one begins.
    next: u64,
    /// Where the last record is, without its frame.
    pub span: Range<u64>,
    size: u64,
    buffer: Bytes,
    buffer_at: u64,
}

impl<'a> Records<'a> {
    pub fn new(
        name: &'a str,
        file: &'a dyn Source,
        is_last: bool,
        crc: Option<u32>,
    ) -> Result<Self, BackupError> {
        Ok(Self {
            name,
            file,
            is_last,
            crc,
            at: 0,
            next: 0,
            span: 0..0,
            size: file.size()?,
            buffer: Bytes::new(),
            buffer_at: 0,
        })
    }

    /// The error for the frame that was read last.
    pub fn damaged(&self) -> BackupError {
        BackupError::Wal(format!("is damaged in {}, at byte {}", self.name, self.at))
    }

    /// The next record; None at the end.
    pub fn read(&mut self) -> Result<Option<Record>, BackupError> {
        self.at = self.next;
        let word = self.bytes(self.at, 8)?.first_chunk().copied();
        let Some(word) = word.filter(|word| *word != [0; 8]) else {
            return self.end();
        };
        let (start, length) = (self.at + 8, u64::from_le_bytes(word) & (u64::MAX >> 8));
        let padded = length.next_multiple_of(8);
        if u64::from(word[7] & 0x7f) != padded - length {
            return Err(self.damaged());
        }
        let frame = self.bytes(start, padded)?;
        (self.span, self.next) = (start..start + length, start + padded);
        let record = (length <= frame.len() as u64).then(|| frame.slice(..length as usize));
        match record.and_then(|bytes| self.verified(bytes)) {
            Some(record) => Ok(Some(record)),
            None if self.is_last && (self.next > self.size || is_torn(&frame, start)) => self.end(),
            None => Err(self.damaged()),
        }
    }

    /// Call it after the last record. Returns what follows it, up to the last part that is not zeros.
    pub fn rest(&mut self) -> Result<Bytes, BackupError> {
        let zeros = vec![0; READ_BYTES as usize];
        let mut end = self.at;
        for offset in (self.at..self.size).step_by(zeros.len()) {
            let part = self.bytes(offset, READ_BYTES)?;
            if part != zeros[..part.len()] {
                end = offset + part.len() as u64;
            }
        }
        let mut rest = vec![0; (end - self.at) as usize];
        self.file.fill(&mut rest, self.at)?;
        Ok(rest.into())
    }

    /// Call it after the last record. What ended the file was damage, not a torn write, if intact records follow it.
    pub fn check_end(&mut self) -> Result<(), BackupError> {
        let rest = self.rest()?;
        let is_chained = |at| {
            let (first, next) = frame_at(&rest, at)?;
            let (second, _) = frame_at(&rest, next)?;
            Some(crc32c::crc32c_append(first.crc, &second.data) == second.crc)
        };
        match (0..rest.len())
            .step_by(8)
            .any(|at| is_chained(at) == Some(true))
        {
            true => Err(self.damaged()),
            false => Ok(()),
        }
    }

    /// A file gets its name once its first records are synced, so it is never empty.
    fn end(&self) -> Result<Option<Record>, BackupError> {
        match self.at {
            0 => Err(self.damaged()),
            _ => Ok(None),
        }
    }

    /// Up to `length` bytes; fewer at the end of the file. Offsets never decrease.
    fn bytes(&mut self, offset: u64, length: u64) -> Result<Bytes, BackupError> {
        let offset = offset.min(self.size);
        let length = length.min(self.size - offset);
        if offset + length > self.buffer_at + self.buffer.len() as u64 {
            let mut buffer = vec![0; length.max(READ_BYTES).min(self.size - offset) as usize];
            self.file.fill(&mut buffer, offset)?;
            (self.buffer, self.buffer_at) = (buffer.into(), offset);
        }
        let start = (offset - self.buffer_at) as usize;
        Ok(self.buffer.slice(start..start + length as usize))
    }

    fn verified(&mut self, bytes: Bytes) -> Option<Record> {
        let record = Record::decode(bytes).ok()?;
        let before = self.crc.or((record.kind == CRC).then_some(record.crc))?;
        self.crc = Some(record.crc);
        (crc32c::crc32c_append(before, &record.data) == record.crc).then_some(record)
    }
}

/// The unverified entry or hard state whose frame begins at `at`, and where the next frame begins.
fn frame_at(bytes: &Bytes, at: usize) -> Option<(Record, usize)> {
    let word = u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?);
    let (start, length) = (at + 8, usize::try_from(word & (u64::MAX >> 8)).ok()?);
    let frame = bytes
        .get(start..)?
        .get(..length)
        .filter(|it| !it.is_empty())?;
    let record = Record::decode(bytes.slice_ref(frame)).ok()?;
    let is_known = matches!(record.kind, ENTRY | HARD_STATE) && !record.data.is_empty();
    is_known.then_some((record, start + length.next_multiple_of(8)))
}

/// A request to etcd 2's store, bare or wrapped: either has this field, and no other request does.
#[derive(Message)]
struct V2Mark {
    #[prost(bytes = "bytes", optional, tag = "2")]
    mark: Option<Bytes>,
}

/// The entries of a log behind those that a state has applied.
#[derive(Default)]
pub struct Tail {
    applied: u64,
    entries: Vec<raftpb::Entry>,
    bytes: usize,
    commit: u64,
    /// The index of the last entry read, applied or not.
    newest: u64,
    /// None before the first record: older files are removed.
    crc: Option<u32>,
}

impl Tail {
    /// None yet.
    pub fn behind(machine: &StateMachine) -> Self {
        let (Index(applied), _) = machine.applied();
        Self {
            applied,
            ..Self::default()
        }
    }

    /// Reads all files, oldest first.
    pub fn read_all<S: Source>(
        machine: &StateMachine,
        files: &[(String, S)],
    ) -> Result<Self, BackupError> {
        let mut tail = Self::behind(machine);
        for ((name, file), number) in files.iter().zip(1..) {
            tail.read(name, file, number == files.len())?;
        }
        Ok(tail)
    }

    /// Whether any entry is a put, a delete or a transaction.
    pub fn has_writes(&self) -> bool {
        let is_write = |request: InternalRaftRequest| {
            request.put.is_some() || request.delete_range.is_some() || request.txn.is_some()
        };
        let requests = self
            .entries
            .iter()
            .filter_map(|it| request_of(it.clone()).ok());
        let mut requests = requests.filter_map(|it| InternalRaftRequest::decode(it).ok());
        requests.any(is_write)
    }

    /// Reads the next file. The last one may end in a write that a crash has torn.
    pub fn read(
        &mut self,
        name: &str,
        file: &dyn Source,
        is_last: bool,
    ) -> Result<(), BackupError> {
        let mut records = Records::new(name, file, is_last, self.crc)?;
        while let Some(record) = records.read()? {
            self.take(record).ok_or_else(|| records.damaged())?;
            if self.bytes > TAIL_BYTES_MAX {
                return Err(BackupError::Wal(
                    "is too far ahead of its backend".to_owned(),
                ));
            }
        }
        self.crc = records.crc;
        Ok(())
    }

    fn take(&mut self, record: Record) -> Option<()> {
        match record.kind {
            ENTRY => {
                let entry = raftpb::Entry::decode(record.data).ok()?;
                let kept = self
                    .entries
                    .partition_point(|older| older.index < entry.index);
                self.entries.truncate(kept);
                self.newest = entry.index;
                if entry.index > self.applied {
                    self.bytes += size_of_val(&entry) + entry.data.len();
                    self.entries.push(entry);
                }
            }
            HARD_STATE => self.commit = HardState::decode(record.data).ok()?.commit,
            IDS | CRC | SNAPSHOT => {}
            _ => return None,
        }
        Some(())
    }

    /// Applies what they do to the data, and gives it to the engine; the membership is left as it is. Returns how many
    /// there were.
    pub fn replay(self, machine: &mut StateMachine) -> Result<usize, BackupError> {
        // A hole of zeros looks like the end.
        if self.newest.max(self.commit) < self.applied {
            return Err(BackupError::Wal(format!(
                "ends before entry {}, the last one that its backend applied",
                self.applied
            )));
        }
        let count = self.entries.len();
        let last = self
            .entries
            .last()
            .map_or(self.applied, |entry| entry.index);
        if last != self.applied + count as u64 || last < self.commit {
            let (applied, end) = (self.applied, last.max(self.commit));
            return Err(BackupError::Wal(format!(
                "lacks entries between {applied}, the last one that its backend applied, and {end}"
            )));
        }
        // Permissions are checked as 3.7 does, and earlier versions let more pass: they may have acknowledged it.
        let has_same_rules = machine.members().cluster_version() == Some("3.7.0");
        for entry in self.entries {
            let index = Index(entry.index);
            let applied = machine.apply(Entry {
                index,
                term: Term(entry.term),
                kind: EntryKind::Request,
                data: request_of(entry)?,
                wanted: false,
            })?;
            let refusal = applied.and_then(|applied| applied.result.err());
            if refusal == Some(EtcdError::PermissionDenied) && !has_same_rules {
                return Err(BackupError::Wal(format!(
                    "has a request in entry {index} whose permission check depends on the etcd version"
                )));
            }
        }
        machine.seal();
        if let Some(sealed) = machine.take_sealed() {
            let engine = machine.engine();
            sealed.write_in_parts(|part| engine.write(part))?;
            machine.wrote(sealed.seq);
        }
        machine.publish();
        Ok(count)
    }
}

/// Whether a sector of a frame was never written: files are made of zeros.
fn is_torn(frame: &[u8], offset: u64) -> bool {
    let to_border = SECTOR_BYTES - (offset % SECTOR_BYTES as u64) as usize;
    let (first, rest) = frame.split_at(to_border.min(frame.len()));
    let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_BYTES));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}

/// What of an entry concerns the data; nothing if it is empty.
fn request_of(entry: raftpb::Entry) -> Result<Bytes, BackupError> {
    let is_v2 = V2Mark::decode(entry.data.clone()).is_ok_and(|request| request.mark.is_some());
    if is_v2 || entry.r#type != raftpb::EntryType::EntryNormal as i32 {
        return Ok(Bytes::new());
    }
    // What cannot be decoded, the state machine refuses.
    let request = InternalRaftRequest::decode(entry.data.clone()).unwrap_or_default();
    if has_plain_password(&request) {
        return Err(BackupError::Wal(format!(
            "has a password in entry {} that etcd 3.4 has yet to hash",
            entry.index
        )));
    }
    Ok(entry.data)
}
