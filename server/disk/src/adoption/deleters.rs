//! Keeps rusd from first writing its format where another program would delete it, or fail on it.
//! Existing data still starts.

use super::purge_risk;
use crate::DataDirError;
use crate::layout::Layout;
use rusd_doctor::tools;
use std::path::Path;

/// Fails if such a program is evident.
pub(crate) fn refuse_deleters(layout: &Layout) -> Result<(), DataDirError> {
    let path = std::path::absolute(&layout.root).unwrap_or_else(|_| layout.root.clone());
    let deleter = tools::refusal(&path, Path::exists);
    match deleter.or_else(|| purge_risk(&path, layout.wal_dir.as_deref())) {
        Some((risk, remedy)) => Err(DataDirError::Endangered { path, risk, remedy }),
        None => Ok(()),
    }
}

/// Fails if a start would refuse to create or adopt this directory because of such a program. It writes nothing.
pub fn check_new_place(data_dir: &Path, wal_dir: Option<&Path>) -> Result<(), DataDirError> {
    match crate::DataDir::has_data(data_dir) {
        true => Ok(()),
        false => refuse_deleters(&Layout::new(data_dir, wal_dir)),
    }
}
