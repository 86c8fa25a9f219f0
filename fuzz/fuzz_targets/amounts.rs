//! `cargo +nightly fuzz run amounts`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("amounts", data));
