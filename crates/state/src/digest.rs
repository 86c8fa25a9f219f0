//! What the state beside the keys adds up to. HashKV covers the keys alone; by this members see whether they agree on
//! the rest (O-07).
//!
//! It is equal on all members after the same entry of the log, but members are never all at the same entry. So the
//! digests after the last entries that made a difference are kept, and members compare what they had at one index.
//!
//! ```text
//!   leases    id, seconds granted, seconds left at the last checkpoint     (deadlines are the leader's own business)
//!   members   members, removed ids, the version of the cluster and of a downgrade
//!   alarms    those that are raised
//!   auth      users, roles, the auth revision, and whether it is on
//! ```
//!
//! A new part is a field, a name, and the effect after which the machine adds it up again. Members of different
//! releases compare the parts that both know, by name: one that is added up in another way from some release on needs
//! another.

use std::collections::{BTreeMap, VecDeque};

use rusd_proto::ids::Index;
use rusd_storage::engine::Tally;

use crate::alarm::Alarms;
use crate::auth::Auth;
use crate::lease::Leases;
use crate::members::Members;

/// So many changes are kept: enough for members that are some hundred milliseconds apart while leases come and go by
/// the ten thousand a second.
const CHANGES_MAX: usize = 4096;

/// The sum over the records of each part. Order does not matter, and a change costs no look at the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    pub(crate) leases: Tally,
    pub(crate) members: Tally,
    pub(crate) alarms: Tally,
    pub(crate) auth: Tally,
}

impl Digest {
    /// As members tell each other.
    pub fn by_name(&self) -> BTreeMap<String, String> {
        let named = |(part, tally): (&str, Tally)| (part.to_owned(), tally.to_string());
        self.parts().into_iter().map(named).collect()
    }

    /// Of all there is.
    pub(crate) fn of(leases: &Leases, members: &Members, alarms: &Alarms, auth: &Auth) -> Self {
        Self {
            leases: leases.tally(),
            members: members.tally(),
            alarms: alarms.tally(),
            auth: auth.tally(),
        }
    }

    /// Each part under its name.
    pub fn parts(&self) -> [(&'static str, Tally); 4] {
        [
            ("granted leases", self.leases),
            ("membership", self.members),
            ("alarms", self.alarms),
            ("auth", self.auth),
        ]
    }
}

/// The digests after the last entries that changed one.
#[derive(Debug)]
pub(crate) struct Digests(VecDeque<(Index, Digest)>);

impl Digests {
    /// As of the entry that the state was found at.
    pub(crate) fn new(applied: Index, digest: Digest) -> Self {
        Self(VecDeque::from([(applied, digest)]))
    }

    /// The digest after the last entry.
    pub(crate) fn newest(&self) -> Digest {
        self.0.back().map(|(_, digest)| *digest).unwrap_or_default()
    }

    /// An entry has changed it.
    pub(crate) fn changed(&mut self, index: Index, digest: Digest) {
        if self.0.len() == CHANGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((index, digest));
    }

    /// The digest after an entry that has been applied; None if that is too long ago.
    pub(crate) fn at(&self, index: Index) -> Option<Digest> {
        let later = self.0.partition_point(|(changed, _)| *changed <= index);
        self.0.get(later.checked_sub(1)?).map(|(_, digest)| *digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(leases: u64) -> Digest {
        let mut digest = Digest::default();
        digest.leases.records = leases;
        digest
    }

    #[test]
    fn a_digest_holds_until_the_next_change_and_is_forgotten_in_the_end() {
        let mut digests = Digests::new(Index(5), of(0));
        digests.changed(Index(8), of(1));
        for (index, expected) in [
            (4, None),
            (5, Some(of(0))),
            (7, Some(of(0))),
            (8, Some(of(1))),
            (99, Some(of(1))),
        ] {
            assert_eq!(digests.at(Index(index)), expected, "at {index}");
        }
        for index in 100..100 + CHANGES_MAX as u64 {
            digests.changed(Index(index), of(index));
        }
        assert_eq!(digests.0.len(), CHANGES_MAX);
        assert_eq!(
            (digests.at(Index(99)), digests.at(Index(100))),
            (None, Some(of(100)))
        );
    }
}
