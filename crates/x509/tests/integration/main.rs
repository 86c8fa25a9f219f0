//! Certificates and revocation lists that are written byte by byte, because no library writes the malformed ones.
#![allow(clippy::unwrap_used)]

mod build;
mod encoding;
mod revocation;
