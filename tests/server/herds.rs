//! Calls that arrive together on one connection, in greater numbers than the member runs at a time.

use crate::support::{Options, Server};
use etcd_client::{
    Client, ConnectOptions, GetOptions, LeaseTimeToLiveOptions, Permission, PutOptions, Txn, TxnOp,
};
use futures_util::future::join_all;

const KEYS: usize = 600;
const LEASE: i64 = 1;

async fn filled(server: &Server) -> Client {
    let mut client = server.client().await;
    let id = etcd_client::LeaseGrantOptions::new().with_id(LEASE);
    client.lease_grant(3600, Some(id)).await.unwrap();
    let put = |n| {
        TxnOp::put(
            format!("app/{n}"),
            "",
            Some(PutOptions::new().with_lease(LEASE)),
        )
    };
    let puts = Txn::new().and_then(Vec::from_iter((0..KEYS).map(put)));
    client.txn(puts).await.unwrap();
    client
}

async fn herd(client: &Client, calls: usize, call: impl AsyncFn(Client)) {
    join_all((0..calls).map(|_| call(client.clone()))).await;
}

#[tokio::test]
async fn lists_of_keys_wait() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &Options::args(&["--max-txn-ops=600"]));
    herd(&filled(&server).await, 2000, async |mut client| {
        let found = client
            .get("app/", Some(GetOptions::new().with_prefix()))
            .await;
        assert_eq!(found.unwrap().kvs().len(), KEYS);
    })
    .await;
}

#[tokio::test]
async fn l_08_a_tenants_listings_of_leases_and_of_their_keys_wait() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(
        directory.path(),
        &Options::args(&["--max-txn-ops=600", "--bcrypt-cost=4"]),
    );
    let mut client = filled(&server).await;
    for name in ["root", "app"] {
        client.role_add(name).await.unwrap();
        client.user_add(name, name, None).await.unwrap();
        client.user_grant_role(name, name).await.unwrap();
    }
    let own = Permission::read_write("app/").with_prefix();
    client.role_grant_permission("app", own).await.unwrap();
    client.auth_enable().await.unwrap();
    let log_in = async |name| {
        let user = ConnectOptions::new().with_user(name, name);
        Client::connect([&server.client_url], Some(user))
            .await
            .unwrap()
    };
    let mut tenant = log_in("app").await;
    herd(&tenant, 500, async |mut client| {
        assert_eq!(client.leases().await.unwrap().leases().len(), 1);
        let keys = LeaseTimeToLiveOptions::new().with_keys();
        let found = client.lease_time_to_live(LEASE, Some(keys)).await;
        assert_eq!(found.unwrap().keys().len(), KEYS);
    })
    .await;

    // This is the first key after the tenant's range.
    let leased = || Some(PutOptions::new().with_lease(LEASE));
    tenant.put("app/a", "", leased()).await.unwrap();
    log_in("root")
        .await
        .put("app0", "", leased())
        .await
        .unwrap();
    for refusal in [
        tenant.leases().await.err(),
        tenant.put("app/a", "", leased()).await.err(),
        tenant.lease_keep_alive(LEASE).await.err(),
    ] {
        assert!(refusal.unwrap().to_string().contains("permission denied"));
    }
}
