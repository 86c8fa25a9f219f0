//! The members actor: keeps this member's entries in the replicated state current, and decides whether it takes part.
//!
//! It may use `rusd-proto` and `rusd-messages`, and no other actor.
//!
//! Members, alarms and the cluster version are replicated. This actor proposes a change until it sees it:
//!
//! ```text
//!   Raft --RoleChanged--> +---------+
//!   state machine         | Members | --Propose--> Raft --> state machine --+
//!     --MembersChanged--> +---------+                                       |
//!            ^------------------------------------------------------------- +
//! ```
//!
//! | file | job |
//! |---|---|
//! | [`reconciler`], `proposal`, [`version`] | publish this member, set the cluster version, and raise alarms |
//! | `waiting` | holds the callers that wait for an alarm |
//! | `nospace` | decides when the NOSPACE alarm is cleared |
//! | `modes` | decides when the apply mode changes |
//! | [`participation`] | decides whether this member may vote and serve, and when it exits after its removal |
//! | `core`, `report` | run all of those, and log what changes |
//! | `actor`, `start`, `metrics` | the shell |
//! | [`start_gate`] | decides whether a member may begin a cluster, before any actor runs |

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod core;
mod metrics;
mod modes;
mod nospace;
pub mod participation;
mod proposal;
pub mod raise;
pub mod reconciler;
pub mod report;
mod start;
pub mod start_gate;
pub mod version;
mod waiting;

pub use actor::{Links, Members};
pub use modes::ModeFacts;
pub use nospace::{Clearing, Space};
pub use proposal::Proposal;
pub use reconciler::MembersConfig;
pub use start::{Ports, mailbox, start};
