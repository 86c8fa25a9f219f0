//! The data of a replaced member, which `--auto-membership` sets aside.
//!
//! ```text
//! <data-dir>/membership/replaced/<id>/member/   its directory
//! <wal-dir>/membership/replaced/<id>/           its log
//! ```
//!
//! An earlier copy with the same ID is renamed to `<id>.<number>`.
//!
//! The data may have writes that the cluster lacks, so only `rusdutl discard` deletes it. A member that lacks space
//! waits.

use super::data_dir::{DataDirError, io_error, lock, make_dir};
use super::layout::{LOCK_FILE, Layout, is_dir, names};
use super::migration::sync;
use super::small_files::Place;
use super::stopped::DEPTH_MAX;
use super::{OfflineError, membership, naming, own_files};
use rusd_proto::shell;
use rusd_proto::text::bytes;
use rusd_storage::engine::Volume;
use std::fs;
use std::path::{Path, PathBuf};
use tracing::warn;

type Result<T = ()> = std::result::Result<T, DataDirError>;

/// The data that is set aside in a data directory and its `--wal-dir`. No member uses it, so one may be running.
#[derive(Clone, Debug)]
pub struct Replaced(pub(super) Layout);

fn home(volume: &Path) -> PathBuf {
    volume.join(membership::DIR).join("replaced")
}

fn copy_of(volume: &Path, member: u64) -> PathBuf {
    home(volume).join(format!("{member:016x}"))
}

/// The member's ID and the number in the name of a copy. The newest copy of a member has the number 0.
fn parse(copy: &Path) -> Option<(u64, u64)> {
    let hex = |text: &str, digits| {
        let number = u64::from_str_radix(text, 16).ok()?;
        (format!("{number:0digits$x}") == text).then_some(number)
    };
    let name = copy.file_name()?.to_str()?;
    match name.split_once('.') {
        Some((id, number)) => hex(id, 16).zip(hex(number, 8)),
        None => Some((hex(name, 16)?, 0)),
    }
}

/// The newest is first.
pub(super) fn copies(volume: &Path) -> Result<Vec<PathBuf>> {
    let home = home(volume);
    let mut paths = Vec::from_iter(names(&home)?.iter().map(|it| home.join(it)));
    paths.retain(|it| parse(it).is_some() && !it.is_symlink());
    paths.sort_by_cached_key(|it| {
        std::cmp::Reverse(it.metadata().and_then(|it| it.modified()).ok())
    });
    Ok(paths)
}

/// The highest number among the copies of a member. None if it has no copy.
pub(super) fn last_number(volume: &Path, member: u64) -> Result<Option<u64>> {
    let parsed = copies(volume)?.into_iter().filter_map(|it| parse(&it));
    Ok(parsed.filter(|it| it.0 == member).map(|it| it.1).max())
}

/// The directories of a copy, the inner one first. What a link leads to is not a part of it.
fn parts(copy: &Path) -> impl Iterator<Item = (PathBuf, Place)> + use<> {
    let all = [
        (copy.join("member"), Place::Member),
        (copy.to_owned(), Place::Log),
    ];
    all.into_iter().filter(|it| !it.0.is_symlink())
}

fn delete(copy: &Path) -> Result {
    parts(copy).try_for_each(|(dir, place)| own_files::delete(&dir, place))
}

fn taken_bytes(volume: &Path) -> Result<u64> {
    let parts = copies(volume)?.into_iter().flat_map(|it| parts(&it));
    parts
        .map(|(dir, place)| own_files::bytes(&dir, place))
        .sum()
}

/// The size of the largest engine, in use or set aside.
fn engine_bytes(volume: &Path) -> Result<u64> {
    let mut largest = 0;
    let roots = copies(volume)?.into_iter().chain([volume.to_owned()]);
    for store in roots.map(|it| it.join("member/snap/db")) {
        for name in names(&store)? {
            if naming::role(&name) == Some("engine") {
                largest = largest.max(own_files::tree_bytes(&store.join(name), DEPTH_MAX)?);
            }
        }
    }
    Ok(largest)
}

/// The free space that a new member needs: for as much data again, for the log that brings it, and for the reserve.
fn needed_bytes(engine_bytes: u64, volume: Volume) -> u64 {
    engine_bytes + engine_bytes.min(volume.reserve_bytes()) + volume.reserve_bytes()
}

fn size(count: u64) -> String {
    bytes(i64::try_from(count).unwrap_or(i64::MAX))
}

fn move_to(from: &Path, to: &Path) -> Result {
    fs::rename(from, to).map_err(|source| io_error("move aside", from, source))
}

/// Frees the name of a member's copy for a newer one.
fn renumber(volume: &Path, member: u64) -> Result {
    let copy = copy_of(volume, member);
    if !is_dir(&copy)? {
        return Ok(());
    }
    let number = last_number(volume, member)?.unwrap_or(0).saturating_add(1);
    move_to(&copy, &copy.with_extension(format!("{number:08x}")))?;
    sync(&home(volume))
}

/// Moves entries of `volume` into the copy of `member`. It overwrites no data.
fn move_aside(volume: &Path, entries: &[String], member: u64) -> Result {
    let kept = copy_of(volume, member);
    if names(&kept)?
        .iter()
        .any(|it| it != LOCK_FILE && entries.contains(it))
    {
        renumber(volume, member)?;
    }
    make_dir(&kept)?;
    kept.ancestors().skip(1).take(3).try_for_each(sync)?;
    for name in entries {
        move_to(&volume.join(name), &kept.join(name))?;
    }
    warn!(path = %kept.display(), "kept the data of the removed member; `rusdutl discard` deletes it");
    sync(&kept).and_then(|()| sync(volume))
}

impl Replaced {
    /// Reads nothing yet.
    pub fn of(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        Self(Layout::new(data_dir, wal_dir))
    }

    /// Deletes rusd's files among the data. Returns the bytes that they took, and the directories that stay because
    /// they have other files.
    pub fn discard(&self) -> std::result::Result<(u64, Vec<PathBuf>), OfflineError> {
        for dir in [&self.0.root].into_iter().chain(&self.0.wal_dir) {
            if dir == &self.0.root || !dir.starts_with(&self.0.member) {
                fs::read_dir(dir).map_err(OfflineError::at(dir))?;
            }
        }
        let (mut freed, mut left) = (0, Vec::new());
        for volume in self.volumes() {
            freed += taken_bytes(volume)?;
            copies(volume)?.iter().try_for_each(|it| delete(it))?;
            left.extend(copies(volume)?);
        }
        Ok((freed, left))
    }

    fn volumes(&self) -> impl Iterator<Item = &Path> {
        [self.0.root.as_path()]
            .into_iter()
            .chain(self.0.own_wal_dir())
    }

    /// Sets the data of a removed member aside. It can be repeated after a crash, and after its success.
    pub(super) fn add(&self, id: u64) -> Result {
        let Layout { root, member, .. } = &self.0;
        let found = names(member)?;
        let _held = (!found.is_empty())
            .then(|| lock(member, root))
            .transpose()?;
        let has_data = |names: &[String]| names.iter().any(|it| it != LOCK_FILE);
        if has_data(&found) && is_dir(&copy_of(root, id).join("member"))? {
            // Another volume of this member was set aside before, and the two logs must not mix. The data directory
            // is last, so that a repetition takes this branch again.
            for volume in self.0.own_wal_dir().into_iter().chain([root.as_path()]) {
                renumber(volume, id)?;
            }
        }
        if let Some(wal_dir) = self.0.own_wal_dir() {
            let files = own_files::list(wal_dir, Place::Log)?;
            if has_data(&files) {
                move_aside(wal_dir, &files, id)?;
            }
        }
        // One rename, so that no crash leaves half a member.
        if has_data(&found) {
            move_aside(root, &["member".to_owned()], id)?;
        }
        Ok(())
    }

    /// A volume that has data set aside, and less free space than `needed`, as a sentence.
    fn shortage(&self, needed: impl Fn(u64, Volume) -> u64) -> Result<Option<String>> {
        for dir in self.volumes() {
            let taken = taken_bytes(dir)?;
            if taken == 0 {
                continue;
            }
            let volume = Volume::of(dir).map_err(|source| io_error("measure", dir, source))?;
            let needed = needed(engine_bytes(dir)?, volume);
            if volume.free_bytes < needed {
                let [taken, free, needed] = [taken, volume.free_bytes, needed].map(size);
                return Ok(Some(format!(
                    "the data of a replaced member takes {taken} in {}, which leaves {free} of free space where \
                     about {needed} is needed",
                    home(dir).display()
                )));
            }
        }
        Ok(None)
    }

    /// Why a new member would not fit beside the data.
    pub(super) fn blocks_joining(&self) -> Result<Option<String>> {
        self.shortage(needed_bytes)
    }

    /// How the data adds to a running member's lack of space, or would block its next replacement.
    pub fn crowds_the_member(&self) -> Result<Option<String>> {
        match self.shortage(|_, volume| volume.margin_bytes())? {
            None => Ok(self
                .blocks_joining()?
                .map(|it| format!("{it} to replace the member again"))),
            shortage => Ok(shortage),
        }
    }

    /// Tells the operator how to free their space.
    pub fn remedy(&self) -> String {
        let flag = |(name, dir): (&str, &Path)| {
            let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
            format!(" --{name} {}", shell::path(dir))
        };
        let flags: String = ["data-dir", "wal-dir"]
            .into_iter()
            .zip(self.volumes())
            .map(flag)
            .collect();
        format!(
            "Enlarge the volume, or delete that data with `rusdutl discard{flags}`, which needs no restart"
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const SEGMENT: &str = "0000000000000001.raftlog";

    fn write(path: PathBuf) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "content").unwrap();
    }

    #[test]
    fn every_copy_is_kept_and_no_file_of_another_is_deleted() {
        let base = tempfile::tempdir().unwrap();
        let (data, wal) = (base.path().join("data"), base.path().join("wal"));
        let replaced = Replaced::of(&data, Some(&wal));
        // Release 1.0.0 has moved the last one.
        let beside = [
            wal.join("backup.db"),
            wal.join("rules.rewrite"),
            copy_of(&wal, 9).join("backup.db"),
        ];
        beside.iter().cloned().for_each(write);
        for id in [1, 1, 2] {
            write(wal.join(SEGMENT));
            write(data.join("member/snap/db/CURRENT"));
            write(data.join("member/snap/backup.db"));
            for _repetition in 0..2 {
                replaced.add(id).unwrap();
                assert!(copy_of(&data, id).join("member/snap/db/CURRENT").exists());
                assert!(copy_of(&wal, id).join(SEGMENT).exists());
                assert!(!data.join("member").exists() && !wal.join(SEGMENT).exists());
            }
        }
        for (volume, file) in [(&wal, SEGMENT), (&data, "member/snap/db/CURRENT")] {
            let kept = copies(volume).unwrap().into_iter();
            assert_eq!(kept.filter(|it| it.join(file).exists()).count(), 3);
        }
        assert!(replaced.shortage(|_, _| u64::MAX).unwrap().is_some());
        assert_eq!(replaced.discard().unwrap().1.len(), 4);
        assert_eq!(replaced.shortage(|_, _| u64::MAX).unwrap(), None);
        let inside = names(&home(&data)).unwrap().into_iter();
        let inside =
            inside.filter(|it| home(&data).join(it).join("member/snap/backup.db").exists());
        assert_eq!(inside.count(), 3);
        assert!(beside.iter().all(|it| it.exists()));
    }

    #[test]
    fn two_logs_of_one_member_stay_apart() {
        const LATER: &str = "0000000000000002.raftlog";
        for has_data_dir in [true, false] {
            let base = tempfile::tempdir().unwrap();
            let (data, wal) = (base.path().join("data"), base.path().join("wal"));
            let second = if has_data_dir { LATER } else { SEGMENT };
            for segment in [SEGMENT, second] {
                write(wal.join(segment));
                if has_data_dir {
                    write(data.join("member/snap/db/CURRENT"));
                }
                Replaced::of(&data, Some(&wal)).add(1).unwrap();
            }
            let newest = copy_of(&wal, 1);
            assert_eq!(names(&newest).unwrap(), [second]);
            assert_eq!(
                names(&newest.with_extension("00000001")).unwrap(),
                [SEGMENT]
            );
        }
    }

    #[test]
    fn a_new_member_needs_space_for_its_data_and_the_reserve() {
        for (total, free, engine, fits) in [
            (200, 72, 65, false),
            (200, 130, 30, true),
            (100_000, 300, 1, true),
            (8_000, 3_100, 3_000, false),
        ] {
            let volume = Volume {
                free_bytes: free << 20,
                total_bytes: total << 20,
            };
            assert_eq!(
                needed_bytes(engine << 20, volume) <= volume.free_bytes,
                fits,
                "{volume:?}"
            );
        }
    }
}
