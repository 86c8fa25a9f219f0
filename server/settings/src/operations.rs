//! What helps to run a member and to look into it.

use super::choice::choice;
use super::model::LogRotation;
use std::path::PathBuf;

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub struct Operations {
    /// The audit log; none: there is none.
    pub audit: Option<Audit>,
    /// Where traces go; none: nowhere.
    pub traces: Option<Traces>,
    /// Whether profiles are served.
    pub pprof: bool,
    /// Whether memory is kept from being swapped out.
    pub locks_memory: bool,
}

/// The audit log.
#[derive(Clone, Debug, PartialEq)]
pub struct Audit {
    /// Its file.
    pub path: PathBuf,
    /// When that is rotated.
    pub rotation: LogRotation,
    /// What goes into it.
    pub policy: AuditPolicy,
}

/// Which calls are audited, and how strictly.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditPolicy {
    /// The users whose calls are recorded; empty: all.
    pub users: Vec<String>,
    /// Prefixes of the keys whose use is recorded; empty: all.
    pub prefixes: Vec<String>,
    /// What becomes of a call that cannot be recorded.
    pub on_failure: AuditFailure,
}

choice! {
    /// `--audit-on-failure`.
    AuditFailure {
        /// The call is served, and its record counted as lost.
        Drop = "drop",
        /// The call is not served.
        Refuse = "refuse",
    }
}

/// Distributed tracing (O-19).
#[derive(Clone, Debug, PartialEq)]
pub struct Traces {
    /// Host and port of the collector.
    pub address: String,
    /// The name of the service in traces.
    pub service_name: String,
    /// What tells this member from others in traces; may be empty.
    pub instance_id: String,
    /// How many of a million calls that belong to no trace begin one.
    pub samples_per_million: u32,
}
