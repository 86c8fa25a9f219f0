//! `member/INCARNATION`: the member's newest incarnation before `rusdutl revert`. Peers expect a higher one after the
//! next adoption.

use super::note;
use rusd_proto::Incarnation;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use tracing::warn;

pub(super) const FILE: &str = super::small_files::INCARNATION.name;

pub(super) fn content(incarnation: Incarnation) -> String {
    note::sealed(&format!("{incarnation}\n"))
}

/// None if the file is missing or damaged. The adoption then counts from the commit index, which is safe: at worst the
/// peers refuse the member.
pub(super) fn read(member: &Path) -> Option<Incarnation> {
    let path = member.join(FILE);
    let content = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        content => content.unwrap_or_default(),
    };
    // Release 2ff4538 wrote no checksum.
    let text = note::verified(&content).unwrap_or(&content);
    let found = text.trim_end().parse::<Incarnation>().ok();
    let found = found.filter(|found| format!("{found}\n") == text);
    if found.is_none() {
        warn!(path = %path.display(), "ignoring a damaged file; the member counts its starts from its commit index");
    }
    found
}
