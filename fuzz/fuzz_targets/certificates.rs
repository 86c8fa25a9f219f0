//! `cargo +nightly fuzz run certificates`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("certificates", data));
