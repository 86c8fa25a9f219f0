//! Notices data that arrives after the start, because a volume is mounted late or files are put back.

use super::layout::{Layout, has_log};
use super::plan::Part;
use super::small_files::Place;
use super::{DataDirError, own_files};
use rusd_held_files::Held;
use std::path::{Path, PathBuf};

/// The log or the storage.
struct Watched {
    part: Part,
    dir: PathBuf,
    /// The directory as it was found.
    found: Option<Held>,
    was_empty: bool,
    /// Its size at the last poll, if it has been filled since it was empty.
    last_bytes: Option<u64>,
}

/// See the module.
pub struct Arrivals([Watched; 2]);

pub(super) fn has_data(part: Part, dir: &Path) -> Result<bool, DataDirError> {
    match part {
        Part::Log => has_log(dir),
        // A member that failed to join has left its history ID.
        Part::Store => Ok(own_files::list(dir, Place::Store)?
            .iter()
            .any(|it| super::naming::role(it).is_some())),
    }
}

/// Before an adoption, the path of the storage names etcd's file.
fn held(dir: &Path) -> Option<Held> {
    Held::at(dir).ok().filter(|_| dir.is_dir())
}

impl Watched {
    fn is_covered(&self) -> Option<bool> {
        Some(!self.found.as_ref()?.is_in_place().ok()?)
    }

    fn has_arrived(&mut self, stage: Stage) -> Result<bool, DataDirError> {
        let last_bytes = self.last_bytes.take();
        if self.found.is_none() {
            self.found = held(&self.dir);
        }
        let is_covered = self.is_covered() == Some(true);
        if stage == Stage::Running {
            // The open files of a deleted directory may be the last copy, which a restart would lose.
            let is_deleted = self.found.as_ref().is_some_and(Held::is_deleted);
            return Ok(is_covered && !is_deleted && has_data(self.part, &self.dir)?);
        }
        if !has_data(self.part, &self.dir)? {
            (self.found, self.was_empty) = (None, true);
        } else if is_covered || self.was_empty {
            let place = match self.part {
                Part::Log => Place::Log,
                Part::Store => Place::Store,
            };
            self.last_bytes = Some(own_files::bytes(&self.dir, place)?);
        }
        // A copy that still grows would look damaged.
        Ok(last_bytes.is_some() && last_bytes == self.last_bytes)
    }
}

/// What the process does with its directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The member has not opened its directories yet.
    Waiting,
    /// The member has opened them.
    Running,
}

impl Arrivals {
    /// Call it before the directories are first examined, so that nothing arrives unnoticed.
    pub(super) fn watch(layout: &Layout) -> Self {
        Self([Part::Log, Part::Store].map(|part| {
            let dir = layout.dir(part);
            let was_empty = !has_data(part, &dir).unwrap_or(true);
            Watched {
                part,
                found: held(&dir),
                dir,
                was_empty,
                last_bytes: None,
            }
        }))
    }

    /// A directory that now has data which the process has not seen. An I/O error proves nothing.
    pub fn poll(&mut self, stage: Stage) -> Option<PathBuf> {
        let arrived = self
            .0
            .each_mut()
            .map(|it| it.has_arrived(stage).unwrap_or(false));
        let mut parts = self.0.iter().zip(arrived);
        let is_growing = parts
            .clone()
            .any(|(it, arrived)| it.last_bytes.is_some() && !arrived);
        parts
            .find(|it| it.1 && !is_growing)
            .map(|it| it.0.dir.clone())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::fs;

    fn add_segment(dir: &Path, number: u64) {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join(format!("{number:016}.raftlog")), [1; 8192]).unwrap();
    }

    #[test]
    fn a_log_has_arrived_once_it_stops_growing() {
        let base = tempfile::tempdir().unwrap();
        let wal = base.path().join("wal");
        let mut arrivals = Arrivals::watch(&Layout::new(base.path(), Some(&wal)));
        for number in 1..4 {
            add_segment(&wal, number);
            assert_eq!(arrivals.poll(Stage::Waiting), None);
        }
        assert_eq!(arrivals.poll(Stage::Waiting), Some(wal));
    }

    #[test]
    fn a_running_member_notices_only_another_directory_with_data() {
        let base = tempfile::tempdir().unwrap();
        let wal = base.path().join("wal");
        add_segment(&wal, 1);
        let mut arrivals = Arrivals::watch(&Layout::new(base.path(), Some(&wal)));
        add_segment(&wal, 2);
        for stage in [Stage::Waiting, Stage::Waiting, Stage::Running] {
            assert_eq!(arrivals.poll(stage), None);
        }
        fs::rename(&wal, base.path().join("covered")).unwrap();
        fs::create_dir(&wal).unwrap();
        assert_eq!(arrivals.poll(Stage::Running), None);
        add_segment(&wal, 1);
        assert_eq!(arrivals.poll(Stage::Running), Some(wal));
        fs::remove_dir_all(base.path().join("covered")).unwrap();
        assert_eq!(arrivals.poll(Stage::Running), None);
    }
}
