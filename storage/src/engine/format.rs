//! The mark that says which engine wrote a directory, and in which layout.
//!
//! It is written last when a directory is created. A directory that has it is
//! complete; one that lacks a file of its engine is then damaged, not new.

use std::path::Path;

use super::{EngineError, EngineKind, files};

const FILE: &str = "FORMAT";

/// The layout this code writes: one key space with a prefix byte per tree, `kv_rev` packed into blocks that end with a
/// checksum (or, in `store`, compressed), and a tally of all records.
const VERSION: u32 = 3;
/// The same without the tally. It is read, and becomes the other.
const UNCOUNTED_VERSION: u32 = 2;

/// The layout of a directory that can be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Without a tally of the records.
    Uncounted,
    /// As this code writes it.
    Current,
}

fn text(kind: EngineKind, version: u32) -> String {
    format!("rusd engine {kind} format {version}\n")
}

/// Checks the mark of a directory; `None` if it has none.
pub fn check(dir: &Path, kind: EngineKind) -> Result<Option<Layout>, EngineError> {
    let name = kind.name();
    let path = dir.join(FILE);
    let found =
        files::read_text(&path).map_err(|error| EngineError::io(name, &path, "read", &error))?;
    let Some(found) = found else {
        return Ok(None);
    };
    if found == text(kind, VERSION) {
        return Ok(Some(Layout::Current));
    }
    if found == text(kind, UNCOUNTED_VERSION) {
        return Ok(Some(Layout::Uncounted));
    }
    let words: Vec<&str> = found.split_whitespace().collect();
    Err(match words[..] {
        ["rusd", "engine", other, "format", version] if version.parse::<u32>().is_ok() => {
            let reason = format!(
                "it holds data of the engine {other:?} in format {version}; this program was asked to read engine \
                 \"{name}\" in format {VERSION}. Start the release that wrote it, and move the data to a new member \
                 with `etcdctl make-mirror`. If its file {FILE} was damaged, write {:?} into it",
                text(kind, VERSION).trim_end()
            );
            EngineError::fatal(name, dir, reason)
        }
        _ => EngineError::rebuild(name, &path, format!("it is not a format mark: {found:?}")),
    })
}

/// Marks a directory.
pub fn mark(dir: &Path, kind: EngineKind) -> Result<(), EngineError> {
    files::replace(dir, FILE, text(kind, VERSION).as_bytes())
        .map_err(|error| EngineError::io(kind.name(), dir, "write", &error))
}
