//! Splits a CRL file into its lists. Files are made with `cat`, so PEM and DER may follow each other in any order.
//!
//! A skipped list would let revoked clients in. So anything but a list, another PEM block or text is an error.
//!
//! The PEM reader of `rustls-pki-types` cannot do this. It silently skips DER, a block that is indented or follows a
//! byte order mark, and a block that begins on the last line of another.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use der::{Decode, Header, Reader, SliceReader};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const DAMAGED_PEM: &str = "its PEM is damaged or cut short";

/// The DER of all lists, one after the other.
pub(crate) fn decode(mut rest: &[u8]) -> Result<Vec<u8>, &'static str> {
    let mut lists = Vec::new();
    loop {
        rest = rest.trim_ascii_start();
        rest = if rest.is_empty() {
            return Ok(lists);
        } else if let Some(after) = rest.strip_prefix(BYTE_ORDER_MARK) {
            after
        } else if let Some((list, after)) = split_der(rest) {
            lists.extend_from_slice(list);
            after
        } else if let Some(block) = rest.strip_prefix(BEGIN.as_bytes()) {
            let (label, block) = split_at(block, DASHES).ok_or(DAMAGED_PEM)?;
            let (body, end) = split_at(block, END).ok_or(DAMAGED_PEM)?;
            let after = end.strip_prefix(label);
            let after = after.and_then(|it| it.strip_prefix(DASHES.as_bytes()));
            if split_at(body, BEGIN).is_some() {
                return Err(DAMAGED_PEM);
            }
            if split_at(label, "CRL").is_some() {
                let mut body = body.to_vec();
                body.retain(|byte| !byte.is_ascii_whitespace());
                STANDARD.decode_vec(body, &mut lists).or(Err(DAMAGED_PEM))?;
            }
            after.ok_or(DAMAGED_PEM)?
        } else {
            skip_text(rest)?
        };
    }
}

fn split_at<'a>(bytes: &'a [u8], mark: &str) -> Option<(&'a [u8], &'a [u8])> {
    let mut windows = bytes.windows(mark.len());
    let at = windows.position(|window| window == mark.as_bytes())?;
    Some((&bytes[..at], &bytes[at + mark.len()..]))
}

/// Takes a SEQUENCE. Its tag is the digit 0, but a list also has control bytes among its first few, and text has none.
fn split_der(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    if bytes.first() != Some(&0x30) || !bytes.iter().take(16).any(is_binary) {
        return None;
    }
    let mut reader = SliceReader::new(bytes).ok()?;
    let header = Header::decode(&mut reader).ok()?;
    let length = (reader.position() + header.length()).ok()?;
    bytes.split_at_checked(length.try_into().ok()?)
}

fn is_binary(byte: &u8) -> bool {
    byte.is_ascii_control() && !byte.is_ascii_whitespace()
}

/// Skips a line of comment, such as `openssl crl -text` prints, or its part before a PEM block.
fn skip_text(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let line = split_at(bytes, "\n").map_or(bytes, |(line, _)| line);
    let text = split_at(line, BEGIN).map_or(line, |(text, _)| text);
    if text.iter().any(is_binary) {
        Err("it has data that is no complete revocation list in PEM or DER")
    } else if split_at(text, END).is_some() {
        Err(DAMAGED_PEM)
    } else {
        Ok(&bytes[text.len()..])
    }
}
