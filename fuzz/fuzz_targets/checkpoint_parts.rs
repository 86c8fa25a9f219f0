//! `cargo +nightly fuzz run checkpoint_parts`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("checkpoint_parts", data));
