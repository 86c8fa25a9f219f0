//! The mark that says which engine wrote a directory, and in which layout.
//!
//! It is written last when a directory is created. A directory that has it is
//! complete; one that lacks a file of its engine is then damaged, not new.

use std::path::Path;

use super::{EngineError, EngineKind, SmallFile};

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

/// The mark of the engine in `dir`.
pub fn file(dir: &Path) -> SmallFile<'_> {
    SmallFile::new(dir, FILE)
}

fn text(kind: EngineKind, version: u32) -> String {
    format!("rusd engine {kind} format {version}\n")
}

/// The engine and the version that a well-formed mark names.
fn parse(text: &str) -> Option<(&str, u32)> {
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["rusd", "engine", engine, "format", version] => Some((engine, version.parse().ok()?)),
        _ => None,
    }
}

/// Checks the mark of a directory; `None` if it has none.
pub fn check(dir: &Path, kind: EngineKind) -> Result<Option<Layout>, EngineError> {
    let name = kind.name();
    let path = dir.join(FILE);
    let copies = file(dir).read();
    let copies = copies.map_err(|error| EngineError::io(name, &path, "read", &error))?;
    let Some(found) = copies.format_mark(|text| text.ends_with('\n') && parse(text).is_some())
    else {
        return Ok(None);
    };
    if found == text(kind, VERSION) {
        return Ok(Some(Layout::Current));
    }
    if found == text(kind, UNCOUNTED_VERSION) {
        return Ok(Some(Layout::Uncounted));
    }
    Err(match parse(found) {
        Some((other, version)) => {
            let reason = format!(
                "it holds data of the engine {other:?} in format {version}; this program was asked to read engine \
                 \"{name}\" in format {VERSION}. Start the release that wrote it, and move the data to a new member \
                 with `etcdctl make-mirror`. If its file {FILE} was damaged, write {:?} into it",
                text(kind, VERSION).trim_end()
            );
            EngineError::fatal(name, dir, reason)
        }
        None => EngineError::rebuild(name, &path, format!("it is not a format mark: {found:?}")),
    })
}

/// Marks a directory.
pub fn mark(dir: &Path, kind: EngineKind) -> Result<(), EngineError> {
    file(dir)
        .write(&text(kind, VERSION))
        .map_err(|error| EngineError::io(kind.name(), dir, "write", &error))
}

/// Writes the mark of a current directory again if it is damaged or has no checksum.
pub fn repair(dir: &Path, kind: EngineKind) {
    file(dir).repair(&text(kind, VERSION));
}
