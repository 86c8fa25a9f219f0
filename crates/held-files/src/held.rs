//! Compares one open file or directory with its path.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What a path named when it was held. It stays open, so that its inode number is not reused.
pub struct Held {
    pub(crate) path: PathBuf,
    identity: (u64, u64),
    /// None for a file that its owner keeps open for writing.
    open: Option<File>,
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl Held {
    /// Holds a directory, or a file that the caller keeps open for writing. An error names the path.
    pub fn at(path: &Path) -> io::Result<Self> {
        Self::new(path, false)
    }

    pub(crate) fn new(path: &Path, is_read_only: bool) -> io::Result<Self> {
        let held = fs::metadata(path).and_then(|found| {
            Ok(Self {
                path: path.to_owned(),
                identity: identity(&found),
                open: (is_read_only || found.is_dir())
                    .then(|| File::open(path))
                    .transpose()?,
            })
        });
        held.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    /// Whether it is a directory that has no name any more. One that was moved, or is beneath a mount, has one.
    pub fn is_deleted(&self) -> bool {
        let found = self.open.as_ref().and_then(|it| it.metadata().ok());
        found.is_some_and(|it| it.is_dir() && it.nlink() == 0)
    }

    /// Whether the path still names it. An error is no evidence of either.
    pub fn is_in_place(&self) -> io::Result<bool> {
        let found = match fs::metadata(&self.path) {
            Err(it) if matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(false);
            }
            found => identity(&found?),
        };
        match &self.open {
            // overlayfs can renumber what it copies up, as for a chown. An open for writing has copied it up already.
            Some(open) if found != self.identity => Ok(found == identity(&open.metadata()?)),
            _ => Ok(found == self.identity),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_renumbered_file_is_in_place_and_a_replaced_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        File::create(&path).unwrap();
        let mut held = Held::new(&path, true).unwrap();
        // The number that it had before a copy-up.
        held.identity = (0, 0);
        assert!(held.is_in_place().unwrap());
        fs::remove_file(&path).unwrap();
        File::create(&path).unwrap();
        assert!(!held.is_in_place().unwrap());
    }
}
