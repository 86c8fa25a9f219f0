//! Finds what rusd has not made in a data directory.

use super::data_dir::{DataDirError, io_error};
use super::naming::{self, Own};
use super::small_files::{Kind, Place};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A directory whose entries are known by their names.
#[derive(Clone, Copy)]
enum Known {
    Root,
    /// The parent of the certificates of `--auto-tls`.
    Fixtures,
    Certificate,
    Member(Place),
}

/// What rusd makes under a name.
enum Entry {
    File,
    Directory(Known),
    /// A file or a directory whose content is not examined.
    Opaque,
}

impl Known {
    fn entry(self, name: &str) -> Option<Entry> {
        Some(match (self, name) {
            (Self::Root, "member") => Entry::Directory(Self::Member(Place::Member)),
            (Self::Root, "fixtures") => Entry::Directory(Self::Fixtures),
            (Self::Fixtures, "client" | "peer") => Entry::Directory(Self::Certificate),
            (Self::Certificate, "cert.pem" | "key.pem" | "cert.new" | "key.new") => Entry::File,
            (Self::Member(Place::Engine), "data.store" | "data.redb") => Entry::File,
            (Self::Member(Place::Engine), "index") => Entry::Opaque,
            (Self::Member(Place::Engine), _) => {
                Kind::of(Place::Engine, name).map(|_| Entry::File)?
            }
            (Self::Member(place), _) => match naming::own(place, name)? {
                Own::File => Entry::File,
                Own::Shared(place) => Entry::Directory(Self::Member(place)),
                // sled chooses the names of its files.
                Own::Private
                    if naming::role(name) == Some("engine") && !name.ends_with("-sled") =>
                {
                    Entry::Directory(Self::Member(Place::Engine))
                }
                Own::Private => Entry::Opaque,
            },
            _ => return None,
        })
    }
}

/// An entry below a data directory that a member without `--auto-membership` does not make. Links and directories on
/// another device are foreign.
pub fn foreign_entry(data_dir: &Path) -> Result<Option<PathBuf>, DataDirError> {
    search(data_dir, Known::Root)
}

fn search(dir: &Path, known: Known) -> Result<Option<PathBuf>, DataDirError> {
    let failed = |source| io_error("read", dir, source);
    let device = fs::symlink_metadata(dir).map_err(failed)?.dev();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let (path, found) = (entry.path(), entry.metadata().map_err(failed)?);
        let is_dir = found.is_dir() && found.dev() == device;
        let foreign = match known.entry(&entry.file_name().to_string_lossy()) {
            Some(Entry::File | Entry::Opaque) if found.is_file() => None,
            Some(Entry::Opaque) if is_dir => None,
            Some(Entry::Directory(inner)) if is_dir => search(&path, inner)?,
            _ => Some(path),
        };
        if foreign.is_some() {
            return Ok(foreign);
        }
    }
    Ok(None)
}
