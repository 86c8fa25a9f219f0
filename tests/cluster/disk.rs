//! What becomes of a cluster when the disk of one member fails, stands still, or damages what was written.

use crate::behaviour::{first_write, hash, insist, read, wait_for_leader};
use crate::support::cluster::{Cluster, STABLE_LEADER};
use crate::support::{data_file, live};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// What members wait for their leader by default.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The member has all that the others have.
async fn catches_up(cluster: &Cluster, member: usize) {
    let mut client = cluster.patient_client(member).await;
    // A request that meets the very end of a long stall is taken to have waited for all of it.
    let newest = match client.get("any", None).await {
        Ok(newest) => newest,
        Err(_timed_out) => client.get("any", None).await.unwrap(),
    };
    let revision = newest.header().unwrap().revision();
    let other = (member + 1) % cluster.size();
    let hashed = hash(&mut cluster.patient_client(other).await, revision).await;
    assert_eq!(hash(&mut client, revision).await, hashed);
}

#[tokio::test(flavor = "multi_thread")]
async fn o_08_a_member_whose_disk_stands_still_does_not_lead() {
    let mut cluster = Cluster::on_fragile_disks(3);
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut client = cluster.patient_client(others[0]).await;
    let led = client.status().await.unwrap().leader();
    cluster.hang_disk(leader);
    // The others are a majority without it, until it has had to write for too long.
    first_write(&cluster, &others).await;
    let began = Instant::now();
    wait_for_leader(&mut client, |leader| ![0, led].contains(&leader)).await;
    let took = began.elapsed();
    println!("another member leads after {took:?}");
    assert!(took < 5 * ELECTION_TIMEOUT, "{took:?}");
    let elected = client.status().await.unwrap();
    let began = Instant::now();
    while began.elapsed() < 3 * ELECTION_TIMEOUT {
        client.put("k", "v", None).await.unwrap();
    }
    let after = client.status().await.unwrap();
    assert_eq!(
        (after.leader(), after.raft_term()),
        (elected.leader(), elected.raft_term()),
        "it disturbs the others"
    );
    cluster.mend_disk(leader);
    catches_up(&cluster, leader).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_08_a_follower_whose_disk_stands_still_or_fails_is_not_missed() {
    let mut cluster = Cluster::start_on(true, 3, &STABLE_LEADER);
    let leader = cluster.leader().await;
    let [hanging, other] = [(leader + 1) % 3, (leader + 2) % 3];
    let mut client = cluster.patient_client(leader).await;
    let before = client.status().await.unwrap();
    cluster.hang_disk(hanging);
    for n in 0..50 {
        client.put("k", format!("{n}"), None).await.unwrap();
        assert_eq!(
            read(&mut cluster.patient_client(other).await, "k").await,
            Some(format!("{n}"))
        );
    }
    cluster.mend_disk(hanging);
    catches_up(&cluster, hanging).await;

    cluster.break_disk(other);
    insist(&cluster, &[leader], "k", "on").await;
    let log = cluster.server(other).rest_of_log().join("\n");
    assert_eq!(cluster.server(other).wait().code(), Some(1), "{log}");
    assert!(log.contains("Input/output error"), "{log}");
    client.put("k", "and on", None).await.unwrap();
    cluster.mend_disk(other);
    cluster.restart(other);
    catches_up(&cluster, other).await;
    let after = client.status().await.unwrap();
    assert_eq!(after.raft_term(), before.raft_term(), "it was missed");
}

/// Changes some bytes in the middle of a file.
fn damage(path: &Path) {
    let file = fs::File::options().write(true).open(path).unwrap();
    let middle = file.metadata().unwrap().len() / 2;
    file.write_all_at(&[0x5a; 4096], middle).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn o_09_a_damaged_storage_is_rebuilt_and_a_damaged_log_refused() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for n in 0..50 {
        insist(&cluster, &[leader], &format!("k{n}"), &"v".repeat(1000)).await;
    }
    for member in followers {
        assert!(cluster.stop(member).code().is_none());
        let data_dir = cluster.data_dir_of(member);
        fs::write(data_file(&live(&data_dir)), "garbage".repeat(1000)).unwrap();
        cluster.restart(member);
        let log = cluster.server(member).log_so_far().join("\n");
        assert!(log.contains("rebuilt the storage"), "{log}");
        catches_up(&cluster, member).await;
    }

    let [member, other] = followers;
    cluster.stop(member);
    let log_dir = cluster.data_dir_of(member).join("member/wal");
    damage(&log_dir.join("0000000000000001.raftlog"));
    cluster.launch(member);
    let log = cluster.server(member).rest_of_log().join("\n");
    assert_eq!(cluster.server(member).wait().code(), Some(1), "{log}");
    assert!(
        log.contains("is damaged") && log.contains("add it again"),
        "{log}"
    );
    insist(&cluster, &[other], "k", "on").await;
}
