//! The audit log: one line of JSON for each call, saying who asked for what, from where, and what came of it.
//!
//! ```text
//!   call begins --> policy --> room reserved --> (the call) --> outcome --> queue --> writer thread --> file
//!                                | none
//!                                v
//!                        dropped and counted, or the call is refused
//! ```
//!
//! No call waits for the file. Room for a record is reserved before its call is carried out and held until the record
//! is written, so a call that was admitted is recorded, however long the disk is full, if the process lives until then.

mod keys;
mod record;
mod writer;

pub use keys::{KeyUse, keys_of};
pub use record::{Outcome, Request};

use arc_swap::ArcSwap;
use prometheus::IntCounter;
use rusd_messages::MemoryBudget;
use rusd_messages::metrics::counter;
use rusd_proto::EtcdError;
use rusd_settings::{Audit, AuditFailure, AuditPolicy};
use std::io;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use writer::Writer;

/// Memory for the records of calls under way, and for those that wait for the file.
const ROOM_BYTES: usize = MemoryBudget::AMPLE.clients.audit;

static DROPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_audit_records_dropped_total",
        "Calls served without their record in the audit log.",
    )
});

/// Like the log, there is one for the process.
static LOG: OnceLock<AuditLog> = OnceLock::new();

/// See the module.
#[derive(Debug)]
pub struct AuditLog {
    policy: ArcSwap<AuditPolicy>,
    room: Arc<Semaphore>,
    writer: Writer,
}

/// The record of a call under way.
#[derive(Debug)]
pub struct Entry<'a> {
    writer: &'a Writer,
    line: String,
    has_user: bool,
    started: Instant,
    room: OwnedSemaphorePermit,
}

/// Opens the audit log of the process.
pub fn init(config: &Audit, budget: &MemoryBudget) -> io::Result<()> {
    LazyLock::force(&DROPPED);
    let _set_once = LOG.set(AuditLog::open(config, budget.clients.audit)?);
    Ok(())
}

/// The audit log, if the process has one.
pub fn log() -> Option<&'static AuditLog> {
    LOG.get()
}

/// Waits until what is queued is written, within reason. The process calls it before it ends.
pub fn flush() {
    if let Some(log) = log() {
        log.writer.flush();
    }
}

impl AuditLog {
    fn open(config: &Audit, room_bytes: usize) -> io::Result<Self> {
        Ok(Self {
            policy: ArcSwap::from_pointee(config.policy.clone()),
            room: Arc::new(Semaphore::new(room_bytes)),
            writer: Writer::start(&config.path, config.rotation)?,
        })
    }

    /// Begins the record of a call; None if it gets none. After an error the call must not be carried out.
    pub fn begin(&self, mut request: Request) -> Result<Option<Entry<'_>>, EtcdError> {
        let policy = self.policy.load();
        if !request.narrow_to(&policy) {
            return Ok(None);
        }
        let refuses = policy.on_failure == AuditFailure::Refuse;
        if refuses && self.writer.is_failing() {
            return Err(EtcdError::AuditUnavailable);
        }
        let line = request.begin_line();
        let bytes = u32::try_from(line.len() + record::OUTCOME_BYTES).unwrap_or(u32::MAX);
        let writer = &self.writer;
        match self.room.clone().try_acquire_many_owned(bytes) {
            Ok(room) => Ok(Some(Entry {
                writer,
                line,
                has_user: request.user.is_some(),
                started: Instant::now(),
                room,
            })),
            Err(_) if refuses => Err(EtcdError::AuditUnavailable),
            Err(_) => {
                DROPPED.inc();
                writer.note_dropped();
                Ok(None)
            }
        }
    }

    /// Another policy, from the next call on.
    pub fn set_policy(&self, policy: AuditPolicy) {
        self.policy.store(Arc::new(policy));
    }

    /// Opens the file again, for whoever has moved it away.
    pub fn reopen(&self) {
        self.writer.reopen();
    }
}

impl Entry<'_> {
    /// The call has ended. A caller who was not known at first is looked up again: a member that lags learns of a
    /// login while it serves the call.
    pub fn end(mut self, outcome: &Outcome, user: impl FnOnce() -> Option<String>) {
        if !self.has_user {
            record::field(&mut self.line, "user", user());
        }
        outcome.end_line(&mut self.line, self.started.elapsed());
        self.writer.push(self.line, self.room);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_settings::LogRotation;

    #[test]
    fn without_room_a_call_is_refused_or_the_gap_is_told() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let policy = |on_failure| AuditPolicy {
            users: Vec::new(),
            prefixes: Vec::new(),
            on_failure,
        };
        let config = Audit {
            path: file.path().to_owned(),
            rotation: LogRotation {
                max_size_bytes: u64::MAX,
                max_age_days: None,
                max_backups: None,
                compress: false,
            },
            policy: policy(AuditFailure::Refuse),
        };
        let log = AuditLog::open(&config, 2 * record::OUTCOME_BYTES).unwrap();
        let begin = || log.begin(Request::default());
        let admitted = begin().unwrap().unwrap();
        assert_eq!(begin().unwrap_err(), EtcdError::AuditUnavailable);
        log.set_policy(policy(AuditFailure::Drop));
        assert!(begin().unwrap().is_none());

        admitted.end(&Outcome::OK, || Some("late".to_owned()));
        log.writer.flush();
        let written = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(written.lines().count(), 2, "{written}");
        assert!(written.contains(r#""dropped":1}"#), "{written}");
        assert!(written.contains(r#""user":"late""#), "{written}");
        assert!(begin().unwrap().is_some());
    }
}
