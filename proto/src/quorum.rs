//! The [`Condition`] of a member, and what a set of voters [`commits`] in their conditions.
//!
//! Membership changes, automatic membership, handovers and the doctor all judge a quorum here. Each adds only its own
//! evidence of who is reachable.

/// A member is stalled once a step of a write has taken this long. That is many times what the slowest disks need, and
/// well before the first caller gives up.
pub const STALLED_AFTER_MS: u64 = 2_000;

/// The most serious fault that keeps a member from its part in a commit. A later variant is more serious.
///
/// Distance, a recent start and a lag are no faults. The numbers travel in health reports, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub enum Condition {
    /// The member has no known fault. A connected etcd member is always fit.
    Fit = 0,
    /// The disk has no room for more data, but the log still takes entries.
    ShortOfSpace = 1,
    /// The member has a CORRUPT alarm.
    Corrupt = 2,
    /// The member has begun to shut down.
    Stopping = 3,
    /// A write of the log or an apply does not complete.
    Stalled = 4,
    /// The disk cannot keep up with the log.
    Overrun = 5,
    /// The log is paused, because the disk is full.
    FullDisk = 6,
    /// The log is paused, because files were deleted, moved or replaced.
    MissingFiles = 7,
    /// The member is down, cut off or silent. Only another member can find that.
    Unreachable = 8,
}

/// What a set of voters can commit. A later variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Commits {
    /// No quorum takes entries.
    Nothing,
    /// Each quorum needs a member that is short of space or corrupt. The membership can still change.
    Repairs,
    /// A quorum is fit.
    Writes,
}

impl Condition {
    /// Whether the member has no known fault.
    pub fn is_fit(self) -> bool {
        self == Self::Fit
    }

    /// Whether the member could lead. If all voters are short of space, one of them must.
    pub fn may_lead(self) -> bool {
        self <= Self::ShortOfSpace
    }

    /// Whether the member's log takes no entries.
    pub fn is_paused(self) -> bool {
        matches!(self, Self::FullDisk | Self::MissingFiles)
    }

    /// The condition in a message, as the rest of a sentence that begins with the member's name.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Fit => "is fit",
            Self::ShortOfSpace => "is short of disk space",
            Self::Corrupt => "has a CORRUPT alarm",
            Self::Stopping => "is stopping",
            Self::Stalled => "has stalled writes",
            Self::Overrun => "has a disk that is too slow",
            Self::FullDisk => "has a full disk",
            Self::MissingFiles => "has missing files",
            Self::Unreachable => "is unreachable",
        }
    }
}

/// How many of so many voters are a quorum.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// What these voters can commit. The list has all voters, also the unreachable ones.
pub fn commits(voters: impl IntoIterator<Item = Condition>) -> Commits {
    let (mut all, mut appending, mut fit) = (0, 0, 0);
    for voter in voters {
        all += 1;
        appending += usize::from(voter <= Condition::Corrupt);
        fit += usize::from(voter.is_fit());
    }
    if fit >= majority(all) {
        Commits::Writes
    } else if appending >= majority(all) {
        Commits::Repairs
    } else {
        Commits::Nothing
    }
}

/// Whether the voters can commit an addition, and still commit as much afterwards. `added` is None for a learner. A new
/// voter is unreachable, because it has yet to start.
pub fn may_add(voters: impl Iterator<Item = Condition> + Clone, added: Option<Condition>) -> bool {
    let before = commits(voters.clone());
    before > Commits::Nothing && commits(voters.chain(added)) >= before
}

/// Whether the voters that stay can do without a member. A fit member leaves only a fit quorum behind. For an unfit
/// member any quorum that takes entries is enough, so that several unfit members can be replaced in turn.
pub fn may_remove(removed: Condition, rest: impl IntoIterator<Item = Condition>) -> bool {
    commits(rest) >= commits([removed]).max(Commits::Repairs)
}

#[cfg(test)]
mod tests {
    use super::Condition::*;
    use super::*;

    /// Every cluster of up to five voters, in every order.
    fn clusters() -> impl Iterator<Item = Vec<Condition>> {
        let kinds = i32::from(Unreachable) + 1;
        (0..=5).flat_map(move |size| {
            (0..kinds.pow(size)).map(move |number| {
                let digits = (0..size).map(|at| number / kinds.pow(at) % kinds);
                digits.flat_map(Condition::try_from).collect()
            })
        })
    }

    /// Whether some subset outnumbers the other voters, and has only these conditions.
    fn has_quorum_of(voters: &[Condition], allowed: &[Condition]) -> bool {
        let usable = (voters.iter()).fold(0_u32, |bits, it| {
            bits << 1 | u32::from(allowed.contains(it))
        });
        let everybody = (1_u32 << voters.len()) - 1;
        (0..=everybody)
            .any(|set| set & !usable == 0 && set.count_ones() > (everybody & !set).count_ones())
    }

    #[test]
    fn voters_commit_what_their_best_quorum_does() {
        for voters in clusters() {
            let found = commits(voters.iter().copied());
            let appends = has_quorum_of(&voters, &[Fit, ShortOfSpace, Corrupt]);
            assert_eq!(
                (found > Commits::Nothing, found == Commits::Writes),
                (appends, has_quorum_of(&voters, &[Fit])),
                "{voters:?}"
            );
        }
    }

    #[test]
    fn no_allowed_change_loses_a_quorum_and_every_safe_one_is_allowed() {
        for larger in clusters() {
            let Some((&member, smaller)) = larger.split_last() else {
                continue;
            };
            let voters = smaller.iter().copied();
            let (with, without) = (commits(larger.iter().copied()), commits(voters.clone()));
            let can_commit = without > Commits::Nothing;

            let is_removed = may_remove(member, voters.clone());
            assert!(!is_removed || can_commit && without >= with, "{larger:?}");
            let is_spare = without == Commits::Writes || can_commit && !member.is_fit();
            assert_eq!(is_removed, is_spare, "{larger:?} without the last");

            let is_added = may_add(voters.clone(), Some(member));
            assert!(!is_added || can_commit && with >= without, "{larger:?}");
            let is_harmless = member.is_fit() || with == Commits::Writes;
            assert!(is_added || !can_commit || !is_harmless, "{larger:?}");
            assert_eq!(may_add(voters, None), can_commit, "{smaller:?}");
        }
    }
}
