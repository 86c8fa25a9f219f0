//! Reads a stopped etcd member as a whole, so that rusd can continue as that member.
//!
//! ```text
//!   wal/*.wal                 ids, term, vote, commit index, entries, snapshot records    (log)
//!   snap/db                   the state as of its consistent index                        (keys)
//!   snap/<index>.snap.db      the same, if etcd received it and ended before installing it
//!   snap/<term>-<index>.snap  the v2 store, in which etcd 3.5 keeps the membership        (v2)
//! ```
//!
//! No entry is applied here. The state stays at the consistent index, and Raft decides what becomes of later entries.

mod keys;
mod log;
mod membership;
mod pairing;
mod restored;
mod v2;

use std::io;
use std::sync::Arc;

use rusd_bbolt::Source;
use rusd_proto::ids::{ClusterId, MemberId, Revision};
use rusd_proto::raftpb;
use rusd_state::members::Roster;
use rusd_state::{StateMachine, policy};
use rusd_storage::engine::{Engine, Memory, Tree, WriteBatch};
use rusd_storage::mvcc::Standing;
use rusd_storage::{LogPosition, MvccOptions, MvccStore};
use thiserror::Error;

use crate::schema::SmallTrees;
use crate::{BackupError, Image};
use log::{Wal, unusable};

pub use pairing::{Pair, PairError, check_pair, closer_member};

/// The cluster versions that can be adopted.
const CLUSTER_VERSIONS: [&str; 3] = ["3.5.0", "3.6.0", "3.7.0"];

/// Why a member cannot be adopted. The texts say "it": the caller names the directory.
#[derive(Debug, Error)]
pub enum Refusal {
    /// The backend is unreadable.
    #[error(
        "its backend snap/{0} is not usable: {1}. Remove the member from the cluster and add it again, or restore a \
         snapshot"
    )]
    Backend(String, BackupError),
    /// The WAL is damaged, or does not fit the backend. The text ends with the remedy.
    #[error("its write-ahead log {0}")]
    Wal(String),
    /// The cluster is too old or too new.
    #[error(
        "its cluster version is {0:?}, and rusd adopts 3.5 to 3.7: bring all members to one of these with etcd first"
    )]
    Version(String),
    /// The member has never served.
    #[error(
        "its backend has no cluster version yet: run etcd on all members until /version shows the cluster's \
         version, and try again"
    )]
    NeverServed,
    /// The member has applied its own removal.
    #[error(
        "member {0} has been removed from its cluster: delete the directory and add the member again"
    )]
    Removed(MemberId),
    /// The members table contradicts Raft's configuration.
    #[error(
        "its backend lists {backend}, but Raft has {raft}. Start etcd on it, stop it cleanly and try again; if they \
         still differ, remove the member from the cluster and add it again"
    )]
    Membership {
        /// Voters and learners of the members table.
        backend: String,
        /// Those of Raft.
        raft: String,
    },
    /// Keys of the v2 API would be lost.
    #[error(
        "it has keys of the v2 API, which rusd does not serve: delete them, and run etcd until it has written its \
         next snapshot (see --snapshot-count)"
    )]
    V2Keys,
    /// The state machine would stop at this entry.
    #[error(
        "rusd cannot apply entry {0} of its write-ahead log: start etcd on it until it has applied the entry, stop it \
         cleanly and try again"
    )]
    Entry(u64),
    /// The storage engine that is being filled failed.
    #[error(transparent)]
    Engine(#[from] rusd_storage::engine::EngineError),
}

/// The files of a member.
pub struct Files<'a, S> {
    /// `snap/db`.
    pub backend: S,
    /// The `.wal` files and their names, oldest first.
    pub wal: Vec<(String, S)>,
    /// Opens another file of `snap/` by its name.
    pub open_snap: &'a dyn Fn(&str) -> io::Result<S>,
}

/// What Raft has stored, apart from the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftState {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member.
    pub member: MemberId,
    /// The current term.
    pub term: u64,
    /// The member that was voted for in that term; 0 if none.
    pub vote: u64,
    /// The last entry that is known to be committed.
    pub commit: u64,
    /// The entry before the first of [`Adoptee::entries`].
    pub truncated: LogPosition,
    /// The last entry that the backend has applied.
    pub applied: LogPosition,
    /// The last entry.
    pub last_index: u64,
}

/// A member of which the WAL and the membership have been verified.
pub struct Adoptee<S> {
    /// Its Raft state.
    pub raft: RaftState,
    /// The membership as of the applied entry.
    pub roster: Roster,
    /// The members that are learners to Raft.
    learners: Vec<u64>,
    is_just_restored: bool,
    backend: Backend<S>,
    files: Vec<(String, S)>,
    wal: Wal,
}

/// A backend and its small buckets.
struct Backend<S> {
    name: String,
    file: S,
    trees: SmallTrees,
    transaction: u64,
    bytes: u64,
}

impl<S: Source> Backend<S> {
    fn read(name: String, file: S) -> Result<Self, Refusal> {
        let read = Image::open(&file).and_then(|image| {
            let reader = &image.reader;
            Ok((image.small_trees()?, reader.transaction(), reader.size()))
        });
        match read {
            Ok((trees, transaction, bytes)) => Ok(Self {
                name,
                file,
                trees,
                transaction,
                bytes,
            }),
            Err(BackupError::Version(version)) => Err(Refusal::Version(version)),
            Err(error) => Err(Refusal::Backend(name, error)),
        }
    }

    fn refuse(&self, error: BackupError) -> Refusal {
        Refusal::Backend(self.name.clone(), error)
    }

    fn check_owner(&self, wal: &Wal) -> Result<(), Refusal> {
        pairing::check_members(&self.trees, wal).map_err(|reason| {
            Refusal::Wal(format!(
                "{reason}. Give the --wal-dir that etcd had with this data directory. If that is the one and the \
                 member has only just joined, run etcd until it has caught up"
            ))
        })
    }
}

impl<S: Source> Adoptee<S> {
    /// Reads and verifies the member. Up to `catch_up_entries` applied entries are kept for lagging followers.
    pub fn read(files: Files<'_, S>, catch_up_entries: u64) -> Result<Self, Refusal> {
        let mut backend = Backend::read("db".to_owned(), files.backend)?;
        let applied = backend.trees.standing.applied.index;
        let mut wal = Wal::read(&files.wal, applied, catch_up_entries)?;
        let snapshot = wal.snapshot().index;
        if snapshot > applied {
            let name = format!("{snapshot:016x}.snap.db");
            let file = (files.open_snap)(&name).or_else(|error| {
                backend.check_owner(&wal)?;
                Err(unusable(format!(
                    "has a snapshot at entry {snapshot}, but snap/db is at entry {applied} and snap/{name} cannot be \
                     opened: {error}"
                )))
            })?;
            backend = Backend::read(name, file)?;
        }
        backend.check_owner(&wal)?;
        let is_just_restored = restored::is_untouched(&files.wal, &backend.trees);
        match backend.trees.roster.cluster_version.as_deref() {
            // The version is the old cluster's. The new one decides its own.
            None | Some("3.4.0") if is_just_restored => backend.trees.roster.cluster_version = None,
            None => return Err(Refusal::NeverServed),
            Some(version) if CLUSTER_VERSIONS.contains(&version) => {}
            Some(version) => return Err(Refusal::Version(version.to_owned())),
        }
        let mut raft = wal.settle(backend.trees.standing.applied)?;
        let (roster, learners) = membership::resolve(&backend.trees, &wal, files.open_snap)?;
        if roster.removed.contains(&raft.member) {
            return Err(Refusal::Removed(raft.member));
        }
        if is_just_restored {
            // etcd's restore writes the log of a bootstrap, so an empty member would pass for equal to this one.
            let start = crate::refound::start_of_log(roster.members.len());
            (raft.truncated, raft.applied) = (start, start);
            (raft.commit, raft.last_index) = (start.index, start.index);
        }
        Ok(Self {
            raft,
            roster,
            learners,
            is_just_restored,
            backend,
            files: files.wal,
            wal,
        })
    }

    /// Whether the WAL is exactly what etcd's snapshot restore wrote. Such a member has never voted or taken a write.
    pub fn is_just_restored(&self) -> bool {
        self.is_just_restored
    }

    /// Identifies the content of the backend: a partial copy of it can be continued while this stays the same.
    pub fn backend_id(&self) -> String {
        let (backend, raft) = (&self.backend, &self.raft);
        format!(
            "cluster {} member {} file {} bytes {} transaction {} index {}",
            raft.cluster,
            raft.member,
            backend.name,
            backend.bytes,
            backend.transaction,
            raft.applied.index
        )
    }

    /// The size of the backend, free pages included.
    pub fn backend_bytes(&self) -> u64 {
        self.backend.bytes
    }

    /// The size of [`entries`](Self::entries).
    pub fn log_bytes(&self) -> u64 {
        self.wal.bytes()
    }

    /// The entries after the truncation point, uncommitted ones too. Fails at one that rusd could not apply.
    pub fn entries(&self) -> impl Iterator<Item = Result<raftpb::Entry, Refusal>> {
        let entries = (!self.is_just_restored)
            .then(|| self.wal.entries(&self.files, self.raft.applied.index));
        entries.into_iter().flatten()
    }

    /// The state without its keys, in memory.
    pub fn state(&self) -> Result<StateMachine, Refusal> {
        let mut batch = self.backend.trees.rest.clone();
        self.standing(Revision(1)).write(&mut batch);
        self.roster.clone().write(&mut batch);
        // The quotas and limits of a rusd snapshot are stale once etcd has run.
        if let (true, Some(record)) = (self.is_just_restored, &self.backend.trees.policies) {
            batch.put(Tree::Auth.key(policy::RECORD), record.clone());
        }
        let machine = machine_of(&batch).and_then(|mut machine| {
            machine.mark_learners(&self.learners)?;
            Ok(machine)
        });
        machine.map_err(|error| self.backend.refuse(error))
    }

    /// Where a store stands whose newest record is of `revision`.
    fn standing(&self, revision: Revision) -> Standing {
        let compacted = self.backend.trees.standing.compacted;
        Standing {
            applied: self.raft.applied,
            // A compaction may have removed the newest record, if that was a tombstone.
            revision: revision.max(compacted.unwrap_or_default()),
            compacted,
        }
    }
}

/// A state machine in memory, without keys.
fn machine_of(state: &WriteBatch) -> Result<StateMachine, BackupError> {
    let engine: Arc<dyn Engine> = Arc::new(Memory::new());
    engine.write(state)?;
    let store = MvccStore::open(engine, MvccOptions::default())?;
    Ok(StateMachine::open(store)?)
}
