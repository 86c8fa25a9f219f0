//! Bytes captured between members of etcd 3.6.14 and 3.7.1 (PP-97).

#![allow(clippy::unwrap_used)]

use super::frame::{Frame, FrameError};
use super::{appends, messages};
use bytes::BytesMut;
use prost::Message as _;
use rusd_messages::MemberId;
use rusd_proto::raftpb::{Entry, Message, MessageType};

const FROM: MemberId = MemberId(0x0710_d61e_8acf_2d02);
const TO: MemberId = MemberId(0xe372_6430_2a0f_6d21);
const BYTES_MAX: usize = 1 << 20;

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    digits
        .chunks(2)
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

#[test]
fn pp_97_messages_of_etcd_3_7_are_read_and_written_to_the_byte() {
    for (captured, kind) in [
        (
            "08111082dabcd6e8c3b5880718e2cffdf2b8caeed3e301200228013003",
            MessageType::MsgPreVote,
        ),
        (
            "081210e2cffdf2b8caeed3e3011882dabcd6e8c3b588072002",
            MessageType::MsgPreVoteResp,
        ),
        (
            "081210e2cffdf2b8caeed3e3011882dabcd6e8c3b58807200250 01",
            MessageType::MsgPreVoteResp,
        ),
        (
            "080510e2cffdf2b8caeed3e30118a1dabdd0828699b9e30120032802303362 1043616d706169676e5472616e73666572",
            MessageType::MsgVote,
        ),
        (
            "080e10a1dabdd0828699b9e30118e2cffdf2b8caeed3e3012002",
            MessageType::MsgTimeoutNow,
        ),
        (
            "08081082dabcd6e8c3b5880718e2cffdf2b8caeed3e30120024008",
            MessageType::MsgHeartbeat,
        ),
        (
            "08081082dabcd6e8c3b5880718e2cffdf2b8caeed3e3012002400862080100000000000000",
            MessageType::MsgHeartbeat,
        ),
        (
            "080410a1dabdd0828699b9e30118e2cffdf2b8caeed3e30120033034",
            MessageType::MsgAppResp,
        ),
        (
            "080410e2cffdf2b8caeed3e3011882dabcd6e8c3b5880720022802300850015807",
            MessageType::MsgAppResp,
        ),
        (
            "080210e2cffdf2b8caeed3e3011882dabcd6e8c3b588073a19221722080a026b3112027631a2060a0883b4cfeac2c3a8812d",
            MessageType::MsgProp,
        ),
        (
            "080f10a1dabdd0828699b9e30118e2cffdf2b8caeed3e3013a0a220867e2a21c2d53cf04",
            MessageType::MsgReadIndex,
        ),
    ] {
        let captured = bytes(captured);
        let message = Message::decode(&captured[..]).unwrap();
        assert_eq!(message.r#type, kind as i32);
        assert_eq!(message.encode_to_vec(), captured, "{kind:?}");
    }
}

#[test]
fn pp_97_messages_of_etcd_3_6_mean_the_same() {
    let with_zeros = "080810b0a8aafcc3cd8cbfa70118ae8587abf6badde15a2002280030004008500058006800";
    let message = Message::decode(&bytes(with_zeros)[..]).unwrap();
    let expected = Message {
        r#type: MessageType::MsgHeartbeat as i32,
        to: 0xa77e_326c_3f8a_9430,
        from: 0x5ac3_75d7_6561_c2ae,
        term: 2,
        commit: 8,
        ..Message::default()
    };
    assert_eq!(message, expected);
}

/// Feeds a stream in pieces of `step` bytes.
fn decoded(
    stream: &[u8],
    step: usize,
    mut next: impl FnMut(&mut BytesMut) -> Result<Option<Frame>, FrameError>,
) -> Vec<Frame> {
    let mut buffer = BytesMut::new();
    let mut frames = Vec::new();
    for piece in stream.chunks(step) {
        buffer.extend_from_slice(piece);
        while let Some(frame) = next(&mut buffer).unwrap() {
            frames.push(frame);
        }
    }
    assert!(buffer.is_empty());
    frames
}

#[test]
fn pp_13_a_link_lives_by_heartbeats_that_are_not_for_raft() {
    let mut out = BytesMut::new();
    messages::encode_heartbeat(&mut out);
    assert_eq!(out[..], bytes("0000000000000002 0808"));
    let of_3_6 = bytes("0000000000000014 0808 1000 1800 2000 2800 3000 4000 5000 5800 6800");
    out.extend_from_slice(&of_3_6);
    let frames = decoded(&out, 7, |buffer| messages::decode(buffer, BYTES_MAX));
    assert_eq!(frames, [Frame::Heartbeat, Frame::Heartbeat]);
}

#[test]
fn pp_15_an_append_that_goes_on_is_short() {
    let entry = |index| Entry {
        term: 2,
        index,
        data: bytes("22060a0161120131a2060a0883ead0eac2c3e8906d").into(),
        ..Entry::default()
    };
    let append = |index, entries: Vec<Entry>, commit| Message {
        r#type: MessageType::MsgApp as i32,
        from: FROM.0,
        to: TO.0,
        term: 2,
        log_term: 2,
        index,
        entries,
        commit,
        ..Message::default()
    };
    let sent = [
        append(8, Vec::new(), 7),
        append(8, vec![entry(9)], 8),
        append(9, Vec::new(), 9),
        // Elsewhere: whole again.
        append(3, vec![entry(4), entry(5)], 9),
        append(5, vec![entry(6)], 9),
    ];
    let mut encoder = appends::Encoder::default();
    let mut out = BytesMut::new();
    let mut starts = Vec::new();
    for message in &sent {
        starts.push(out.len());
        encoder.message(message, &mut out);
    }
    encoder.heartbeat(&mut out);
    let kinds: Vec<u8> = starts.iter().map(|at| out[*at]).collect();
    assert_eq!(kinds, [2, 1, 1, 2, 1]);
    let captured = "01 0000000000000001 000000000000001b \
                    10021809221522060a0161120131a2060a0883ead0eac2c3e8906d 0000000000000008";
    assert_eq!(out[starts[1]..starts[2]], bytes(captured));
    assert_eq!(
        out[starts[2]..starts[3]],
        bytes("01 0000000000000000 0000000000000009")
    );
    for step in [1, 5, 1000] {
        let mut decoder = appends::Decoder::new(FROM, TO, BYTES_MAX);
        let frames = decoded(&out, step, |buffer| decoder.decode(buffer));
        let expected: Vec<Frame> = sent
            .iter()
            .cloned()
            .map(|message| Frame::Message(Box::new(message)))
            .chain([Frame::Heartbeat])
            .collect();
        assert_eq!(frames, expected);
    }
}

#[test]
fn pp_17_what_a_frame_announces_is_bounded_before_it_is_believed() {
    let refused = |stream: &str| {
        let mut decoder = appends::Decoder::new(FROM, TO, BYTES_MAX);
        let mut buffer = BytesMut::from(&bytes(stream)[..]);
        decoder.decode(&mut buffer).unwrap_err()
    };
    assert!(matches!(
        refused("01 7fffffffffffffff"),
        FrameError::TooLarge { .. }
    ));
    assert!(matches!(
        refused("02 7fffffffffffffff"),
        FrameError::TooLarge { .. }
    ));
    assert!(matches!(
        refused("01 0000000000000001 7fffffffffffffff"),
        FrameError::TooLarge { .. }
    ));
    assert!(matches!(
        refused("01 0000000000000001 0000000000000001 ff"),
        FrameError::Unreadable { .. }
    ));
    assert_eq!(refused("07"), FrameError::UnknownKind(7));
    let mut buffer = BytesMut::from(&bytes("ffffffffffffffff")[..]);
    assert!(matches!(
        messages::decode(&mut buffer, BYTES_MAX),
        Err(FrameError::TooLarge { .. })
    ));
}
