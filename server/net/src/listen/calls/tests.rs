#![allow(clippy::unwrap_used)]

use super::*;
use hyper::rt::Executor as _;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use tokio::runtime::Handle;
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

/// Starts a stream on a task of its own. Each call of the result makes it send a burst of that many KiB, and
/// returns how many of them it sent on the current task.
fn stream(executor: &Executor) -> impl AsyncFn(usize) -> usize + use<> {
    let (ask, asked) = flume::bounded::<(usize, oneshot::Sender<usize>)>(1);
    let connection = tokio::task::try_id();
    executor.execute(async move {
        own_task().await;
        let mut bursts = Bursts::default();
        while let Ok((kib, tell)) = asked.recv_async().await {
            let mut on_connection = 0;
            for _ in 0..kib {
                poll_fn(|_| bursts.poll_place()).await;
                bursts.sent(1024);
                on_connection += usize::from(tokio::task::try_id() == connection);
            }
            bursts.ended();
            tell.send(on_connection).unwrap();
        }
    });
    async move |kib| {
        let (tell, told) = oneshot::channel();
        ask.send((kib, tell)).unwrap();
        told.await.unwrap()
    }
}

/// Sends the short bursts after which a stream returns, and one more. True if the stream has returned for that one.
async fn calms_down(send: &impl AsyncFn(usize) -> usize) -> bool {
    for _ in 0..bursts::CALM_BURSTS {
        assert_eq!([send(0).await, send(1).await], [0, 0]);
    }
    send(1).await == 1
}

#[tokio::test]
async fn a_stream_returns_after_short_bursts_and_leaves_in_a_long_one() {
    const SHORT: usize = bursts::SHORT_BYTES / 1024;
    let mut calls = Calls::new();
    let send = stream(&calls.executor());
    let test = async {
        assert!(calms_down(&send).await);
        assert_eq!(send(SHORT).await, SHORT);
        assert_eq!([send(1000).await, send(1000).await], [SHORT + 1, 0]);
        assert!(calms_down(&send).await);
    };
    drive_here(&mut calls, test).await;
}

#[tokio::test]
async fn only_a_few_streams_of_a_connection_return() {
    let mut calls = Calls::new();
    let streams: Vec<_> = (0..3 * RETURNED_MAX)
        .map(|_| stream(&calls.executor()))
        .collect();
    let test = async {
        let mut returned = 0;
        for send in &streams {
            returned += usize::from(calms_down(send).await);
        }
        returned
    };
    assert_eq!(drive_here(&mut calls, test).await, RETURNED_MAX);
}

#[tokio::test]
async fn a_stream_does_not_return_to_a_connection_that_has_ended() {
    let mut calls = Calls::new();
    let send = stream(&calls.executor());
    assert_eq!(drive_here(&mut calls, send(0)).await, 0);
    drop(calls);
    assert!(!calms_down(&send).await);
}

/// Runs `calls` on the current task until `test` ends.
async fn drive_here<T>(calls: &mut Calls, test: impl Future<Output = T>) -> T {
    let connection = pin!(pending());
    tokio::select! {
        never = calls.drive(connection) => never,
        found = test => found,
    }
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

impl Executor {
    /// The executor of a connection that has just run a batch of calls.
    pub(in crate::listen) fn with_all_output() -> Self {
        let shared = Arc::<Shared>::default();
        shared.has_all_output.store(true, Ordering::Relaxed);
        Self(Some(shared))
    }
}
