//! Lists, measures and deletes what rusd has made in a directory. Other files and all links stay.

use super::data_dir::{DataDirError, io_error};
use super::layout::names;
use super::naming::{self, Own};
use super::small_files::{Place, RESTORING};
use super::stopped::DEPTH_MAX;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

type Result<T = ()> = std::result::Result<T, DataDirError>;

/// None if the entry is missing, or if its name or its type is not rusd's.
fn examine(dir: &Path, place: Place, name: &str) -> Result<Option<Own>> {
    let (Some(own), path) = (naming::own(place, name), dir.join(name)) else {
        return Ok(None);
    };
    let found = match fs::symlink_metadata(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        found => found.map_err(|source| io_error("examine", &path, source))?,
    };
    Ok(match own {
        Own::File | Own::Private if found.is_file() => Some(Own::File),
        Own::Shared(_) | Own::Private if found.is_dir() => Some(own),
        _ => None,
    })
}

/// The names of rusd's entries. The mark of an unfinished restore is last, because it must outlive the data.
pub(super) fn list(dir: &Path, place: Place) -> Result<Vec<String>> {
    let mut own = Vec::new();
    for name in names(dir)? {
        own.extend(examine(dir, place, &name)?.map(|_| name));
    }
    // Directories are in lower case, and so come before the small files that describe them.
    own.sort_by_key(|name| (name == RESTORING.name, std::cmp::Reverse(name.clone())));
    Ok(own)
}

/// Deletes an entry of `dir`, as far as it is rusd's.
pub(super) fn delete_entry(dir: &Path, place: Place, name: &str) -> Result {
    let path = dir.join(name);
    let deleted = match examine(dir, place, name)? {
        None => Ok(()),
        Some(Own::File) => fs::remove_file(&path),
        Some(Own::Private) => fs::remove_dir_all(&path),
        Some(Own::Shared(place)) => return delete(&path, place),
    };
    deleted.map_err(|source| io_error("delete", &path, source))
}

/// Deletes rusd's entries, and keeps the directory.
pub(super) fn clear(dir: &Path, place: Place) -> Result {
    let own = list(dir, place)?;
    own.iter()
        .try_for_each(|name| delete_entry(dir, place, name))
}

/// Deletes rusd's entries, and the directory if that leaves it empty.
pub(super) fn delete(dir: &Path, place: Place) -> Result {
    use ErrorKind::{DirectoryNotEmpty, NotADirectory, NotFound, ResourceBusy};
    clear(dir, place)?;
    fs::remove_dir(dir).or_else(|error| match error.kind() {
        DirectoryNotEmpty | NotADirectory | NotFound | ResourceBusy => Ok(()),
        _ => Err(io_error("delete", dir, error)),
    })
}

/// The space that deleting rusd's entries would free.
pub(super) fn bytes(dir: &Path, place: Place) -> Result<u64> {
    let of = |name: &String| match naming::own(place, name) {
        Some(Own::Shared(place)) => bytes(&dir.join(name), place),
        _ => tree_bytes(&dir.join(name), DEPTH_MAX),
    };
    list(dir, place)?.iter().map(of).sum()
}

/// The space that a file takes, or the files below a directory.
pub(super) fn tree_bytes(path: &Path, depth: usize) -> Result<u64> {
    const BLOCK_BYTES: u64 = 512;
    let found = fs::symlink_metadata(path).map_err(|source| io_error("examine", path, source))?;
    if !found.is_dir() || depth == 0 {
        return Ok(found.blocks() * BLOCK_BYTES);
    }
    let below = |name: &String| tree_bytes(&path.join(name), depth - 1);
    names(path)?.iter().map(below).sum()
}
