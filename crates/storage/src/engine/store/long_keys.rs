//! Keys that are too long for a page. Only the name of a user or a role makes one.
//!
//! It is stored under its head and its SHA-256, and the value has the whole key. That keeps it in order with all keys
//! but the long ones of the same head, which a scan therefore gathers and sorts.

use std::borrow::Cow;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use store::MAX_KEY_BYTES;

use crate::engine::{Op, codec};

const HEAD_BYTES: usize = MAX_KEY_BYTES - 32;

/// Holds for a key as for what it is stored under.
pub fn is_long(key: &[u8]) -> bool {
    key.len() > HEAD_BYTES
}

/// No key from this one on is stored below its head.
pub fn head(key: &[u8]) -> &[u8] {
    &key[..key.len().min(HEAD_BYTES)]
}

/// What all keys below `end` are stored below.
pub fn stored_end(end: &[u8]) -> Cow<'_, [u8]> {
    match is_long(end) {
        true => [head(end), &[0xff; 33]].concat().into(),
        false => end.into(),
    }
}

/// What a key is stored under.
pub fn stored_key(key: &[u8]) -> Cow<'_, [u8]> {
    match is_long(key) {
        true => [head(key), &Sha256::digest(key)[..]].concat().into(),
        false => key.into(),
    }
}

/// Makes `out` what is stored for a long key.
pub fn join(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.clear();
    codec::put(out, key, value);
}

/// Key and value again; `None` if what is stored makes no sense.
pub fn split(stored: &[u8]) -> Option<(Bytes, Bytes)> {
    match codec::decode(Bytes::copy_from_slice(stored))?.ops() {
        [Op::Put { key, value }] => Some((key.clone(), value.clone())),
        _ => None,
    }
}
