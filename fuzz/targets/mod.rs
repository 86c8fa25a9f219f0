//! What is fuzzed: one entry point for each kind of bytes that reach the process from outside.
//!
//! | target | bytes | promise |
//! |---|---|---|
//! | `log_directory` | the files of a Raft log | opens to a prefix with every intact record in it, or is refused |
//! | `log_records` | one segment whose checksums are made good again | opens or is refused |
//! | `data_directory` | the marks in a data directory | opens or is refused |
//! | `engine_blocks` | packed blocks of `kv_rev` | read and written, or refused as damaged |
//! | `partition_meta`, `_log`, `_pages` | pages of the engine `store` | refused, or read, written and compacted |
//! | `store` | every record of an engine | opens, serves and opens again, or is refused |
//! | `entries` | log entries | applied, or refused; a restart comes to the same state |
//! | `etcd_image` | a snapshot | refused, or loaded to a state whose image gives that state again |
//! | `etcd_log` | etcd's write-ahead log | replayed, or refused |
//! | `requests` | gRPC requests | refused by a validator, or answered |
//! | `gateway` | JSON for the gateway | the same requests however it is cut, and when written and read again |
//! | `tokens` | what a client sends as its token | names nobody unless it was issued just so |
//! | `configuration` | argv, environment, `rusd.toml`, etcd's YAML | a sound configuration or an error |
//! | `connection` | what a client and the server send on a connection | unchanged; judged the same however it is cut |
//! | `authority` | what a client sends on a connection | the same however it is cut; mended once, and left alone |
//! | `window` | what a client sends, and the server's window updates | unchanged; valid updates; no window is lost |
//! | `certificates` | certificates, bundles, revocation lists | nothing is vouched for that was not signed |
//! | `peer_pages` | the state of another member | verified and staged, or refused |
//! | `peer_headers` | peers' keys, proofs, introductions and pins | only signed values are accepted |
//! | `peer_stream` | what another member sends on a stream | the same messages however it is cut, or dropped |
//! | `discovery` | answers of the DNS and of a discovery service | a cluster that this member is in, or refused |
//! | `console_values` | stored values that the console shows | valid JSON if decoded; a diff that counts its lines |
//! | `archive_names` | the listing of a backup archive | retention keeps what the newest point needs |
//! | `archive_objects` | a claim, a base snapshot's header, a pack | restored to the last entry, or refused |
//! | `key_index` | the stored key index | loaded, or rebuilt from the records |
//! | `checkpoint_parts` | the list and the parts of a checkpoint | verified, or refused as damaged; continued |
//! | `amounts` | sizes, durations and times | refused or accepted; a duration or time is printed as it is read |
//!
//! Common to all: no panic, and no work out of proportion.
//!
//! Two drivers run them. On stable, `cargo test --test library fuzz` starts from valid inputs and changes them; it
//! prints its seed, and `RUSD_TEST_SEED=<seed>` repeats a run. `RUSD_TEST_SIZE=<n>` asks for more cases. An input that
//! breaks a promise is written to a file that the failure names, for the other driver. With nightly and `cargo install
//! cargo-fuzz`:
//!
//! ```text
//!   cargo run --manifest-path fuzz/Cargo.toml --bin corpus     write the valid inputs to fuzz/corpus/
//!   cargo +nightly fuzz run entries                            search on, guided by coverage
//!   cargo +nightly fuzz run entries <file>                     repeat one input
//! ```
//!
//! An input is a list of *parts* (records, files, requests): [`parts`] says how it becomes one string of bytes, and
//! [`mutate`] how it is changed.

pub mod amounts;
pub mod archive_names;
pub mod archive_objects;
pub mod authority;
pub mod certificates;
pub mod checkpoint_parts;
pub mod configuration;
pub mod connection;
pub mod console_values;
pub mod data_directory;
pub mod discovery;
pub mod engine_blocks;
pub mod entries;
pub mod etcd_image;
pub mod etcd_log;
pub mod frames;
pub mod gateway;
pub mod key_index;
pub mod log_directory;
pub mod log_records;
pub mod mutate;
pub mod partition;
pub mod parts;
pub mod peer_headers;
pub mod peer_pages;
pub mod peer_stream;
pub mod requests;
pub mod store;
pub mod tokens;
pub mod window;

/// The parts of one input.
pub type Case = Vec<Vec<u8>>;

/// What became of an input. Both are fine; a driver checks that it has seen both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was taken for what it should be.
    Accepted,
    /// It was refused, with a reason.
    Refused,
}

/// One entry point.
pub struct Target {
    /// Its name, on command lines and in file names.
    pub name: &'static str,
    /// Valid inputs to start from: all of them are accepted.
    pub corpus: fn() -> Vec<Case>,
    /// Panics if a promise is broken.
    pub run: fn(&[Vec<u8>]) -> Outcome,
    /// How many changed inputs the seeded driver tries in its long form: a second or two of a debug build.
    pub cases: u32,
}

/// All of them.
pub const ALL: [Target; 29] = [
    log_directory::TARGET,
    log_records::TARGET,
    data_directory::TARGET,
    engine_blocks::TARGET,
    partition::META,
    partition::LOG,
    partition::PAGES,
    store::TARGET,
    entries::TARGET,
    etcd_image::TARGET,
    etcd_log::TARGET,
    requests::TARGET,
    gateway::TARGET,
    tokens::TARGET,
    configuration::TARGET,
    connection::TARGET,
    authority::TARGET,
    window::TARGET,
    certificates::TARGET,
    peer_pages::TARGET,
    peer_headers::TARGET,
    peer_stream::TARGET,
    discovery::TARGET,
    console_values::TARGET,
    archive_names::TARGET,
    archive_objects::TARGET,
    key_index::TARGET,
    checkpoint_parts::TARGET,
    amounts::TARGET,
];

/// The target of this name.
pub fn target(name: &str) -> &'static Target {
    const TARGETS: &[Target] = &ALL;
    TARGETS.iter().find(|target| target.name == name).unwrap()
}
