//! The temporary directory of `--dev`. Its server locks it, so a later server can remove that of a killed one.

use rusd_settings::Config;
use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const PREFIX: &str = "rusd-dev-";

/// Dropping it deletes the data.
#[derive(Debug)]
pub struct Throwaway {
    _directory: TempDir,
    _lock: File,
}

/// The file that marks a locked directory as a throwaway. Its name fits no copy of the directory.
fn mark(directory: &Path) -> io::Result<PathBuf> {
    let inode = directory.symlink_metadata()?.ino();
    Ok(directory.join(format!("throwaway-{inode}")))
}

fn has_prefix(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|it| it.as_encoded_bytes().starts_with(PREFIX.as_bytes()))
}

impl Throwaway {
    /// With `--dev`, creates the directory and makes it the member's. Any other member that opens such a directory
    /// wants its data, so that is no throwaway any more.
    pub fn create(config: &mut Config) -> io::Result<Option<Self>> {
        if !config.is_dev {
            let data_dir = fs::canonicalize(&config.member.data_dir).unwrap_or_default();
            if let Some(directory) = data_dir.parent().filter(|it| has_prefix(it)) {
                let _unmarked_already = mark(directory).and_then(fs::remove_file);
            }
            return Ok(None);
        }
        let directory = tempfile::Builder::new().prefix(PREFIX).tempdir()?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        File::create_new(mark(directory.path())?)?;
        config.move_to(directory.path().join("data"));
        // A client then notices that another server has taken the address.
        config.cluster.token += &directory.path().to_string_lossy();
        Ok(Some(Self {
            _directory: directory,
            _lock: lock,
        }))
    }
}

/// Ends this server with its terminal, and deletes the directories of servers that were killed.
pub(super) fn tidy() {
    if io::stderr().is_terminal() {
        tokio::spawn(rusd_process::stop_at_hangup());
    }
    tokio::task::spawn_blocking(|| {
        let entries = fs::read_dir(std::env::temp_dir()).into_iter().flatten();
        for path in entries
            .flatten()
            .map(|it| it.path())
            .filter(|it| has_prefix(it))
        {
            if remove_if_abandoned(&path).is_ok() {
                tracing::info!(path = %path.display(), "deleted the directory of a killed server");
            }
        }
    });
}

fn remove_if_abandoned(directory: &Path) -> io::Result<()> {
    fs::metadata(mark(directory)?)?;
    let lock = File::open(directory)?;
    lock.try_lock()?;
    fs::remove_dir_all(directory)
}
