//! Output that is safe for a terminal, whatever a server has sent.

pub use rusd_doctor::units::millis;
pub use rusd_proto::text::{bytes, json, key_text, printable, table};

/// Stored bytes as one line for a terminal. Unlike in [`key_text`], a backslash stays, so plain text is unchanged.
pub fn value_text(value: &[u8]) -> String {
    let mut text = String::with_capacity(value.len());
    for chunk in value.utf8_chunks() {
        text += &printable(chunk.valid());
        text += &key_text(chunk.invalid());
    }
    text
}
