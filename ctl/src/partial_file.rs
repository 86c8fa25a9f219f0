//! A file that gets its name only when it is complete and durable.

use crate::{Result, text};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

/// Only its owner can read it. An error, SIGINT, SIGTERM and the end of its terminal remove it.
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

impl PartialFile {
    /// The runtime's worker handles the signals.
    pub fn create(path: &Path, runtime: &Runtime) -> Result<Self> {
        // The rename would replace a device or a link itself.
        if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
            return Err(cannot_write(
                path,
                "it exists and is not a regular file: give another path",
            ));
        }
        let _context = runtime.enter();
        let listen = |kind| signal(kind).map_err(|error| format!("cannot handle signals: {error}"));
        let (mut interrupt, mut terminate) = (
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
        );
        // Under nohup, standard error is no terminal, and SIGHUP stays ignored.
        let hangup = io::stderr()
            .is_terminal()
            .then(|| listen(SignalKind::hangup()));
        let mut hangup = hangup.transpose()?;
        let file = tempfile::Builder::new()
            .prefix(".rusdctl-")
            .suffix(".part")
            .tempfile_in(directory(path));
        let file = file.map_err(|error| cannot_write(path, error.kind()))?;
        let (partial, name) = (
            file.path().to_owned(),
            text::printable(&path.to_string_lossy()),
        );
        runtime.spawn(async move {
            let number = tokio::select! {
                Some(()) = async { hangup.as_mut()?.recv().await } => 1,
                _ = interrupt.recv() => 2,
                _ = terminate.recv() => 15,
            };
            // This fails if the file has its name already.
            if std::fs::remove_file(partial).is_ok() {
                let _terminal_may_be_gone =
                    writeln!(io::stderr(), "\nInterrupted: {name} was not written.");
            }
            std::process::exit(128 + number);
        });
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
