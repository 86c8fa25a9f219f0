#![allow(clippy::unwrap_used)]

use super::*;
use hyper::rt::Executor as _;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use tokio::sync::oneshot;

/// A counter that is also a waker.
#[derive(Default)]
struct Count(AtomicUsize);

impl Count {
    fn add(&self) -> usize {
        self.0.fetch_add(1, Ordering::Relaxed)
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.add();
    }
}

/// Polls once, as the connection's task would.
fn poll(driven: Pin<&mut impl Future<Output = ()>>, wakes: &Arc<Count>) {
    let waker = Waker::from(wakes.clone());
    assert!(driven.poll(&mut Context::from_waker(&waker)).is_pending());
}

#[test]
fn a_call_and_its_response_take_one_poll_and_wake_no_task() {
    let (mut calls, wakes, polls) = (Calls::new(), Arc::default(), Count::default());
    let (executor, (reply, replied)) = (calls.executor(), oneshot::channel::<()>());
    let mut replied = Some(replied);
    let connection = pin!(poll_fn(|context| {
        polls.add();
        if let Some(replied) = replied.take() {
            let (get, put) = (context.waker().clone(), context.waker().clone());
            executor.execute(async move { get.wake() });
            executor.execute(async move { replied.await.map(|()| put.wake()).unwrap() });
        }
        assert!(executor.has_all_output());
        Poll::<()>::Pending
    }));
    let mut driven = pin!(calls.drive(connection));
    poll(driven.as_mut(), &wakes);
    assert_eq!((polls.get(), wakes.get()), (2, 0), "the get is written");
    reply.send(()).unwrap();
    assert_eq!(wakes.get(), 1);
    poll(driven.as_mut(), &wakes);
    assert_eq!((polls.get(), wakes.get()), (3, 1), "the put is written");
}

#[tokio::test]
async fn a_burst_yields_to_other_connections_and_overflows_to_tasks() {
    const OVERFLOW: usize = 5;
    let (mut calls, wakes) = (Calls::new(), Arc::<Count>::default());
    let finished = Arc::<Count>::default();
    for _ in 0..ACCEPTED_MAX + OVERFLOW {
        let finished = finished.clone();
        calls.executor().execute(async move { finished.wake() });
    }
    let connection = pin!(pending::<()>());
    let mut driven = pin!(calls.drive(connection));
    let per_poll = BATCHES_MAX * BATCH_CALLS_MAX;
    for polls in 1..=ACCEPTED_MAX / per_poll {
        poll(driven.as_mut(), &wakes);
        assert_eq!((finished.get(), wakes.get()), (polls * per_poll, polls));
    }
    for _ in 0..=OVERFLOW {
        tokio::task::yield_now().await;
    }
    assert_eq!(finished.get(), ACCEPTED_MAX + OVERFLOW);
}

#[tokio::test]
async fn a_call_that_leaves_continues_on_its_own_task_and_flushes_wait_for_it() {
    let mut calls = Calls::new();
    let (executor, (tell, mut told)) = (calls.executor(), oneshot::channel());
    executor.execute(async move {
        let before = tokio::task::try_id();
        own_task().await;
        own_task().await;
        tell.send((before, tokio::task::try_id())).unwrap();
        pending().await
    });
    let connection = pin!(poll_fn(|context| Pin::new(&mut told).poll(context)));
    let (before, after) = calls.drive(connection).await.unwrap();
    assert_eq!(before, tokio::task::try_id());
    assert!(after.is_some() && after != before);
    assert!(!executor.has_all_output());
}

#[test]
fn calls_end_with_their_connection() {
    let (mut calls, held) = (Calls::new(), Arc::new(()));
    let executor = calls.executor();
    let accept = || {
        let held = (held.clone(), executor.clone());
        executor.execute(async move {
            pending::<()>().await;
            drop(held);
        });
    };
    accept();
    poll(pin!(calls.drive(pin!(pending::<()>()))), &Arc::default());
    accept();
    assert_eq!(Arc::strong_count(&held), 3);
    drop(calls);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_long_poll_the_thread_checks_its_other_sockets() {
    let (mut client, socket) = std::os::unix::net::UnixStream::pair().unwrap();
    socket.set_nonblocking(true).unwrap();
    let socket = tokio::net::UnixStream::from_std(socket).unwrap();
    let quiet = tokio::spawn(async move { socket.readable().await });
    let mut polls = 0;
    let flooded = std::future::poll_fn(move |context| {
        let started = Instant::now();
        if quiet.is_finished() {
            return Poll::Ready(polls);
        }
        polls += 1;
        std::io::Write::write_all(&mut client, b"x").unwrap();
        while started.elapsed() <= LONG_POLL {}
        context.waker().wake_by_ref();
        Poll::Pending
    });
    let (sender, polls) = tokio::sync::oneshot::channel();
    let connection = async move {
        let polls = Calls::new().drive(std::pin::pin!(flooded)).await;
        sender.send(polls).unwrap();
    };
    let (pinned, shared) = (Handle::current(), Handle::current());
    let place = placement::Place::Pinned(Arc::new(placement::Lane { pinned, shared }));
    place.run(Box::pin(connection)).await;
    assert!(polls.await.unwrap() <= 3);
}
