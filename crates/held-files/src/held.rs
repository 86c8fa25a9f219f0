//! Compares one open file or directory with its path.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What a path named when it was held. It stays open, so that its inode number is not reused.
pub struct Held {
    pub(crate) path: PathBuf,
    identity: (u64, u64),
    /// The owner of a file keeps that open itself.
    dir: Option<File>,
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl Held {
    /// Holds a directory, or a file that the caller keeps open. An error names the path.
    pub fn at(path: &Path) -> io::Result<Self> {
        let held = fs::metadata(path).and_then(|found| {
            Ok(Self {
                path: path.to_owned(),
                identity: identity(&found),
                dir: found.is_dir().then(|| File::open(path)).transpose()?,
            })
        });
        held.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    /// Whether it is a directory that has no name any more. One that was moved, or is beneath a mount, has one.
    pub fn is_deleted(&self) -> bool {
        let found = self.dir.as_ref().and_then(|it| it.metadata().ok());
        found.is_some_and(|it| it.nlink() == 0)
    }

    /// Whether the path still names it. An error is no evidence of either.
    pub fn is_in_place(&self) -> io::Result<bool> {
        let found = match fs::metadata(&self.path) {
            Err(it) if matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(false);
            }
            found => identity(&found?),
        };
        match &self.dir {
            // overlayfs can renumber a directory when it copies it up.
            Some(dir) if found != self.identity => Ok(found == identity(&dir.metadata()?)),
            _ => Ok(found == self.identity),
        }
    }
}
