//! What must hold, compared with a model of etcd at every step. A check that fails panics, which ends the seed.

pub mod accounts;
pub mod availability;
pub mod consensus;
pub mod corruption;
pub mod leases;
pub mod roster;

use crate::clock::Micros;
use crate::member::disks::Disks;
use bytes::Bytes;
use consensus::Consensus;
use leases::Promises;
use prost::Message;
use roster::Roster;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::{Index, LeaseId, MemberId, RequestId, Term};
use rusd_model::Model;
use rusd_proto::conf_change::{ConfChange, RaftConfChange};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::request::request_id;
use rusd_proto::{ApplyResult, EtcdError, admission};
use rusd_raft::log::Conf;
use rusd_state::kv::range::range;
use rusd_state::{Applied, Digest, StateMachine};
use rusd_storage::{Change, HashKv, ReadAt};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Time to live and remaining time of each lease, in seconds.
type Leases = BTreeMap<i64, (i64, i64)>;

/// What is to come of an entry.
#[derive(Debug)]
enum Expected {
    Reply(ApplyResult),
    /// The model only says whether it succeeds.
    Success(bool),
}

impl Expected {
    fn is(&self, result: &ApplyResult) -> bool {
        match self {
            Self::Reply(reply) => reply == result,
            Self::Success(succeeds) => *succeeds == result.is_ok(),
        }
    }
}

/// What the store is after an entry.
#[derive(Clone)]
struct State {
    revision: i64,
    compacted: i64,
    leases: Rc<Leases>,
    roster: Rc<Roster>,
}

/// An entry that was applied.
struct Entry {
    term: Term,
    data: Bytes,
    /// None for what members say of themselves, and the empty entry of a leader.
    expected: Option<Expected>,
    changed_keys: usize,
    /// What the first member made of it, to the byte: of the keys, and of the rest of its state.
    changes: Option<Vec<Change>>,
    digest: Option<Digest>,
}

/// See the module.
#[derive(Default)]
pub struct Checks {
    pub accounts: accounts::Accounts,
    pub availability: availability::Availability,
    pub consensus: Consensus,
    pub corruption: corruption::Corruption,
    pub leases: Promises,
    /// How many processes the log has admitted.
    pub admissions: u64,
    founders: u64,
    model: Model,
    /// Entry `i` at `i - 1`.
    log: Vec<Entry>,
    /// The state after entry `i` at `i`.
    states: Vec<State>,
    /// Where a request is in the log.
    places: BTreeMap<RequestId, u64>,
    /// Requests whose callers were told that nothing came of them.
    refused: BTreeSet<RequestId>,
    hashes: BTreeMap<(i64, i64), u32>,
    /// A compaction's own counts a key that is deleted at its revision as kept, so it is another hash.
    compaction_hashes: BTreeMap<(i64, i64), u32>,
    known: u64,
    /// The member that `--force-new-cluster` has kept.
    forced: Option<MemberId>,
}

impl Checks {
    /// Nothing has happened yet to a cluster of so many founders.
    pub fn new(founders: usize) -> Self {
        let empty = State {
            revision: 1,
            compacted: -1,
            leases: Rc::default(),
            roster: Rc::default(),
        };
        Self {
            founders: founders as u64,
            states: vec![empty],
            ..Self::default()
        }
    }

    /// The store as it has to be now.
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// The newest entry that any member has applied.
    pub fn last(&self) -> u64 {
        self.log.len() as u64
    }

    /// The newest entry that a client has been told of: all that is asked from now on comes after it.
    pub fn known(&self) -> u64 {
        self.known
    }

    /// The members after an entry.
    pub fn roster_at(&self, index: u64) -> &Rc<Roster> {
        &self.states[index as usize].roster
    }

    /// The members now.
    pub fn roster(&self) -> &Rc<Roster> {
        self.roster_at(self.last())
    }

    /// An entry reaches a state machine, perhaps not for the first time; its member's disk has it under this term.
    pub fn entry(&mut self, entry: &CommittedEntry, now_us: Micros) {
        let index = entry.index.0;
        if let Some(known) = self.log.get(index as usize - 1) {
            return assert_eq!(
                (known.term, &known.data),
                (entry.term, &entry.data),
                "the committed entry {index} is another one than before"
            );
        }
        assert_eq!(index, self.last() + 1, "entries are applied in order");
        let mut state = self.states[self.log.len()].clone();
        if index > self.founders {
            self.consensus.committed(entry, &state.roster);
        }
        let events = self.model.events().len();
        let (id, expected) = if entry.kind == EntryKind::ConfChange {
            let (roster, stands) = state
                .roster
                .after(index, ConfChange::decode(&entry.data).unwrap());
            state.roster = Rc::new(roster);
            let (change, _) = RaftConfChange::read(&entry.data).unwrap();
            (change.id.map(RequestId), Some(Expected::Success(stands)))
        } else if admission::decode(&entry.data).is_some() {
            // All admissions have the same request ID.
            self.admissions += 1;
            (None, None)
        } else {
            (request_id(&entry.data), self.apply_to_model(entry, now_us))
        };
        if let Some(id) = id {
            let before = self.places.insert(id, index);
            assert_eq!(before, None, "request {id} is twice in the log");
            assert!(
                !self.refused.contains(&id),
                "{id} was refused, and is applied"
            );
        }
        (state.revision, state.compacted) = (self.model.revision, self.model.compacted);
        if *state.leases != self.model.leases {
            state.leases = Rc::new(self.model.leases.clone());
        }
        self.states.push(state);
        self.log.push(Entry {
            term: entry.term,
            data: entry.data.clone(),
            expected,
            changed_keys: self.model.events().len() - events,
            changes: None,
            digest: None,
        });
    }

    /// A member was forced. The empty entry at `index` stands for that.
    pub fn forced(&mut self, kept: MemberId, index: Index, term: Term) {
        assert_eq!(index.0, self.last() + 1, "forcing keeps every entry");
        let mut state = self.states[self.log.len()].clone();
        state.roster = Rc::new(state.roster.forced(index.0, kept));
        self.states.push(state);
        self.log.push(Entry {
            term,
            data: Bytes::new(),
            expected: None,
            changed_keys: 0,
            changes: None,
            digest: None,
        });
        self.forced = Some(kept);
    }

    /// Whether a member that starts on these disks must not vote: it was forced out, and they name the forced member,
    /// which is always reachable. Disks that end before its addition are the same with and without the force.
    pub fn must_not_vote(&self, disks: &Disks) -> bool {
        let Some(kept) = self.forced.filter(|kept| *kept != disks.id) else {
            return false;
        };
        let added = self.states.iter().position(|it| it.roster.has(kept));
        let added = added.unwrap();
        disks.engine.durable_applied() >= added as u64
            || disks.log.term(added as u64) == Some(self.log[added - 1].term.0)
    }

    /// Somebody takes a member for the leader. That holds for no member that was forced out, whatever it knows.
    pub fn leads(&mut self, term: Term, leader: MemberId) {
        let may_lead = self.forced.is_none_or(|kept| kept == leader);
        assert!(may_lead, "{leader} was forced out, and leads");
        self.consensus.leads(term, leader);
    }

    fn apply_to_model(&mut self, entry: &CommittedEntry, now_us: Micros) -> Option<Expected> {
        let id = request_id(&entry.data)?;
        let request = InternalRaftRequest::decode(entry.data.clone()).unwrap();
        if request.cluster_member_attr_set.is_some() || request.cluster_version_set.is_some() {
            return None;
        }
        if let Some(succeeds) = self.accounts.apply(entry.index.0, &request) {
            return Some(Expected::Success(succeeds));
        }
        let is_corrupt = |alarm: &pb::AlarmRequest| alarm.alarm() == pb::AlarmType::Corrupt;
        if let Some(alarm) = request.alarm.filter(is_corrupt) {
            self.corruption.alarm(MemberId(alarm.member_id));
            return Some(Expected::Success(true));
        }
        if self.corruption.has_alarm && request.compaction.is_some() {
            return Some(Expected::Reply(Err(EtcdError::Corrupt)));
        }
        let reply = self.model.apply(&request);
        if let (Some(grant), Ok(_)) = (&request.lease_grant, &reply) {
            self.leases.lasts(grant.id, grant.ttl, now_us, 0);
        }
        if let (Some(revoke), Ok(_)) = (&request.lease_revoke, &reply) {
            self.leases.revoked(revoke.id, id, entry.index.0, now_us);
        }
        Some(match request.compaction {
            // It is answered later, with the revision of then.
            Some(compaction) if compaction.physical => Expected::Success(reply.is_ok()),
            _ => Expected::Reply(reply),
        })
    }

    /// What a state machine made of an entry.
    pub fn applied(&mut self, index: Index, wanted: bool, applied: &Applied) {
        let at = index.0 as usize;
        let entry = &mut self.log[at - 1];
        let moved = (entry.changed_keys > 0).then_some(self.states[at].revision);
        assert_eq!(
            applied.revision.map(|moved| moved.0),
            moved,
            "the revision of entry {at}"
        );
        let changes = entry.changes.get_or_insert_with(|| applied.changes.clone());
        assert_eq!(
            changes.len(),
            entry.changed_keys,
            "the changes of entry {at}"
        );
        assert_eq!(*changes, applied.changes, "the changes of entry {at}");
        // What is left to readers is looked at when the client has it.
        let is_whole = wanted && applied.unread.is_none();
        if let Some(expected) = entry.expected.as_ref().filter(|_| is_whole) {
            let result = &applied.result;
            assert!(
                expected.is(result),
                "the result of entry {at} is {result:?}, not {expected:?}"
            );
        }
    }

    /// Leases, members and alarms are the same wherever an entry was applied.
    pub fn digested(&mut self, index: Index, machine: &StateMachine) {
        let digest = machine.digest_at(index).unwrap();
        let first = self.log[index.0 as usize - 1].digest.get_or_insert(digest);
        assert_eq!(*first, digest, "the digest at entry {index}");
    }

    /// The configuration that a member's Raft goes by. Founders know each other from the start.
    pub fn goes_by(&self, conf: &Conf) {
        if conf.index <= self.founders {
            return;
        }
        let mut found = [conf.state.voters.clone(), conf.state.learners.clone()];
        found.iter_mut().for_each(|ids| ids.sort_unstable());
        let roster = self.roster_at(conf.index);
        assert_eq!(
            found,
            [roster.voters(), roster.learners()],
            "the configuration at entry {}",
            conf.index
        );
    }

    /// A client has the answer to a write that it asked for when `known` was known.
    pub fn answered(&mut self, id: RequestId, known: u64, answer: &ApplyResult) {
        use EtcdError::{Stopped, Timeout, TimeoutLeaderFailure};
        if let Err(Timeout | TimeoutLeaderFailure | Stopped) = answer {
            return;
        }
        let Some(&place) = self.places.get(&id) else {
            assert!(
                answer.is_err(),
                "{id} is acknowledged and was never applied"
            );
            self.refused.insert(id);
            return;
        };
        assert!(
            place > known,
            "{id} is entry {place}, and {known} was known before"
        );
        let expected = self.log[place as usize - 1].expected.as_ref().unwrap();
        assert!(
            expected.is(answer),
            "the answer to {id} is {answer:?}, not {expected:?}"
        );
        self.known = self.known.max(place);
    }

    /// A member renews a lease for an owner who asked after the leader of `term` was elected.
    pub fn renews(&self, member: MemberId, term: Term) {
        let leads = self.consensus.has_led_since(term, member);
        assert!(leads, "{member} renews a lease, and was deposed before");
    }

    /// A read, asked for when `known` was known, is answered from the view of an entry.
    pub fn range(
        &mut self,
        known: u64,
        view: u64,
        request: &pb::RangeRequest,
        answer: &Result<pb::RangeResponse, EtcdError>,
    ) {
        if !request.serializable {
            assert!(
                view >= known,
                "a stale read: of entry {view}, and {known} was known before"
            );
            self.known = self.known.max(view);
        }
        let State {
            revision,
            compacted,
            ..
        } = self.states[view as usize];
        let expected = self.model.range_as_of(revision, compacted, request);
        assert_eq!(answer, &expected, "{request:?} at entry {view}");
    }

    /// The state machine is what the model was when it had applied as much.
    pub fn machine(&mut self, machine: &StateMachine) {
        machine.check();
        let applied = machine.applied().0.0;
        assert!(
            applied <= self.log.len() as u64,
            "the engine has applied what never was"
        );
        if applied > 0 {
            self.digested(Index(applied), machine);
        }
        let state = &self.states[applied as usize];
        let members = machine.members().list();
        assert!(
            state.roster.agrees_with(members),
            "the members at entry {applied}: {members:?}"
        );
        let (revision, compacted) = (state.revision, state.compacted);
        let keys = machine.keys();
        assert_eq!(
            keys.revision().0,
            revision,
            "the revision at entry {applied}"
        );
        assert_eq!(
            keys.compacted_revision().0,
            compacted,
            "the compacted revision at entry {applied}"
        );
        let everything = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..Default::default()
        };
        let found = range(keys, &everything).ok();
        let expected = self
            .model
            .range_as_of(revision, compacted, &everything)
            .ok();
        if self.corruption.victim.is_none() {
            assert_eq!(found, expected, "the keys at entry {applied}");
        }
        let leases = machine.leases().iter();
        let found: Leases = leases
            .map(|(id, lease)| (id.0, (lease.ttl_s, lease.remaining_ttl_s)))
            .collect();
        assert_eq!(found, *state.leases, "the leases at entry {applied}");
        for lease in found.keys() {
            let attached = machine.leases().keys(LeaseId(*lease)).unwrap();
            let everything = self.model.alive(b"\0", b"\0", revision).into_iter();
            let expected = everything.filter(|kv| kv.lease == *lease).map(|kv| kv.key);
            assert!(
                attached.eq(&expected.collect::<Vec<_>>()),
                "the keys of lease {lease} at entry {applied}"
            );
        }
    }

    /// Members agree to the byte, and so does one with itself after a restart or a rewrite.
    pub fn hashed(&mut self, hash: HashKv) {
        if self.corruption.victim.is_none() {
            agrees(&mut self.hashes, hash);
        }
    }

    /// The same of a compaction's hash, which is made before anything of it is removed.
    pub fn compaction_hashed(&mut self, hash: HashKv) {
        if self.corruption.victim.is_none() {
            agrees(&mut self.compaction_hashes, hash);
        }
    }
}

fn agrees(hashes: &mut BTreeMap<(i64, i64), u32>, hash: HashKv) {
    let at = (hash.revision.0, hash.compact_revision.0);
    let first = *hashes.entry(at).or_insert(hash.hash);
    assert_eq!(
        hash.hash, first,
        "the hash at revision and compacted revision {at:?}"
    );
}
