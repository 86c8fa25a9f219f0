//! `member/FORCED`: makes `--force-new-cluster` act once.
//!
//! A flag that stays on the command line would evict the other members at each restart, and fork the cluster. So each
//! start with the flag leaves this empty file, and the flag has no effect while it exists. A start without the flag
//! deletes it, but only once that start has opened the data. A start that fails leaves the file.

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

    fn path(&self, dir: &str) -> PathBuf {
        self.data_dir.join(dir).join(FORCED.name)
    }

    /// The markers that exist. 1.3.0 kept the marker among the files of `--auto-membership`.
    fn existing(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let mut found = Vec::new();
        for path in ["member", super::membership::DIR].map(|dir| self.path(dir)) {
            if is_file(&path)? {
                found.push(path);
            }
        }
        Ok(found)
    }

    /// Whether the flag acts in this start. It changes no file.
    pub fn acts(&self) -> Result<bool, DataDirError> {
        if !self.is_flag_given {
            return Ok(false);
        }
        let Some(path) = self.existing()?.into_iter().next() else {
            return Ok(true);
        };
        warn!(
            path = %path.display(),
            "--force-new-cluster has no effect, because the previous start had it too. Remove the flag. To force the \
             cluster again, delete this file, or start once without the flag"
        );
        Ok(false)
    }

    /// Creates or deletes the marker. Call it after the data is open and forced, and before the member serves.
    pub fn note_start(&self) -> Result<(), DataDirError> {
        if self.is_flag_given {
            let path = self.path("member");
            File::create(&path).map_err(|source| io_error("create", &path, source))?;
            return sync_parent(&path);
        }
        for path in self.existing()? {
            fs::remove_file(&path).map_err(|source| io_error("delete", &path, source))?;
            sync_parent(&path)?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successful_start_without_the_flag_lets_it_act_again() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("member")).unwrap();
        let [with, without] = [true, false].map(|flag| ForceMarker::new(dir.path(), flag));
        assert!(with.acts().unwrap());
        with.note_start().unwrap();
        // This start fails before it opens the data.
        assert!(!without.acts().unwrap());
        assert!(!with.acts().unwrap());
        without.note_start().unwrap();
        assert!(with.acts().unwrap());
    }
}
