//! A file that gets its name only when it is complete and durable.

use crate::{Result, text};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Only its owner can read it. An error, SIGINT, SIGTERM and SIGHUP remove it.
pub struct PartialFile {
    path: PathBuf,
    file: NamedTempFile,
}

fn directory(path: &Path) -> &Path {
    path.parent()
        .filter(|it| *it != Path::new(""))
        .unwrap_or(Path::new("."))
}

fn cannot_write(path: &Path, error: impl std::fmt::Display) -> String {
    format!("cannot write {}: {error}", path.display())
}

/// A hidden file in the directory of `path`.
fn beside(path: &Path) -> io::Result<NamedTempFile> {
    let name = text::printable(&path.to_string_lossy());
    rusd_command_line::delete_at_signal(
        Some(format!("Interrupted: {name} was not written.")),
        || {
            tempfile::Builder::new()
                .prefix(".rusdctl-")
                .suffix(".part")
                .tempfile_in(directory(path))
        },
    )
}

/// Creates a file with the content that `fill` writes, whole or not at all. It never replaces a file.
pub fn create_new<T>(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    let mut file = beside(path)?;
    let filled = fill(file.as_file_mut())?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?;
    File::open(directory(path))?.sync_all()?;
    Ok(filled)
}

impl PartialFile {
    pub fn create(path: &Path) -> Result<Self> {
        // The rename would replace a device or a link itself.
        if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
            return Err(cannot_write(
                path,
                "it exists and is not a regular file: give another path",
            ));
        }
        let file = beside(path).map_err(|error| cannot_write(path, error.kind()))?;
        Ok(Self {
            path: path.into(),
            file,
        })
    }

    pub fn file(&self) -> &File {
        self.file.as_file()
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file()
            .write_all(bytes)
            .map_err(|error| cannot_write(&self.path, error))
    }

    /// Replaces any file of that name.
    pub fn finish(self) -> Result<()> {
        let Self { path, file } = self;
        let finish = || -> io::Result<()> {
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(directory(&path))?.sync_all()
        };
        finish().map_err(|error| cannot_write(&path, error))
    }
}
