//! `cargo +nightly fuzz run archive_objects`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("archive_objects", data));
