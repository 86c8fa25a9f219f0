//! Arguments of printed commands. A POSIX shell reads each result as exactly one word with the original bytes.
//!
//! Every path and name in a command that a program prints goes through this module.

use crate::text::is_unsafe;
use std::path::Path;

/// Whether the byte has no special meaning in any position of a word.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-./:,+@".contains(&byte)
}

/// Quotes a name, a key or a URL. A word that needs no quotes is returned unchanged.
///
/// Quotes do not stop a program from reading a leading `-` as an option. Print such a value as `--flag=VALUE`, or
/// after `--`. A shell cannot pass a NUL byte.
pub fn word(value: impl AsRef<[u8]>) -> String {
    let bytes = value.as_ref();
    match str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && text.bytes().all(is_plain) => text.to_owned(),
        Ok(text) if !text.contains(is_unsafe) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => with_printf(bytes),
    }
}

/// Spells the bytes in octal, so that no control character reaches the terminal. `$'...'` is not in dash.
fn with_printf(bytes: &[u8]) -> String {
    let newlines = bytes
        .iter()
        .rev()
        .take_while(|byte| **byte == b'\n')
        .count();
    let mut quoted = "\"$(printf '".to_owned();
    for (position, &byte) in bytes[..bytes.len() - newlines].iter().enumerate() {
        match is_plain(byte) && (position, byte) != (0, b'-') {
            true => quoted.push(char::from(byte)),
            false => quoted += &format!("\\{byte:03o}"),
        }
    }
    // A command substitution drops trailing newlines, so these follow it literally.
    format!("{quoted}'){}\"", "\n".repeat(newlines))
}

/// Quotes a path. A relative path that starts with `-` gets the prefix `./`, so that it is not read as an option.
///
/// For a command that deletes or overwrites, pass an absolute path: the reader may be in another directory.
pub fn path(path: impl AsRef<Path>) -> String {
    match path.as_ref().as_os_str().as_encoded_bytes() {
        bytes @ [b'-', ..] => word([b"./", bytes].concat()),
        bytes => word(bytes),
    }
}

/// Quotes a path like [`path`], except that each `*` in its last component stays a wildcard.
pub fn pattern(pattern: impl AsRef<Path>) -> String {
    let pattern = pattern.as_ref();
    let (Some(parent), Some(name)) = (pattern.parent(), pattern.file_name()) else {
        return path(pattern);
    };
    let parent = match parent.as_os_str().is_empty() {
        true => Path::new("."),
        false => parent,
    };
    let literals = name.as_encoded_bytes().split(|byte| *byte == b'*');
    let literals = literals.map(|literal| match literal {
        [] => String::new(),
        _ => word(literal),
    });
    path(parent.join("")) + &literals.collect::<Vec<_>>().join("*")
}
