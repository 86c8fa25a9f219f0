//! Requests without a transport: each is a function of its caller and its message.
//!
//! ```text
//!   rpc (gRPC), http --> Api::put(&Caller, PutRequest) -> Result<PutResponse, EtcdError>
//!                          |
//!                          +- call       leader requirement, deadline, counters, log of slow calls
//!                          +- auth       who calls, and whether they may
//!                          +- observed   audit log, traces
//!                          +- admission  storage quota
//!                          +- policy     prefix quotas, rate limits
//!                          +- fairness   writes, in turns
//!                          +- reading    large reads, in turns      \
//!                          +- costly     costly writes, in turns     |
//!                          +- proposal   through the log             > the actors
//!                          +- consensus  headers, linearization     /
//! ```
//!
//! One file per service. A transport decodes a message, says who calls, calls the function, and puts the answer or
//! the error into its own words; what a call must meet and how it is counted is the same for every transport. Where a
//! call streams, requests come as a stream of messages and responses leave as one.

/// Declares a type that borrows a [`Context`] and exposes only the listed handles. It is one pointer, passed by value,
/// so it costs the same as `&Context`. The inner module hides that pointer from the service.
macro_rules! handles {
    ($(#[$doc:meta])* $name:ident<$a:lifetime>($context:ident) { $($handle:ident: $type:ty = $value:expr,)* }) => {
        pub(in crate::api) use self::borrowed::$name;
        mod borrowed {
            use super::*;

            $(#[$doc])*
            #[derive(Clone, Copy)]
            pub(in crate::api) struct $name<$a>(&$a $crate::api::Context);

            impl<$a> $name<$a> {
                pub(in crate::api) fn of(context: &$a $crate::api::Context) -> Self {
                    Self(context)
                }

                $(pub(in crate::api) fn $handle(self) -> $type {
                    let $context = self.0;
                    $value
                })*
            }
        }
    };
}

mod admission;
pub mod auth;
mod backup;
mod beside_etcd;
pub mod call;
pub mod caller;
pub mod client;
pub mod cluster;
mod cold_reads;
mod consensus;
pub mod context;
mod costly;
mod disk_budget;
mod downgrade;
pub mod durations;
#[doc(hidden)] // Public for its tests only.
pub mod fairness;
pub mod health;
pub(crate) mod insight;
pub mod kv;
mod leader;
pub mod lease;
pub mod maintenance;
pub mod metrics;
mod modes;
mod observed;
pub(crate) mod own;
mod policy;
pub mod proposal;
pub mod range_stream;
mod reading;
pub mod recipes;
pub mod rpcs;
pub mod slow;
pub mod snapshot;
pub mod stalls;
pub(crate) mod timeouts;
pub(crate) mod usage;
pub mod watch;
mod watch_pieces;

pub use call::Answers;
pub use caller::{ApiVersion, Caller, Certificate, Peer, PeerAddress};
pub use client::{Client, ClientId, ClientKey, ConnectionId};
pub use context::Context;
pub(crate) use disk_budget::DiskBudget;
pub use rpcs::{CallType, Rpc, Service};

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

/// The requests that this member answers.
#[derive(Debug)]
pub struct Api {
    context: Arc<Context>,
    insight: insight::Insight,
    streams: watch::Streams,
    snapshots: snapshot::Snapshots,
    costly_writes: costly::CostlyWrites,
    write_gate: Arc<fairness::Gate>,
    modes: rusd_state::ModeView,
    usage: usage::Usage,
    policies: policy::Enforcer,
    disk: Arc<DiskBudget>,
    backup: Option<rusd_messages::Port<rusd_messages::backup::BackUp>>,
}

impl Api {
    /// Over what requests share.
    pub fn new(mut context: Context) -> Self {
        context.guard.connect(&context.proposer, context.clock);
        let memory = rusd_messages::MemoryLimit::of_process();
        Self {
            write_gate: fairness::Gate::new(context.raft.clone(), memory),
            context: Arc::new(context),
            insight: insight::Insight::default(),
            streams: watch::Streams::default(),
            snapshots: snapshot::Snapshots::default(),
            costly_writes: costly::CostlyWrites::default(),
            modes: Default::default(),
            usage: usage::Usage::default(),
            policies: policy::Enforcer::default(),
            disk: Arc::new(DiskBudget::new().0),
            backup: None,
        }
    }

    /// Writes are admitted only within this budget.
    pub(crate) fn with_disk_budget(self, disk: Arc<DiskBudget>) -> Self {
        Self { disk, ..self }
    }

    /// What requests share.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// The same, to keep.
    pub(crate) fn shared_context(&self) -> Arc<Context> {
        self.context.clone()
    }
}
