//! Decides whether this member is sick, and on every change of leader that no operator has asked for.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]
#![allow(missing_docs)]

pub mod health;
pub mod priority;
