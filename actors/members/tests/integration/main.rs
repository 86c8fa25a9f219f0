//! The integration tests of the members actor, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod actor;
mod nospace;
mod participation;
mod scripts;
