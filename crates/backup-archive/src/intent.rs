//! Intents keep a timeline to one log. A copy of a cluster has the same IDs and the same past as the original, so both
//! may try to continue a timeline. The one that creates the intent for its end has won.
//!
//! ```text
//!   TIMELINE/intent/after-INDEX    created by a conditional write, before any object that has the entry after INDEX
//!
//!   { "append": { "through": index,                  the next segment ends at this entry
//!                 "anchor": { "index", "request" } } }
//!   "seal"                                           the timeline has no more entries
//! ```

use crate::{Anchor, ArchiveError, Kind, Objects, Result};
use serde::{Deserialize, Serialize};

/// The most intents that are followed beyond the end of a log.
const PENDING_MAX: usize = 1_024;

/// What follows an entry of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Intent {
    /// A segment. Any member that has its entries may upload it.
    Append {
        /// Its last entry.
        through: u64,
        /// The anchor of the log through that entry.
        anchor: Anchor,
    },
    /// Nothing.
    Seal,
}

pub(crate) fn name(timeline: u32, after: u64) -> String {
    format!("{timeline:08}/intent/after-{after:020}")
}

/// The timeline and the index. None unless rusd writes exactly this name.
pub(crate) fn parse(text: &str) -> Option<(u32, u64)> {
    let (timeline, after) = text.split_once("/intent/after-")?;
    let (timeline, after) = (timeline.parse().ok()?, after.parse().ok()?);
    (name(timeline, after) == text).then_some((timeline, after))
}

impl Intent {
    /// An intent may be deleted when the log has passed it for this long, by a monotonic clock.
    pub const KEPT_MS: u64 = 30_000;
    /// For this long after a listing, no intent from the listed end on is deleted. A writer with an older listing may
    /// have created a deleted intent again, so it must list once more.
    pub const LISTING_VALID_MS: u64 = Self::KEPT_MS / 3;

    /// A damaged intent counts as a seal, because nobody can tell whose it is.
    fn read(objects: &dyn Objects, timeline: u32, after: u64) -> Result<Option<Self>> {
        match objects.read(&name(timeline, after), None) {
            Err(error) if error.kind == Kind::Missing => Ok(None),
            json => Ok(Some(match serde_json::from_slice(&json?) {
                Ok(intent @ Self::Append { through, anchor })
                    if through > after && through >= anchor.index =>
                {
                    intent
                }
                _ => Self::Seal,
            })),
        }
    }

    /// Creates this intent, unless the entry has one. Returns the one that applies.
    pub fn propose(self, objects: &dyn Objects, timeline: u32, after: u64) -> Result<Self> {
        let json = serde_json::to_vec(&self).map_err(ArchiveError::local)?;
        match objects.create(&name(timeline, after), json.into()) {
            Err(error) if error.kind == Kind::Exists => {
                Self::read(objects, timeline, after)?.ok_or(error)
            }
            created => created.map(|()| self),
        }
    }

    /// The intents that follow the end of a log, in order.
    pub fn pending(objects: &dyn Objects, timeline: u32, mut after: u64) -> Result<Vec<Self>> {
        let mut pending = Vec::new();
        while pending.len() < PENDING_MAX
            && let Some(intent) = Self::read(objects, timeline, after)?
        {
            pending.push(intent);
            let Self::Append { through, .. } = intent else {
                break;
            };
            after = through;
        }
        Ok(pending)
    }

    /// Ends a timeline after its pending intents. Returns the last entry that it can get.
    pub fn seal(objects: &dyn Objects, timeline: u32, mut after: u64) -> Result<u64> {
        for _ in 0..PENDING_MAX {
            match Self::Seal.propose(objects, timeline, after)? {
                Self::Append { through, .. } => after = through,
                Self::Seal => break,
            }
        }
        Ok(after)
    }
}
