//! `cargo +nightly fuzz run archive_names`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("archive_names", data));
