//! Tells by its whole name who has made a file. A suffix proves nothing: operators keep files beside a member's.

use super::small_files::{Kind, Place};
use rusd_raft::log::SPARE_FILE;
use rusd_storage::engine::EngineKind;

/// The suffix of a file that a revert has written for etcd, and that is not in use yet.
pub(super) const STAGED: &str = ".staged";
/// The suffix of rusd's files after a revert.
pub(super) const REVERTED: &str = ".reverted";
/// The directory in `member/snap/` in which a revert reads a copy of the member.
pub(super) const SCRATCH: &str = "scratch.staged";

/// An entry of a directory that rusd has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Own {
    File,
    /// A directory that may also hold the files of others.
    Shared(Place),
    /// An engine, a checkpoint or scratch space. It comes and goes as a whole.
    Private,
}

fn is_number(text: &str, radix: u32) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_digit(radix))
}

/// Whether a name is two hexadecimal numbers and a suffix.
fn is_pair(name: &str, suffix: &str) -> bool {
    let numbers = name.strip_suffix(suffix).and_then(|it| it.split_once('-'));
    numbers.is_some_and(|(one, other)| is_number(one, 16) && is_number(other, 16))
}

/// Whether a file is a segment of rusd's log, or is reserved to become one.
pub(super) fn is_segment(name: &str) -> bool {
    name.split_at_checked(16).is_some_and(|(number, suffix)| {
        is_number(number, 10) && matches!(suffix, ".raftlog" | ".rewrite" | ".raftlog.reserved")
    })
}

/// Whether etcd would read a file as a part of its WAL.
pub(super) fn is_etcd_wal(name: &str) -> bool {
    is_pair(name, ".wal")
}

/// Whether etcd makes a file of this name.
pub(super) fn is_etcds(place: Place, name: &str) -> bool {
    let sound = name.strip_suffix(".broken").unwrap_or(name);
    let is_temporary = |prefix| {
        name.strip_prefix(prefix)
            .is_some_and(|it| is_number(it, 10))
    };
    let received = name.strip_suffix(".snap.db");
    match place {
        Place::Log => is_etcd_wal(sound) || matches!(name, "0.tmp" | "1.tmp"),
        Place::Snap => {
            matches!(name, "db" | "db.tmp")
                || is_pair(sound, ".snap")
                || received.is_some_and(|it| it.len() == 16 && is_number(it, 16))
                || ["tmp", "db.tmp."].into_iter().any(is_temporary)
        }
        _ => false,
    }
}

/// The first word of a name such as `engine-000002-store`.
pub(super) fn role(name: &str) -> Option<&str> {
    let (role, rest) = name.split_once('-')?;
    let (number, engine) = rest.split_once('-')?;
    let is_role = matches!(role, "engine" | "checkpoint" | "damaged");
    (is_role && is_number(number, 10) && engine.parse::<EngineKind>().is_ok()).then_some(role)
}

/// None if rusd makes nothing of this name in this place.
pub(super) fn own(place: Place, name: &str) -> Option<Own> {
    let is_small = |name: &str| Kind::of(place, name).is_some();
    let (staged, torn) = (name.strip_suffix(STAGED), name.strip_prefix("torn-tail-"));
    Some(match (place, name) {
        _ if is_small(name) => Own::File,
        _ if staged.is_some_and(|it| is_small(it) || is_etcds(place, it)) => Own::File,
        (Place::Log, _) if is_segment(name.strip_suffix(REVERTED).unwrap_or(name)) => Own::File,
        (Place::Log, _) if torn.is_some_and(|it| it.len() == 8 && is_number(it, 10)) => Own::File,
        (Place::Log, SPARE_FILE) => Own::File,
        (Place::Member, "snap") => Own::Shared(Place::Snap),
        (Place::Member, "wal") => Own::Shared(Place::Log),
        (Place::Snap, "db" | "db.reverted") => Own::Shared(Place::Store),
        (Place::Snap, SCRATCH) | (Place::Store, "checkpoint-parts") => Own::Private,
        (Place::Store, _) if role(name).is_some() => Own::Private,
        (Place::Member | Place::Store, _) if name.starts_with("rusd-replay-") => Own::Private,
        _ => return None,
    })
}
