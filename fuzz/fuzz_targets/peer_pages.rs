//! `cargo +nightly fuzz run peer_pages`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("peer_pages", data));
