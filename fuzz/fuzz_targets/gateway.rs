//! `cargo +nightly fuzz run gateway`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("gateway", data));
