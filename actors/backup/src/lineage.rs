//! The origin of a member's data, as release 1.0.0 recorded it. It proves no write: that takes a `Provenance`.
//!
//! The ID of a *history* is the upper half of the ID of a claim.

use rusd_backup_archive::{Anchor, Claim};
use std::collections::BTreeSet;
use std::fmt;

/// See the module. The member stores it with its data, as the text that `Display` gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lineage {
    /// Nothing links the data to an archive. A cluster that has bootstrapped begins like this.
    #[default]
    Unknown,
    /// An operator has restored the data, and no timeline has it yet.
    Restored,
    /// The member's log has continued a timeline of this history.
    Own(u32),
    /// As `Own`, and then `--force-new-cluster` was run.
    Forced(u32),
}

impl Lineage {
    /// That of a member which continues this timeline.
    pub(crate) fn of(claim: &Claim) -> Self {
        Self::Own((claim.id >> 32) as u32)
    }

    /// Reads the stored text.
    pub fn parse(text: &str) -> Self {
        let (word, id) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        match (word, u32::from_str_radix(id, 16)) {
            ("restored", _) => Self::Restored,
            ("own", Ok(id)) => Self::Own(id),
            ("forced", Ok(id)) => Self::Forced(id),
            _ => Self::Unknown,
        }
    }

    /// What `--force-new-cluster` makes of it.
    #[must_use]
    pub fn forced(self) -> Self {
        match self {
            Self::Own(id) => Self::Forced(id),
            other => other,
        }
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => writeln!(f, "unknown"),
            Self::Restored => writeln!(f, "restored"),
            Self::Own(id) => writeln!(f, "own {id:08x}"),
            Self::Forced(id) => writeln!(f, "forced {id:08x}"),
        }
    }
}

/// The last anchors of a log that `--force-new-cluster` has discarded. The member stores them until it has a
/// timeline again. A timeline with one of these anchors is of the member's former cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormerLog(BTreeSet<Anchor>);

impl FormerLog {
    /// With this many anchors, the text stays below 1 MiB.
    pub const ANCHORS_MAX: usize = 30_000;

    /// Reads the stored text. None if it is another text.
    pub fn parse(text: &str) -> Option<Self> {
        let anchor = |line: &str| {
            let (index, request) = line.split_once(' ')?;
            Some(Anchor {
                index: u64::from_str_radix(index, 16).ok()?,
                request: u64::from_str_radix(request, 16).ok()?,
            })
        };
        let mut log = Self::default();
        log.extend(text.strip_prefix("anchors\n")?.lines().filter_map(anchor));
        Some(log)
    }

    /// Whether the log had this entry.
    pub fn contains(&self, anchor: Anchor) -> bool {
        anchor != Anchor::default() && self.0.contains(&anchor)
    }
}

impl Extend<Anchor> for FormerLog {
    fn extend<T: IntoIterator<Item = Anchor>>(&mut self, anchors: T) {
        for anchor in anchors {
            self.0.insert(anchor);
            if self.0.len() > Self::ANCHORS_MAX {
                self.0.pop_first();
            }
        }
    }
}

impl fmt::Display for FormerLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "anchors")?;
        (self.0.iter()).try_for_each(|it| writeln!(f, "{:x} {:x}", it.index, it.request))
    }
}
