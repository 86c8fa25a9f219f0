//! The autopilot actor: decides how this process joins, replaces and resizes its cluster under `--auto-membership`.
//!
//! It may use `rusd-proto` and `rusd-messages`, and no other actor.
//!
//! It runs before the node starts and after it stops, and the node performs its [`Effect`]s. `core` is the pure core,
//! and `actor` the shell.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
mod core;

pub use crate::actor::{PilotLinks, PilotMessage, Resized, start};
pub use crate::core::{
    Answer, Autopilot, Config, Effect, Found, Input, Listed, Listing, Member, Notes, Owner,
    Proposal, Refusal, Report, RestorePoint, Source, State, Target, Task, View,
};
