//! Three real members: what each of them does for clients, alone and while others are away, and whether their clients
//! can tell them from one store when processes die and stand still and the network between them breaks.
//!
//! ```text
//! backup     continuous backup, and restores from it
//! behaviour  one situation at a time
//! corruption a member with other data
//! discovery  members that find each other
//! membership members that come, are promoted, fall behind and go
//! forced     --force-new-cluster, and old members that return
//! lost_data  members whose data was lost, or replaced by an older copy
//! transfer   members that get the state of another one
//! read_lease linearizable reads under a leader lease
//! removal    how long a removed voter keeps voting
//! renewals   the round trips of lease renewals
//! rolling    all members replaced, one by one
//! upgrade    all members upgraded from the last release, one by one
//! faults     anything that can go wrong, for as long as wanted
//! disk       disks that fail, stand still and forget
//! hostile    whoever reaches the peer port, or is let in, and means ill
//! initial_root a login from the first start
//! invisible  a stalled disk and a lost leader, which clients do not notice
//! leadership when the leader stays, and what a handover keeps
//! load       clients who remember what they asked and were told
//! logs       the log lines that scripts wait for
//! peer_keys  who may use the peer port
//! probes     liveness and readiness before the first quorum
//! shutdown   open calls after SIGTERM
//! snapshots  which members send a snapshot to a client
//! start_gate empty and restored members that must not begin a cluster
//! streams    requests for a peer stream
//! tenant     a client that holds leases
//! watcher    a client that watches everything, and goes on after a break
//! ```
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod backup;
mod behaviour;
mod copies;
mod corruption;
mod discovery;
mod disk;
mod faults;
mod forced;
mod hostile;
mod initial_root;
mod invisible;
mod leadership;
mod load;
mod logs;
mod lost_data;
mod membership;
mod older_copies;
mod peer_keys;
mod probes;
mod read_lease;
mod removal;
mod renewals;
mod revisions;
mod rivals;
mod rolling;
mod shutdown;
mod snapshots;
mod start_gate;
mod streams;
#[path = "../support/mod.rs"]
mod support;
mod tenant;
mod transfer;
mod upgrade;
mod watcher;
