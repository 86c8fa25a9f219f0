//! The renewals of a stream: their round trips, order and bounds.
#![allow(clippy::unwrap_used)]

use crate::testing::{World, caller};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use rusd_messages::{Index, LeaseId, Pipelines};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::LeaseKeepAliveRequest;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// What a stream gives until all tasks are idle. Only then does the paused clock advance.
async fn ready<T>(stream: &mut (impl Stream<Item = T> + Unpin)) -> Vec<T> {
    let mut all = Vec::new();
    while let Ok(Some(next)) = tokio::time::timeout(Duration::from_millis(1), stream.next()).await {
        all.push(next);
    }
    all
}

#[tokio::test(start_paused = true)]
async fn renewals_are_confirmed_together_and_answered_in_order() {
    let world = World::new();
    world.raft.set_reads_are_local(false);
    world.live_leases.insert(LeaseId(2), 60);
    world.live_leases.get(LeaseId(2)).unwrap().open(u64::MAX);
    let requests = (1..=3).map(|id| Ok(LeaseKeepAliveRequest { id }));
    let requests = stream::iter(requests.chain([Err(EtcdError::Stopped)]));
    let renewed = world.api.lease_keep_alive(&caller(), requests).await;
    let mut renewed = renewed.unwrap().map(|it| it.map(|it| (it.id, it.ttl)));
    assert_eq!(ready(&mut renewed).await, []);
    let [first, second, third] =
        Vec::from_iter(world.urgent_read_index.all().into_iter().map(|it| it.read))
            .try_into()
            .unwrap();
    second.reply.send(Ok(Index(0)));
    assert_eq!(ready(&mut renewed).await, []);
    first.reply.send(Ok(Index(0)));
    assert_eq!(ready(&mut renewed).await, [Ok((1, 0)), Ok((2, 60))]);
    third.reply.send(Ok(Index(0)));
    assert_eq!(
        ready(&mut renewed).await,
        [Ok((3, 0)), Err(EtcdError::Stopped)]
    );
}

#[tokio::test(start_paused = true)]
async fn renewals_wait_at_a_full_lease_timer() {
    let world = World::new();
    world.live_leases.insert(LeaseId(1), 60);
    let requests = stream::iter(vec![Ok(LeaseKeepAliveRequest { id: 1 }); 100]);
    let renewed = world.api.lease_keep_alive(&caller(), requests).await;
    let (mut renewed, mut all) = (renewed.unwrap().map(|it| it.unwrap().ttl), Vec::new());
    for _ in 0..100 {
        all.extend(ready(&mut renewed).await);
        world
            .keep_alive
            .all()
            .into_iter()
            .for_each(|it| it.reply.send(Ok(60)));
    }
    assert_eq!(all, [60; 100]);
}

/// Reads endless requests until a bound stops it. Each runs until its sender is dropped.
async fn flood(all: &Arc<Pipelines>) -> (BoxStream<'static, ()>, Vec<oneshot::Sender<()>>) {
    let (mut pipeline, (started, mut requests)) = (all.open(), mpsc::channel(10_000));
    let mut results = stream::poll_fn(move |task| {
        pipeline.poll_next(task, |_| {
            let (end, ended) = oneshot::channel();
            started.try_send(end).unwrap();
            Poll::Ready(Some(async { ended.await.unwrap_or(()) }))
        })
    });
    assert_eq!(ready(&mut results).await, []);
    (
        results.boxed(),
        std::iter::from_fn(|| requests.try_recv().ok()).collect(),
    )
}

#[tokio::test(start_paused = true)]
async fn reading_stops_at_the_bounds_of_the_stream_and_of_the_member() {
    assert_eq!(flood(&Pipelines::new(8_192)).await.1.len(), 2_048);
    let (all, mut floods) = (Pipelines::new(16), Vec::new());
    for expected in [8, 4, 2, 1, 1, 1] {
        floods.push(flood(&all).await);
        assert_eq!(floods.last().unwrap().1.len(), expected);
    }
    // A stream that ends cancels its requests.
    let (results, mut requests) = floods.remove(0);
    drop(results);
    for request in &mut requests {
        request.closed().await;
    }
    assert_eq!(flood(&all).await.1.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn streams_that_are_not_read_starve_no_other() {
    let (all, mut unread, mut shares) = (Pipelines::new(128), Vec::new(), Vec::new());
    for _ in 0..100 {
        let (results, requests) = flood(&all).await;
        unread.push(results);
        shares.push(requests.len());
        drop(requests);
        ready(&mut stream::pending::<()>()).await;
    }
    assert_eq!(
        (&shares[..60], &shares[70..]),
        (&[64; 60][..], &[32; 30][..])
    );
}
