//! The record that the staged data is complete. After the commit point nothing else can tell, so it is written twice.

use super::plan::{self, Places};
use super::switch::write;
use crate::data_dir::DataDirError;
use crate::layout::names;
use crate::note;
use crate::small_files::{READY, READY_COPY};
use std::fs;

pub(super) const FILES: [&str; 2] = [READY.name, READY_COPY.name];

/// The content of the record.
pub(super) struct Ready {
    /// The name of the directories for etcd's files.
    pub kept: String,
    /// The checksum of the WAL from which the data was staged.
    pub wal_checksum: String,
}

impl Ready {
    pub(super) fn mark(places: &Places, wal_checksum: &str) -> Result<(), DataDirError> {
        let kept = plan::kept_name(&[names(&places.snap)?, names(&places.wal)?].concat());
        let content = note::sealed(&format!("{kept}\n{wal_checksum}\n"));
        let write = |name: &&str| write(&places.staging(), name, &content);
        FILES.iter().try_for_each(write)
    }

    /// None if no copy is intact.
    pub(super) fn read(places: &Places) -> Option<Self> {
        let copies = FILES.map(|name| fs::read_to_string(places.staging().join(name)).ok());
        let verified = copies.iter().flatten().find_map(|it| note::verified(it));
        // Release 2ff4538 wrote one copy, without a checksum.
        let text = verified.or(copies[0].as_deref())?;
        let (kept, wal_checksum) = text.strip_suffix('\n')?.split_once('\n')?;
        let is_sound = plan::kept_number(kept).is_some() && !wal_checksum.contains('\n');
        is_sound.then(|| Self {
            kept: kept.to_owned(),
            wal_checksum: wal_checksum.to_owned(),
        })
    }
}
