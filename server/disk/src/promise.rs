//! `member/READ_LEASE`, an empty file that exists while a promise not to vote may be in force (`--read-mode=lease`).
//!
//! It is durable before the first promise is made. A clean stop waits for the last promise to expire, and removes the
//! file. So a process that finds it follows a crash, and waits before it votes, whatever its own flags are.

use super::{DataDir, DiskError};
use rusd_raft::LogError;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::PathBuf;
use tracing::warn;

pub(super) const NAME: &str = super::small_files::READ_LEASE.name;

/// See the module.
#[derive(Debug)]
pub struct PromiseMarker {
    path: PathBuf,
    /// Whether the previous process left the file behind.
    pub was_left: bool,
}

impl PromiseMarker {
    /// Looks for the file, and creates it if this process will make promises.
    pub fn open(data_dir: &DataDir, promises: bool) -> Result<Self, DiskError> {
        // The store is `member/snap/db`.
        let member = data_dir.store.ancestors().nth(2).unwrap_or(&data_dir.store);
        let path = member.join(NAME);
        let failed = |action, source| LogError::Io {
            action,
            path: path.clone(),
            source,
        };
        let was_left = path
            .try_exists()
            .map_err(|source| failed("look for", source))?;
        if promises {
            let created = File::create(&path).and_then(|file| file.sync_all());
            created
                .and_then(|()| File::open(member)?.sync_all())
                .map_err(|source| failed("create", source))?;
        }
        Ok(Self { path, was_left })
    }

    /// Call this after Raft has stopped. A failure only delays the first vote after the next start.
    pub fn remove(&self) {
        match rusd_held_files::check(&self.path).and_then(|()| fs::remove_file(&self.path)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                warn!(%error, path = %self.path.display(), "failed to remove the read lease marker");
            }
            _ => {}
        }
    }
}
