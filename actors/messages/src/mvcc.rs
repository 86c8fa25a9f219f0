//! What the state machine's thread receives.

use crate::{Index, LeaseId, Reply, Term};
use bytes::Bytes;
use rusd_proto::{ApplyResult, EtcdError};
use std::collections::BTreeMap;

/// What a log entry holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// An `InternalRaftRequest`, or nothing (the entry a new leader appends).
    Request,
    /// A `raftpb.ConfChange` whose context is etcd's member JSON.
    ConfChange,
}

/// A committed entry, with the reply port of the caller that proposed it on this member.
#[derive(Debug)]
pub struct CommittedEntry {
    /// Its position in the log.
    pub index: Index,
    /// The term it was proposed in.
    pub term: Term,
    /// How to read `data`.
    pub kind: EntryKind,
    /// The entry's payload.
    pub data: Bytes,
    /// Who waits for it here, if anyone.
    pub reply: Option<Reply<ApplyResult>>,
}

/// Apply committed entries, in order. A batch is capped in entries and bytes by Raft, and ends at a conf change.
#[derive(Debug)]
pub struct Apply {
    /// In log order, without gaps.
    pub entries: Vec<CommittedEntry>,
}

/// Remove some of what compaction has superseded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactStep {
    /// At most this many records.
    pub max_records: usize,
}

/// The engine-writer thread has written (not persisted) a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineWrote {
    /// The sequence number of the batch.
    pub seq: u64,
}

/// How many keys of a lease are told at a time: the state machine's thread has other things to do.
pub const LEASE_KEYS_MAX: usize = 4096;

/// Keys attached to a lease, in order, at most [`LEASE_KEYS_MAX`]; None if there is no such lease.
#[derive(Debug)]
pub struct LeaseKeys {
    /// The lease's id; there need not be such a lease.
    pub lease: LeaseId,
    /// The first key that is wanted; it need not exist.
    pub from: Bytes,
    /// The attached keys.
    pub reply: Reply<Option<Vec<Bytes>>>,
}

type Verdict = Result<(), EtcdError>;

/// A permission check on the keys of leases. The state machine runs it, so that no key is copied.
pub struct CheckLeases<Leases> {
    check: Box<dyn FnOnce(&Leases) -> Verdict + Send>,
    reply: Reply<Verdict>,
}

impl<Leases> CheckLeases<Leases> {
    /// `check` must be short, because no entry is applied while it runs.
    pub fn new(
        check: impl FnOnce(&Leases) -> Verdict + Send + 'static,
        reply: Reply<Verdict>,
    ) -> Self {
        let check = Box::new(check);
        Self { check, reply }
    }

    /// Runs the check and sends its verdict.
    pub fn answer(self, leases: &Leases) {
        self.reply.send((self.check)(leases));
    }
}

impl<Leases> std::fmt::Debug for CheckLeases<Leases> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckLeases").finish_non_exhaustive()
    }
}

/// What each part of the state adds up to, by its name.
pub type Digest = BTreeMap<String, String>;

/// What the state beside the keys added up to once an entry had been applied. Members that agree have the same.
#[derive(Debug)]
pub struct DigestAt {
    /// The entry.
    pub index: Index,
    /// None if the entry is not applied yet, or too much has changed since.
    pub reply: Reply<Option<Digest>>,
}

/// Rewrite the engine into a fresh directory, serving meanwhile, and switch to it.
#[derive(Debug)]
pub struct Defragment {
    /// Answered when the new directory is current and the old one is removed, or with why not.
    pub reply: Reply<Result<(), EtcdError>>,
}

/// Pin the state as it is, for another member. What a pin is, this crate does not know.
#[derive(Debug)]
pub struct PinState<Pin> {
    /// Not answered while the state is being replaced.
    pub reply: Reply<Pin>,
}

/// Go on with the state of another member. Raft has taken the offer of it, and hands on no entries.
#[derive(Debug)]
pub struct InstallState<Engine, Machine> {
    /// The engine that it was staged in.
    pub staged: Engine,
    /// What that holds.
    pub machine: Box<Machine>,
    /// Answered when it is the live engine, durably, and readers see it.
    pub reply: Reply<()>,
}
