//! JSON as text. It is never parsed into values, so keys keep their order and numbers keep their digits.

use super::{DEPTH_MAX, TEXT_BYTES_MAX};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::IgnoredAny;

/// Whether a text is one JSON object or array.
pub(super) fn is_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && is_value(text)
}

/// Whether a text is one JSON value.
pub(super) fn is_value(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// A JSON string.
pub(super) fn string(text: &str) -> String {
    serde_json::to_string(text).unwrap_or_default()
}

/// Bytes as a JSON string, in base64 as Kubernetes writes them.
pub(super) fn base64(bytes: &[u8]) -> String {
    format!("\"{}\"", BASE64_STANDARD.encode(bytes))
}

/// Indents valid JSON. It stops once the result exceeds [`TEXT_BYTES_MAX`].
pub(super) fn indent(json: &str) -> String {
    let mut out = String::new();
    let (mut depth, mut in_string, mut is_escaped) = (0_usize, false, false);
    // The line break after an opening bracket or a comma waits for the next token, so that `{}` stays on one line.
    let mut owes_break = false;
    for c in json.chars() {
        if out.len() > TEXT_BYTES_MAX {
            break;
        }
        if in_string {
            in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            out.push(c);
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(c, '}' | ']');
        depth = depth.saturating_sub(closes.into());
        if owes_break != closes {
            out.push('\n');
            out.extend(std::iter::repeat_n("  ", depth.min(DEPTH_MAX)));
        }
        out.push(c);
        owes_break = matches!(c, '{' | '[' | ',');
        match c {
            '{' | '[' => depth += 1,
            ':' => out.push(' '),
            '"' => in_string = true,
            _ => {}
        }
    }
    out
}
