//! `member/FORCED`: makes `--force-new-cluster` act once.
//!
//! A flag that stays on the command line would evict the other members at each restart, and fork the cluster. So each
//! start with the flag leaves this empty file, and the flag has no effect while it exists. A start without the flag
//! deletes it.

use super::DataDirError;
use super::data_dir::io_error;
use super::layout::is_file;
use super::small_files::FORCED;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tracing::warn;

/// The marker of a data directory that this process holds.
pub struct ForceMarker {
    data_dir: PathBuf,
    is_flag_given: bool,
}

fn sync_parent(path: &Path) -> Result<(), DataDirError> {
    let dir = path.parent().unwrap_or(path);
    let synced = File::open(dir).and_then(|it| it.sync_all());
    synced.map_err(|source| io_error("sync", dir, source))
}

impl ForceMarker {
    /// `is_flag_given` says whether this start has `--force-new-cluster`.
    pub fn new(data_dir: &Path, is_flag_given: bool) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            is_flag_given,
        }
    }

    /// Whether the flag acts in this start. Without the flag, it deletes the marker.
    pub fn settle(&self) -> Result<bool, DataDirError> {
        let mut acts = self.is_flag_given;
        // 1.3.0 kept the marker among the files of `--auto-membership`.
        for dir in ["member", super::membership::DIR] {
            let path = self.data_dir.join(dir).join(FORCED.name);
            if !is_file(&path)? {
                continue;
            }
            if !self.is_flag_given {
                fs::remove_file(&path).map_err(|source| io_error("delete", &path, source))?;
                sync_parent(&path)?;
            } else if std::mem::take(&mut acts) {
                warn!(
                    path = %path.display(),
                    "--force-new-cluster has no effect, because the previous start had it too. Remove the flag. To \
                     force the cluster again, delete this file, or start once without the flag"
                );
            }
        }
        Ok(acts)
    }

    /// Call it after the forcing, and before the member serves.
    pub fn note_start(&self) -> Result<(), DataDirError> {
        if !self.is_flag_given {
            return Ok(());
        }
        let path = self.data_dir.join("member").join(FORCED.name);
        File::create(&path).map_err(|source| io_error("create", &path, source))?;
        sync_parent(&path)
    }
}
