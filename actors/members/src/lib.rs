//! The members actor: what a member says about itself to the cluster.
//!
//! Members, alarms and the cluster version are replicated; this actor only proposes changes to them, and goes on
//! proposing until it sees them:
//!
//! ```text
//!   a leader is known      --> publish name and client URLs (O-24); once that is applied: joined
//!   leading                --> decide the cluster version (O-14)
//!   RaiseAlarm             --> raise the alarm for this member, once, however often it is asked for; answer all who
//! did
//!
//!   Raft --RoleChanged--> +---------+
//!   state machine         | Members | --Propose--> Raft --> state machine --+
//!     --MembersChanged--> +---------+                                       |
//!            ^------------------------------------------------------------- +
//! ```
//!
//! A second core, [`participation`], decides whether this member may vote and serve, and when it exits after its
//! removal; `supervision` performs its effects. A third, `nospace`, decides when the NOSPACE alarm is cleared.
//! A fourth, `modes`, decides when the apply mode changes. A fifth, [`priority`], decides when leadership moves to a
//! member with a higher `--leader-priority`; `prioritizing` performs its effects.
//! [`health`] decides whether this member is sick, and on every move of the leader; `monitoring` is its shell,
//! and `commands` its link to Raft.
//! [`start_gate`] decides whether a member may begin a cluster, before any actor runs.
//!
//! `reconciler` is the first core and `proposal` what it proposes, `waiting` holds those who asked for an alarm,
//! `version` compares versions, `report` tells operators what changed, `start` is how it is started, and `actor`
//! is the shell.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod commands;
mod metrics;
mod modes;
mod monitoring;
mod nospace;
pub mod participation;
mod prioritizing;
mod proposal;
pub mod reconciler;
mod report;
mod start;
pub mod start_gate;
mod supervision;
pub mod version;
mod waiting;

pub use modes::ModeFacts;
pub use nospace::{Clearing, Space};
pub use prioritizing::PriorityLinks;
pub use proposal::Proposal;
pub use reconciler::MembersConfig;
pub use report::removed as report_removal;
pub use start::{Links, Ports, Started, start};
pub use supervision::SupervisionLinks;

// Paths of release 0f808c7.

/// The [`reconciler`] under its earlier names.
pub mod wishes {
    pub use crate::Proposal as Wish;
    pub use crate::reconciler::{MembersConfig, RETRY_MS, Reconciler as Wishes, TooOld};
}
