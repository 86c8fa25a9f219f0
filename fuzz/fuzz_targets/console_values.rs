//! `cargo +nightly fuzz run console_values`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("console_values", data));
