//! The claim: the first object of a timeline. It is created by a conditional write, so each number has one owner.
//!
//! ```text
//!   { "format": 1,
//!     "timeline": number,
//!     "id": u64,           random; each base snapshot and segment of the timeline repeats it
//!     "cluster": u64,      the cluster ID
//!     "member": u64,       the member that made the claim
//!     "is_restored": bool, the start is a restore of the archive's newest point; false if absent
//!     "start": { "point":  { "index", "time_ms", "revision" },       the log continues from here
//!                "anchor": { "index", "request" } },
//!     "descent": [         release 1.0.0 neither writes nor reads it
//!       { "links": [ { "timeline": number,             an earlier one; 0: the claim was made by --take-over
//!                      "contains": index,              this timeline's data has its entries through this one
//!                      "follows": [index, time] } ],   it has ended, unless it has a later object
//!         "retention_ms": u64 },                       of the member; null: for ever
//!       u32 ],             CRC-32C of that object, as compact JSON
//!     "interval_ms": u64,  the member's upload interval; 2.0.0 neither writes nor reads it
//!     "crc": u32 }         CRC-32C of the fields from timeline to start, as a compact JSON object; may be absent
//! ```

use crate::names::claim_name;
use crate::{ArchiveError, Descent, Kind, Objects, Result, Tip};
use serde::{Deserialize, Serialize};

/// The version of a timeline's format.
const FORMAT: u32 = 1;

/// The owner and the start of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Its number.
    pub timeline: u32,
    /// Distinguishes it from timelines of that number in other archives.
    pub id: u64,
    /// The cluster ID.
    pub cluster: u64,
    /// The member that made the claim.
    pub member: u64,
    /// Whether its start is a restore of the archive's newest point, so that it has no newer data.
    #[serde(default)]
    pub is_restored: bool,
    /// Where its log starts.
    pub start: Tip,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    #[serde(flatten)]
    rest: T,
}

#[derive(Serialize, Deserialize)]
struct Checked {
    #[serde(flatten)]
    claim: Claim,
    /// Release 2ff4538 neither writes nor reads it.
    crc: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    descent: Option<(Descent, Option<u32>)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    interval_ms: Option<u64>,
}

fn crc_of(value: &impl Serialize) -> Option<u32> {
    serde_json::to_vec(value).ok().map(|it| crc32c::crc32c(&it))
}

#[derive(Deserialize)]
struct Nothing {}

impl Claim {
    /// Creates the timeline. Fails with [`Kind::Exists`] if another claim has its number.
    pub fn write(&self, objects: &dyn Objects) -> Result<()> {
        objects.create_once(&claim_name(self.timeline), self.encode()?.into())
    }

    /// As [`write`](Self::write), with its links to the earlier timelines.
    pub fn write_with_descent(&self, objects: &dyn Objects, descent: &Descent) -> Result<()> {
        objects.create_once(
            &claim_name(self.timeline),
            self.encode_with(Some(descent))?.into(),
        )
    }

    pub(crate) fn crc(&self) -> Option<u32> {
        crc_of(self)
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        self.encode_with(None)
    }

    fn encode_with(&self, descent: Option<&Descent>) -> Result<Vec<u8>> {
        let interval_ms = descent.and_then(|it| it.interval_ms);
        let (claim, crc, descent) = (
            *self,
            self.crc(),
            descent.map(|it| (it.clone(), crc_of(it))),
        );
        let (format, rest) = (
            FORMAT,
            Checked {
                claim,
                crc,
                descent,
                interval_ms,
            },
        );
        serde_json::to_vec(&Versioned { format, rest }).map_err(ArchiveError::local)
    }

    /// Reads the claim of a timeline.
    pub fn read(objects: &dyn Objects, timeline: u32) -> Result<Self> {
        Ok(Self::read_with_descent(objects, timeline)?.0)
    }

    pub(crate) fn read_with_descent(
        objects: &dyn Objects,
        timeline: u32,
    ) -> Result<(Self, Option<Descent>)> {
        let name = claim_name(timeline);
        Self::decode_with_descent(&name, &objects.read(&name, None)?, timeline)
    }

    /// Reads the claim of a timeline, or takes `copy` if it is missing or damaged. A later format is refused.
    pub(crate) fn read_or(
        objects: &dyn Objects,
        timeline: u32,
        copy: impl FnOnce() -> Result<Option<Self>>,
    ) -> Result<Self> {
        let name = claim_name(timeline);
        let json = match objects.read(&name, None) {
            Err(error) if error.kind == Kind::Missing => return copy()?.ok_or(error),
            json => json?,
        };
        let is_later =
            serde_json::from_slice::<Versioned<Nothing>>(&json).is_ok_and(|it| it.format > FORMAT);
        match Self::decode(&name, &json, timeline) {
            Err(error) if !is_later => copy()?.ok_or(error),
            claim => claim,
        }
    }

    /// Parses a claim that the object `name` holds.
    pub(crate) fn decode(name: &str, json: &[u8], timeline: u32) -> Result<Self> {
        Ok(Self::decode_with_descent(name, json, timeline)?.0)
    }

    fn decode_with_descent(
        name: &str,
        json: &[u8],
        timeline: u32,
    ) -> Result<(Self, Option<Descent>)> {
        let remedy = "Move it out of the archive: each base snapshot has a copy of the claim";
        let damaged = |error| ArchiveError::damaged(name, error).and(remedy);
        let Versioned::<Nothing> { format, .. } = serde_json::from_slice(json).map_err(damaged)?;
        if format != FORMAT {
            let text = format!(
                "the object {name} has archive format {format}, and this version of rusd reads format {FORMAT}: use \
                 the version that wrote it. If there is none, the object is damaged. {remedy}"
            );
            return Err(ArchiveError::new(Kind::Damaged, text));
        }
        let Checked {
            claim,
            crc,
            descent,
            interval_ms,
        } = serde_json::from_slice(json).map_err(damaged)?;
        if crc.is_some() && crc != claim.crc()
            || descent.as_ref().is_some_and(|it| it.1 != crc_of(&it.0))
        {
            return Err(ArchiveError::damaged(name, "it does not match its checksum").and(remedy));
        }
        let Tip { point, anchor } = claim.start;
        let is_possible = anchor.index <= point.index && point.index.max(point.time_ms) < 1 << 62;
        if claim.timeline != timeline || !is_possible {
            return Err(ArchiveError::damaged(name, "its numbers are wrong").and(remedy));
        }
        let descent = descent.map(|(mut descent, _)| {
            descent.interval_ms = interval_ms;
            descent
        });
        Ok((claim, descent))
    }
}
