//! Members that have forgotten whom they voted for and what they acknowledged. They may do neither again: two of three
//! could then agree without what the third one and the forgetful one had.

use crate::behaviour::{insist, read};
use crate::membership::once_possible;
use crate::support::cluster::{Cluster, STABLE_LEADER};
use crate::support::{READY, free_port};
use std::fs;
use std::path::{Path, PathBuf};

const WAY_OUT: &str = "add it again";
/// What a member says when it is elected.
const LEADS: &str = r#""role":"Leader""#;

/// A copy of a data directory, as it is now.
pub fn copy(data_dir: &Path) -> PathBuf {
    let copy = data_dir.with_extension("older");
    rusd_kit::files::copy(data_dir, &copy).unwrap();
    copy
}

/// Puts a copy in the place of a data directory.
pub fn put_back(copy: &Path, data_dir: &Path) {
    fs::remove_dir_all(data_dir).unwrap();
    fs::rename(copy, data_dir).unwrap();
}

/// The member ends by itself, and says why and what to do.
fn is_refused(cluster: &mut Cluster, member: usize, reason: &str) {
    let server = cluster.server(member);
    let log = server.rest_of_log().join("\n");
    assert_eq!(server.wait().code(), Some(1), "{log}");
    assert!(log.contains(reason) && log.contains(WAY_OUT), "{log}");
    assert!(!log.contains(READY), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn o_02_a_member_whose_data_is_gone_neither_votes_nor_serves() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let [emptied, away] = [(leader + 1) % 3, (leader + 2) % 3];
    insist(&cluster, &[emptied], "k", "kept").await;
    cluster.kill(emptied);
    fs::remove_dir_all(cluster.data_dir_of(emptied)).unwrap();
    for state in ["new", "existing"] {
        cluster.launch_with(emptied, &[&format!("--initial-cluster-state={state}")]);
        is_refused(&mut cluster, emptied, "has already been bootstrapped");
    }

    // While nobody answers, it takes itself for a founder. The first one that it meets knows better.
    cluster.stop(leader);
    cluster.kill(away);
    fs::remove_dir_all(cluster.data_dir_of(emptied)).unwrap();
    cluster.launch(emptied);
    cluster.server(emptied).wait_for_log("serving peer traffic");
    cluster.launch(leader);
    is_refused(&mut cluster, emptied, "this member has lost data");
    let log = cluster.server(leader).log_so_far().join("\n");
    assert!(!log.contains(LEADS), "it has voted: {log}");
    // By now it knows by itself.
    cluster.launch(emptied);
    is_refused(&mut cluster, emptied, "this member has lost data");

    cluster.restart(away);
    let logs = [leader, away].map(|member| cluster.server(member).log_so_far().join("\n"));
    assert!(logs.iter().any(|log| log.contains(LEADS)));
    let mut client = cluster.patient_client(away).await;
    assert_eq!(read(&mut client, "k").await.as_deref(), Some("kept"));
    let all = client.member_list().await.unwrap();
    let name = format!("m{}", emptied + 1);
    let lost = all.members().iter().find(|member| member.name() == name);
    let lost = lost.unwrap().id();
    once_possible(async || client.member_remove(lost).await).await;
    let port = free_port();
    let url = format!("http://127.0.0.1:{port}");
    once_possible(async || client.member_add([url.clone()], None).await).await;
    cluster.was_removed(emptied);
    cluster.join("again", port).wait_for_log(READY);
}

#[tokio::test(flavor = "multi_thread")]
async fn o_02_an_older_copy_is_refused_by_a_leader_that_knows_more() {
    let mut cluster = Cluster::with_flags(3, &STABLE_LEADER);
    let member = (cluster.leader().await + 1) % 3;
    let data_dir = cluster.data_dir_of(member);
    insist(&cluster, &[member], "k", "copied").await;
    cluster.pause(member);
    let older = copy(&data_dir);
    cluster.resume(member);
    // A member can apply an entry before it acknowledges it. Without the third member, the commit proves that it has.
    cluster.pause((member + 1) % 3);
    insist(&cluster, &[member], "k", "since then").await;
    cluster.resume((member + 1) % 3);
    cluster.kill(member);
    put_back(&older, &data_dir);
    cluster.launch(member);
    is_refused(&mut cluster, member, "acknowledged the committed entry");
}

#[tokio::test(flavor = "multi_thread")]
async fn o_02_an_older_copy_is_refused_by_all_if_the_member_has_started_since() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let [member, other] = [(leader + 1) % 3, (leader + 2) % 3];
    let data_dir = cluster.data_dir_of(member);
    cluster.stop(member);
    let older = copy(&data_dir);
    cluster.restart(member);
    insist(&cluster, &[member], "k", "kept").await;
    cluster.stop(member);
    put_back(&older, &data_dir);
    // Nobody is left who has led it.
    for member in [leader, other] {
        cluster.stop(member);
        cluster.launch(member);
    }
    cluster.launch(member);
    is_refused(&mut cluster, member, "recorded a run of this member");
    cluster.server(other).wait_for_log(READY);
    let found = read(&mut cluster.patient_client(other).await, "k").await;
    assert_eq!(found.as_deref(), Some("kept"));
}
