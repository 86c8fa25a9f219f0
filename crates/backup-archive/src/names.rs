//! The names of objects. They carry all that listing, merging and retention need, so none of these needs a private key.
//!
//! ```text
//!   TIMELINE/timeline.json                          the claim
//!   TIMELINE/base/INDEX-REVISION-TIME.db.zst        a base snapshot; .db.zst.age if it is encrypted
//!   TIMELINE/log/INDEX-REVISION-TIME-AFTER-ANCHOR-REQUEST-WRITER-CRC.seg      one segment
//!                                                                   .pack     several segments
//!                                                                   .idle     empty: no entries until TIME
//!
//!   TIMELINE         8 digits, from 1
//!   INDEX            20 digits: the last Raft log entry in the object
//!   REVISION, TIME   the revision had been reached at TIME, in milliseconds since 1970
//!   AFTER            the entry before the first one in the object
//!   ANCHOR, REQUEST  the index and the request ID (hexadecimal) of the last entry through INDEX that has an ID
//!   WRITER           the member that uploaded it (hexadecimal)
//!   CRC              CRC-32C of the object's bytes (hexadecimal)
//! ```

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;

/// A state of the cluster. Points are ordered by their index first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Point {
    /// The last log entry applied.
    pub index: u64,
    /// When the cluster had this state.
    pub time_ms: u64,
    /// Its revision. A lower bound at the end of a segment that was cut for its size.
    pub revision: i64,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = crate::time::show(self.time_ms);
        write!(f, "revision {} at {time}", self.revision)
    }
}

/// An entry that identifies a Raft log. A request ID contains the proposing member and its start time, so two logs with
/// the same ID at the same index are equal up to there. The default is no anchor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Anchor {
    /// The index of the entry.
    pub index: u64,
    /// Its request ID.
    pub request: u64,
}

/// An end of an archived log, from which an upload can continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tip {
    /// The state there.
    pub point: Point,
    /// The last entry with a request ID.
    pub anchor: Anchor,
}

/// A base snapshot in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base {
    /// Its timeline.
    pub timeline: u32,
    /// The state that it holds.
    pub point: Point,
    /// Whether it is an age file.
    pub is_encrypted: bool,
    /// Its size.
    pub bytes: u64,
}

/// What a log object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// Nothing. It records that the log still ended at its index.
    Idle,
    /// One segment.
    Segment,
    /// Several segments.
    Pack,
}

/// A log object in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogObject {
    /// Its timeline.
    pub timeline: u32,
    /// The entry before its first.
    pub after: u64,
    /// Its end.
    pub tip: Tip,
    /// The member that uploaded it.
    pub writer: u64,
    /// CRC-32C of its bytes.
    pub crc: u32,
    /// What it holds.
    pub shape: Shape,
    /// Its size.
    pub bytes: u64,
}

/// An object of the archive.
#[derive(Clone, Copy)]
pub(crate) enum Named {
    Claim(u32),
    Base(Base),
    Log(LogObject),
}

pub(crate) fn claim_name(timeline: u32) -> String {
    format!("{timeline:08}/timeline.json")
}

/// Sorts before the log objects that end at `index` or later, the timeline's claim, and all later timelines.
pub(crate) fn log_name_prefix(timeline: u32, index: u64) -> String {
    format!("{timeline:08}/log/{index:020}")
}

impl Base {
    /// Its name in the store.
    pub fn name(&self) -> String {
        let (timeline, point) = (self.timeline, self.point);
        let (index, revision, time_ms) = (point.index, point.revision, point.time_ms);
        let suffix = if self.is_encrypted { ".age" } else { "" };
        format!("{timeline:08}/base/{index:020}-{revision}-{time_ms}.db.zst{suffix}")
    }
}

impl LogObject {
    /// Its name in the store.
    pub fn name(&self) -> String {
        let Tip { point, anchor } = self.tip;
        let prefix = log_name_prefix(self.timeline, point.index);
        let (revision, time_ms, after) = (point.revision, point.time_ms, self.after);
        let (at, request, writer, crc) = (anchor.index, anchor.request, self.writer, self.crc);
        let suffix = match self.shape {
            Shape::Idle => "idle",
            Shape::Segment => "seg",
            Shape::Pack => "pack",
        };
        format!(
            "{prefix}-{revision}-{time_ms}-{after}-{at}-{request:x}-{writer:x}-{crc:08x}.{suffix}"
        )
    }

    /// Its last entry.
    pub fn last(&self) -> u64 {
        self.tip.point.index
    }

    /// A total order in which an object follows those whose entries it contains. An object is deleted only in favor of
    /// a later one, so two members never delete two equivalent objects in favor of each other.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let order = (self.last(), Reverse(self.after));
        (order, self.tip, self.shape, self.writer, self.crc)
    }
}

impl Named {
    /// None unless rusd writes exactly this name.
    pub(crate) fn parse(name: &str, bytes: u64) -> Option<Self> {
        let (timeline, rest) = name.split_once('/')?;
        let timeline = timeline.parse().ok().filter(|number| *number < u32::MAX)?;
        if name == claim_name(timeline) {
            return Some(Self::Claim(timeline));
        }
        let (directory, file) = rest.split_once('/')?;
        let (fields, suffix) = file.split_once('.')?;
        let mut fields = fields.split('-');
        let mut next = |radix| u64::from_str_radix(fields.next()?, radix).ok();
        let mut count = || next(10).filter(|count| *count < 1 << 62);
        let point = Point {
            index: count()?,
            revision: count()?.cast_signed(),
            time_ms: count()?,
        };
        if directory == "base" {
            let base = Base {
                timeline,
                point,
                is_encrypted: suffix.ends_with(".age"),
                bytes,
            };
            return (base.name() == name).then_some(Self::Base(base));
        }
        let (after, index, request) = (count()?, count()?, next(16)?);
        let anchor = Anchor { index, request };
        let object = LogObject {
            timeline,
            after,
            tip: Tip { point, anchor },
            writer: next(16)?,
            crc: next(16)?.try_into().ok()?,
            shape: match suffix {
                "idle" => Shape::Idle,
                "seg" => Shape::Segment,
                _ => Shape::Pack,
            },
            bytes,
        };
        let is_possible = match object.shape {
            Shape::Idle => after == point.index,
            _ => after < point.index,
        };
        let is_possible = is_possible && anchor.index <= point.index;
        (is_possible && object.name() == name).then_some(Self::Log(object))
    }
}
