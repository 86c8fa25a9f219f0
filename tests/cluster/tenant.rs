//! A client that holds one short lease after the other, by whichever member answers.

use crate::support::cluster::connect;
use etcd_client::{Client, Error};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Shorter than members stand still at times.
const TTL: Duration = Duration::from_secs(2);
const PACE: Duration = Duration::from_millis(200);
/// After so many it lets a lease run out.
const RENEWALS: usize = 15;

/// See the module.
pub struct Tenant {
    task: JoinHandle<usize>,
    goes_on: oneshot::Receiver<()>,
}

impl Tenant {
    pub fn start(urls: &[String]) -> Self {
        let (wanted, goes_on) = oneshot::channel();
        let task = tokio::spawn(hold(urls.to_vec(), wanted));
        Self { task, goes_on }
    }

    /// How many leases it saw end. Panics if one ended early, or was renewed after its end.
    pub async fn end(self) -> usize {
        drop(self.goes_on);
        self.task.await.unwrap()
    }
}

struct Held {
    id: i64,
    /// When the last request was sent that gave it its full time.
    since: Instant,
    renewals: usize,
}

async fn hold(urls: Vec<String>, wanted: oneshot::Sender<()>) -> usize {
    let (mut held, mut ended) = (None, Vec::new());
    for url in urls.iter().cycle().take_while(|_| !wanted.is_closed()) {
        let mut client = connect(url).await;
        let _unanswered = tokio::time::timeout(TTL, step(&mut client, &mut held, &mut ended)).await;
        tokio::time::sleep(PACE).await;
    }
    ended.len()
}

async fn step(
    client: &mut Client,
    held: &mut Option<Held>,
    ended: &mut Vec<i64>,
) -> Result<(), Error> {
    let since = Instant::now();
    let Some(lease) = held else {
        let id = client.lease_grant(TTL.as_secs() as i64, None).await?.id();
        *held = Some(Held {
            id,
            since,
            renewals: 0,
        });
        return Ok(());
    };
    if lease.renewals < RENEWALS && client.lease_keep_alive(lease.id).await.is_ok() {
        (lease.since, lease.renewals) = (since, lease.renewals + 1);
    }
    // The list is this member's own: a linearizable read brings it up to date.
    client.get("any", None).await?;
    if client
        .leases()
        .await?
        .leases()
        .iter()
        .all(|listed| listed.id() != lease.id)
    {
        let lived = lease.since.elapsed();
        assert!(lived >= TTL, "lease {} ended after {lived:?}", lease.id);
        ended.push(lease.id);
        *held = None;
    }
    if let Some(&id) = ended.last() {
        assert!(
            client.lease_keep_alive(id).await.is_err(),
            "lease {id} was renewed after its end"
        );
    }
    Ok(())
}
