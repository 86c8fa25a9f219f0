//! The JSON that a client sends to the gateway (P-08, P-09).
//!
//! The first part chooses the call, the others are the pieces of its text. However that is cut it holds the same
//! values; and a request that is read stays the same when it is written and read again.

use super::{Case, Outcome, Target};
use bytes::Bytes;
use rusd_api::Rpc;
use rusd_rpc::http::gateway::{Values, json};

/// See the module.
pub const TARGET: Target = Target {
    name: "gateway",
    corpus,
    run,
    cases: 5_000,
};

/// Fewer than those in which a value may come.
const PIECES_MAX: usize = 16;

#[rustfmt::skip]
const TEXTS: &[(Rpc, &[&str])] = &[
    (Rpc::Put, &[r#"{"key":"YQ==","value":"-_8","lease":"-7","prevKv":true,"other":[{"}":1.5e3}]}"#]),
    (Rpc::Range, &[r#"{"key":"YQ==","limit":1"#, r#"0,"sort_order":"DESCEND","sort_target":2,"revision":null}"#]),
    (Rpc::Txn, &[r#"{"compare":[{"version":0}],"#, r#""success":[{"request_txn":{"failure":[{"request_put":{}}]}}]}"#]),
    (Rpc::Watch, &[r#"{"create_request":{"filters":["NOPUT",1]}"#, "}\n{", r#""progress_request":{}} "#]),
    (Rpc::UserAdd, &[r#"{"name":"\u00e9\"\n","password":"x","options":{"no_password":false}}"#]),
];

fn corpus() -> Vec<Case> {
    let case = |(rpc, pieces): &(Rpc, &[&str])| {
        let pieces = pieces.iter().map(|piece| piece.as_bytes().to_vec());
        std::iter::once(vec![*rpc as u8]).chain(pieces).collect()
    };
    TEXTS.iter().map(case).collect()
}

/// The values up to the first that is bad.
fn values(pieces: &[Vec<u8>]) -> Vec<Bytes> {
    let (mut values, mut found) = (Values::default(), Vec::new());
    for piece in pieces {
        values.push(piece);
        while let Some(value) = values.take().transpose() {
            let Ok(value) = value else { return found };
            found.push(value);
        }
    }
    found
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let Some((choice, pieces)) = parts.split_first() else {
        return Outcome::Refused;
    };
    let rpc = Rpc::ALL[choice.first().map_or(0, |&n| usize::from(n)) % Rpc::COUNT];
    let of = json::method(rpc).unwrap().input();
    let pieces = &pieces[..pieces.len().min(PIECES_MAX)];
    let mut texts = values(pieces);
    assert_eq!(texts, values(&[pieces.concat()]));
    texts.push(pieces.concat().into());
    for text in texts {
        let Ok(message) = json::read(of.clone(), &text) else {
            return Outcome::Refused;
        };
        let mut written = Vec::new();
        if let Err(error) = json::write(of.clone(), message.clone(), &mut written) {
            assert!(error.to_string().contains("recursion limit"), "{error}");
            return Outcome::Refused;
        }
        assert_eq!(json::read(of.clone(), &written), Ok(message));
    }
    Outcome::Accepted
}
