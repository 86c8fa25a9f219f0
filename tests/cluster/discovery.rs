//! Members that know of each other only through a discovery service, which is a rusd.

use crate::support::cluster::{connect_patiently, lasting_port};
use crate::support::{Options, READY, Server};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

const TERMINATED: i32 = 15;

/// What a member is started with, each time.
struct Member {
    name: &'static str,
    token: &'static str,
    peer_port: u16,
    client_port: u16,
}

impl Member {
    fn new(name: &'static str, token: &'static str) -> Self {
        Self {
            name,
            token,
            peer_port: lasting_port(),
            client_port: lasting_port(),
        }
    }

    fn launch(&self, directory: &Path, service_port: u16) -> Server {
        let peer_url = format!("http://127.0.0.1:{}", self.peer_port);
        // The first of the endpoints never answers.
        let nobody = lasting_port();
        let args = [
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--discovery-endpoints=127.0.0.1:{nobody},http://127.0.0.1:{service_port}"),
            format!("--discovery-token={}", self.token),
        ];
        let client_url = format!("http://127.0.0.1:{}", self.client_port);
        Server::launch(
            self.name,
            &directory.join(self.name),
            client_url,
            &args,
            &[],
        )
    }
}

/// Waits for a member that does not start, and looks for the reason.
fn refused(mut server: Server, reason: &str) {
    let log = server.rest_of_log().join("\n");
    assert!(log.contains(reason), "{log}");
    assert_eq!(server.wait().code(), Some(1));
}

#[tokio::test]
async fn o_04_founders_find_each_other_through_a_rusd() {
    let directory = tempfile::tempdir().unwrap();
    let service_port = lasting_port();
    let serve = || {
        let port = Some(service_port);
        let options = Options {
            port,
            ..Options::default()
        };
        Server::start(&directory.path().join("service"), &options)
    };
    let launch = |member: &Member| member.launch(directory.path(), service_port);
    let mut service = serve();
    let mut registry = connect_patiently(&service.client_url).await;
    for (token, size) in [("t", "3"), ("bad", "three")] {
        let key = format!("/_etcd/registry/{token}/_config/size");
        registry.put(key, size, None).await.unwrap();
    }
    refused(
        launch(&Member::new("m0", "unknown")),
        "discovery: size key not found: write the number of members to",
    );
    refused(
        launch(&Member::new("m0", "bad")),
        "discovery: size key is bad",
    );

    // One that waits, for the service or for others, can be ended, and finds its place again.
    service.stop();
    let founders = ["m1", "m2", "m3"].map(|name| Member::new(name, "t"));
    let mut first = launch(&founders[0]);
    first.wait_for_log("retry connecting to discovery service");
    let _service = serve();
    first.wait_for_log("waiting for peers from discovery service");
    assert_eq!(first.stop().signal(), Some(TERMINATED));

    let mut members = founders.each_ref().map(launch);
    for member in &mut members {
        member.wait_for_log(READY);
    }
    let mut client = connect_patiently(&members[0].client_url).await;
    let list = client.member_list().await.unwrap();
    let mut names: Vec<&str> = list.members().iter().map(|member| member.name()).collect();
    names.sort_unstable();
    assert_eq!(names, ["m1", "m2", "m3"]);
    refused(
        launch(&Member::new("m4", "t")),
        "discovery: cluster is full: 3 others have registered",
    );

    // Who has data asks nobody.
    members[2].stop();
    let mut third = launch(&founders[2]);
    third.wait_for_log("discovery token is ignored since cluster already initialized");
    third.wait_for_log(READY);
}
