//! What the state machine sends to, and what it publishes.

use crate::engine::MemoryCheck;
use arc_swap::ArcSwap;
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::compactor::{CompactStepped, CompactionPending, RevisionAdvanced};
use rusd_messages::lease::LeasesChanged;
use rusd_messages::members::MembersChanged;
use rusd_messages::raft::{Applied, ConfApplied, EnginePersisted};
use rusd_messages::reader::Read;
use rusd_messages::watch::{Committed, Compacted, Lagged, WatchDemand};
use rusd_messages::{Clock, Index, LiveLeases, MemberStatus, Moment, Port, Published};
use rusd_state::auth::AuthViews;
use rusd_storage::Views;
use std::sync::Arc;
use tokio::sync::watch;

/// Whom the state machine tells.
#[derive(Clone, Debug)]
pub struct Links {
    /// Raft: credits.
    pub applied: Port<Applied>,
    /// Raft: membership changes.
    pub conf_applied: Port<ConfApplied>,
    /// Raft: what the engine has made durable.
    pub engine_persisted: Port<EnginePersisted>,
    /// Watch hub: new revisions.
    pub committed: Port<Committed>,
    /// Watch hub: what it wants to be told.
    pub demand: Arc<WatchDemand>,
    /// Watch hub: revisions it is not told one by one.
    pub lagged: Port<Lagged>,
    /// Watch hub: the compacted revision.
    pub compacted: Port<Compacted>,
    /// Lease timer: leases granted, revoked, checkpointed.
    pub leases: Port<LeasesChanged>,
    /// Compactor: how far the store is.
    pub revision: Port<RevisionAdvanced>,
    /// Compactor: there is something to remove.
    pub compaction: Port<CompactionPending>,
    /// Compactor: a step is done.
    pub stepped: Port<CompactStepped>,
    /// Those who follow the membership: members, alarms or cluster version changed.
    pub members: Vec<Port<MembersChanged>>,
    /// Nobody, but what the lease timer is told says when it happened.
    pub clock: Clock,
    /// Readers: replies to be completed.
    pub read: Port<Read>,
    /// Shows how far the log is synced. The state machine publishes its load in it.
    pub status: MemberStatus,
    /// Each page of a defragmentation needs this check to pass.
    pub check_memory: MemoryCheck,
    /// Whether the process has the memory to keep compacted history for slow watchers.
    pub has_memory_for_history: fn() -> bool,
}

/// What the state machine publishes for everybody to read in place.
#[derive(Clone)]
pub struct Publications {
    /// Read views.
    pub views: Views,
    /// The index through which the newest view has applied the log.
    pub applied: watch::Receiver<Index>,
    /// Members, alarms, cluster version.
    pub published: Arc<ArcSwap<Published>>,
    /// Users and roles.
    pub auth: AuthViews,
    /// The simple tokens that were issued through the log.
    pub tokens: Arc<SimpleTokens>,
    /// Signals each change of users or roles, and each sign-out.
    pub access_changes: watch::Sender<()>,
    /// The leases that exist, to be renewed in place.
    pub live_leases: Arc<LiveLeases>,
    /// Since when the thread is waited for. While it sleeps, this is the time of its next tick.
    pub ticked: Arc<Moment>,
}
