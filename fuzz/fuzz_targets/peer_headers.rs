//! `cargo +nightly fuzz run peer_headers`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("peer_headers", data));
