//! Serves clients over [`grpc`] and [`http`]: it decodes a call, asks `rusd_api`, and encodes the response.
//!
//! Of `server`, it may use `api`, `net`, `process` and `settings`.

#![forbid(unsafe_code)]

pub mod grpc;
pub mod http;
