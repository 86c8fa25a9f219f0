//! The rules by which each etcd patch applies the log, and the entry that tells rusd members to follow them.
//!
//! `docs/dev/peer-protocol.md` describes the differences. `rusd_state` implements them.

use crate::etcdserverpb::{InternalRaftRequest, RequestHeader};
use crate::release::Release;
use std::fmt;
use std::str::FromStr;

/// The releases that rusd mixes with, for messages.
pub const SUPPORTED: &str = "3.5.21 or a later 3.5, 3.6 and 3.7";

/// A behavior of older etcd patches that changes the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quirk {
    /// Permissions are not checked in nested transactions.
    NestedTxnUnchecked = 1,
    /// A put in a transaction needs no permission for `prev_kv` or for the keys of its lease.
    TxnPutUnchecked = 2,
    /// `MemberUpdate` lists a learner as a voter. It stays a learner in Raft.
    UpdateUnflagsLearner = 4,
    /// Puts in nested transactions are applied under NOSPACE.
    NestedPutIgnoresNospace = 8,
    /// No permission is checked while an alarm is raised.
    AlarmSuspendsAuth = 16,
}

/// The oldest supported patch of 3.5, 3.6 and 3.7.
const OLDEST: [Release; 3] = [Release::v3(5, 21), Release::v3(6, 0), Release::v3(7, 0)];

/// Each quirk, its name, and the first patch without it of 3.5, 3.6 and 3.7.
const FIXES: [(Quirk, &str, [u32; 3]); 5] = [
    (
        Quirk::NestedTxnUnchecked,
        "nested-txn-unchecked",
        [28, 9, 0],
    ),
    (Quirk::TxnPutUnchecked, "txn-put-unchecked", [30, 11, 0]),
    (
        Quirk::UpdateUnflagsLearner,
        "update-unflags-learner",
        [31, 12, 0],
    ),
    (
        Quirk::NestedPutIgnoresNospace,
        "nested-put-ignores-nospace",
        [33, 14, 1],
    ),
    (Quirk::AlarmSuspendsAuth, "alarm-suspends-auth", [36, 0, 0]),
];

const NEWEST_NAME: &str = "newest";

/// The start of the user name in the header of a publication that sets the mode.
const ENTRY_PREFIX: &str = "rusd:apply-mode=";

/// A set of quirks. Its text is `newest`, or their names joined by `+`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApplyMode(u8);

impl ApplyMode {
    /// No quirk: the rules of the newest patches, and of a cluster that never had an older one.
    pub const NEWEST: Self = Self(0);

    /// The mode of a release. None if rusd does not mix with it.
    pub fn of(release: Release) -> Option<Self> {
        let is_series =
            |oldest: &Release| oldest.cluster() == release.cluster() && *oldest <= release;
        let series = OLDEST.iter().position(is_series)?;
        let unfixed = FIXES
            .iter()
            .filter(|(.., fixed)| release.patch < fixed[series]);
        Some(Self(
            unfixed.fold(0, |bits, (quirk, ..)| bits | *quirk as u8),
        ))
    }

    /// Whether it has a quirk.
    pub fn has(self, quirk: Quirk) -> bool {
        self.0 & quirk as u8 != 0
    }

    /// The quirks of either.
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The quirks of both.
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The patches of `3.minor` at which a mode begins, in ascending order.
    fn boundaries(minor: u32) -> Vec<Release> {
        let Some(series) = OLDEST.iter().position(|oldest| oldest.minor == minor) else {
            return Vec::new();
        };
        let fixes = FIXES
            .iter()
            .map(|(.., fixed)| Release::v3(minor, fixed[series]));
        let mut all: Vec<Release> = fixes.chain([OLDEST[series]]).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The newest patch of `3.minor` at which a mode with all of these quirks begins, or else the oldest patch. None if
    /// the minor version is not supported.
    pub fn release(self, minor: u32) -> Option<Release> {
        let all = Self::boundaries(minor);
        let covers =
            |release: &&Release| Self::of(**release).is_some_and(|mode| mode.union(self) == mode);
        all.iter().rfind(covers).or(all.first()).copied()
    }

    /// The patches of `3.minor` that have exactly this mode, such as `3.6.0 to 3.6.8` or `3.6.14 or later`.
    pub fn releases(self, minor: u32) -> Option<String> {
        let all = Self::boundaries(minor);
        let at = all.iter().position(|it| Self::of(*it) == Some(self))?;
        let first = all[at];
        Some(match all.get(at + 1).map(|next| next.patch - 1) {
            None => format!("{first} or later"),
            Some(last) if last == first.patch => first.to_string(),
            Some(last) => format!("{first} to {}", Release::v3(minor, last)),
        })
    }

    /// Makes a member's publication set this mode. etcd ignores the user name of a publication, and no client can
    /// propose one.
    pub fn attach(self, publication: &mut InternalRaftRequest) {
        publication.header.get_or_insert_default().username = format!("{ENTRY_PREFIX}{self}");
    }

    /// The mode that a publication with this header sets.
    pub fn attached(header: Option<&RequestHeader>) -> Option<Result<Self, String>> {
        Some(header?.username.strip_prefix(ENTRY_PREFIX)?.parse())
    }
}

impl FromStr for ApplyMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut names = text.split('+').filter(|name| *name != NEWEST_NAME);
        names.try_fold(Self::NEWEST, |mode, name| {
            let known = FIXES.iter().find(|(_, known, _)| *known == name);
            let (quirk, ..) = known.ok_or_else(|| format!("the apply mode {name:?}"))?;
            Ok(Self(mode.0 | *quirk as u8))
        })
    }
}

impl fmt::Display for ApplyMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let own = FIXES.iter().filter(|(quirk, ..)| self.has(*quirk));
        let names: Vec<&str> = own.map(|(_, name, _)| *name).collect();
        match names.is_empty() {
            true => f.write_str(NEWEST_NAME),
            false => f.write_str(&names.join("+")),
        }
    }
}

/// The apply modes of a log. The default is that of a log that never had a quirk, and is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modes {
    /// The mode at the start of the log. A member that replays the whole log begins with it.
    pub first: ApplyMode,
    /// The mode of the next entry.
    pub current: ApplyMode,
    /// The first index that `current` holds for; 0 by default.
    pub since: u64,
    /// Whether this member took `current` from its peers' versions, and no entry has confirmed it yet.
    pub is_assumed: bool,
}

impl Modes {
    /// Whether some entry was or is applied with a quirk. Builds without apply modes cannot follow such a log.
    pub fn is_stored(self) -> bool {
        self.since > 0
    }

    /// The modes once `mode` holds for the entries after `applied`.
    pub fn switch(self, mode: ApplyMode, applied: u64, is_assumed: bool) -> Self {
        match (mode == self.current, self.is_stored()) {
            (true, false) => self,
            (true, true) => Self { is_assumed, ..self },
            (false, _) => Self {
                current: mode,
                since: applied.saturating_add(1),
                is_assumed,
                ..self
            },
        }
    }

    /// The modes of a member that assumes `mode` for its whole log.
    pub fn constant(mode: ApplyMode) -> Self {
        Self {
            first: mode,
            ..Self::default().switch(mode, 0, true)
        }
    }

    /// What another member of this log assumes if it has applied it through `applied`.
    pub fn as_of(self, applied: u64) -> Self {
        match applied.saturating_add(1) < self.since || applied == 0 {
            true => Self::constant(self.first),
            false => self.switch(self.current, applied, true),
        }
    }
}

/// As it is stored, and sent to peers: `FIRST CURRENT SINCE assumed|agreed`.
impl fmt::Display for Modes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = if self.is_assumed { "assumed" } else { "agreed" };
        write!(f, "{} {} {} {origin}", self.first, self.current, self.since)
    }
}

impl FromStr for Modes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || format!("the apply modes {text:?}");
        let [first, current, since, origin @ ("assumed" | "agreed")] =
            text.split(' ').collect::<Vec<_>>()[..]
        else {
            return Err(unknown());
        };
        Ok(Self {
            first: first.parse()?,
            current: current.parse()?,
            since: since.parse().map_err(|_| unknown())?,
            is_assumed: origin == "assumed",
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn mode(version: &str) -> ApplyMode {
        ApplyMode::of(version.parse().unwrap()).unwrap()
    }

    #[test]
    fn pp_59_each_patch_has_the_mode_of_its_range() {
        for (version, range) in [
            ("3.5.21", "3.5.21 to 3.5.27"),
            ("3.5.29", "3.5.28 to 3.5.29"),
            ("3.5.30", "3.5.30"),
            ("3.5.32", "3.5.31 to 3.5.32"),
            ("3.5.35", "3.5.33 to 3.5.35"),
            ("3.5.36", "3.5.36 or later"),
            ("3.6.5", "3.6.0 to 3.6.8"),
            ("3.6.9", "3.6.9 to 3.6.10"),
            ("3.6.11", "3.6.11"),
            ("3.6.12", "3.6.12 to 3.6.13"),
            ("3.6.100", "3.6.14 or later"),
            ("3.7.0", "3.7.0"),
            ("3.7.3-k3s1", "3.7.1 or later"),
        ] {
            let (minor, mode) = (version.parse::<Release>().unwrap().minor, mode(version));
            assert_eq!(mode.releases(minor).unwrap(), range);
            assert!(range.starts_with(&mode.release(minor).unwrap().to_string()));
            assert_eq!(mode.to_string().parse(), Ok(mode));
            assert_eq!(mode == ApplyMode::NEWEST, range.ends_with("later"));
        }
        assert_eq!(mode("3.7.0"), mode("3.6.13"));
        assert_eq!(mode("3.6.5").releases(7), None);
        for version in ["3.4.37", "3.5.20", "3.8.0", "3.70.1", "4.6.0"] {
            assert_eq!(ApplyMode::of(version.parse().unwrap()), None, "{version}");
        }
        assert!("newer-quirk".parse::<ApplyMode>().is_err());
    }

    #[test]
    fn a_member_that_is_behind_a_switch_assumes_the_first_mode() {
        let (old, newest) = (mode("3.6.5"), ApplyMode::NEWEST);
        let raised = Modes::constant(old).switch(newest, 9, false);
        assert_eq!(raised.to_string().parse(), Ok(raised));
        for (applied, expected) in [(0, old), (8, old), (9, newest)] {
            let assumed = raised.as_of(applied);
            assert_eq!((assumed.first, assumed.current), (old, expected));
            assert!(assumed.is_assumed && assumed.is_stored());
        }
        assert_eq!(Modes::constant(newest), Modes::default());
        assert_eq!(Modes::default().as_of(9), Modes::default());
    }
}
