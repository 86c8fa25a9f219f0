//! `--log-outputs=systemd/journal`: each line is one entry of the journal, with the priority of its level.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use tracing::Level;

/// Where journald takes entries in its native protocol.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// The way to journald. It is not connected, and so outlives a restart of journald.
pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Journal {
    /// Fails if nobody listens at `path`.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        UnixDatagram::unbound()?.connect(path)?;
        Ok(Self {
            socket: UnixDatagram::unbound()?,
            path: path.to_owned(),
        })
    }

    pub(super) fn send(&self, level: Level, line: &[u8]) -> io::Result<()> {
        let priority = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            Level::DEBUG | Level::TRACE => 7,
        };
        // The form with a length: nothing in a message can then pass for a field.
        let head = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=rusd\nMESSAGE\n");
        let message = line.trim_ascii_end();
        let length = (message.len() as u64).to_le_bytes();
        let entry = [head.as_bytes(), &length, message, b"\n"].concat();
        self.socket.send_to(&entry, &self.path).map(drop)
    }
}
