//! Diagnoses a cluster of rusd or etcd members. [`diagnose`] is a pure function from observations to a report.
//!
//! `rusdctl doctor` observes through the members' client ports. A member observes through its peer connections.

#![forbid(unsafe_code)]

mod checks;
pub mod etcd_size;
pub mod facts;
pub mod metrics;
pub mod observed;
pub mod recent;
pub mod report;
pub mod tools;
pub mod units;

pub use checks::diagnose;

/// An error says, for a person, why something could not be observed.
pub type Result<T> = std::result::Result<T, String>;
