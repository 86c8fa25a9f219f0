//! What another member writes on a stream (PP-14, PP-15).
//!
//! However the bytes are cut, the same messages come out, up to the same mistake. The first part says which stream it
//! is, whether it is compressed, and how many bytes arrive at a time.

use super::{Case, Outcome, Target};
use prost::Message as _;
use rusd_messages::MemberId;
use rusd_peer::{Frame, Incoming, Kind};
use rusd_proto::raftpb::{Entry, Message, MessageType};
use std::io::Write;

/// See the module.
pub const TARGET: Target = Target {
    name: "peer_stream",
    corpus,
    run,
    cases: 20_000,
};

fn whole(message: &Message) -> Vec<u8> {
    let encoded = message.encode_to_vec();
    [&(encoded.len() as u64).to_be_bytes()[..], &encoded].concat()
}

/// The parts of a compressed stream whose frames each hold `append`.
fn compressed(append: &Message, kind: &[u8]) -> Vec<Vec<u8>> {
    use prost::encoding::{bytes, fixed32, uint32};
    let mut emptied = append.clone();
    let data = std::mem::take(&mut emptied.entries[0].data).repeat(20);
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    let mut parts = Vec::new();
    for _ in 0..2 {
        encoder.write_all(&data).unwrap();
        encoder.flush().unwrap();
        let mut packed = Vec::new();
        uint32::encode(1, &0, &mut packed);
        uint32::encode(2, &(data.len() as u32), &mut packed);
        fixed32::encode(3, &crc32c::crc32c(&data), &mut packed);
        bytes::encode(4, &std::mem::take(encoder.get_mut()), &mut packed);
        let head = [&[1][..], &(packed.len() as u64).to_be_bytes()].concat();
        parts.extend([head, packed, [kind, &whole(&emptied)].concat()]);
    }
    parts.push([&[0], kind, &whole(append)].concat());
    parts
}

fn corpus() -> Vec<Case> {
    let entry = Entry {
        term: 2,
        index: 9,
        data: "data".into(),
        ..Entry::default()
    };
    let append = Message {
        r#type: MessageType::MsgApp as i32,
        from: 1,
        to: 2,
        term: 2,
        log_term: 2,
        index: 8,
        entries: vec![entry.clone()],
        ..Message::default()
    };
    let encoded = entry.encode_to_vec();
    let short = [
        &[1][..],
        &1_u64.to_be_bytes(),
        &(encoded.len() as u64).to_be_bytes(),
        &encoded,
        &9_u64.to_be_bytes(),
    ];
    let heartbeat = Message {
        r#type: MessageType::MsgHeartbeat as i32,
        ..Message::default()
    };
    vec![
        vec![vec![0, 7], whole(&heartbeat), whole(&append)],
        vec![
            vec![1, 3],
            vec![0],
            [&[2][..], &whole(&append)].concat(),
            short.concat(),
            vec![0],
        ],
        [vec![vec![2, 5]], compressed(&append, &[])].concat(),
        [vec![vec![3, 0]], compressed(&append, &[2])].concat(),
    ]
}

/// The frames in a stream that arrives so many bytes at a time, and whether all of it could be read.
fn frames(form: u8, stream: &[u8], at_once: usize) -> (Vec<Frame>, bool) {
    let kind = Kind::ALL[usize::from(form) % 2];
    let mut incoming = match form & 2 {
        0 => Incoming::new(kind, MemberId(1), MemberId(2)),
        _ => Incoming::compressed(kind, MemberId(1), MemberId(2)),
    };
    let mut frames = Vec::new();
    for part in stream.chunks(at_once) {
        incoming.push(part);
        loop {
            match incoming.next_frame() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return (frames, false),
            }
        }
    }
    (frames, true)
}

fn run(case: &[Vec<u8>]) -> Outcome {
    let Some((head, parts)) = case.split_first() else {
        return Outcome::Refused;
    };
    let form = head.first().copied().unwrap_or_default();
    let at_once = usize::from(head.get(1).copied().unwrap_or_default()) + 1;
    let stream = parts.concat();
    let whole = frames(form, &stream, stream.len().max(1));
    assert_eq!(frames(form, &stream, at_once), whole);
    match whole.1 {
        true => Outcome::Accepted,
        false => Outcome::Refused,
    }
}
