//! What the probes of a member say before its first quorum.

use crate::support::cluster::{Cluster, lasting_port};

#[test]
fn a_member_without_its_first_quorum_is_alive_and_not_ready() {
    let mut cluster = Cluster::start(2);
    cluster.kill(1);
    for has_data in [true, false] {
        cluster.kill(0);
        if !has_data {
            std::fs::remove_dir_all(cluster.data_dir_of(0)).unwrap();
        }
        let url = format!("http://127.0.0.1:{}", lasting_port());
        cluster.launch_with(0, &[&format!("--listen-metrics-urls={url}")]);
        let server = cluster.server(0);
        server.wait_for_log("serving metrics");
        server.client_url = url;
        server.wait_for_status("/livez", 200);
        for (path, status) in [
            ("/health?serializable=true", 200),
            ("/readyz?exclude=linearizable_read", 200),
            ("/readyz/linearizable_read?exclude=linearizable_read", 503),
            ("/readyz", 503),
            ("/health", 503),
        ] {
            assert_eq!(server.http_status(path), status, "{path}");
        }
    }
}
