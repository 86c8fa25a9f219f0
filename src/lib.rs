//! rusd: a server of etcd's v3 API.
//!
//! This crate is the program: [`server`] binds the listeners and serves, and [`node`] builds and wires the actors.
//! It may use every crate of `server`, `proxy`, `actors`, `crates` and `proto`.
//!
//! [`storage`] is the multi-version store, for programs that embed it without a server.

#![forbid(unsafe_code)]

pub mod node;
pub mod operations;
pub mod server;
pub mod storage;
