//! The leadership actor: decides whether this member is sick, and on every change of leader that no operator asks for.
//!
//! It may use `rusd-proto` and `rusd-messages`, and no other actor.
//!
//! ```text
//!   state machine --MembersChanged--> +------------+ --TransferLeader, LeaderCommand--> Raft
//!   members --------------Joined----> | Leadership |
//!   shutdown -------------HandOver--> +------------+ <--Notice, health reports--> peers
//! ```
//!
//! | file | job |
//! |---|---|
//! | [`health`] | judges this member; its `placement` decides on every move |
//! | [`priority`] | bids for `--leader-priority`, and ranks the bids for `placement` |
//! | `commands` | remembers which commands Raft does not have yet |
//! | `standby_lag` | measures how far each standby is behind, from the same reports |
//! | `core` | runs those four |
//! | `actor`, `start`, `notifier`, `report`, `metrics` | the shell |

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod commands;
mod core;
pub mod health;
mod metrics;
mod notifier;
pub mod priority;
mod report;
mod standby_lag;
mod start;

pub use actor::{Leadership, Links};
pub use start::{Ports, mailbox, start};
