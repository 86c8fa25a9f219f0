//! Marks the directory of a restore, so that no member starts empty in it if the restore fails.

use crate::cli::{self, Args};
use crate::snapshot::data_dir;
use crate::{Result, words};
use rusd_disk::Restoring;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Runs a restore. The mark comes first, because the process may be killed.
pub fn around(args: Args<'_>, restore: impl FnOnce() -> Result) -> Result {
    let (path, wal_dir) = (data_dir(args)?, args.path("wal-dir"));
    let _tried_again_below = Restoring::mark(&path, wal_dir);
    restore().map_err(|error| match mark(&path, wal_dir) {
        Some(note) => format!("{error}\n{note}").into(),
        None => error,
    })
}

/// Marks the `--data-dir` of a restore whose command line cannot be parsed.
pub fn after_usage_error(line: impl IntoIterator<Item = OsString>) {
    if let Some(note) = target(line).and_then(|(path, wal_dir)| mark(&path, wal_dir.as_deref())) {
        eprintln!("{note}");
    }
}

/// Returns what the operator must know. None if the directory has data.
fn mark(path: &Path, wal_dir: Option<&Path>) -> Option<String> {
    let dir = path.display();
    match Restoring::mark(path, wal_dir) {
        Ok(None) => None,
        Ok(Some(file)) => Some(format!(
            "No member starts in {dir} until a restore succeeds, or until you delete {}",
            file.display()
        )),
        Err(error) => Some(format!(
            "Do not start a member in {dir}, because it may serve without data: {error}"
        )),
    }
}

/// The `--data-dir` and `--wal-dir` of a line that asks for a restore, or for a misspelt one.
fn target(line: impl IntoIterator<Item = OsString>) -> Option<(PathBuf, Option<PathBuf>)> {
    let root = cli::command();
    let words = words::normalize(&root, line);
    let group = words
        .get(1)
        .filter(|it| *it == "snapshot" || *it == "backup")?;
    let other = root.find_subcommand(group)?.find_subcommand(words.get(2)?);
    if other.is_some_and(|it| it.get_name() != "restore") {
        return None;
    }
    let value = |prefix: &[u8]| {
        let flags = words.iter().take_while(|it| *it != "--");
        let values = flags.filter_map(|it| it.as_bytes().strip_prefix(prefix));
        let last = values.last().filter(|it| !it.is_empty())?;
        Some(PathBuf::from(OsStr::from_bytes(last)))
    };
    Some((value(b"--data-dir=")?, value(b"--wal-dir=")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restore_with_a_data_dir_has_a_target() {
        for (line, expected) in [
            ("snapshot restore F --nmae m --data-dir D", Some("D")),
            ("--data-dir=other snap r --data-dir D", Some("D")),
            ("backup restroe URL --data-dir=D", Some("D")),
            ("snapshot restore", None),
            ("snapshot restore F --data-dir= --nmae", None),
            ("snapshot restore F -- --data-dir=D", None),
            ("--data-dir D snapshot status F", None),
            ("defrag --data-dir D --nmae", None),
        ] {
            let words = ["rusdutl"].into_iter().chain(line.split(' '));
            let found = target(words.map(OsString::from)).map(|it| it.0);
            assert_eq!(found, expected.map(PathBuf::from), "{line}");
        }
    }
}
