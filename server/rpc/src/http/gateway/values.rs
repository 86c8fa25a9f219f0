//! Finds where one JSON value ends and the next begins, in a text that comes in pieces.

use super::errors::invalid;
use bytes::{Buf, Bytes, BytesMut};
use rusd_proto::EtcdError;
use serde::de::IgnoredAny;

/// How often a value may look complete and not be. Each time it is read from its start, which without a bound would
/// take quadratic time. Requests on streams have two closing braces.
const ATTEMPTS_MAX: u32 = 32;

/// What has come, and has not been taken yet.
#[derive(Debug, Default)]
pub struct Values {
    text: BytesMut,
    attempts: u32,
    /// Bytes behind the last closing brace. None if no brace has come since the last attempt.
    open_bytes: Option<usize>,
}

impl Values {
    /// Adds the next piece.
    pub fn push(&mut self, piece: &[u8]) {
        let behind_brace = piece.iter().rev().position(|byte| *byte == b'}');
        self.open_bytes = behind_brace.or(self.open_bytes.map(|bytes| bytes + piece.len()));
        self.text.extend_from_slice(piece);
    }

    /// How much waits.
    pub fn pending_bytes(&self) -> usize {
        self.text.len()
    }

    /// The text of the next value, if all of it has come.
    pub fn take(&mut self) -> Result<Option<Bytes>, EtcdError> {
        self.text
            .advance(self.text.len() - self.text.trim_ascii_start().len());
        if self.text.is_empty() {
            // Lets go of the buffer: the stream may now be silent for days.
            *self = Self::default();
        }
        let Some(open_bytes) = self.open_bytes else {
            return Ok(None);
        };
        // Not beyond the last brace: a number that is cut off there would read as a bad one.
        let closed = self.text.len().saturating_sub(open_bytes);
        let mut values = serde_json::Deserializer::from_slice(&self.text[..closed]).into_iter();
        match values.next() {
            Some(Ok(IgnoredAny)) => {
                let end = values.byte_offset();
                self.attempts = 0;
                Ok(Some(self.text.split_to(end).freeze()))
            }
            Some(Err(error)) if !error.is_eof() => Err(invalid(error)),
            _ if self.attempts == ATTEMPTS_MAX => {
                Err(invalid("a request comes in too many pieces"))
            }
            _ => {
                self.attempts += 1;
                self.open_bytes = None;
                Ok(None)
            }
        }
    }

    /// All that waits.
    pub(crate) fn take_rest(&mut self) -> Bytes {
        std::mem::take(self).text.freeze()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn p_09_values_may_come_byte_by_byte() {
        let (first, second) = (r#"{"a":{"}":-1.5}}"#, format!("{{{:1000}}}", ""));
        let (mut values, mut found) = (Values::default(), Vec::new());
        for byte in format!(" {first}\n{second}\n").bytes() {
            values.push(&[byte]);
            found.extend(values.take().unwrap());
        }
        assert_eq!(found, [first, &second]);
        assert_eq!(values.pending_bytes(), 0);
    }

    #[test]
    fn a_value_is_not_read_again_without_end() {
        let mut values = Values::default();
        values.push(br#"{"a":""#);
        let refused = (0..1000).find(|_| {
            values.push(b"}");
            values.take().is_err()
        });
        assert_eq!(refused, Some(ATTEMPTS_MAX));
    }
}
