//! What a client sends on a connection, on its way past the guard that makes each `:authority` one that `h2` takes.
//!
//! What comes out does not depend on how the bytes are cut into reads, and once more past the guard changes nothing.

use super::{Case, Outcome, Target};
use rusd_net::listen::authority::Frames;

/// See the module.
pub const TARGET: Target = Target {
    name: "authority",
    corpus,
    run,
    cases: 8_000,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

fn headers(flags: u8, block: &[u8]) -> Vec<u8> {
    let mut frame = (block.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([1, flags, 0, 0, 0, 1]);
    frame.extend(block);
    frame
}

fn corpus() -> Vec<Case> {
    // An indexed field, `:authority` with and without its name, inserted and not, and by the table.
    let inserted = b"\x83\x41\x04host\x0f\x2f\x01h";
    let named = b"\x40\x0a:authority\x01h\x10\x0a:authority\x01h";
    let mut continued = headers(0, &named[..7]);
    let rest = &named[7..];
    continued.extend([0, 0, rest.len() as u8, 9, 4, 0, 0, 0, 1]);
    continued.extend(rest);
    vec![
        vec![PREFACE.to_vec(), headers(4, inserted), headers(4, named)],
        vec![PREFACE.to_vec(), continued, headers(4, b"\x83\x84")],
        vec![PREFACE.to_vec(), headers(12, b"\x02\x41\x01h\0\0")],
        vec![b"GET / HTTP/1.1\r\nHost: a,b\r\n\r\n".to_vec()],
    ]
}

fn passed(bytes: &[u8], size: usize) -> Vec<u8> {
    let mut frames = Frames::default();
    let mut all = Vec::new();
    for piece in bytes.chunks(size) {
        let mut out = Vec::new();
        let in_place = frames.take(piece, &mut out);
        all.extend_from_slice(&piece[..in_place]);
        all.extend(out);
    }
    all
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let bytes = parts.concat();
    let all = passed(&bytes, usize::MAX);
    for size in [1, 5, 64] {
        assert!(passed(&bytes, size) == all, "in pieces of {size}");
    }
    // What is not all there yet is kept.
    assert!(all.starts_with(&passed(&all, usize::MAX)), "not left alone");
    if bytes.starts_with(&all) {
        Outcome::Accepted
    } else {
        Outcome::Refused
    }
}
