//! Base snapshots. `age -d` and `zstd -d` turn one into a snapshot file that `etcdutl` restores.
//!
//! ```text
//!   .db.zst      := header | zstd(etcd snapshot with its SHA-256)
//!   .db.zst.age  := age(the same)
//!
//!   header  := 0x184d2a50 u32 le | length of the rest u32 le | CRC-32C of info u32 | info     zstd skips this frame
//!   info    := protobuf { 1 id of the claim, 2 timeline, 3 index, 4 time, 5 HashKV, 6 digest, 7 record*, 8 claim,
//!                         9 the time is in doubt }
//!   record  := { 1 key, 2 value }       the member tree, of which etcd's snapshot lacks a part
//!   claim   := a copy of timeline.json, which is used if that is missing; may be absent
//! ```

use crate::notes::{Note, Remark, Sum};
use crate::scratch::Scratch;
use crate::sealing::compress;
use crate::{ArchiveError, Base, Claim, Identities, Objects, Point, Recipients, Result};
use bytes::{Buf, Bytes};
use prost::Message;
use rusd_etcd_files::{Checksum, Export, Progress};
use rusd_storage::engine::Tree;
use rusd_storage::mvcc::Snapshot;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};

const SKIPPABLE_FRAME: u32 = 0x184d_2a50;
const INFO_BYTES_MAX: u32 = 64 << 20;
/// The size of one read request.
const READ_BYTES: u64 = 8 << 20;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Info {
    #[prost(fixed64, tag = "1")]
    claim_id: u64,
    #[prost(uint32, tag = "2")]
    timeline: u32,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(uint64, tag = "4")]
    time_ms: u64,
    #[prost(fixed32, optional, tag = "5")]
    pub hash: Option<u32>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub digest: BTreeMap<String, String>,
    /// It includes the rules by which the cluster applies entries, which replay must follow.
    #[prost(message, repeated, tag = "7")]
    pub members: Vec<Record>,
    #[prost(bytes = "vec", tag = "8")]
    claim: Vec<u8>,
    #[prost(bool, tag = "9")]
    pub is_undated: bool,
}

/// A pinned state of the live member.
pub struct Source {
    /// The state.
    pub snapshot: Snapshot,
    /// The sums of its leases, users and alarms. May be empty.
    pub digest: BTreeMap<String, String>,
    /// A time at which the member had reached it.
    pub time_ms: u64,
}

/// What identifies a state of the live member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub(crate) index: u64,
    pub(crate) revision: i64,
    pub(crate) hash: u32,
    pub(crate) digest: BTreeMap<String, String>,
}

/// A base snapshot whose hash is known, and whose state is still pinned.
pub struct Prepared {
    base: Base,
    info: Info,
    recipients: Recipients,
    first: Bytes,
    export: Export,
}

/// A base snapshot that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// It.
    pub base: Base,
    /// Its size and checksum.
    pub sum: Sum,
}

impl Written {
    /// The note that records its sum.
    pub fn note(&self) -> Note {
        let (index, sum) = (self.base.point.index, self.sum);
        Note {
            timeline: self.base.timeline,
            time_ms: self.base.point.time_ms,
            remark: Remark::Sum { index, sum },
        }
    }
}

/// Runs an export's first pass, which computes HashKV. Returns the export and its first piece that is not empty.
fn measure(snapshot: Snapshot, check: &dyn Fn() -> Result<()>) -> Result<(Export, Bytes)> {
    let mut export = Export::new(snapshot).map_err(ArchiveError::local)?;
    let mut first = Bytes::new();
    while export.total_bytes().is_none() {
        check()?;
        let piece = export
            .next()
            .ok_or_else(|| ArchiveError::local("the snapshot is empty"))?;
        first = piece.map_err(ArchiveError::local)?;
    }
    Ok((export, first))
}

impl Source {
    /// Reads the state once, and releases it. `check` is called between steps, and aborts it by failing.
    pub fn fingerprint(self, check: &dyn Fn() -> Result<()>) -> Result<Fingerprint> {
        let standing = self.snapshot.standing();
        let hash = measure(self.snapshot, check)?.0.hash_kv();
        Ok(Fingerprint {
            index: standing.applied.index,
            revision: standing.revision.0,
            hash: hash.ok_or_else(|| ArchiveError::local("the snapshot has no hash"))?,
            digest: self.digest,
        })
    }

    /// Reads the state once. `is_undated` says that its time is in doubt.
    pub fn prepare(
        self,
        (claim, recipients): (&Claim, &Recipients),
        is_undated: bool,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<Prepared> {
        let standing = self.snapshot.standing();
        let point = Point {
            index: standing.applied.index,
            time_ms: self.time_ms,
            revision: standing.revision.0,
        };
        let record = |(key, value): (&[u8], &[u8])| Record {
            key: key.to_vec(),
            value: value.to_vec(),
        };
        let members = self.snapshot.small_tree(Tree::Member).map(record).collect();
        let (export, first) = measure(self.snapshot, check)?;
        Ok(Prepared {
            base: Base {
                timeline: claim.timeline,
                point,
                is_encrypted: !recipients.is_empty(),
                bytes: 0,
            },
            info: Info {
                claim_id: claim.id,
                timeline: claim.timeline,
                index: point.index,
                time_ms: point.time_ms,
                hash: export.hash_kv(),
                digest: self.digest,
                members,
                claim: claim.encode()?,
                is_undated,
            },
            recipients: recipients.clone(),
            first,
            export,
        })
    }
}

/// A writer that sums what passes.
struct Summing<'a>(&'a mut dyn Write, Sum);

impl Write for Summing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.0.write(bytes)?;
        self.1.add(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Prepared {
    /// Its last entry.
    pub fn index(&self) -> u64 {
        self.base.point.index
    }

    pub(crate) fn name(&self) -> String {
        self.base.name()
    }

    /// Writes the object, and releases the state.
    pub(crate) fn seal(
        self,
        output: &mut dyn Write,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<Written> {
        let mut pieces = std::iter::once(Ok(self.first))
            .chain(self.export)
            .map(|piece| {
                check().map_err(io::Error::other)?;
                piece.map_err(io::Error::other)
            });
        let mut output = Summing(output, Sum::default());
        seal(&mut output, &self.recipients, &self.info, &mut pieces)
            .map_err(ArchiveError::local)?;
        let (sum, bytes) = (output.1, output.1.bytes);
        let base = Base { bytes, ..self.base };
        Ok(Written { base, sum })
    }
}

/// Uploads a base snapshot without a temporary file. `check` is called between steps, and aborts it by failing.
pub fn write(
    objects: &dyn Objects,
    recipients: &Recipients,
    claim: &Claim,
    source: Source,
    check: &dyn Fn() -> Result<()>,
) -> Result<Base> {
    let prepared = source.prepare((claim, recipients), false, check)?;
    let unguarded: crate::Guard = std::sync::Arc::new(|| Ok(()));
    Ok(prepared.upload(objects, &unguarded, check)?.base)
}

/// Reads a base snapshot back, and compares it with what was uploaded.
pub(crate) fn check_sum(
    objects: &dyn Objects,
    base: &Base,
    sum: Sum,
    check: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let (name, mut found) = (base.name(), Sum::default());
    for start in (0..base.bytes).step_by(READ_BYTES as usize) {
        check()?;
        found.add(&objects.read(&name, Some(start..base.bytes.min(start + READ_BYTES)))?);
    }
    let reason = "it differs from what was uploaded";
    (found == sum)
        .then_some(())
        .ok_or_else(|| ArchiveError::damaged(&name, reason))
}

fn seal(
    output: &mut dyn Write,
    recipients: &Recipients,
    info: &Info,
    pieces: &mut dyn Iterator<Item = io::Result<Bytes>>,
) -> io::Result<()> {
    let (mut output, info) = (recipients.encrypt(output)?, info.encode_to_vec());
    let length = u32::try_from(info.len() + 4).map_err(io::Error::other)?;
    output.write_all(&SKIPPABLE_FRAME.to_le_bytes())?;
    output.write_all(&length.to_le_bytes())?;
    output.write_all(&crc32c::crc32c(&info).to_be_bytes())?;
    output.write_all(&info)?;
    let (mut encoder, mut checksum) = (compress(output)?, Checksum::default());
    for piece in pieces {
        let piece = piece?;
        checksum.add(&piece);
        encoder.write_all(&piece)?;
    }
    encoder.write_all(&checksum.finish())?;
    encoder.finish()?.finish().map(drop)
}

/// Reads an object by ranges.
struct Download<'a> {
    objects: &'a dyn Objects,
    name: &'a str,
    rest: std::ops::Range<u64>,
    buffer: Bytes,
    progress: Progress<'a>,
    /// Set if the store fails, so that its error is not reported as damage.
    failure: &'a Cell<Option<ArchiveError>>,
}

impl Read for Download<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() && !self.rest.is_empty() {
            let range = self.rest.start..self.rest.end.min(self.rest.start + READ_BYTES);
            self.rest.start = range.end;
            self.buffer = self.objects.read(self.name, Some(range)).map_err(|error| {
                self.failure.set(Some(error));
                io::Error::other("the store has failed")
            })?;
            (self.progress)(self.buffer.len() as u64);
        }
        (&mut self.buffer).reader().read(into)
    }
}

/// Reads the header of a base, and gives it to `finish` with the rest.
fn open<T>(
    objects: &dyn Objects,
    keys: &Identities,
    base: &Base,
    progress: Progress<'_>,
    finish: impl FnOnce(Info, &mut dyn Read) -> Result<T>,
) -> Result<T> {
    let (name, failure) = (base.name(), Cell::new(None));
    let download = Download {
        objects,
        name: &name,
        rest: 0..base.bytes,
        buffer: Bytes::new(),
        progress,
        failure: &failure,
    };
    let plain = keys.decrypt(&name, base.is_encrypted, download);
    let read = plain.and_then(|mut plain| {
        let info = read_info(&mut plain).map_err(|error| ArchiveError::damaged(&name, error))?;
        finish(info, &mut plain)
    });
    failure.take().map_or(read, Err)
}

/// The copy of the claim in a base, if it has one.
pub(crate) fn read_claim(
    objects: &dyn Objects,
    keys: &Identities,
    base: &Base,
) -> Result<Option<Claim>> {
    let json = open(objects, keys, base, &|_| {}, |info, _| Ok(info.claim))?;
    let claim = (!json.is_empty()).then(|| Claim::decode(&base.name(), &json, base.timeline));
    claim.transpose()
}

/// The member tree in a base.
pub(crate) fn read_members(
    objects: &dyn Objects,
    keys: &Identities,
    base: &Base,
) -> Result<Vec<Record>> {
    open(objects, keys, base, &|_| {}, |info, _| Ok(info.members))
}

/// Downloads a base into an unnamed file below `scratch`, and verifies its checksums.
pub(crate) fn read(
    objects: &dyn Objects,
    keys: &Identities,
    (claim, base): (&Claim, &Base),
    scratch: &Scratch<'_>,
    progress: Progress<'_>,
) -> Result<(Info, File)> {
    let name = base.name();
    open(objects, keys, base, progress, |info, plain| {
        if (info.claim_id, info.timeline) != (claim.id, claim.timeline) {
            return Err(ArchiveError::damaged(
                &name,
                "it belongs to another timeline or archive",
            ));
        }
        if (info.index, info.time_ms) != (base.point.index, base.point.time_ms) {
            return Err(ArchiveError::damaged(
                &name,
                "it holds another state than its name says",
            ));
        }
        Ok((info, unpack(&name, plain, scratch)?))
    })
}

fn read_info(input: &mut dyn Read) -> io::Result<Info> {
    let mut header = [0; 12];
    input.read_exact(&mut header)?;
    let mut header = &header[..];
    let (magic, length, crc) = (header.get_u32_le(), header.get_u32_le(), header.get_u32());
    let wrong = || io::Error::other("its header is not valid");
    if magic != SKIPPABLE_FRAME || !(4..=INFO_BYTES_MAX).contains(&length) {
        return Err(wrong());
    }
    let mut info = vec![0; length as usize - 4];
    input.read_exact(&mut info)?;
    let decoded = Info::decode(&info[..]).ok();
    decoded
        .filter(|_| crc32c::crc32c(&info) == crc)
        .ok_or_else(wrong)
}

fn unpack(name: &str, input: impl Read, scratch: &Scratch<'_>) -> Result<File> {
    let damaged = |error| ArchiveError::damaged(name, error);
    let unwritable = |error| scratch.unwritable(error);
    let mut file = scratch.file()?;
    let mut decoder = zstd::Decoder::new(input).map_err(damaged)?;
    let mut buffer = vec![0; 256 << 10];
    loop {
        (scratch.guard)()?;
        match decoder.read(&mut buffer).map_err(damaged)? {
            0 => break,
            count => file.write_all(&buffer[..count]).map_err(unwritable)?,
        }
    }
    let reason = "the snapshot in it does not match its SHA-256";
    match rusd_etcd_files::verify(&file) {
        Ok(()) => Ok(file),
        Err(error) if error.is_local() => Err(ArchiveError::local(format!(
            "cannot read a temporary file in {}: {error}",
            scratch.dir.display()
        ))),
        Err(_) => Err(ArchiveError::damaged(name, reason)),
    }
}
