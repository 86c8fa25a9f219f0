//! Writes rusd's log and storage beside etcd's files.
//!
//! ```text
//!   wal/adopting/            the Raft log; written anew by every attempt
//!   snap/adopting/db/        the storage
//!   snap/adopting/PARTIAL    which backend db/ is a durable, partial copy of
//!   snap/adopting/READY      both are complete: the name etcd-kept-N, and a checksum of etcd's newest WAL file
//!   snap/adopting/READY.copy the same; each copy ends with its own checksum
//! ```

use super::plan::{self, Operation};
use super::ready::Ready;
use super::switch::{self, perform};
use super::{Checked, Failure};
use crate::incarnation;
use crate::inherited::Inheritance;
use rusd_etcd_files::adoption::RaftState;
use rusd_proto::ids::{Index, Term};
use rusd_proto::raftpb::EntryType;
use rusd_raft::log::{Imported, Truncated, Vote};
use rusd_raft::{Identity, Log, LogConfig};
use rusd_state::{Entry, EntryKind, StateMachine};
use rusd_storage::engine::{Engine, EngineDir, EngineOptions, check_room};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Instant;
use tracing::{info, warn};

const PARTIAL: &str = crate::small_files::PARTIAL.name;

impl Checked {
    /// Fills both staging directories. A copy of the keys that an earlier process began is continued.
    pub(super) fn stage(&self, inheritance: Inheritance) -> Result<(), Failure> {
        let mut state = self.adoptee.state()?;
        inheritance.check_tail(&state, self.tail())?;
        let engines = self.begin()?;
        let engine = engines.engine();
        let staged = self
            .write_log(&state, inheritance.compresses_log)
            .and_then(|mut log| {
                inheritance.store(&mut log, &mut state)?;
                while !self.copy_part(&*engine, &state)? {}
                Ok(())
            });
        // Also after a failure: the files are about to be removed.
        let closed = engine.close();
        staged?;
        closed?;
        Ok(Ready::mark(&self.places, &self.wal_checksum)?)
    }

    /// The unapplied entries. Those that cannot be read are refused when the log is written.
    fn tail(&self) -> impl Iterator<Item = Entry> {
        let applied = self.adoptee.raft.applied.index;
        let entries = self.adoptee.entries().map_while(Result::ok);
        let entries = entries.filter(move |entry| entry.index > applied);
        entries.map(|entry| Entry {
            index: Index(entry.index),
            term: Term(entry.term),
            kind: match entry.r#type() {
                EntryType::EntryNormal => EntryKind::Request,
                _ => EntryKind::ConfChange,
            },
            data: entry.data,
            wanted: false,
        })
    }

    /// Checks the free space, and opens the staged storage.
    pub(super) fn begin(&self) -> Result<EngineDir, Failure> {
        let (places, options) = (&self.places, self.engine_options()?);
        perform(&Operation::Remove(places.staged_log()))?;
        let partial = fs::read_to_string(places.staging().join(PARTIAL));
        if partial.ok() == Some(self.source()?) {
            match EngineDir::open(&places.staged_store(), &options) {
                Ok(engines) => {
                    info!("resuming the interrupted conversion of etcd's backend");
                    self.check_space(engines.engine().stats()?.disk_bytes)?;
                    return Ok(engines);
                }
                Err(error) => {
                    warn!(%error, "the partial conversion is unusable; starting it again")
                }
            }
        }
        perform(&Operation::Remove(places.staging()))?;
        // A stale PARTIAL must not come back beside the new storage.
        perform(&Operation::Sync(places.snap.clone()))?;
        self.check_space(0)?;
        perform(&Operation::Create(places.staging()))?;
        perform(&Operation::Create(places.staged_store()))?;
        perform(&Operation::Sync(places.snap.clone()))?;
        Ok(EngineDir::open(&places.staged_store(), &options)?)
    }

    fn engine_options(&self) -> Result<EngineOptions, Failure> {
        let storage = &self.settings.disk.storage;
        let kind = crate::engine_kind(storage.engine, &self.places.db())?;
        Ok(self.settings.disk.engine_options(kind))
    }

    /// The content of `PARTIAL`.
    fn source(&self) -> Result<String, Failure> {
        let (backend, kind) = (self.adoptee.backend_id(), self.engine_options()?.kind);
        let metadata = self.backend.metadata()?;
        let (seconds, nanoseconds) = (metadata.mtime(), metadata.mtime_nsec());
        Ok(format!(
            "{backend} modified {seconds}.{nanoseconds:09} engine {kind}\n"
        ))
    }

    fn check_space(&self, staged_bytes: u64) -> Result<(), Failure> {
        let (snap, wal) = (&self.places.snap, &self.places.wal);
        let log_bytes = self.adoptee.log_bytes();
        let is_shared = fs::metadata(snap)?.dev() == fs::metadata(wal)?.dev();
        let fits = |store_bytes: u64| {
            let bytes = store_bytes.saturating_sub(staged_bytes);
            check_room(snap, bytes + if is_shared { log_bytes } else { 0 })
        };
        // Most of a backend may be free pages, which only a scan shows.
        if fits(self.adoptee.backend_bytes()).is_err() {
            let bytes = self.adoptee.measure_keys()?;
            fits(bytes + bytes / 2)?;
        }
        Ok(check_room(wal, log_bytes)?)
    }

    fn write_log(&self, state: &StateMachine, compresses: bool) -> Result<Log, Failure> {
        let RaftState {
            cluster,
            member,
            term,
            vote,
            commit,
            truncated,
            applied,
            last_index: _,
        } = self.adoptee.raft;
        let reverted = incarnation::read(&self.places.member).map(|last| last.number);
        let incarnation = match reverted {
            // The start gate and the fingerprint apply only to a log on which no member has started.
            None if self.adoptee.is_just_restored() => 0,
            _ => plan::first_incarnation(commit, reverted),
        };
        let imported = Imported {
            identity: Identity { cluster, member },
            vote: Vote {
                term,
                vote,
                commit,
                last_conf_change: 0,
            },
            truncated: Truncated {
                index: truncated.index,
                term: truncated.term,
            },
            applied: applied.index,
            conf: rusd_etcd_files::conf_state(&state.members().configuration()),
            incarnation,
        };
        let mut log = Log::open(LogConfig {
            compresses: Some(compresses),
            ..LogConfig::new(self.places.staged_log())
        })?;
        let entries = self.adoptee.entries();
        log.import(imported, entries.map(|entry| entry.map_err(Failure::from)))?;
        Ok(log)
    }

    /// Copies keys for a while, and makes that durable. Returns whether the storage is complete.
    pub(super) fn copy_part(
        &self,
        engine: &dyn Engine,
        state: &StateMachine,
    ) -> Result<bool, Failure> {
        let (started, mut room) = (Instant::now(), Ok(()));
        let is_complete = self.adoptee.copy_part(engine, state, &mut || {
            room = check_room(&self.places.snap, 0);
            room.is_ok() && started.elapsed() < self.settings.part
        })?;
        room?;
        engine.persist()?;
        switch::write(&self.places.staging(), PARTIAL, &self.source()?)?;
        let copied = engine.tally().unwrap_or_default();
        info!(
            records = copied.records,
            bytes = copied.bytes,
            backend_bytes = self.adoptee.backend_bytes(),
            is_complete,
            "converting etcd's backend"
        );
        Ok(is_complete)
    }
}
