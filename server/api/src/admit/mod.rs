//! Admission: what a request must pass before it is carried out. `write` has the order of the checks.

mod accounts;
pub(super) mod beside_etcd;
pub(super) mod costly;
pub(super) mod disk_budget;
pub mod fairness;
mod modes;
pub(super) mod policy;
pub(super) mod quota;
pub(super) mod reply_size;
mod write;
