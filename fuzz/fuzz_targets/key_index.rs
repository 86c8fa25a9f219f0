//! `cargo +nightly fuzz run key_index`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("key_index", data));
