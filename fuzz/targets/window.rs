//! What a client sends, on its way past the wrapper that edits the WINDOW_UPDATE frames of `h2`.
//!
//! The client's bytes pass unchanged. It gets only valid updates, and never less window than `h2` has released. Neither
//! direction depends on how the bytes are split. An input counts as refused if a frame still waits at its end.

use super::connection::{CLIENT, Held, PREFACE, RUNTIME, SERVER, frame};
use super::{Case, Outcome, Target};
use rusd_net::listen::WindowIo;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// See the module.
pub const TARGET: Target = Target {
    name: "window",
    corpus,
    run,
    cases: 8_000,
};

/// `h2` writes only valid frames. So its parts are triples: this type or any other for a reset, a stream, and KiB.
const UPDATE: u8 = 8;
const RESET: u8 = 3;
/// The length of both kinds of frame.
const FRAME_BYTES: usize = 13;

fn corpus() -> Vec<Case> {
    let client = |bytes: &[u8]| [&[CLIENT], bytes].concat();
    // Two streams announce 1 MiB each. The first is granted that, and begins a frame of 128 KiB, which has to wait.
    let waiting = vec![
        client(PREFACE),
        client(&frame(1, 4, 1, b"headers")),
        client(&frame(1, 4, 3, b"headers")),
        client(&frame(0, 0, 1, &[0, 0, 16, 0, 0, 7])),
        client(&frame(0, 0, 3, &[1, 0, 16, 0, 0])),
        vec![SERVER, UPDATE, 0, 20, UPDATE, 1, 20, UPDATE, 3, 1],
        client(&frame(3, 0, 3, &[0; 4])),
        client(&[2, 0, 0, 0, 1, 0, 0, 0, 1, 7, 7, 7]),
    ];
    vec![
        [
            waiting.clone(),
            vec![vec![SERVER, UPDATE, 1, 20, UPDATE, 1, 40]],
        ]
        .concat(),
        [waiting, vec![vec![SERVER, RESET, 1, 0]]].concat(),
        vec![client(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n")],
    ]
}

fn server_frames(triples: &[u8]) -> Vec<u8> {
    let frames = triples.as_chunks::<3>().0.iter().flat_map(|it| {
        let kind = if it[0] == UPDATE { UPDATE } else { RESET };
        let increment = u32::from(it[2]) * 1024 + 1;
        frame(kind, 0, it[1].into(), &increment.to_be_bytes())
    });
    frames.collect()
}

/// The sum of the updates for each stream, and the other frames.
fn accounts(frames: &[u8]) -> ([u64; 256], Vec<&[u8]>) {
    let (mut windows, mut others) = ([0; 256], Vec::new());
    for frame in frames.chunks(FRAME_BYTES) {
        if let [0, 0, 4, UPDATE, 0, 0, 0, 0, stream, a, b, c, d] = *frame {
            let increment = i32::from_be_bytes([a, b, c, d]);
            assert!(
                increment > 0,
                "an update of {increment} is a protocol error"
            );
            windows[usize::from(stream)] += increment as u64;
        } else {
            others.push(frame);
        }
    }
    (windows, others)
}

fn write(connection: &mut WindowIo<Held>, mut bytes: &[u8]) {
    let mut context = Context::from_waker(Waker::noop());
    while !bytes.is_empty() {
        match Pin::new(&mut *connection).poll_write(&mut context, bytes) {
            Poll::Ready(Ok(written @ 1..)) => bytes = &bytes[written..],
            other => panic!("the wire accepts everything: {other:?}"),
        }
    }
    assert!(Pin::new(connection).poll_flush(&mut context).is_ready());
}

/// Returns how many of the client's bytes still wait, and what the client was sent.
fn pass(parts: &[Vec<u8>], at_once: usize) -> (usize, Vec<u8>) {
    let _inside = RUNTIME.enter();
    let mut context = Context::from_waker(Waker::noop());
    let held = Held::new(at_once);
    let mut connection = WindowIo::new(held.clone());
    let (mut sent, mut read, mut written) = (Vec::new(), 0, Vec::new());
    for (&side, bytes) in parts.iter().filter_map(|it| it.split_first()) {
        if side == SERVER {
            let frames = server_frames(bytes);
            write(&mut connection, &frames);
            written.extend(frames);
        } else {
            held.wire().incoming.extend_from_slice(bytes);
            sent.extend_from_slice(bytes);
        }
        while read < sent.len() {
            let mut space = [0; 256];
            let mut buffer = ReadBuf::new(&mut space);
            if Pin::new(&mut connection)
                .poll_read(&mut context, &mut buffer)
                .is_pending()
            {
                break;
            }
            assert!(!buffer.filled().is_empty(), "a false end of the stream");
            assert!(sent[read..].starts_with(buffer.filled()));
            read += buffer.filled().len();
        }
    }
    let outgoing = held.wire().outgoing.clone();
    let ((granted, others), (released, expected)) = (accounts(&outgoing), accounts(&written));
    assert_eq!(others, expected);
    assert_eq!(granted[0], released[0], "the connection's window");
    assert!(granted.into_iter().zip(released).all(|it| it.0 >= it.1));
    (sent.len() - read, outgoing)
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let whole = pass(parts, usize::MAX);
    for at_once in [1, 5] {
        assert_eq!(pass(parts, at_once), whole, "{at_once} at a time");
    }
    match whole.0 {
        0 => Outcome::Accepted,
        _ => Outcome::Refused,
    }
}
