//! The core and the workers of several members, in virtual time, against a store in memory.
//!
//! ```text
//! store       the object store, and its faults
//! cluster     a committed log with a model, and members that apply and truncate it. Raft itself is not run.
//! simulation  seeded runs with faults, their invariants, and injected bugs that they must find
//! scenarios   one situation at a time
//! clocks      steps and skews of the clocks, and members that catch up
//! trust       who may write to an archive, its encryption, its age, its proofs, and `backup now`
//! forks       two clusters on one archive, in seeded runs and one situation at a time
//! damage      missing, altered and foreign objects
//! locks       what listings cost in a bucket that keeps obsolete objects
//! shell       the actor and its threads, with a mocked member
//! ```
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod clocks;
mod cluster;
mod damage;
mod forks;
mod locks;
mod scenarios;
mod shell;
mod simulation;
mod store;
mod trust;
