//! Writes that arrive during one long sync share the next few.
#![cfg(target_os = "linux")]

use crate::support::{self, Options, PATIENCE, Server};
use etcd_client::{DeleteOptions, Txn, TxnOp};
use futures_util::future::join_all;

const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";
/// A sole voter syncs on Raft's thread, so later proposals stay in its mailbox.
const PROPOSED: &str = "rusd_port_depth{port=\"raft_propose\"}";

fn puts(prefix: usize, keys: usize) -> Txn {
    let put = |key| TxnOp::put(format!("{prefix}/{key}"), "", None);
    Txn::new().and_then(Vec::from_iter((0..keys).map(put)))
}

/// Sends the burst while the disk is stalled. Returns the syncs that it takes.
async fn syncs_for(setup: Vec<Txn>, burst: Vec<Txn>) -> f64 {
    let directory = tempfile::tempdir().unwrap();
    let stalled_by = directory.path().join("disk");
    let disk = std::fs::File::create(&stalled_by).unwrap();
    let library = support::preloaded("failing_disk.c", directory.path());
    let mut options = Options::args(&["--max-txn-ops=1100", "--election-timeout=20000"]);
    options.env = support::failing_disk(&library, None, Some(stalled_by.as_path()));
    let server = Server::start(&directory.path().join("data"), &options);
    let client = server.client().await;
    let send = |txn| {
        let mut client = client.clone();
        tokio::spawn(async move { client.txn(txn).await.unwrap() })
    };
    for txn in setup {
        send(txn).await.unwrap();
    }
    let (before, writes) = (server.metric(SYNCS), burst.len() as f64);
    disk.lock().unwrap();
    let first = send(puts(usize::MAX, 1));
    let stalled = || server.metric("rusd_write_stall_seconds");
    assert!(support::reaches(1.0, PATIENCE, stalled).await);
    let calls = Vec::from_iter(burst.into_iter().map(send).chain([first]));
    let are_proposed = support::reaches(writes, PATIENCE, || server.metric(PROPOSED)).await;
    assert!(
        are_proposed,
        "writes wait for a sync before they are proposed"
    );
    disk.unlock().unwrap();
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    server.metric(SYNCS) - before
}

#[tokio::test]
async fn large_deletes_share_syncs() {
    let delete = |prefix| {
        let all = DeleteOptions::new().with_prefix();
        Txn::new().and_then([TxnOp::delete(format!("{prefix}/"), Some(all))])
    };
    let setup = (0..60).map(|prefix| puts(prefix, 1100)).collect();
    let syncs = syncs_for(setup, (0..60).map(delete).collect()).await;
    assert!(syncs <= 10.0, "{syncs} syncs");
}

#[tokio::test]
async fn large_transactions_share_syncs_on_a_cold_window() {
    let burst = (0..100).map(|prefix| puts(prefix, 128)).collect();
    let syncs = syncs_for(Vec::new(), burst).await;
    assert!(syncs <= 10.0, "{syncs} syncs");
}
