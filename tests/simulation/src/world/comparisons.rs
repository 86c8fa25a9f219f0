//! The transport of the corruption checks. Each member responds at a moment of its own, or not at all.

use super::World;
use crate::clock::ms;
use crate::host::{Event, Host};
use crate::member::Process;
use crate::member::message::Message;
use crate::member::peers::Identity;
use crate::network::{Party, number};
use crate::planted::Planted;
use rusd_consistency::Check;
use rusd_consistency::blame::Said;
use rusd_consistency::hashes::{self, Hashed};
use rusd_messages::consistency::{Collected, Subject};
use rusd_messages::mvcc::Digest;
use rusd_messages::{Index, MemberId};
use rusd_proto::ids::Revision;
use rusd_storage::At;

/// What hashing and a round trip usually take at most.
const RESPONSE_MS: u64 = 100;

/// The requests of one collection.
pub struct Comparison {
    asker: Identity,
    /// None for the initial check.
    check: Option<Check>,
    unasked: Vec<MemberId>,
    hashes: Hashes,
}

/// The asker's hash, and the responses so far.
enum Hashes {
    Keys(Hashed, Said<Hashed>),
    Compaction(Hashed, Said<Hashed>),
    Digests(Index, Digest, Said<Digest>),
}

impl Process {
    /// Takes this member's hash, and starts asking the others.
    pub fn collect(&self, check: Option<Check>, subject: Subject, host: &mut Host) {
        let hashes = match subject {
            Subject::Keys => {
                let own = self.views.hash_kv(At::Newest).unwrap();
                Some(Hashes::Keys(own.into(), Said::new()))
            }
            Subject::Compaction { after, before } => {
                hashes::compaction_between(self.views.compaction_hashes(), after, before)
                    .map(|own| Hashes::Compaction(own, Said::new()))
            }
            Subject::Digest => {
                let index = Index(self.mvcc.shown.applied_index());
                let own = self.mvcc.core.digest_at(index);
                own.map(|own| Hashes::Digests(index, own, Said::new()))
            }
            Subject::KeysOf(_) | Subject::Etcd => panic!("{subject:?} is not simulated"),
        };
        let Some(hashes) = hashes else {
            let nothing = Message::Collected(check.unwrap(), Collected::default());
            return host.send(Party::Peers, Party::Members, nothing);
        };
        let members = self.peers.published.members.iter();
        let members = members.map(|member| MemberId(member.id));
        let comparison = Comparison {
            asker: self.identity,
            check,
            unasked: members.filter(|id| *id != self.identity.member).collect(),
            hashes,
        };
        go_on(Box::new(comparison), host);
    }
}

fn go_on(comparison: Box<Comparison>, host: &mut Host) {
    let after_us = host.random.delay_us(ms(RESPONSE_MS));
    host.clock.after(after_us, Event::Compare(comparison));
}

impl World {
    /// Asks the next member, or delivers the result.
    pub(super) fn compare(&mut self, mut comparison: Box<Comparison>) {
        if self.running(comparison.asker).is_none() {
            return;
        }
        let asker = number(comparison.asker.member);
        self.host.member = asker;
        let Some(other) = comparison.unasked.pop() else {
            return self.conclude(*comparison);
        };
        let responds = !self.host.random.percent(self.host.weather.lost_percent)
            && self.is_connected(asker, number(other))
            && self.reaches(comparison.asker, number(other));
        let process = self.process(number(other)).filter(|_| responds);
        match &mut comparison.hashes {
            Hashes::Keys(own, theirs) => {
                let ask = |at| Some(Hashed::from(process?.views.hash_kv(at).ok()?));
                let mut hash = match ask(At::Revision(Revision(own.hash_revision))) {
                    Some(first) if own.doubts(&first) => own.resolve(first, ask(At::Newest)),
                    first => first,
                };
                if self.host.has(Planted::HashOfAnotherCompaction)
                    && let Some(hash) = &mut hash
                {
                    hash.compact_revision = own.compact_revision;
                }
                theirs.insert(other, hash);
            }
            Hashes::Compaction(own, theirs) => {
                let kept = process.map(|process| process.views.compaction_hashes());
                let mut kept = kept.into_iter().flatten().map(Hashed::from);
                theirs.insert(other, kept.find(|it| it.hash_revision == own.hash_revision));
            }
            Hashes::Digests(index, _, theirs) => {
                let digest = process.and_then(|process| process.mvcc.core.digest_at(*index));
                theirs.insert(other, digest);
            }
        }
        go_on(comparison, &mut self.host);
    }

    fn conclude(&mut self, comparison: Comparison) {
        let member = comparison.asker.member;
        let (what, collected) = match comparison.hashes {
            Hashes::Keys(own, theirs) => {
                let said = hashes::comparable(member, own, &theirs);
                if comparison.check.is_none() {
                    return self.conclude_initial_check(member, said);
                }
                ("keys compared", hashes::of_keys(said))
            }
            Hashes::Compaction(own, theirs) => {
                let said = hashes::comparable(member, own, &theirs);
                let collected = hashes::of_compaction(own.hash_revision, said);
                ("compactions compared", collected)
            }
            Hashes::Digests(_, own, theirs) => {
                ("digests compared", hashes::of_digests(member, own, &theirs))
            }
        };
        let has_two = |said: &Said<String>| said.values().flatten().count() > 1;
        if collected.parts.values().any(has_two) {
            self.host.tally.count(what);
        }
        let collected = Message::Collected(comparison.check.unwrap(), collected);
        self.host.send(Party::Peers, Party::Members, collected);
    }

    fn conclude_initial_check(&mut self, member: MemberId, mut said: Said<u32>) {
        if self.host.has(Planted::SilenceFailsInitialCheck) {
            said.values_mut().for_each(|hash| *hash = hash.or(Some(0)));
        }
        let others = hashes::differing(member, &said);
        if others.is_empty() {
            self.host.tally.count("initial checks passed");
            let process = self.members[number(member)].process.as_mut().unwrap();
            return process.serves = !process.supervision.is_removed;
        }
        self.host.mark("starts refused by the initial check");
        self.host.checks.corruption.refused(member, &others);
        self.members[number(member)].is_retired = true;
        self.crash(number(member));
    }
}
