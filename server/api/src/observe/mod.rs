//! What is recorded about requests: metrics, usage, the slow log, the audit log and spans.

mod denials;
pub mod durations;
pub mod metrics;
pub(super) mod observed;
pub mod slow;
pub mod steps;
mod throttle;
pub mod traces;
pub(crate) mod usage;
