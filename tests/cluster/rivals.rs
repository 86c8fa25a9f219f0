//! A second cluster at the URL of a member: which side stops, and how that is overruled.

use crate::behaviour::insist;
use crate::membership::once_possible;
use crate::start_gate::{assert_serves, restore_with, save, wipe};
use crate::support::cluster::{Cluster, lasting_port};
use crate::support::{READY, Server};

const BOTH_RUN: &str = "another cluster runs in the place of this one";

/// Waits for the exit, and returns the flag that overrules the stop.
fn stopped_for(server: &mut Server, other: &str) -> String {
    let log = server.rest_of_log().join("\n");
    assert_eq!(server.wait().code(), Some(1), "{log}");
    assert!(log.contains(&format!("the member at {other}")), "{log}");
    let mut words = log.split(' ');
    let flag = words.find(|it| it.starts_with("--overrule-other-cluster="));
    flag.unwrap_or_else(|| panic!("{log}")).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn old_members_yield_to_a_restored_one_until_that_is_overruled() {
    let mut cluster = Cluster::start(3);
    let file = save(&cluster, "saved").await;
    insist(&cluster, &[1], "k", "later").await;
    cluster.stop(1);
    cluster.stop(2);
    wipe(&mut cluster, 0);
    let url = cluster.relay.urls[0].clone();
    let flags = [
        "--name=m1".to_owned(),
        format!("--initial-advertise-peer-urls={url}"),
        format!("--initial-cluster=m1={url}"),
    ];
    restore_with(&cluster, 0, &file, &flags);
    cluster.launch(0);
    assert_serves(&mut cluster, &[0], "saved").await;
    let overrules = [1, 2].map(|member| {
        cluster.launch(member);
        stopped_for(cluster.server(member), &url)
    });

    // The stop is recorded, and the code of another stop does not clear it.
    cluster.stop(0);
    cluster.launch_with(1, &[&overrules[1]]);
    assert_eq!(stopped_for(cluster.server(1), &url), overrules[0]);

    // Members that serve only report the successor.
    cluster.launch_with(1, &[&overrules[0]]);
    cluster.launch_with(2, &[&overrules[1]]);
    assert_serves(&mut cluster, &[1, 2], "later").await;
    cluster.stop(1);
    cluster.launch(1);
    assert_serves(&mut cluster, &[1], "later").await;
    cluster.launch(0);
    for member in 0..3 {
        cluster.server(member).logged(BOTH_RUN);
    }
    assert_serves(&mut cluster, &[1, 2], "later").await;
    assert_serves(&mut cluster, &[0], "saved").await;

    // A flag that stays does not act again.
    cluster.stop(1);
    cluster.stop(2);
    cluster.launch_with(2, &[&overrules[1]]);
    assert_ne!(stopped_for(cluster.server(2), &url), overrules[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_member_that_boots_first_without_its_data_yields_to_its_cluster() {
    let mut cluster = Cluster::start(1);
    let (mut client, port) = (cluster.patient_client(0).await, lasting_port());
    let url = format!("http://127.0.0.1:{port}");
    once_possible(async || client.member_add([url.clone()], None).await).await;
    let mut second = cluster.join("second", port);
    second.wait_for_log(READY);
    second.stop();
    wipe(&mut cluster, 0);
    cluster.launch(0);
    insist(&cluster, &[0], "k", "alone").await;
    cluster.stop(0);
    cluster.launch(0);
    assert_serves(&mut cluster, &[0], "alone").await;

    let mut second = cluster.join("second", port);
    let overrule = stopped_for(cluster.server(0), &url);
    for flags in [&[overrule.as_str()][..], &[]] {
        cluster.launch_with(0, flags);
        cluster.server(0).logged(BOTH_RUN);
        assert_serves(&mut cluster, &[0], "alone").await;
        second.logged("has lost this cluster's data");
        cluster.stop(0);
    }
}
