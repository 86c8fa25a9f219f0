//! What a member stores with its data about the archives that it has used. It outlasts the Raft log as evidence.
//!
//! ```text
//!   archive URL             the member has had an archive at the URL with this CRC-32C
//!   own CLAIM INDEX         the member's log equals the timeline with this claim through INDEX
//!   inherited CLAIM INDEX   its data has that timeline through INDEX, but a restore or a forced start began a new log
//!   replaced CLAIM INDEX    an operator restored the data when that timeline ended at INDEX
//!
//!   CLAIM is the claim's ID, exclusive-or its CRC. All numbers are hexadecimal.
//! ```

use crate::{Claim, Location};
use std::fmt;

/// The oldest facts are dropped beyond these numbers.
const TIMELINES_MAX: usize = 256;
const ARCHIVES_MAX: usize = 16;

/// How a member's data relates to a timeline. See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tie {
    /// It has the same log.
    Own,
    /// It has the data, in a new log.
    Inherited,
    /// An operator has chosen it in the timeline's place.
    Replaced,
}

impl Tie {
    fn word(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Inherited => "inherited",
            Self::Replaced => "replaced",
        }
    }
}

/// See the module. `Display` gives the stored text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    archives: Vec<u32>,
    timelines: Vec<(Tie, u64, u64)>,
}

/// One process gives all its claims the same ID, so the ID alone does not identify a timeline.
fn key(claim: &Claim) -> u64 {
    claim.id ^ u64::from(claim.crc().unwrap_or(0))
}

fn push_bounded<T>(list: &mut Vec<T>, item: T, length_max: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(length_max));
}

impl Provenance {
    /// Reads the stored text, and skips the lines that it does not know.
    pub fn parse(text: &str) -> Self {
        let mut parsed = Self::default();
        for line in text.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or_default();
            let numbers: Vec<_> = rest
                .split(' ')
                .map(|it| u64::from_str_radix(it, 16))
                .collect();
            let tie = [Tie::Own, Tie::Inherited, Tie::Replaced]
                .into_iter()
                .find(|it| it.word() == word);
            match (tie, &numbers[..]) {
                (Some(tie), &[Ok(key), Ok(index)]) => parsed.raise(tie, key, index),
                (None, &[Ok(url)]) if word == "archive" => parsed.note_archive(url as u32),
                _ => {}
            }
        }
        parsed
    }

    /// What identifies a URL here. The parameters of a bucket's URL count, because they can select another store.
    pub fn archive_id(location: &Location) -> u32 {
        crc32c::crc32c(location.to_string().trim_end_matches('/').as_bytes())
    }

    /// The archives that the member has had.
    pub fn archives(&self) -> &[u32] {
        &self.archives
    }

    /// Adds an archive.
    pub fn note_archive(&mut self, id: u32) {
        if !self.archives.contains(&id) {
            push_bounded(&mut self.archives, id, ARCHIVES_MAX);
        }
    }

    /// The index through which the data has this tie to a timeline.
    pub fn through(&self, tie: Tie, claim: &Claim) -> Option<u64> {
        let wanted = (tie, key(claim));
        self.timelines
            .iter()
            .find(|it| (it.0, it.1) == wanted)
            .map(|it| it.2)
    }

    /// The last entry of the member's present log that any timeline is known to have.
    pub fn last_own(&self) -> Option<u64> {
        let own = self.timelines.iter().filter(|it| it.0 == Tie::Own);
        own.map(|it| it.2).max()
    }

    /// Whether the data has any tie to a timeline.
    pub fn knows(&self, claim: &Claim) -> bool {
        let wanted = key(claim);
        self.timelines.iter().any(|it| it.1 == wanted)
    }

    /// Adds a tie, or extends it.
    pub fn note(&mut self, tie: Tie, claim: &Claim, through: u64) {
        self.raise(tie, key(claim), through);
    }

    fn raise(&mut self, tie: Tie, key: u64, index: u64) {
        match self
            .timelines
            .iter_mut()
            .find(|it| (it.0, it.1) == (tie, key))
        {
            Some(known) => known.2 = known.2.max(index),
            None => push_bounded(&mut self.timelines, (tie, key, index), TIMELINES_MAX),
        }
    }

    /// The member's log ends at this index. A copy of a running member may have a newer record than log.
    pub fn limit_to(&mut self, last_index: u64) {
        for own in self.timelines.iter_mut().filter(|it| it.0 == Tie::Own) {
            own.2 = own.2.min(last_index);
        }
    }

    /// The member keeps its data and begins a new log.
    pub fn force(&mut self) {
        for own in self.timelines.iter_mut().filter(|it| it.0 == Tie::Own) {
            own.0 = Tie::Inherited;
        }
    }
}

impl fmt::Display for Provenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.archives
            .iter()
            .try_for_each(|id| writeln!(f, "archive {id:x}"))?;
        let mut timelines = self.timelines.iter();
        timelines.try_for_each(|(tie, key, index)| writeln!(f, "{} {key:x} {index:x}", tie.word()))
    }
}
