//! A real member under a memory limit. These tests check outcomes, not latencies.

use crate::support::{Options, Server};
use futures_util::future::join_all;

#[tokio::test]
async fn a_flood_of_large_puts_waits_in_turns_and_every_put_is_applied() {
    const PUTS: i64 = 200;
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &Options::args(&["--memory-limit=256MiB"]));
    let has_limit = |line: &String| line.contains("engine's cache") && line.contains("268435456");
    assert!(server.log_so_far().iter().any(has_limit));
    let (flooder, mut quiet) = (server.client().await, server.client().await);
    let flood = join_all((0..PUTS).map(|n| {
        let mut client = flooder.clone();
        async move {
            client
                .put(format!("flood/{n}"), vec![7; 50_000], None)
                .await
        }
    }));
    let (flood, lease) = tokio::join!(flood, quiet.lease_grant(60, None));
    assert!(lease.is_ok());
    let revision =
        |put: Result<etcd_client::PutResponse, _>| put.unwrap().header().unwrap().revision();
    let mut revisions: Vec<_> = flood.into_iter().map(revision).collect();
    revisions.sort_unstable();
    assert_eq!(revisions, (2..PUTS + 2).collect::<Vec<_>>());
    // A sixteenth of the largest window.
    assert!(server.metric("rusd_write_window_bytes") <= f64::from(2 << 20));
}
