//! The command that `watch` runs for each event.

use crate::client::Event;
use crate::{Result, text};
use std::ffi::OsString;
use std::process::Command;

/// A string literal of Go, which is what etcdctl puts into the variables.
fn quoted(bytes: &[u8]) -> String {
    let mut literal = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match "\x07\x08\t\n\x0b\x0c\r\"\\".find(c) {
                Some(at) => literal.extend(['\\', char::from(b"abtnvfr\"\\"[at])]),
                None if c.is_ascii_control() => literal += &format!("\\x{:02x}", u32::from(c)),
                None => literal.push(c),
            }
        }
        literal += &text::key_text(chunk.invalid());
    }
    format!("\"{}\"", text::printable(&literal))
}

/// Does nothing if `command` is empty.
pub fn run(command: &[&OsString], revision: i64, event: &Event) -> Result<()> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let status = Command::new(program)
        .args(arguments)
        .stdin(std::process::Stdio::null())
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env(
            "ETCD_WATCH_EVENT_TYPE",
            if event.is_delete {
                "\"DELETE\""
            } else {
                "\"PUT\""
            },
        )
        .env("ETCD_WATCH_KEY", quoted(&event.kv.key))
        .env("ETCD_WATCH_VALUE", quoted(&event.kv.value))
        .status();
    let failure = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(format!(
        "{} has failed for the event of revision {}: {failure}",
        program.display(),
        event.kv.mod_revision
    ))
}
