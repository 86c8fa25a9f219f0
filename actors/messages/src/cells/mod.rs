//! What is published instead of asked for: read in place by any thread, without a hop. Each cell says who writes it.
//!
//! | cell | writer | readers |
//! |---|---|---|
//! | [`status`] | each of its cells names its own | |
//! | [`raft_status`], one of them | Raft | handlers, health, metrics, most actors |
//! | [`disk_status`], one of them | disk monitor | Raft, its log, handlers, leadership |
//! | [`apply_load`], one of them | state machine | the write scheduler, disk monitor |
//! | [`vetted`], a part of Raft's | Raft | the connections to other members, members |
//! | [`published`] | state machine | handlers, members |
//! | [`live_leases`] | state machine, lease timer and handlers: see its own page | all three |
//! | [`simple_tokens`] | state machine; handlers note each use | handlers |
//! | [`watch_demand`] | watch hub (what it wants), state machine (the published revision) | each the other's part |
//! | [`sink`] | watch hub | one gRPC stream |
//! | [`outbox`] | Raft, leadership | the connections to other members |
//! | [`connections`] | the connections to other members | handlers, members, leadership, Raft |
//! | [`peer_health`], a part of it | the same connections | leadership, handlers |
//!
//! Only a [`writer::Writer`] changes a cell of the status.
//! A [`moment`] is a part of such a cell, or one by itself.
//! A [`key_set`] and the [`history_holds`] are parts of [`watch_demand`].

pub mod apply_load;
pub mod connections;
pub mod disk_status;
pub mod history_holds;
pub mod key_set;
pub mod live_leases;
pub mod moment;
pub mod outbox;
pub mod peer_health;
pub mod published;
pub mod raft_status;
pub mod simple_tokens;
pub mod sink;
pub mod space_wait;
pub mod status;
pub mod synced_log;
pub mod vetted;
pub mod watch_demand;
pub mod writer;
