//! What a member remembers of entries that its log may no longer have: their terms, and the admissions among them.
//!
//! The log stores a [`Lineage`], and a snapshot is sent with one. The protobuf tags are a stored format.

use crate::{Index, MemberId, Term};
use prost::Message;
use rusd_proto::Incarnation;
use std::cmp::Ordering;

const SPANS_MAX: usize = 1_000;

/// Committed entries of one term. The term may have further entries on either side.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Span {
    /// The term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The index of the first entry.
    #[prost(uint64, tag = "2")]
    pub first: u64,
    /// The index of the last entry.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    /// The mark of the leader's incarnation, or 0 if it is unknown. Two forks can use the same term. Term 1 has no
    /// leader: there it is the [fingerprint](Lineage::fingerprint).
    #[prost(fixed64, tag = "4")]
    pub leader: u64,
}

impl Span {
    /// The entries from `first` through `last`.
    pub fn new(term: u64, first: u64, last: u64, leader: u64) -> Self {
        Self {
            term,
            first,
            last,
            leader,
        }
    }

    /// Whether no single history has both spans. A term has one leader, and terms never fall along a log.
    pub fn contradicts(&self, other: &Self) -> bool {
        match self.term.cmp(&other.term) {
            Ordering::Equal => self.leader.min(other.leader) != 0 && self.leader != other.leader,
            // The number of entries in term 1 differs between the restores of rusdutl and etcdutl.
            _ if self.term.min(other.term) <= 1 => false,
            Ordering::Less => self.last >= other.first,
            Ordering::Greater => other.last >= self.first,
        }
    }
}

/// A log entry that admits a process for a member.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Admission {
    /// The term of the entry.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The index of the entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The member.
    #[prost(fixed64, tag = "3")]
    pub member: u64,
    /// The process.
    #[prost(message, required, tag = "4")]
    pub process: Incarnation,
}

impl Admission {
    /// The entry at `index`.
    pub fn new(term: u64, index: u64, member: u64, process: Incarnation) -> Self {
        Self {
            term,
            index,
            member,
            process,
        }
    }
}

/// See the module.
#[derive(Clone, PartialEq, Message)]
pub struct Lineage {
    /// The last 1,000 terms, oldest first. Term 1 stays if it has a fingerprint. A missing term proves nothing.
    #[prost(message, repeated, tag = "1")]
    pub spans: Vec<Span>,
    /// The last admissions of each member in the log, committed or not, oldest first.
    #[prost(message, repeated, tag = "2")]
    pub admissions: Vec<Admission>,
    /// The newest committed admission of a process on this data.
    #[prost(message, optional, tag = "3")]
    pub held: Option<Admission>,
    /// Set from a start that finds the log to be a copy, until a start on that copy is committed. See [`CopyId`].
    #[prost(fixed32, optional, tag = "4")]
    pub copy: Option<u32>,
}

/// Names one copy of a member's files. It is random, so a `--vote-from-copy` that stays set acts on no later copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyId(pub u32);

impl std::fmt::Display for CopyId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "copy-{:08x}", self.0)
    }
}

impl Lineage {
    /// Reads the stored form.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }

    /// The stored form.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// The last entry that is known to be committed.
    pub fn committed(&self) -> Index {
        Index(self.spans.last().map_or(0, |it| it.last))
    }

    /// The fingerprint of the data that the cluster was restored from. 0 if it was not restored, or if its members ran
    /// etcd or a release before 2.0.0 then.
    pub fn fingerprint(&self) -> u64 {
        let first = self.spans.first().filter(|it| it.term == 1);
        first.map_or(0, |it| it.leader)
    }

    /// The admissions of one member, newest first.
    pub fn admissions_of(&self, member: MemberId) -> impl Iterator<Item = &Admission> + Clone {
        self.admissions
            .iter()
            .rev()
            .filter(move |it| it.member == member.0)
    }

    /// Whether a span is of another history.
    pub fn contradicts(&self, span: &Span) -> bool {
        self.spans.iter().any(|it| it.contradicts(span))
    }

    /// Records the newest committed entries. True if their term or its leader was unknown.
    pub fn extend(&mut self, span: Span) -> bool {
        match self.spans.last_mut() {
            Some(newest) if newest.term > span.term => false,
            Some(newest) if newest.term == span.term => {
                let is_new = newest.leader == 0 && span.leader != 0;
                newest.last = newest.last.max(span.last);
                if is_new {
                    newest.leader = span.leader;
                }
                is_new
            }
            _ => {
                self.spans.push(span);
                if self.spans.len() > SPANS_MAX {
                    self.spans.remove(usize::from(self.fingerprint() != 0));
                }
                true
            }
        }
    }

    /// The lineage after a snapshot has replaced the log. `source` is that of the sender, and empty for etcd or an
    /// earlier release. None if the snapshot provably lacks an entry that this member has committed.
    pub fn after_snapshot(
        &self,
        source: &Self,
        Index(index): Index,
        Term(term): Term,
    ) -> Option<Self> {
        let end = Span {
            term,
            first: index,
            last: index,
            leader: 0,
        };
        let mut next = self.clone();
        for span in source.spans.iter().chain([&end]) {
            if self.contradicts(span) {
                return None;
            }
            if span.first <= index {
                next.extend(Span {
                    last: span.last.min(index),
                    ..*span
                });
            }
        }
        next.admissions = source.admissions.clone();
        next.admissions.retain(|it| it.index <= index);
        Some(next)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_a_copy_keeps_its_format_and_stays_with_its_member() {
        let stored = b"\x0a\x06\x08\x02\x10\x04\x18\x09\x25\x4d\x3c\x2b\x1a";
        let (marked, other) = (Lineage::from_bytes(stored).unwrap(), of(&[(2, 4, 9, 0)]));
        assert_eq!(CopyId(marked.copy.unwrap()).to_string(), "copy-1a2b3c4d");
        assert_eq!(marked.to_bytes(), stored);
        let after = |own: &Lineage, source| own.after_snapshot(source, Index(9), Term(2)).unwrap();
        assert_eq!(after(&marked, &other).copy, marked.copy);
        assert_eq!(after(&other, &marked).copy, None);
    }

    fn of(spans: &[(u64, u64, u64, u64)]) -> Lineage {
        let mut lineage = Lineage::default();
        for &(term, first, last, leader) in spans {
            lineage.extend(Span {
                term,
                first,
                last,
                leader,
            });
        }
        lineage
    }

    #[test]
    fn only_a_snapshot_that_provably_lacks_a_committed_entry_is_refused() {
        let own = of(&[(1, 1, 4, 0), (2, 5, 10, 0xa), (3, 11, 20, 0xb)]);
        for (case, source, term, is_taken) in [
            (
                "the same history",
                of(&[(3, 11, 25, 0xb), (4, 26, 200, 0xc)]),
                4,
                true,
            ),
            ("an earlier release", of(&[]), 4, true),
            ("the term is forgotten", of(&[(4, 21, 100, 0xc)]), 4, true),
            ("its leader is unknown", of(&[(3, 11, 100, 0)]), 3, true),
            ("restored by etcdutl", of(&[(2, 4, 10, 0)]), 3, true),
            (
                "the next term begins too early",
                of(&[(4, 20, 100, 0xc)]),
                4,
                false,
            ),
            (
                "another leader of the term",
                of(&[(3, 11, 100, 0xc)]),
                3,
                false,
            ),
            (
                "an earlier term lasts too long",
                of(&[(2, 5, 11, 0xa)]),
                4,
                false,
            ),
            ("the snapshot has an earlier term", of(&[]), 2, false),
        ] {
            let next = own.after_snapshot(&source, Index(100), Term(term));
            assert_eq!(
                next.map(|it| it.committed()),
                is_taken.then_some(Index(100)),
                "{case}"
            );
        }
    }

    #[test]
    fn the_oldest_terms_are_forgotten() {
        let mut spans: Vec<_> = (1..=1_200).map(|it| (it, it, it, 7)).collect();
        let restored = of(&spans);
        assert_eq!((restored.fingerprint(), restored.spans[1].term), (7, 202));
        spans[0].3 = 0;
        let kept = of(&spans).spans;
        assert_eq!((kept.len(), kept[0].term), (1_000, 201));
    }

    #[test]
    fn a_snapshot_of_other_restored_data_is_refused() {
        for (own, theirs, expected) in [
            (7, 7, Some(7)),
            (7, 8, None),
            (7, 0, Some(7)),
            (0, 8, Some(8)),
        ] {
            let source = of(&[(1, 3, 3, theirs), (2, 4, 100, 0xa)]);
            let next = of(&[(1, 4, 4, own)]).after_snapshot(&source, Index(100), Term(2));
            assert_eq!(next.map(|it| it.fingerprint()), expected, "{own} {theirs}");
        }
    }

    #[test]
    fn the_stored_format_stays() {
        let admission = b"\x18\x08\x02\x10\x07\x19\xa1\0\0\0\0\0\0\0\x22\x09\x11\x0c\0\0\0\0\0\0\0";
        let span = b"\x0a\x0f\x08\x02\x10\x05\x18\x09\x21\x0b\0\0\0\0\0\0\0";
        let stored = [&span[..], b"\x12", admission, b"\x1a", admission].concat();
        let mut lineage = of(&[(2, 5, 9, 0xb)]);
        let process = Incarnation {
            number: 0,
            mark: 0xc,
        };
        lineage.held = Some(Admission {
            term: 2,
            index: 7,
            member: 0xa1,
            process,
        });
        lineage.admissions.extend(lineage.held);
        assert_eq!(lineage.to_bytes(), stored);
        assert_eq!(Lineage::from_bytes(&stored).unwrap(), lineage);
    }
}
