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

/// The bytes, if they are UTF-8 without control characters other than tabs and line endings.
pub fn as_text(bytes: &[u8]) -> Option<&str> {
    // Without a branch for each byte, the compiler vectorizes the loop.
    let is_control =
        |byte: u8| ((byte < b' ') & !matches!(byte, b'\t' | b'\n' | b'\r')) | (byte == 0x7f);
    let has_control = bytes
        .iter()
        .fold(false, |found, byte| found | is_control(*byte));
    str::from_utf8(bytes).ok().filter(|_| !has_control)
}
