//! What the actors say to each other, and how it travels.
//!
//! An actor never awaits another: it *tells*, through a [`Port`], and a message that wants an
//! answer carries a [`Reply`]. Dropping a `Reply` unanswered gives its caller an error, never a hang.
//!
//! ```text
//!   transport/   mailbox, port, deferred, reply, receive, probe: how a message travels
//!   cells/       what is published instead of asked for, and who writes it
//!   raft, mvcc, reader, watch, lease, compactor, members, auth, snapshot, peers, backup: messages to each
//!   judge        who a caller on the peer port is
//!   common       messages to several
//!   proposer     how an actor proposes          renewer   how a lease is renewed       timed   how long it took
//!   ticker       when an actor gets a tick
//!   memory       the memory limit, by which bounds shrink
//!   clock, metrics, seldom, fatal: the time, the counters, lines for the log that could be too many, and the end of a
//!   process, each in one place
//! ```

#![forbid(unsafe_code)]

pub mod auth;
pub mod backup;
pub mod cells;
pub mod clock;
mod common;
pub mod compactor;
pub mod consistency;
pub mod fatal;
pub mod health;
pub mod judge;
pub mod leadership;
pub mod lease;
pub mod lineage;
pub mod members;
mod memory;
pub mod metrics;
pub mod mvcc;
pub mod operations;
mod overload;
pub mod participation;
pub mod peer_keys;
pub mod peers;
mod proposer;
pub mod raft;
pub mod reader;
pub mod renewer;
pub mod rival;
mod seldom;
pub mod snapshot;
pub mod space;
pub mod start_gate;
mod timed;
mod transport;
pub mod vetting;
pub mod watch;

pub use cells::live_leases::{self, LiveLeases};
pub use cells::moment::Moment;
pub use cells::published::Published;
pub use cells::raft_status::RaftStatus;
pub use cells::status::MemberStatus;
pub use cells::writer::Writer;
pub use clock::Clock;
pub use common::{Role, RoleChanged, Stop, Tick};
pub use fatal::{Fatal, fatal};
pub use memory::{
    BackgroundBudget, ClientBudget, MemoryBudget, MemoryLimit, RaftBudget, StoreBudget,
};
pub use overload::Overload;
pub use proposer::Proposer;
pub use renewer::Renewer;
pub use rusd_proto::ids::{ClusterId, Index, LeaseId, MemberId, RequestId, Term};
pub use seldom::Seldom;
pub use timed::Timed;
pub use transport::deferred::Deferred;
pub use transport::mailbox::Mailbox;
pub use transport::pipeline::{Pipeline, Pipelines};
pub use transport::port::{Delivery, Port, Refused};
pub use transport::probe::Probe;
pub use transport::reply::{Dropped, Pending, Reply, Turn};
pub use transport::task::spawn;
pub use transport::ticker;
pub use transport::yielding::yield_to_runtime;
