//! Lists a directory. Foreign entries, such as `lost+found`, may be unreadable or have any name.

use crate::{ArchiveError, Kind, Listed, Result};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::UNIX_EPOCH;

/// The objects of an archive are at most this deep.
const DEPTH_MAX: usize = 3;
/// So many foreign entries are visited. A file server may show its snapshots inside the directory.
const FOREIGN_MAX: usize = 10_000;

struct Walk<'a> {
    after: Option<&'a str>,
    listing: Vec<Listed>,
    objects_max: usize,
    foreign: usize,
}

/// The files whose names sort after `after`. It stops soon after `objects_max`.
pub(super) fn list(root: &Path, after: Option<&str>, objects_max: usize) -> Result<Vec<Listed>> {
    let mut walk = Walk {
        after,
        listing: Vec::new(),
        objects_max,
        foreign: 0,
    };
    walk.visit(root, "").map_err(|error| {
        let kind = match error.kind() {
            ErrorKind::PermissionDenied => Kind::Denied,
            ErrorKind::NotFound | ErrorKind::NotADirectory => Kind::Missing,
            _ => Kind::Unavailable,
        };
        ArchiveError::new(kind, format!("cannot list the archive: {error}"))
    })?;
    Ok(walk.listing)
}

/// The time of the file system's clock, which is the server's if it is remote.
pub(super) fn clock(root: &Path) -> Option<u64> {
    Some(modified_ms(
        &tempfile::tempfile_in(root).ok()?.metadata().ok()?,
    ))
}

fn modified_ms(metadata: &Metadata) -> u64 {
    let since = metadata
        .modified()
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    since.map_or(0, |it| u64::try_from(it.as_millis()).unwrap_or(0))
}

/// Whether rusd may have written this entry.
fn is_ours(name: &str) -> bool {
    let mut parts = name.split('/');
    let is_timeline = |it: &str| it.len() >= 8 && it.bytes().all(|it| it.is_ascii_digit());
    parts.next().is_some_and(is_timeline)
        && parts
            .next()
            .is_none_or(|it| ["timeline.json", "base", "intent", "log", "note"].contains(&it))
        && parts.next().is_none_or(|it| it.contains('-'))
}

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Walk<'_> {
    fn visit(&mut self, dir: &Path, prefix: &str) -> io::Result<()> {
        for entry in fs::read_dir(dir).map_err(at(dir))? {
            let entry = entry.map_err(at(dir))?;
            // An unfinished upload ends with # and a number.
            let file = entry
                .file_name()
                .into_string()
                .ok()
                .filter(|it| !it.contains('#'));
            let Some(name) = file.map(|file| format!("{prefix}{file}")) else {
                continue;
            };
            let is_ours = is_ours(&name);
            self.foreign += usize::from(!is_ours);
            if self.listing.len() > self.objects_max || !is_ours && self.foreign > FOREIGN_MAX {
                if prefix.is_empty() || self::is_ours(prefix.trim_end_matches('/')) {
                    continue;
                }
                break;
            }
            let is_skipped =
                Some(name.as_str()) <= self.after && entry.file_type().is_ok_and(|it| it.is_file());
            if !is_skipped
                && let Err(error) = self.take(&entry.path(), name)
                // A running cluster deletes objects.
                && is_ours && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }

    fn take(&mut self, path: &Path, name: String) -> io::Result<()> {
        let metadata = fs::metadata(path).map_err(at(path))?;
        if metadata.is_dir() && name.split('/').count() < DEPTH_MAX {
            self.visit(path, &format!("{name}/"))?;
        } else if metadata.is_file() && Some(name.as_str()) > self.after {
            self.listing.push(Listed {
                name,
                bytes: metadata.len(),
                stored_ms: modified_ms(&metadata),
            });
        }
        Ok(())
    }
}
