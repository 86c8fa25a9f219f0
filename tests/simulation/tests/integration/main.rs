//! The integration tests of the simulator, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod beginning;
mod identity;
mod leadership;
mod membership;
mod planted;
mod seeds;
