//! The headers that carry peers' keys, proofs, introductions and pins. Each part is the value of one header.
//!
//! A proof or an introduction is accepted only for the values that were signed.

use super::{Case, Outcome, Target};
use http::{HeaderMap, HeaderValue};
use rusd_messages::peer_keys::Pinner;
use rusd_messages::{ClusterId, MemberId, Published};
use rusd_peer::credential::{Credential, read_pins, write_pins};
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb::Member;
use std::sync::LazyLock;

/// See the module.
pub const TARGET: Target = Target {
    name: "peer_headers",
    corpus,
    run,
    cases: 10_000,
};

const NAMES: [&str; 6] = [
    "x-rusd-key",
    "x-rusd-proof",
    "x-rusd-incarnation",
    "x-rusd-introduction",
    "x-peerurls",
    "x-rusd-pins",
];
const RECEIVER: MemberId = MemberId(0xa);
const SENDER: MemberId = MemberId(0xb);
const START: Incarnation = Incarnation { number: 7, mark: 9 };
const URL: &str = "http://b:2380";

static MEMBERS: LazyLock<[Credential; 2]> = LazyLock::new(|| {
    [RECEIVER, SENDER].map(|it| Credential::new(ClusterId(1), it, &[it.0 as u8; 32]).unwrap())
});

fn corpus() -> Vec<Case> {
    let [receiver, sender] = &*MEMBERS;
    let listed = [Member {
        id: SENDER.0,
        peer_ur_ls: vec![URL.to_owned()],
        ..Member::default()
    }];
    let state = Published {
        pins: [(RECEIVER, receiver.pin(&listed)), (SENDER, sender.pin(&[]))].into(),
        ..Published::default()
    };
    let mut headers = HeaderMap::new();
    sender.show(&mut headers);
    sender.prove(START, RECEIVER, &mut headers);
    sender.introduce(RECEIVER, &state, &mut headers);
    write_pins(&state, &mut headers);
    headers.insert("x-rusd-incarnation", START.to_string().parse().unwrap());
    headers.insert("x-peerurls", HeaderValue::from_static(URL));
    vec![NAMES.map(|it| headers[it].as_bytes().to_vec()).into()]
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let [receiver, sender] = &*MEMBERS;
    let mut headers = HeaderMap::new();
    for (name, part) in NAMES.into_iter().zip(parts) {
        if let Ok(value) = HeaderValue::from_bytes(part) {
            headers.insert(name, value);
        }
    }
    let key = sender.pin(&[]).public_key();
    let is_signed = receiver.signer(SENDER, &headers) == key;
    if is_signed {
        let start = headers["x-rusd-incarnation"].to_str().unwrap();
        assert_eq!(start.parse(), Ok(START));
        assert_eq!(receiver.signer(MemberId(0xc), &headers), None);
        assert_eq!(sender.signer(SENDER, &headers), None);
    }
    let introduced = receiver.introduced(SENDER, &headers);
    assert!(introduced.as_ref().is_none_or(|it| *it == [URL]));
    assert_eq!(receiver.introduced(MemberId(0xc), &headers), None);
    let keys = [
        (receiver.shown(&headers)).and_then(|(member, key)| (member == SENDER).then_some(key)),
        read_pins(&headers).get(&SENDER).copied(),
    ];
    match is_signed && introduced.is_some() && keys == [key; 2] {
        true => Outcome::Accepted,
        false => Outcome::Refused,
    }
}
