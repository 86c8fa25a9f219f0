//! What happens to open calls after SIGTERM.

use crate::support::PATIENCE;
use crate::support::cluster::Cluster;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread")]
async fn o_11_a_write_in_flight_finishes_after_the_streams_have_ended() {
    let mut cluster = Cluster::on_fragile_disks(1);
    let mut client = cluster.patient_client(0).await;
    let mut watch = client.watch("idle", None).await.unwrap();
    cluster.hang_disk(0);
    let put = tokio::spawn(async move { client.put("k", "v", None).await });
    let started = r#"grpc_server_started_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#;
    let until = Instant::now() + PATIENCE;
    while !cluster.server(0).http("/metrics").contains(started) {
        assert!(Instant::now() < until, "the put has not arrived");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.server(0).terminate();

    let ended = async {
        while watch.message().await?.is_some() {}
        Ok::<_, etcd_client::Error>(())
    };
    let ended = tokio::time::timeout(PATIENCE, ended).await.unwrap();
    assert!(ended.unwrap_err().to_string().contains("server stopped"));
    cluster.mend_disk(0);
    put.await.unwrap().unwrap();
    cluster.server(0).wait();
}
