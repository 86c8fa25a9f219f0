#![allow(clippy::unwrap_used)]

use super::*;
use crate::frame::{self, Frame};
use crate::stream::{Encoder, Incoming, Kind, Next};
use bytes::BytesMut;
use rand::{Rng, SeedableRng, rngs::StdRng};
use rusd_messages::{MemberId, MemoryLimit};
use rusd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use rusd_proto::ids::RequestId;
use rusd_proto::raftpb::{Entry, Message, MessageType};
use zstd::zstd_safe::{CCtx, CParameter, DCtx, InBuffer, OutBuffer};

fn pods() -> Prefixes {
    Prefixes(["/pods/".to_owned()].into())
}

fn random(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

fn put(key: &'static str, value: &[u8]) -> Bytes {
    let request = InternalRaftRequest {
        put: Some(PutRequest {
            key: key.into(),
            value: value.to_vec().into(),
            ..PutRequest::default()
        }),
        ..InternalRaftRequest::default()
    };
    rusd_proto::request::encode(RequestId(1), request)
}

/// Consecutive appends, so that all but the first have the short form.
fn appends(batches: Vec<Vec<Bytes>>) -> Vec<Message> {
    let mut last = 0;
    let append = |batch: Vec<Bytes>| {
        let index = last;
        last += batch.len() as u64;
        let entry = |(index, data)| Entry {
            term: 2,
            index,
            data,
            ..Entry::default()
        };
        Message {
            r#type: MessageType::MsgApp as i32,
            from: 1,
            to: 2,
            term: 2,
            log_term: 2,
            index,
            entries: (index + 1..).zip(batch).map(entry).collect(),
            ..Message::default()
        }
    };
    batches.into_iter().map(append).collect()
}

/// The stream, with a heartbeat after each message, and the bytes that its sender counts.
fn encode(kind: Kind, messages: &[Message]) -> (BytesMut, usize) {
    let mut encoder = Encoder::new(kind, Some(Compressor::new(pods(), Window::MAX)));
    let (mut out, mut counted) = (BytesMut::new(), 0);
    for message in messages {
        counted += encoder.message(message.clone(), &mut out).unwrap();
        counted += encoder.heartbeat(&mut out);
    }
    (out, counted)
}

#[derive(Default)]
struct Decoded {
    messages: Vec<Message>,
    yields: usize,
    counted: usize,
    error: Option<FrameError>,
}

fn decode(kind: Kind, window: Window, stream: &[u8], at_once: usize) -> Decoded {
    let mut incoming = Incoming::with_window(kind, MemberId(1), MemberId(2), Some(window));
    let mut decoded = Decoded::default();
    for part in stream.chunks(at_once) {
        incoming.push(part);
        while decoded.error.is_none() {
            match incoming.advance() {
                Ok(Next::Frame(Frame::Message(message))) => decoded.messages.push(*message),
                Ok(Next::Frame(Frame::Heartbeat)) => {}
                Ok(Next::Yield) => decoded.yields += 1,
                Ok(Next::Wait) => break,
                Err(error) => decoded.error = Some(error),
            }
        }
    }
    decoded.counted = incoming.plain_bytes;
    decoded
}

#[test]
fn mixed_entries_arrive_unchanged_however_the_stream_is_divided() {
    let pod = |seed, length| put("/pods/a", &random(seed, length));
    let messages = appends(vec![
        vec![pod(1, 9000), put("/secrets/a", b"x"), pod(1, 9100)],
        vec![],
        vec![Bytes::new(), pod(2, ENTRY_BYTES_MAX), pod(1, 0)],
        vec![put("/secrets/b", b"y")],
        vec![pod(3, 200_000); 12],
    ]);
    for kind in Kind::ALL {
        let (stream, counted) = encode(kind, &messages);
        assert!(counted > ENTRY_BYTES_MAX + 12 * 200_000);
        assert!(stream.len() < counted / 2);
        for at_once in [7, 4096, stream.len()] {
            let decoded = decode(kind, Window::MAX, &stream, at_once);
            assert!(decoded.error.is_none() && decoded.messages == messages);
            assert_eq!(decoded.counted, counted);
            // Ten entries of the last message are compressed, and no two fit between two pauses.
            assert_eq!(decoded.yields, 9);
        }
    }
}

#[test]
fn a_right_guess_shortens_the_stream_only_if_the_value_shares_the_window() {
    let (value, other) = (random(1, 1000), random(2, 1000));
    let large = [&vec![0; ENTRY_BYTES_MAX][..], &value].concat();
    for (first, is_shared) in [
        (put("/pods/a", &value), true),
        (put("/secrets/a", &value), false),
        (put("/pods/a", &large), false),
    ] {
        let length = |guess| {
            let batches = vec![vec![first.clone()], vec![put("/pods/b", guess)]];
            encode(Kind::Appends, &appends(batches)).0.len()
        };
        let saved = length(&other) - length(&value);
        assert!(if is_shared { saved > 900 } else { saved == 0 }, "{saved}");
    }
}

#[test]
fn a_damaged_stream_never_yields_other_data() {
    let pod = |version: u8| put("/pods/a", &[&random(1, 100)[..], &[version; 100]].concat());
    let messages = appends(vec![vec![pod(1)], vec![pod(2), pod(3)]]);
    let (stream, _) = encode(Kind::Messages, &messages);
    let sent = [pod(1), pod(2), pod(3), Bytes::new()];
    let mut refused = 0;
    for bit in 0..stream.len() * 8 {
        let mut damaged = stream.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let decoded = decode(Kind::Messages, Window::MAX, &damaged, damaged.len());
        refused += usize::from(decoded.error.is_some());
        let entries = decoded.messages.into_iter().flat_map(|it| it.entries);
        // The frame after a preamble has no checksum. Damage there can turn a few of its bytes into data.
        let mut restored = entries.filter(|entry| entry.data.len() > 100);
        assert!(restored.all(|entry| sent.contains(&entry.data)), "{bit}");
    }
    assert!(refused > stream.len() * 4, "{refused}");
}

#[test]
fn a_value_is_found_again_after_three_megabytes_of_others() {
    const BYTES: usize = 15_000;
    // zstd stops searching in bytes that are all random.
    let value = |seed| random(seed, BYTES / 4).into_iter().flat_map(|it| [it; 4]);
    let pod = |seed| vec![put("/pods/a", &value(seed).collect::<Vec<_>>())];
    let bytes = |last| {
        let messages = appends((0..200).chain([last]).map(pod).collect());
        encode(Kind::Messages, &messages).0.len()
    };
    assert!(bytes(0) + BYTES / 5 < bytes(200));
}

#[test]
fn the_output_and_the_window_are_bounded() {
    let refusal = |stream: &[u8], window| {
        let error = decode(Kind::Messages, window, stream, stream.len()).error;
        error.unwrap().to_string()
    };
    let entry = ENTRY_BYTES_MAX as u32;
    for (lengths, reason) in [
        (vec![entry + 1], "bytes of a compressed entry"),
        (vec![entry; 9], "decompressed bytes"),
        (vec![0], "no length"),
        (vec![5], "shorter than announced"),
    ] {
        let packed = Packed {
            positions: vec![0; lengths.len()],
            lengths,
            ..Packed::default()
        };
        let mut stream = BytesMut::from(&[PACKED][..]);
        frame::put(&packed, &mut stream);
        assert!(refusal(&stream, Window::MAX).contains(reason), "{reason}");
    }
    let (stream, _) = encode(Kind::Messages, &appends(vec![vec![put("/pods/a", b"x")]]));
    assert!(refusal(&stream, Window::MIN).contains("too much memory"));
}

#[test]
fn a_stream_is_compressed_only_if_both_sides_agree_on_a_window() {
    let naming = |window: &str| HeaderMap::from_iter([(WINDOW, window.parse().unwrap())]);
    let mut own = HeaderMap::new();
    let budget = &MemoryBudget::AMPLE;
    offer(&mut own, budget);
    for (prefixes, request, expected) in [
        (pods(), own.clone(), Some(Window::MAX)),
        (pods(), naming("16"), Some(Window::MIN)),
        (pods(), naming("64"), Some(Window::MAX)),
        (pods(), naming("9"), None),
        (pods(), HeaderMap::new(), None),
        (Prefixes::default(), own, None),
    ] {
        let mut response = HeaderMap::new();
        let compressor = prefixes.accept(&request, &mut response, budget);
        assert_eq!(compressor.is_some(), expected.is_some());
        assert_eq!(agreed(&response, budget), Ok(expected));
    }
    assert!(agreed(&naming("23"), budget).is_err() && agreed(&naming("zstd"), budget).is_err());
}

#[test]
fn both_contexts_fit_in_the_memory_of_a_stream() {
    for mebibytes in [128, 255, 256, 512, 1024, 8192] {
        let budget = MemoryBudget::of(MemoryLimit::of_bytes(mebibytes << 20));
        let window = Window::within(budget.raft.peer_stream);
        let contexts = window.encoder_bytes() + window.decoder_bytes();
        assert!(contexts + WAITING_BYTES_MIN <= budget.raft.peer_stream);

        let (mut encoder, mut decoder) = (CCtx::create(), DCtx::create());
        let parameters = [
            CParameter::CompressionLevel(1),
            CParameter::WindowLog(window.0),
            CParameter::HashLog(window.hash_log()),
        ];
        for parameter in parameters {
            encoder.set_parameter(parameter).unwrap();
        }
        let (mut packed, mut plain) = (Vec::with_capacity(64), Vec::with_capacity(64));
        let (out, input) = (
            &mut OutBuffer::around(&mut packed),
            &mut InBuffer::around(b"x"),
        );
        encoder.compress_stream(out, input).unwrap();
        encoder.flush_stream(out).unwrap();
        let (out, input) = (
            &mut OutBuffer::around(&mut plain),
            &mut InBuffer::around(&packed),
        );
        decoder.decompress_stream(out, input).unwrap();
        assert_eq!(plain, b"x");
        // The writer around the encoder has a buffer too.
        assert!(encoder.sizeof() + (32 << 10) <= window.encoder_bytes());
        assert!(decoder.sizeof() <= window.decoder_bytes());
    }
}
