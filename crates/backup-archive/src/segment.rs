//! Segments: consecutive entries of the Raft log, with their times and what the live cluster computed from them.
//!
//! ```text
//!   .seg     := sealed
//!   .pack    := (length u32 | sealed)*           in log order; segments may overlap
//!   sealed   := zstd(segment), or age(zstd(segment))
//!
//!   segment  := protobuf { 1 id of the claim, 2 timeline, 3 after, 4 anchor index, 5 anchor request ID,
//!                          6 entry*, 7 mark*, 8 digest, 9 compaction*, 10 maximum of learners, 11 minimum lease TTL,
//!                          12 index of an undated mark*, 13 the uploader checks its clock }
//!   entry    := { 1 term, 2 is a membership change, 3 data }
//!   mark     := { 1 index, 2 time, 3 revision (0: unknown), 4 number of keys, 5 since }      the last entry has one
//!   since    := the entries after the previous mark were applied at unknown times between this and the time;
//!               0: they were applied just before the time
//!   undated  := they were committed at unknown times after since, and the mark's time only orders it
//!   digest   := map from the name of a part of the state to its sum, after the last entry; may be empty
//!   compaction := { 1 revision, 2 previous compacted revision, 3 HashKV }
//! ```

use crate::sealing::{AGE_MAGIC, compress};
use crate::{
    Anchor, ArchiveError, Claim, Identities, LogObject, Objects, Point, Recipients, Result, Shape,
    Tip,
};
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use rusd_proto::RequestKind;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::request::{encode, request_id};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// No segment is larger, compressed or not. It is the limit of a protobuf message.
const BYTES_MAX: u64 = 1 << 31;

/// A mark or a base snapshot whose time must be raised by more than this, so that times never go back, is undated.
pub const RAISED_MS_MAX: u64 = 1_000;

/// A committed entry.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    /// Its term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Whether it changes the membership.
    #[prost(bool, tag = "2")]
    pub is_conf_change: bool,
    /// Its data, as in the Raft log.
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

/// An observation of the live member: at this time it had applied the log through this index.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mark {
    /// The applied index.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The time.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// The revision; 0 if it was not observed.
    #[prost(int64, tag = "3")]
    pub revision: i64,
    /// The number of keys, if the revision was observed.
    #[prost(uint64, tag = "4")]
    pub keys: u64,
    /// If not 0, the entries after the previous mark were applied at unknown times from this one on.
    #[prost(uint64, tag = "5")]
    pub since_ms: u64,
}

/// The HashKV that a member computes at each compaction.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Compaction {
    /// The revision of the compaction.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// That of the compaction before it.
    #[prost(int64, tag = "2")]
    pub previous: i64,
    /// The hash.
    #[prost(fixed32, tag = "3")]
    pub hash: u32,
}

/// See the module.
#[derive(Clone, PartialEq, Message)]
pub struct Segment {
    #[prost(fixed64, tag = "1")]
    pub(crate) claim_id: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) timeline: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) after: u64,
    /// The anchor of the log through `after`.
    #[prost(uint64, tag = "4")]
    pub(crate) anchor_index: u64,
    #[prost(fixed64, tag = "5")]
    pub(crate) anchor_request: u64,
    #[prost(message, repeated, tag = "6")]
    pub(crate) entries: Vec<Entry>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) marks: Vec<Mark>,
    /// The sums of leases, users and alarms after the last entry.
    #[prost(btree_map = "string, string", tag = "8")]
    pub digest: BTreeMap<String, String>,
    /// The hashes of recent compactions.
    #[prost(message, repeated, tag = "9")]
    pub compactions: Vec<Compaction>,
    /// The member's `--max-learners`, on which the result of an entry may depend.
    #[prost(uint32, tag = "10")]
    pub learners_max: u32,
    /// The member's minimum lease TTL, likewise.
    #[prost(int64, tag = "11")]
    pub lease_ttl_min_s: i64,
    /// The indexes of the undated marks, ascending.
    #[prost(uint64, repeated, tag = "12")]
    pub(crate) undated: Vec<u64>,
    /// False in the segments of release 2ff4538, which knew no undated marks.
    #[prost(bool, tag = "13")]
    pub(crate) is_clock_checked: bool,
}

impl Mark {
    /// As `since_ms`, it tells [`Segment::new`] that the member does not know when the entries were committed.
    pub const UNDATED: u64 = u64::MAX;
}

impl Entry {
    /// This entry as the anchor of a log, if it has a request ID.
    pub fn anchor(&self, index: u64) -> Option<Anchor> {
        let id = request_id(&self.data).filter(|id| !self.is_conf_change && id.0 != 0)?;
        Some(Anchor {
            index,
            request: id.0,
        })
    }

    /// Removes the secret of a simple token and any password that is not hashed. Neither is part of the state.
    fn without_secrets(self) -> Self {
        use RequestKind::{AuthUserAdd, AuthUserChangePassword, Authenticate};
        let kind = RequestKind::of(&self.data);
        if self.is_conf_change
            || !matches!(kind, Authenticate | AuthUserAdd | AuthUserChangePassword)
        {
            return self;
        }
        // A login has no effect on the state. Nor has a request that cannot be decoded.
        let request = InternalRaftRequest::decode(self.data.clone()).ok();
        let mut request = request.filter(|_| kind != Authenticate).unwrap_or_default();
        if let Some(add) = &mut request.auth_user_add {
            add.password.clear();
        }
        if let Some(change) = &mut request.auth_user_change_password {
            change.password.clear();
        }
        let data = encode(request_id(&self.data).unwrap_or_default(), request);
        Self { data, ..self }
    }
}

/// The last anchor among the entries that follow `after`.
pub fn last_anchor(after: u64, entries: &[Entry]) -> Option<Anchor> {
    let mut entries = entries.iter().enumerate().rev();
    entries.find_map(|(at, entry)| entry.anchor(after + 1 + at as u64))
}

impl Segment {
    /// A segment of the entries that follow `from`. `marks` are in log order, and reach the last entry or beyond.
    pub fn new(claim: &Claim, from: Tip, entries: Vec<Entry>, marks: &[Mark]) -> Self {
        let after = from.point.index;
        let last = after + entries.len() as u64;
        let mut floor_ms = from.point.time_ms;
        let (mut kept, mut undated) = (Vec::<Mark>::new(), Vec::new());
        for mark in marks.iter().filter(|mark| mark.index > after) {
            let is_undated = mark.since_ms == Mark::UNDATED
                || floor_ms.saturating_sub(mark.time_ms) > RAISED_MS_MAX;
            let since_ms = match mark.since_ms {
                _ if is_undated => floor_ms,
                0 => 0,
                since_ms => since_ms.max(floor_ms),
            };
            if is_undated && kept.last().is_none_or(|it| it.index < last) {
                undated.push(mark.index.min(last));
            }
            if mark.index <= last {
                // Times never go back, whatever the clocks of successive uploaders say.
                floor_ms = floor_ms.max(mark.time_ms);
                kept.push(Mark {
                    time_ms: floor_ms,
                    since_ms,
                    ..*mark
                });
            } else if kept.last().is_none_or(|it| it.index < last) {
                // The segment ends between two marks. The time of the second is not restorable yet.
                kept.push(Mark {
                    index: last,
                    time_ms: floor_ms.max(mark.time_ms.saturating_sub(1)),
                    since_ms,
                    ..Mark::default()
                });
            }
        }
        Self {
            claim_id: claim.id,
            timeline: claim.timeline,
            after,
            anchor_index: from.anchor.index,
            anchor_request: from.anchor.request,
            entries: entries.into_iter().map(Entry::without_secrets).collect(),
            marks: kept,
            undated,
            is_clock_checked: true,
            ..Self::default()
        }
    }

    /// The index of its last entry.
    pub fn last(&self) -> u64 {
        self.after.saturating_add(self.entries.len() as u64)
    }

    /// The anchor of the log through `index`, which is in the segment or directly before it.
    pub(crate) fn anchor_at(&self, index: u64) -> Anchor {
        let count = usize::try_from(index.saturating_sub(self.after)).unwrap_or(usize::MAX);
        let entries = self.entries.get(..count).unwrap_or(&self.entries);
        last_anchor(self.after, entries).unwrap_or(Anchor {
            index: self.anchor_index,
            request: self.anchor_request,
        })
    }

    /// Uploads the segment, which follows `from`.
    pub fn write(
        &self,
        objects: &dyn Objects,
        recipients: &Recipients,
        from: Tip,
        writer: u64,
    ) -> Result<LogObject> {
        let seal = || -> io::Result<Vec<u8>> {
            let mut encoder = compress(recipients.encrypt(Vec::new())?)?;
            encoder.write_all(&self.encode_to_vec())?;
            encoder.finish()?.finish()
        };
        let sealed = seal().map_err(ArchiveError::local)?;
        let object = idle(self.timeline, self.tip(from), writer);
        store(objects, object, self.after, Shape::Segment, sealed)
    }

    fn tip(&self, from: Tip) -> Tip {
        let revisions = self.marks.iter().map(|mark| mark.revision);
        let point = Point {
            index: self.last(),
            time_ms: self
                .marks
                .last()
                .map_or(from.point.time_ms, |it| it.time_ms),
            revision: revisions.fold(from.point.revision, i64::max),
        };
        let anchor = self.anchor_at(point.index);
        Tip { point, anchor }
    }
}

fn idle(timeline: u32, tip: Tip, writer: u64) -> LogObject {
    LogObject {
        timeline,
        after: tip.point.index,
        tip,
        writer,
        crc: 0,
        shape: Shape::Idle,
        bytes: 0,
    }
}

/// Uploads `bytes` as an object that ends like `end`.
fn store(
    objects: &dyn Objects,
    end: LogObject,
    after: u64,
    shape: Shape,
    bytes: Vec<u8>,
) -> Result<LogObject> {
    let object = LogObject {
        after,
        shape,
        crc: crc32c::crc32c(&bytes),
        bytes: bytes.len() as u64,
        ..end
    };
    objects.create_once(&object.name(), bytes.into())?;
    Ok(object)
}

/// Records that the log still ends at `tip`.
pub fn write_idle(
    objects: &dyn Objects,
    timeline: u32,
    tip: Tip,
    writer: u64,
) -> Result<LogObject> {
    let object = idle(timeline, tip, writer);
    objects.create_once(&object.name(), Bytes::new())?;
    Ok(object)
}

/// The sealed segments of an object, after a check of its CRC.
pub(crate) fn fetch(objects: &dyn Objects, object: &LogObject) -> Result<Vec<Bytes>> {
    let name = object.name();
    if object.bytes > BYTES_MAX {
        return Err(ArchiveError::damaged(&name, "it is too large"));
    }
    let mut bytes = objects.read(&name, None)?;
    if crc32c::crc32c(&bytes) != object.crc {
        return Err(ArchiveError::damaged(
            &name,
            "it does not match the checksum in its name",
        ));
    }
    if object.shape != Shape::Pack {
        return Ok(vec![bytes]);
    }
    let mut parts = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.try_get_u32().ok().map(|length| length as usize);
        let length = length.filter(|length| *length <= bytes.len());
        let length = length.ok_or_else(|| ArchiveError::damaged(&name, "it is truncated"))?;
        parts.push(bytes.split_to(length));
    }
    Ok(parts)
}

/// Uploads consecutive objects as one pack, without decrypting them. The parts stay.
pub fn merge(objects: &dyn Objects, parts: &[LogObject]) -> Result<()> {
    let Some((first, last)) = parts.first().zip(parts.last()) else {
        return Ok(());
    };
    let mut pack = Vec::new();
    for part in parts {
        for sealed in fetch(objects, part)? {
            add_to_pack(&mut pack, &sealed)?;
        }
    }
    store(objects, *last, first.after, Shape::Pack, pack).map(drop)
}

fn add_to_pack(pack: &mut Vec<u8>, sealed: &[u8]) -> Result<()> {
    pack.put_u32(u32::try_from(sealed.len()).map_err(ArchiveError::local)?);
    pack.extend_from_slice(sealed);
    Ok(())
}

/// A pack of the first segments of another, as far as they end by the entry `through`. They stay encrypted.
pub(crate) fn prefix(
    objects: &dyn Objects,
    keys: &Identities,
    (claim, whole): (Claim, LogObject),
    through: u64,
) -> Result<Option<(LogObject, Bytes)>> {
    let (mut pack, mut tip) = (Vec::new(), claim.start);
    for (segment, sealed) in read(objects, keys, claim, whole)?.zip(fetch(objects, &whole)?) {
        let segment = segment?;
        if segment.last() > through {
            break;
        }
        add_to_pack(&mut pack, &sealed)?;
        tip = segment.tip(tip);
    }
    let object = LogObject {
        tip,
        crc: crc32c::crc32c(&pack),
        bytes: pack.len() as u64,
        ..whole
    };
    Ok((!pack.is_empty()).then(|| (object, pack.into())))
}

/// The segments of an object, one at a time. Each is checked against the timeline and the object's name.
pub(crate) fn read<'a>(
    objects: &dyn Objects,
    keys: &'a Identities,
    claim: Claim,
    object: LogObject,
) -> Result<impl Iterator<Item = Result<Segment>> + use<'a>> {
    let (parts, name) = (fetch(objects, &object)?, object.name());
    let count = parts.len();
    Ok(parts.into_iter().zip(1..).map(move |(sealed, number)| {
        let plain = keys.decrypt(&name, sealed.starts_with(AGE_MAGIC), sealed.reader())?;
        let mut encoded = Vec::new();
        zstd::Decoder::new(plain)
            .and_then(|decoder| decoder.take(BYTES_MAX).read_to_end(&mut encoded))
            .map_err(|error| ArchiveError::damaged(&name, error))?;
        let segment = Segment::decode(Bytes::from(encoded));
        let segment = segment.map_err(|error| ArchiveError::damaged(&name, error))?;
        if (segment.claim_id, segment.timeline) != (claim.id, claim.timeline) {
            return Err(ArchiveError::damaged(
                &name,
                "it belongs to another timeline or archive",
            ));
        }
        let end = segment.marks.last().map(|mark| (mark.index, mark.time_ms));
        let named_end = (object.last(), object.tip.point.time_ms);
        let is_as_named = (number > 1 || segment.after == object.after)
            && (number < count || end == Some(named_end))
            && end.is_some_and(|(index, _)| index == segment.last());
        match is_as_named {
            true => Ok(segment),
            false => Err(ArchiveError::damaged(
                &name,
                "it holds other entries than its name says",
            )),
        }
    }))
}
