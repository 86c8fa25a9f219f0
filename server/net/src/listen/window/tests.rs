//! A real `h2` client and server with the wrapper between them. The clock is paused, so a sleep ends only when both
//! sides have nothing left to do.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::listen::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::Request;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

const MIB: usize = 1 << 20;
const WINDOW: usize = STREAM_WINDOW_BYTES as usize;
const FRAME: usize = 16 << 10;

struct Pair {
    client: SendRequest<Bytes>,
    calls: mpsc::Receiver<(Request<RecvStream>, SendResponse<Bytes>)>,
}

/// Both ends of a call.
struct Call {
    sending: SendStream<Bytes>,
    receiving: RecvStream,
    response: ResponseFuture,
    respond: SendResponse<Bytes>,
}

async fn idle() {
    sleep(Duration::from_millis(1)).await;
}

/// The pipe between the two holds `pipe_bytes`, so reads and writes are split at that size.
async fn pair(pipe_bytes: usize) -> Pair {
    let (near, far) = tokio::io::duplex(pipe_bytes);
    let (accepted, calls) = mpsc::channel(16);
    tokio::spawn(async move {
        let server = h2::server::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(WindowIo::new(far));
        let mut server = server.await.unwrap();
        while let Some(Ok(call)) = server.accept().await {
            accepted.send(call).await.unwrap();
        }
    });
    let client = h2::client::Builder::new()
        .max_send_buffer_size(8 * MIB)
        .handshake(near);
    let (client, connection) = client.await.unwrap();
    tokio::spawn(connection);
    idle().await;
    Pair { client, calls }
}

fn message(bytes: usize) -> Bytes {
    let length = u32::try_from(bytes).unwrap().to_be_bytes();
    let body = (0..bytes).map(|at| (at % 251) as u8);
    [0].into_iter().chain(length).chain(body).collect()
}

impl Pair {
    async fn call(&mut self) -> Call {
        let request = Request::post("http://etcd/").body(()).unwrap();
        let (response, sending) = self.client.send_request(request, false).unwrap();
        let (request, respond) = self.calls.recv().await.unwrap();
        Call {
            sending,
            receiving: request.into_body(),
            response,
            respond,
        }
    }
}

impl Call {
    /// Reads as hyper does: each frame is released at once.
    async fn read(&mut self, bytes: usize) -> Vec<u8> {
        let mut read = Vec::new();
        while read.len() < bytes {
            let frame = self.receiving.data().await.unwrap().unwrap();
            let window = self.receiving.flow_control();
            window.release_capacity(frame.len()).unwrap();
            read.extend_from_slice(&frame);
        }
        read
    }

    /// What the client may send now.
    async fn window(&mut self) -> usize {
        self.sending.reserve_capacity(4 * MIB);
        idle().await;
        self.sending.capacity()
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_grows_to_the_end_of_a_message_once_that_is_being_read() {
    let (mut pair, message) = (pair(MIB).await, message(MIB));
    let mut call = pair.call().await;
    call.sending
        .send_data(message.slice(..WINDOW), false)
        .unwrap();
    idle().await;
    // A message that waits for memory has read one frame.
    call.read(FRAME).await;
    assert_eq!(call.window().await, FRAME);
    call.read(WINDOW - FRAME).await;
    assert_eq!(call.window().await, message.len() - WINDOW + 1);
    call.sending
        .send_data(message.slice(WINDOW..), false)
        .unwrap();
    assert_eq!(call.read(message.len() - WINDOW).await, message[WINDOW..]);
    assert!(
        call.window().await <= WINDOW,
        "the next message has no grant"
    );
}

#[tokio::test(start_paused = true)]
async fn concurrent_messages_arrive_whole_however_the_bytes_are_split() {
    for pipe_bytes in [101, 4099, MIB] {
        let mut pair = pair(pipe_bytes).await;
        let mut calls = Vec::new();
        for bytes in [300_000, 10, WINDOW - 6, WINDOW - 5, 100_000] {
            calls.push((pair.call().await, [message(bytes), message(bytes)].concat()));
        }
        let started = Instant::now();
        let transfers = calls.into_iter().map(async |(mut call, sent)| {
            call.sending.send_data(sent.clone().into(), true).unwrap();
            assert!(call.read(sent.len()).await == sent);
        });
        futures_util::future::join_all(transfers).await;
        assert_eq!(started.elapsed(), Duration::ZERO, "no pause has timed out");
    }
}

/// A call whose handler has stopped reading in the middle of a granted message.
async fn stuck(pair: &mut Pair) -> Call {
    let mut call = pair.call().await;
    call.sending.send_data(message(MIB), true).unwrap();
    call.read(WINDOW).await;
    idle().await;
    assert!(call.receiving.flow_control().used_capacity() <= WINDOW);
    call
}

#[tokio::test(start_paused = true)]
async fn a_call_that_ends_in_the_middle_of_its_message_holds_up_no_other() {
    let mut pair = pair(MIB).await;
    let mut call = stuck(&mut pair).await;
    let started = Instant::now();
    call.respond.send_reset(Reason::CANCEL);
    pair.call().await;
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_stops_reading_costs_its_stream_and_not_the_connection() {
    let mut pair = pair(MIB).await;
    let call = stuck(&mut pair).await;
    pair.call().await;
    let error = call.response.await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::FLOW_CONTROL_ERROR));
}

#[tokio::test(start_paused = true)]
async fn only_a_flood_of_resets_slows_a_connection() {
    let mut pair = pair(MIB).await;
    let started = Instant::now();
    let mut refuse = async |count: u32| {
        for _ in 0..count {
            let mut call = pair.call().await;
            call.respond.send_reset(Reason::REFUSED_STREAM);
            call.response.await.unwrap_err();
        }
        started.elapsed()
    };
    assert_eq!(refuse(resets::BURST).await, Duration::ZERO);
    let took = refuse(1000).await;
    assert!(
        (resets::INTERVAL * 990..resets::INTERVAL * 1010).contains(&took),
        "{took:?}"
    );
}
