//! Who is blamed when members differ (O-07). The majority is right, as in etcd: that of all members, as nobody knows
//! what those have that do not answer.

use rusd_messages::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// The cluster as a whole, where etcd has the id of the member that is blamed.
pub const ALL: MemberId = MemberId(0);

/// What each member has; None for one that does not say it, or whose word cannot be compared with that of the others.
pub type Said<T> = BTreeMap<MemberId, Option<T>>;

/// Who is blamed where no majority has the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tie {
    /// Nobody can tell, so that it is [`ALL`]: etcd's answer where it compares compactions.
    All,
    /// Whoever has something else than the leader: etcd's answer where it compares the newest revision.
    AgainstLeader(MemberId),
}

/// What came of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All members have the same.
    Same,
    /// Those have the same that say what they have.
    SameSoFar,
    /// There are differences, and these are to blame.
    Blamed(BTreeSet<MemberId>),
}

/// Looks who is wrong.
pub fn judge<T: Ord>(said: &Said<T>, tie: Tie) -> Verdict {
    let mut sides: BTreeMap<&T, BTreeSet<MemberId>> = BTreeMap::new();
    for (member, has) in said {
        if let Some(has) = has {
            sides.entry(has).or_default().insert(*member);
        }
    }
    if sides.len() < 2 {
        return match said.values().all(Option::is_some) {
            true => Verdict::Same,
            false => Verdict::SameSoFar,
        };
    }
    let quorum = said.len() / 2 + 1;
    let is_right = |side: &BTreeSet<MemberId>| match tie {
        Tie::AgainstLeader(leader) => side.contains(&leader),
        Tie::All => false,
    };
    let majority = sides.values().find(|side| side.len() >= quorum);
    let right = majority.or_else(|| sides.values().find(|side| is_right(side)));
    let Some(right) = right.cloned() else {
        return Verdict::Blamed(BTreeSet::from([ALL]));
    };
    let blamed = sides.into_values().filter(|side| *side != right);
    Verdict::Blamed(blamed.flatten().collect())
}
