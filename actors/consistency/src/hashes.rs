//! Which hashes of different members can be compared, and the decision of the initial corruption check.
//!
//! The transport asks the members. These functions turn the responses into what the [`Checker`](crate::Checker) judges.

use crate::blame::Said;
use rusd_messages::MemberId;
use rusd_messages::consistency::Collected;
use rusd_messages::mvcc::Digest;
use rusd_proto::etcdserverpb::HashKvResponse;
use rusd_storage::HashKv;
use serde::{Deserialize, Serialize};

/// A member's hash of its keys, as it is sent between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hashed {
    /// CRC-32C.
    pub hash: u32,
    /// The compacted revision that it was computed under.
    pub compact_revision: i64,
    /// The revision that was hashed.
    pub hash_revision: i64,
}

impl From<HashKvResponse> for Hashed {
    fn from(response: HashKvResponse) -> Self {
        Self {
            hash: response.hash,
            compact_revision: response.compact_revision,
            hash_revision: response.hash_revision,
        }
    }
}

impl From<HashKv> for Hashed {
    fn from(kept: HashKv) -> Self {
        Self {
            hash: kept.hash,
            compact_revision: kept.compact_revision.0,
            hash_revision: kept.revision.0,
        }
    }
}

impl Hashed {
    /// The hash, if it covers the same history as another one: only then does a difference say anything.
    pub fn beside(&self, other: &Self) -> Option<u32> {
        let covers = |hashed: &Self| (hashed.hash_revision, hashed.compact_revision);
        (covers(self) == covers(other)).then_some(self.hash)
    }

    /// Whether a member that gave `response` for the revision of this hash must be asked for its newest hash too.
    ///
    /// A member that has compacted at that revision responds with the hash that it kept of the compaction (PP-57). That
    /// covers the history before the compaction, and counts a key that was deleted at the revision as kept.
    pub fn doubts(&self, response: &Self) -> bool {
        let is_compacted = self.hash_revision == self.compact_revision;
        match response.beside(self) {
            None => is_compacted,
            Some(hash) => hash != self.hash && !is_compacted,
        }
    }

    /// Which of the two responses counts, after [`doubts`](Self::doubts). None if the first may be a kept hash, and
    /// the second covers another history. Without a second response the first stands, so a timeout hides no difference.
    pub fn resolve(&self, first: Self, newest: Option<Self>) -> Option<Self> {
        match newest {
            Some(newest) if newest.beside(self).is_some() => Some(newest),
            Some(newest) if newest.compact_revision >= self.hash_revision => None,
            _ => Some(first),
        }
    }
}

/// The newest of the kept hashes whose revision is between two others, both exclusive.
pub fn compaction_between(kept: Vec<HashKv>, after: i64, before: i64) -> Option<Hashed> {
    let kept = kept.into_iter().map(Hashed::from);
    kept.filter(|kept| after < kept.hash_revision && kept.hash_revision < before)
        .max_by_key(|kept| kept.hash_revision)
}

/// The hashes of all members, as far as they cover the same history as that of `member`.
pub fn comparable(member: MemberId, own: Hashed, theirs: &Said<Hashed>) -> Said<u32> {
    let beside = |(other, hashed): (&MemberId, &Option<Hashed>)| {
        (*other, hashed.and_then(|hashed| hashed.beside(&own)))
    };
    let theirs = theirs.iter().map(beside);
    theirs.chain([(member, Some(own.hash))]).collect()
}

/// The members whose hash differs from that of `member`. If there is one, a starting member refuses to serve.
pub fn differing(member: MemberId, said: &Said<u32>) -> Vec<MemberId> {
    let own = said.get(&member).copied().flatten();
    let others = said
        .iter()
        .filter(|(_, hash)| hash.is_some() && **hash != own);
    others.map(|(other, _)| *other).collect()
}

/// The result of collecting the hashes at the newest revision.
pub fn of_keys(said: Said<u32>) -> Collected {
    with_part("the keys", 0, said)
}

/// The result of collecting the hashes of the compaction at `revision`.
pub fn of_compaction(revision: i64, said: Said<u32>) -> Collected {
    with_part("the keys at a compaction", revision, said)
}

fn with_part(name: &str, revision: i64, said: Said<u32>) -> Collected {
    let text = |(member, hash): (_, Option<u32>)| (member, hash.map(|hash| hash.to_string()));
    let parts = [(name.to_owned(), said.into_iter().map(text).collect())].into();
    Collected { revision, parts }
}

/// The result of collecting the digests at one index. Only the parts that `member` knows are compared.
pub fn of_digests(member: MemberId, own: Digest, theirs: &Said<Digest>) -> Collected {
    let part = |(name, own): (String, String)| {
        let of = |digest: &Option<Digest>| digest.as_ref()?.get(&name).cloned();
        let theirs = theirs.iter().map(|(other, digest)| (*other, of(digest)));
        let said = theirs.chain([(member, Some(own))]).collect();
        (name, said)
    };
    let parts = own.into_iter().map(part).collect();
    Collected { revision: 0, parts }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_07_only_hashes_of_the_same_history_are_compared() {
        let hashed = |hash, compact_revision| Hashed {
            hash,
            compact_revision,
            hash_revision: 9,
        };
        let theirs = [
            Some(hashed(1, 3)),
            Some(hashed(2, 3)),
            Some(hashed(2, 4)),
            None,
        ];
        let theirs = (2..).map(MemberId).zip(theirs).collect();
        let said = comparable(MemberId(1), hashed(1, 3), &theirs);
        let hashes: Vec<_> = said.values().copied().collect();
        assert_eq!(hashes, [Some(1), Some(1), Some(2), None, None]);
        assert_eq!(differing(MemberId(1), &said), [MemberId(3)]);
    }
}
