//! The replicated state machine: what every member computes alike from the same log.
//!
//! ```text
//!   committed entry --apply--> Applied { reply, changes, effects }
//!                      |
//!        +-------------+-------------+-----------+------------+
//!        |             |             |           |            |
//!   kv (MvccStore)   lease     alarm, auth    members     compaction
//!        |             |             |           |            |
//!        +-------------+-- one batch per run of entries ------+--seal--> engine (by the shell)
//! ```
//!
//! Everything here is a function of the state and the entry: no clock, no randomness, no configuration (but for
//! [learners](StateMachine::limit_learners) and [leases](StateMachine::raise_leases_to), as in etcd), no I/O after
//! [`StateMachine::open`]. That is what makes members agree to the byte, and what the tests check: two machines fed the
//! same log, however it is cut into batches and wherever one of them restarts, give the same replies, the same HashKV
//! and the same [`Digest`] of the rest.
//!
//! Errors come in two kinds that never mix. A deterministic one (a missing lease, a compacted revision, an
//! alarm) is a *reply*: [`EtcdError`](rusd_proto::EtcdError), the same on every member, and the entry counts as
//! applied. A local one (a failed disk, an entry that cannot be decoded) is a [`StateError`]: this member must stop,
//! because going on would part it from the others.
//!
//! The rules of requests ([`kv`], [`auth`], [`members`]) are public: handlers validate with them before they propose,
//! and answer reads with them from a read view.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

pub mod alarm;
pub mod auth;
mod check;
mod digest;
pub mod error;
pub mod etcd_limits;
pub mod kv;
pub mod lease;
pub mod machine;
pub mod members;
pub mod policy;
mod request;
pub mod snapshot;

pub use digest::Digest;
pub use error::{KvError, StateError};
pub use lease::{LeaseInfo, Leases};
pub use machine::{
    Applied, Effect, Entry, EntryKind, ModeView, StateMachine, intent, raise, sign_out,
};
pub use members::{MemberChange, Members};
