//! Verifying segments before raft-engine reads them.
//!
//! At open raft-engine checks the index part of every record, but the entries themselves only in the last one,
//! and it cannot tell a torn write from damage. So damage in the middle would either lose acknowledged entries in
//! silence or surface as a crash much later. This module reads every byte first and tells a torn tail from damage.
//!
//! ```text
//! segment  = magic | version u64 | alignment u64 | record*          (integers big endian unless noted)
//! record   = length u56 | compression u8 | items offset u64
//!          | entries | crc32 of entries u32 le                      (absent when there are no entries)
//!          | items   | crc32 of items, xor the segment's number, u32 le
//! items    = count varint | (region varint | kind u8 | item)*
//! ```
//!
//! *A torn tail* is the record that was being written when the power or the process failed: at most one record is
//! unsynced at any time (a truncation is part of the record of the next append), so nothing valid can follow it.
//! `torn` knows one when it sees it. *Damage* is any other record that does not verify, or one in a
//! segment other than the newest: a segment is synced to its end before the next one is begun. Damage is also a record
//! whose checksums match but which says what this program never writes there, wherever it is: raft-engine trusts such a
//! record, and panics over a length beyond its end or over entries that do not follow the ones before them.
//!
//! A crash does not shorten a prewritten segment. So it is also damage if that has less than its recorded length, and
//! ends inside a record. Earlier releases truncate it behind a record, and their start withdraws the length.
//!
//! Segments are read once, in order, and a record at a time: a segment may have any size. What is in memory is the
//! largest record, as it was when that was written, or what a damaged length claims, at most the rest of the segment.

use super::REGION;
use super::compression::expand;
use super::state::{
    FORMAT_VERSION_BEFORE, IDENTITY_KEY, INCARNATION_KEY, Identity, PREWRITTEN_KEY, Prewritten,
    SERIAL_KEY, Serial,
};
use super::torn::{self, Tail};
use super::wire::{read_string, read_u8, read_u64, read_varint};
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use thiserror::Error;

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const VERSION: u64 = 2;
/// Magic, version, alignment.
pub const SEGMENT_HEADER_BYTES: usize = MAGIC.len() + 16;
pub(super) const RECORD_HEADER_BYTES: usize = 16;
pub(super) const CHECKSUM_BYTES: usize = 4;
/// Bytes that the search for a later record computes checksums of. Only values made to look like records need more.
const SEARCH_BYTES_MAX: usize = 4 << 30;

const KIND_ENTRIES: u8 = 1;
const KIND_COMMAND: u8 = 2;
pub(super) const KIND_KEY_VALUE: u8 = 3;
const COMMAND_CLEAN: u8 = 1;
const COMMAND_COMPACT: u8 = 2;
pub(super) const OPERATION_PUT: u8 = 1;
const OPERATION_DELETE: u8 = 2;

const WIRE_VARINT: u64 = 0;
const WIRE_BYTES: u64 = 2;
const ENTRY_INDEX_FIELD: u64 = 3;

/// What a segment turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// Records that verify.
    pub records: usize,
    /// Where the last of them ends.
    pub valid_bytes: usize,
    /// Bytes of a torn record behind it; 0 if only preallocated zeros follow.
    pub torn_bytes: usize,
}

/// Why a segment is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Damage {
    /// It does not begin like a segment.
    #[error("it does not begin with the header of a log segment")]
    Header,
    /// Written by another version of the format.
    #[error("its format is version {0}, and this program knows version 2")]
    Version(u64),
    /// A record that does not verify, though it was written to its end, or something was written after it.
    #[error(
        "the record at byte {offset} is invalid ({fault}), and a torn write cannot be the cause"
    )]
    Record {
        /// Where the record starts.
        offset: usize,
        /// What is wrong with it.
        fault: Fault,
    },
    /// A record that nothing has happened to, and that was never written like this.
    #[error(
        "the record at byte {offset} is complete, but rusd does not write such a record there ({fault})"
    )]
    Foreign {
        /// Where the record starts.
        offset: usize,
        /// What is wrong with it.
        fault: Fault,
    },
    /// A prewritten segment has lost its end.
    #[error(
        "it ends inside the record at byte {offset}, but it was synced with {synced_bytes} bytes"
    )]
    Short {
        /// Where the record starts.
        offset: usize,
        /// The recorded length.
        synced_bytes: u64,
    },
    /// A record that does not verify, in a log of format 1, with too many possible records after it to check them all.
    #[error(
        "the record at byte {offset} is invalid, and has no serial number to tell a torn write from damage"
    )]
    Undecided {
        /// Where the record starts.
        offset: usize,
    },
}

/// Why a segment is not verified.
#[derive(Debug, Error)]
pub(crate) enum VerifyError {
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is refused.
    #[error(transparent)]
    Damage(#[from] Damage),
}

/// What is wrong with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Fault {
    /// Its length or layout is impossible.
    #[error("impossible length")]
    Length,
    /// Its entries cannot be expanded.
    #[error("unknown compression")]
    Compression,
    /// The entries do not match their checksum.
    #[error("checksum of the entries")]
    Entries,
    /// The items do not match their checksum.
    #[error("checksum of the index")]
    Items,
    /// The items, or the entries that they place, are not what their layout says.
    #[error("layout of the index or of an entry")]
    Layout,
    /// Its entries do not follow those of the records before it.
    #[error("entries are missing before it")]
    Hole,
    /// Its serial number is not the next one.
    #[error("records are missing before it")]
    Serial,
}

impl Fault {
    /// Whether an interrupted write may look like this. The others come after matching checksums.
    fn may_be_torn(self) -> bool {
        matches!(self, Self::Length | Self::Entries | Self::Items)
    }
}

/// What the records before a record allow it to say.
#[derive(Clone, Copy, Debug)]
pub struct Before {
    /// The last entry so far, if there is one.
    last: Option<u64>,
    /// The serial number of the last record, if it has one.
    serial: Option<Serial>,
    /// Version of the log's format, once a record says it.
    pub(super) version: Option<u32>,
    /// What has been moved to the rewrite queue says of the records that were there; None in that queue itself. Entries
    /// are left out of it that were truncated meanwhile, and raft-engine keeps notes of its own there.
    moved: Option<Option<Serial>>,
    /// The newest recorded length, unless a later start has withdrawn it.
    prewritten: Option<Prewritten>,
}

impl Before {
    /// The beginning of the rewrite queue.
    pub fn rewritten() -> Self {
        Self {
            last: None,
            serial: None,
            version: None,
            moved: None,
            prewritten: None,
        }
    }

    /// The beginning of the log queue, of which older segments may have been removed: after all of the rewrite queue,
    /// where what they still had has gone.
    pub fn log(rewritten: &Self) -> Self {
        Self {
            last: None,
            serial: None,
            version: rewritten.version,
            moved: Some(rewritten.serial),
            prewritten: None,
        }
    }

    fn is_rewritten(&self) -> bool {
        self.moved.is_none()
    }

    /// The recorded length of this segment.
    pub(super) fn synced_bytes(&self, number: u64) -> Option<u64> {
        let own = |it: &Prewritten| it.segment == number && !self.is_rewritten();
        self.prewritten.filter(own).map(|it| it.bytes)
    }

    fn append(&mut self, first: u64, count: u64) -> Result<(), Fault> {
        if !self.is_rewritten() && self.last.is_some_and(|last| first > last + 1) {
            return Err(Fault::Hole);
        }
        // The end is known not to overflow.
        self.last = Some(first + (count - 1));
        Ok(())
    }

    fn compact(&mut self, index: u64) {
        self.last = self.last.filter(|last| *last >= index);
    }

    /// Ends a record, which has this serial number.
    fn end(&mut self, serial: Option<Serial>) -> Result<(), Fault> {
        let before = self.serial.filter(|_| !self.is_rewritten());
        if before.is_some_and(|before| serial != Some(before.next())) {
            return Err(Fault::Serial);
        }
        self.serial = serial.or(self.serial);
        Ok(())
    }

    /// Judges what begins at `offset` and does not verify, at the end of the newest segment: the bytes of a torn write.
    fn judge(
        &self,
        segment: &mut (impl Read + Seek),
        offset: usize,
        fault: Fault,
        signature: u32,
    ) -> Result<usize, VerifyError> {
        let last = self.serial.or(self.moved.flatten());
        let tail = torn::judge(segment, offset, last.map(Serial::next))?;
        match tail {
            Tail::Zeros => Ok(0),
            // Several of its records may be unsynced. What they hold is in the log still, or will be missed.
            Tail::Torn { bytes } | Tail::Damaged { bytes } if self.is_rewritten() => Ok(bytes),
            Tail::Torn { bytes } | Tail::Damaged { bytes }
                if self.serial.is_none() && self.version == Some(FORMAT_VERSION_BEFORE) =>
            {
                let is_damaged = torn::is_complete(segment, offset, bytes)?
                    || has_record_after(segment, offset, signature)?;
                match is_damaged {
                    true => Err(Damage::Record { offset, fault }.into()),
                    false => Ok(bytes),
                }
            }
            Tail::Torn { bytes } => Ok(bytes),
            Tail::Damaged { .. } => Err(Damage::Record { offset, fault }.into()),
        }
    }
}

/// Whether a record with intact items begins anywhere after `offset`. Format 1 has no serial numbers, so this is how a
/// later write shows. The rest of the segment is in memory meanwhile, as it was in the version that wrote it.
fn has_record_after(
    segment: &mut (impl Read + Seek),
    offset: usize,
    signature: u32,
) -> Result<bool, VerifyError> {
    let (mut rest, mut budget) = (Vec::new(), SEARCH_BYTES_MAX);
    segment.seek(SeekFrom::Start(offset as u64 + 1))?;
    segment.read_to_end(&mut rest)?;
    // A length begins with a zero, and is not zero.
    let end = rest.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    for at in (0..end).filter(|at| rest[*at] == 0) {
        let rest = &rest[at..];
        let record = record_length(rest).and_then(|length| rest.get(..length));
        let Some(items) = record.and_then(|record| record.get(items_offset(record)?..)) else {
            continue;
        };
        budget = budget
            .checked_sub(items.len())
            .ok_or(Damage::Undecided { offset })?;
        if checked(items, signature).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Verifies a whole segment of the log queue by itself. `number` is the one in its file name; `newest` says whether
/// no other segment follows, so that a torn tail is acceptable.
pub fn verify(bytes: &[u8], number: u64, newest: bool) -> Result<Verified, Damage> {
    let mut before = Before::log(&Before::rewritten());
    let verified = verify_after(&mut before, &mut Cursor::new(bytes), number, newest);
    verified.map_err(|error| match error {
        VerifyError::Damage(damage) => damage,
        // Memory can always be read.
        VerifyError::Io(_) => Damage::Header,
    })
}

/// As [`verify`], for a segment that follows others.
pub(crate) fn verify_after(
    before: &mut Before,
    segment: &mut (impl Read + Seek),
    number: u64,
    newest: bool,
) -> Result<Verified, VerifyError> {
    let end = usize::try_from(segment.seek(SeekFrom::End(0))?).unwrap_or(usize::MAX);
    segment.rewind()?;
    let mut verified = Verified {
        records: 0,
        valid_bytes: 0,
        torn_bytes: 0,
    };
    if let Err(damage) = verify_header(segment, end)? {
        // A crash between creating the first segment and syncing its header leaves zeros, or a part of it.
        return if newest && began(segment, end)? {
            Ok(verified)
        } else {
            Err(damage.into())
        };
    }
    verified.valid_bytes = SEGMENT_HEADER_BYTES;
    let mut record = Vec::new();
    while verified.valid_bytes < end {
        let offset = verified.valid_bytes;
        read_record(segment, end - offset, &mut record)?;
        match verify_record(before, &record, number as u32) {
            Ok(()) => {
                verified.valid_bytes += record.len();
                verified.records += 1;
            }
            Err(fault) if !fault.may_be_torn() => {
                return Err(Damage::Foreign { offset, fault }.into());
            }
            Err(fault) if !newest => return Err(Damage::Record { offset, fault }.into()),
            Err(fault) => {
                let is_cut = record_length(&record).unwrap_or(RECORD_HEADER_BYTES) > end - offset;
                let is_short = |synced: &u64| is_cut && *synced > end as u64;
                if let Some(synced_bytes) = before.synced_bytes(number).filter(is_short) {
                    return Err(Damage::Short {
                        offset,
                        synced_bytes,
                    }
                    .into());
                }
                verified.torn_bytes = before.judge(segment, offset, fault, number as u32)?;
                break;
            }
        }
    }
    Ok(verified)
}

/// The bytes that every segment begins with.
pub(super) fn header() -> Vec<u8> {
    [MAGIC, &VERSION.to_be_bytes(), &0_u64.to_be_bytes()].concat()
}

fn verify_header(segment: &mut impl Read, end: usize) -> io::Result<Result<(), Damage>> {
    let mut header = vec![0; SEGMENT_HEADER_BYTES.min(end)];
    segment.read_exact(&mut header)?;
    let numbers = header.strip_prefix(MAGIC).and_then(|mut rest| {
        let rest = &mut rest;
        Some((read_u64(rest)?, read_u64(rest)?))
    });
    Ok(match numbers {
        Some((VERSION, 0)) => Ok(()),
        None | Some((VERSION, _)) => Err(Damage::Header),
        Some((version, _)) => Err(Damage::Version(version)),
    })
}

/// Whether a segment was created and nothing was written to it yet.
fn began(segment: &mut (impl Read + Seek), end: usize) -> io::Result<bool> {
    if let Tail::Zeros = torn::judge(segment, 0, None)? {
        return Ok(true);
    }
    if end >= SEGMENT_HEADER_BYTES {
        return Ok(false);
    }
    let mut header = vec![0; end];
    segment.rewind()?;
    segment.read_exact(&mut header)?;
    Ok(MAGIC.starts_with(&header[..end.min(MAGIC.len())]))
}

/// Reads the record that begins here, as long as it says it is; only its header if that cannot be.
fn read_record(segment: &mut impl Read, rest: usize, record: &mut Vec<u8>) -> io::Result<()> {
    record.resize(RECORD_HEADER_BYTES.min(rest), 0);
    segment.read_exact(record)?;
    if let Some(length) = record_length(record).filter(|length| *length <= rest) {
        record.resize(length, 0);
        segment.read_exact(&mut record[RECORD_HEADER_BYTES..])?;
    }
    Ok(())
}

/// What a record says of its length, if it may be.
pub(super) fn record_length(mut record: &[u8]) -> Option<usize> {
    let length = usize::try_from(read_u64(&mut record)? >> 8).ok()?;
    (length > RECORD_HEADER_BYTES + CHECKSUM_BYTES).then_some(length)
}

/// Where a record of a possible length says that its items begin, if they may.
fn items_offset(record: &[u8]) -> Option<usize> {
    let at = usize::try_from(read_u64(&mut record.get(8..)?)?).ok()?;
    (RECORD_HEADER_BYTES..record.len() - CHECKSUM_BYTES)
        .contains(&at)
        .then_some(at)
}

/// Verifies a record.
fn verify_record(before: &mut Before, record: &[u8], signature: u32) -> Result<(), Fault> {
    if record_length(record) != Some(record.len()) {
        return Err(Fault::Length);
    }
    let compression = read_u8(&mut &record[7..]).ok_or(Fault::Length)?;
    let items_at = items_offset(record).ok_or(Fault::Length)?;
    let items = checked(&record[items_at..], signature).ok_or(Fault::Items)?;
    let entries = match &record[RECORD_HEADER_BYTES..items_at] {
        [] => &[],
        entries => checked(entries, 0).ok_or(Fault::Entries)?,
    };
    let entries = expand(compression, entries).ok_or(Fault::Compression)?;
    // Only a record that verifies counts as one before the next.
    let mut after = *before;
    verify_items(&mut after, items, &entries)?;
    *before = after;
    Ok(())
}

/// The bytes before a trailing checksum, if it matches.
fn checked(bytes: &[u8], signature: u32) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
    let expected = u32::from_le_bytes(checksum.try_into().ok()?) ^ signature;
    (!content.is_empty() && crc32fast::hash(content) == expected).then_some(content)
}

/// Walks the items, so that raft-engine never meets a layout that it would trip over.
fn verify_items(before: &mut Before, mut items: &[u8], entries: &[u8]) -> Result<(), Fault> {
    let items = &mut items;
    let mut rest = Entries {
        bytes: entries,
        at: 0,
    };
    let mut serial = None;
    for _ in 0..read_varint(items).ok_or(Fault::Layout)? {
        match verify_item(before, items, &mut rest).ok_or(Fault::Layout)? {
            Item::Entries { first, count } => before.append(first, count)?,
            Item::Serial(found) => serial = Some(found),
            Item::Other => {}
        }
    }
    if !items.is_empty() {
        return Err(Fault::Layout);
    }
    before.end(serial)
}

/// The entries of a record, and how far the items have accounted for them.
struct Entries<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Entries<'a> {
    /// The next one, which ends at `end`.
    fn take_to(&mut self, end: u64) -> Option<&'a [u8]> {
        let entry = self.bytes.get(self.at..usize::try_from(end).ok()?)?;
        self.at += entry.len();
        Some(entry)
    }
}

/// What an item says.
enum Item {
    /// It places entries.
    Entries { first: u64, count: u64 },
    /// Which record this is.
    Serial(Serial),
    /// Nothing that matters to the records behind it.
    Other,
}

/// Walks one item.
fn verify_item(before: &mut Before, items: &mut &[u8], entries: &mut Entries<'_>) -> Option<Item> {
    let is_ours = read_varint(items)? == REGION;
    if !is_ours && !before.is_rewritten() {
        return None;
    }
    match read_u8(items)? {
        KIND_ENTRIES => {
            let count = read_varint(items)?;
            if count == 0 {
                return Some(Item::Other);
            }
            let first = read_varint(items)?;
            for index in first..first.checked_add(count)? {
                let entry = entries.take_to(read_varint(items)?)?;
                if entry_index(entry)? != index {
                    return None;
                }
            }
            return Some(Item::Entries { first, count });
        }
        KIND_COMMAND => match read_u8(items)? {
            COMMAND_CLEAN => before.last = None,
            COMMAND_COMPACT => before.compact(read_varint(items)?),
            _ => return None,
        },
        KIND_KEY_VALUE => {
            let operation = read_u8(items)?;
            let key = read_string(items)?;
            match operation {
                OPERATION_PUT => {
                    let value = read_string(items)?;
                    match key {
                        _ if !is_ours => {}
                        SERIAL_KEY => return Serial::decode(value).map(Item::Serial),
                        IDENTITY_KEY => before.version = Identity::decode(value).map(|it| it.0),
                        INCARNATION_KEY => before.prewritten = None,
                        PREWRITTEN_KEY => before.prewritten = Some(Prewritten::decode(value)?),
                        _ => {}
                    }
                }
                OPERATION_DELETE => {}
                _ => return None,
            }
        }
        _ => return None,
    }
    Some(Item::Other)
}

/// The index that an entry (`eraftpb.Entry`) names itself.
fn entry_index(mut entry: &[u8]) -> Option<u64> {
    let bytes = &mut entry;
    let mut index = 0;
    while !bytes.is_empty() {
        let tag = read_varint(bytes)?;
        match tag & 7 {
            WIRE_VARINT => {
                let value = read_varint(bytes)?;
                if tag >> 3 == ENTRY_INDEX_FIELD {
                    index = value;
                }
            }
            WIRE_BYTES => {
                read_string(bytes)?;
            }
            // An entry has numbers and byte strings only.
            _ => return None,
        }
    }
    Some(index)
}

#[cfg(test)]
mod tests;
