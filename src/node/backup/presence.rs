//! Whether an archive has a backup, for the start gate.

use rusd_backup_archive::{Access, Archive, Identities, Location, Result, Store};
use std::path::Path;

/// A directory that does not exist is an empty archive. The uploader creates it.
pub(in crate::node) fn has_backup(location: &Location, scratch: &Path) -> Result<bool> {
    if (location.directory()).is_some_and(|it| it.try_exists().is_ok_and(|exists| !exists)) {
        return Ok(false);
    }
    // The gate repeats a listing that has failed, and reports the error meanwhile.
    let store = Store::open(location, Access::Upload)?;
    let archive = Archive::open_outline(&store, Identities::default(), scratch)?;
    Ok(!archive.is_empty()?)
}
