//! Answers requests, whatever their transport. Each is a function of its caller and its message.
//!
//! Of `server`, it may use `net`, `process` and `settings`.
//!
//! ```text
//!   rpc (gRPC), http --> Api::put(&Caller, PutRequest) -> Result<PutResponse, EtcdError>
//!                          |
//!                          +- call       leader requirement, deadline, counters, log of slow calls
//!                          +- auth       who calls, and whether they may
//!                          +- services   the handler
//!                          +- observe    metrics, usage, audit log, traces
//!                          +- admit      storage quota, prefix quotas, rate limits, fair scheduling
//!                          +- reading    large reads, in turns      \
//!                          +- proposal   through the log             > the actors
//!                          +- consensus  headers, linearization     /
//! ```
//!
//! One file per service. A transport decodes a message, says who calls, calls the function, and puts the answer or
//! the error into its own words; what a call must meet and how it is counted is the same for every transport. Where a
//! call streams, requests come as a stream of messages and responses leave as one.

#![forbid(unsafe_code)]

/// Declares a type that borrows a [`Context`] and exposes only the listed handles. It is one pointer, passed by value,
/// so it costs the same as `&Context`. The inner module hides that pointer from the service.
macro_rules! handles {
    ($(#[$doc:meta])* $name:ident<$a:lifetime>($context:ident) { $($handle:ident: $type:ty = $value:expr,)* }) => {
        pub(crate) use self::borrowed::$name;
        mod borrowed {
            use super::*;

            $(#[$doc])*
            #[derive(Clone, Copy)]
            pub(crate) struct $name<$a>(&$a $crate::Context);

            impl<$a> $name<$a> {
                pub(crate) fn of(context: &$a $crate::Context) -> Self {
                    Self(context)
                }

                $(pub(crate) fn $handle(self) -> $type {
                    let $context = self.0;
                    $value
                })*
            }
        }
    };
}

mod admit;
pub mod auth;
pub mod call;
pub mod caller;
pub mod client;
mod cold_reads;
mod consensus;
pub mod context;
pub mod dial;
mod draining;
mod leader;
pub mod marshalled;
pub mod observe;
pub mod own;
mod part;
pub mod proposal;
mod reading;
pub mod relaying;
pub mod rpcs;
mod services;
pub mod stalls;
pub mod timeouts;

#[doc(hidden)] // Public for its tests only.
pub use admit::fairness;
pub(crate) use observe::usage;
pub use observe::usage::ConnectionTable;
pub use observe::{durations, metrics, slow, traces};
pub use services::insight;
pub use services::membership::Steering;
pub use services::{
    cluster, health, kv, lease, maintenance, range_stream, recipes, snapshot, watch,
};

pub use admit::disk_budget::DiskBudget;
pub use admit::reply_size::{REPLY_COPIES_MAX, check_reply};
pub use call::Answers;
pub use caller::{ApiVersion, Caller, Certificate, Peer, PeerAddress};
pub use client::{Client, ClientId, ClientKey, ConnectionId};
pub use consensus::refusal;
pub use context::Context;
pub use part::{Part, PartMemory, TextBytes};
pub use rpcs::{CallType, Rpc, Service};

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use admit::{costly, policy};
use std::sync::Arc;

/// The requests that this member answers.
#[derive(Debug)]
pub struct Api {
    context: Arc<Context>,
    insight: insight::Insight,
    streams: watch::Streams,
    renewals: Arc<rusd_messages::Pipelines>,
    snapshots: snapshot::Snapshots,
    costly_writes: costly::CostlyWrites,
    write_gate: Arc<fairness::Gate>,
    modes: rusd_state::ModeView,
    usage: usage::Usage,
    policies: policy::Enforcer,
    disk: Arc<DiskBudget>,
    backup: Option<rusd_messages::Port<rusd_messages::backup::BackUp>>,
    steering: std::sync::OnceLock<Arc<dyn Steering>>,
    relaying: relaying::Relaying,
    draining: draining::Draining,
    /// True once waiters for locks must leave. Each holds a receiver until it has won, or its key is deleted.
    waiters_leave: tokio::sync::watch::Sender<bool>,
}

impl Api {
    /// Over what requests share.
    pub fn new(context: Context) -> Self {
        let memory = context.budget;
        Self {
            write_gate: fairness::Gate::new(
                context.status.clone(),
                context.applied.clone(),
                memory,
            ),
            context: Arc::new(context),
            insight: insight::Insight::default(),
            streams: watch::Streams::default(),
            renewals: rusd_messages::Pipelines::new(memory.clients.renewals),
            snapshots: snapshot::Snapshots::default(),
            costly_writes: costly::CostlyWrites::default(),
            modes: Default::default(),
            usage: usage::Usage::default(),
            policies: policy::Enforcer::default(),
            disk: Arc::new(DiskBudget::new().0),
            backup: None,
            steering: Default::default(),
            relaying: Default::default(),
            draining: Default::default(),
            waiters_leave: Default::default(),
        }
    }

    /// Writes are admitted only within this budget.
    pub fn with_disk_budget(self, disk: Arc<DiskBudget>) -> Self {
        Self { disk, ..self }
    }

    /// What requests share.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// The same, to keep.
    pub fn shared_context(&self) -> Arc<Context> {
        self.context.clone()
    }
}
