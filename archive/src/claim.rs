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
//!     "crc": u32 }         CRC-32C of the fields from timeline to start, as a compact JSON object; may be absent
//! ```

use crate::names::claim_name;
use crate::{ArchiveError, Kind, Objects, Result, Tip};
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
}

#[derive(Deserialize)]
struct Nothing {}

impl Claim {
    /// Creates the timeline. Fails with [`Kind::Exists`] if another claim has its number.
    pub fn write(&self, objects: &dyn Objects) -> Result<()> {
        objects.create_once(&claim_name(self.timeline), self.encode()?.into())
    }

    fn crc(&self) -> Option<u32> {
        serde_json::to_vec(self).ok().map(|it| crc32c::crc32c(&it))
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        let (claim, crc) = (*self, self.crc());
        let (format, rest) = (FORMAT, Checked { claim, crc });
        serde_json::to_vec(&Versioned { format, rest }).map_err(ArchiveError::local)
    }

    /// Reads the claim of a timeline.
    pub fn read(objects: &dyn Objects, timeline: u32) -> Result<Self> {
        let name = claim_name(timeline);
        Self::decode(&name, &objects.read(&name, None)?, timeline)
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
        let Checked { claim, crc } = serde_json::from_slice(json).map_err(damaged)?;
        if crc.is_some() && crc != claim.crc() {
            return Err(ArchiveError::damaged(name, "it does not match its checksum").and(remedy));
        }
        let Tip { point, anchor } = claim.start;
        let is_possible = anchor.index <= point.index && point.index.max(point.time_ms) < 1 << 62;
        if claim.timeline != timeline || !is_possible {
            return Err(ArchiveError::damaged(name, "its numbers are wrong").and(remedy));
        }
        Ok(claim)
    }
}
