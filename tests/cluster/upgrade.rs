//! Three members are upgraded from the last release to this build and back, one at a time, while clients write, read
//! and watch.
//!
//! `RUSD_TEST_LAST_RELEASE` is the path of the old binary, which `scripts/last-release.sh` builds. That needs the git
//! history, so `cargo test` ignores the upgrade and runs only a rolling restart. `.ci/run upgrade` runs the upgrade.

use crate::behaviour::{hash, others, wait_for_leader};
use crate::load::Load;
use crate::support::cluster::Cluster;
use crate::support::{self, PATIENCE};
use crate::transfer::{SHORT_LOG, leave_behind};
use crate::watcher::Watcher;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rusd_history::{by_key, by_revision};
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// Requests that must be answered after each step.
const REQUESTS: usize = 40;

/// Starts a stopped member on `binary`. Then all members must serve, and have the same history.
async fn resume(cluster: &mut Cluster, member: usize, binary: &Path, load: &Load) {
    cluster.binary = binary.to_owned();
    // Only the new members compress, so that both kinds of link are used.
    let flags: &[&str] = match binary == Path::new(support::binary()) {
        true => &["--peer-compress-prefixes=*"],
        false => &[],
    };
    cluster.launch_with(member, flags);
    cluster.server(member).wait_for_log(support::READY);
    assert!(load.goes_on(REQUESTS, PATIENCE).await, "no progress");
    assert_equal_hashes(cluster).await;
}

/// Returns the revision that was compared.
async fn assert_equal_hashes(cluster: &Cluster) -> i64 {
    let newest = cluster.patient_client(0).await.get("any", None).await;
    let revision = newest.unwrap().header().unwrap().revision();
    let mut hashes = Vec::new();
    for member in 0..cluster.size() {
        hashes.push(hash(&mut cluster.patient_client(member).await, revision).await);
    }
    assert_eq!(hashes, [hashes[0]; 3], "at revision {revision}");
    revision
}

/// Makes `leader` lead, with a log that no longer has the entries that the stopped member needs.
async fn force_snapshot(cluster: &mut Cluster, stopped: usize, leader: usize) {
    // Each call moves the leadership to the other one of the two running members.
    for _ in 0..8 {
        if leave_behind(cluster, stopped).await == leader {
            return;
        }
    }
    panic!("member {leader} does not become the leader");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: run `.ci/run upgrade`"]
async fn a_rolling_upgrade_under_load_loses_nothing() {
    let old = std::env::var_os("RUSD_TEST_LAST_RELEASE")
        .expect("set RUSD_TEST_LAST_RELEASE to the output of scripts/last-release.sh");
    let is_this_build = std::fs::read(&old).unwrap() == std::fs::read(support::binary()).unwrap();
    assert!(!is_this_build, "RUSD_TEST_LAST_RELEASE is this build");
    roll_from(old.into()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_under_load_loses_nothing() {
    roll_from(support::binary().into()).await;
}

async fn roll_from(old: PathBuf) {
    let new = PathBuf::from(support::binary());
    println!("from {} to {}", old.display(), new.display());
    let mut cluster = Cluster::start_binary(&old, false, 3, &SHORT_LOG);
    let (_urls, urls) = watch::channel(cluster.urls().to_vec());
    let watcher = Watcher::start_on(urls.clone(), 0);
    let load = Load::start(&urls, &mut StdRng::seed_from_u64(rand::random()));
    assert!(load.goes_on(REQUESTS, PATIENCE).await, "no progress");

    // An old leader sends a snapshot to a new member. Then a new leader sends one to an old member.
    for (member, binary, leader) in [(0, &new, 2), (1, &old, 0)] {
        cluster.stop(member);
        force_snapshot(&mut cluster, member, leader).await;
        resume(&mut cluster, member, binary, &load).await;
        let log = cluster.server(member).log_so_far().join("\n");
        assert!(log.contains("applied snapshot"), "{log}");
    }
    // Writes are in flight when the new leader freezes, and then its old successor. None may be applied twice.
    for _ in 0..2 {
        let frozen = cluster.leader().await;
        let mut survivor = cluster.patient_client(others(&cluster, frozen)[0]).await;
        let status = cluster.patient_client(frozen).await.status().await.unwrap();
        let id = status.header().unwrap().member_id();
        cluster.pause(frozen);
        wait_for_leader(&mut survivor, |leader| ![0, id].contains(&leader)).await;
        cluster.resume(frozen);
        assert!(load.goes_on(REQUESTS, PATIENCE).await, "no progress");
    }
    // This build recovers from a crash of the old one.
    cluster.kill(1);
    resume(&mut cluster, 1, &new, &load).await;
    cluster.stop(2);
    resume(&mut cluster, 2, &new, &load).await;
    // Each member goes back with its data: one after a crash, and the others after a stop.
    cluster.kill(0);
    resume(&mut cluster, 0, &old, &load).await;
    for member in [1, 2] {
        cluster.stop(member);
        resume(&mut cluster, member, &old, &load).await;
    }

    let operations = load.end().await;
    let revision = assert_equal_hashes(&cluster).await;
    let history = Watcher::start(&cluster.urls()[0]).through(revision).await;
    let watched = watcher.through(revision).await;
    assert!(watched == history, "the watch has a gap or a repeat");
    by_revision::check(&operations, &history).unwrap_or_else(|violation| panic!("{violation}"));
    by_key::check(&operations).unwrap_or_else(|violation| panic!("{violation}"));
}
