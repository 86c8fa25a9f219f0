//! The integration tests of the history checker, in one binary.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod by_key;
mod by_revision;
mod made;
