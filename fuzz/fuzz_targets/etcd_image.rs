//! `cargo +nightly fuzz run etcd_image`
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rusd_fuzz::run("etcd_image", data));
