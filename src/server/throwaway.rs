//! The temporary directory of `--dev`. Its server locks it, so a later server can remove that of a killed one.

use rusd_settings::Config;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use tempfile::TempDir;

const PREFIX: &str = "rusd-dev-";
/// A file that is created once the directory is locked.
const MARK: &str = "throwaway";

/// Dropping it deletes the data.
#[derive(Debug)]
pub struct Throwaway {
    _directory: TempDir,
    _lock: File,
}

impl Throwaway {
    /// With `--dev`, creates the directory and makes it the member's.
    pub fn create(config: &mut Config) -> io::Result<Option<Self>> {
        if !config.is_dev {
            return Ok(None);
        }
        let directory = tempfile::Builder::new().prefix(PREFIX).tempdir()?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        File::create_new(directory.path().join(MARK))?;
        config.member.data_dir = directory.path().join("data");
        Ok(Some(Self {
            _directory: directory,
            _lock: lock,
        }))
    }
}

/// Deletes the directories of servers that were killed. One that cannot be read or deleted is left.
pub(super) fn remove_abandoned() {
    let entries = fs::read_dir(std::env::temp_dir()).into_iter().flatten();
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(PREFIX.as_bytes())
            && entry.file_type().is_ok_and(|it| it.is_dir())
        {
            let _left = remove_if_abandoned(&entry.path());
        }
    }
}

fn remove_if_abandoned(directory: &Path) -> io::Result<()> {
    // A user's directory may have such a name too. It lacks this file.
    fs::metadata(directory.join(MARK))?;
    let lock = File::open(directory)?;
    lock.try_lock()?;
    fs::remove_dir_all(directory)
}
