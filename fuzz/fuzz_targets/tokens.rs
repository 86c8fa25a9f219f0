//! `cargo +nightly fuzz run tokens`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("tokens", data));
