//! Small text files that end with the CRC-32C of their content.

/// The content of a file for `text`, which ends with a newline.
pub(super) fn sealed(text: &str) -> String {
    format!("{text}crc32c {:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// The text in the content of a file. None if the checksum is missing or wrong.
pub(super) fn verified(content: &str) -> Option<&str> {
    let (text, _) = content.rsplit_once("crc32c ")?;
    (sealed(text) == content).then_some(text)
}
