//! The table of the small files in a member's directories.
//!
//! Earlier releases read these files, so they cannot become one. Add no row: a new fact goes into a record that has a
//! version, such as the state of the Raft log. Only a fact that must outlive that log needs a file.
//! `tests/server/small_files.rs` includes this file, and compares the table with real directories and with
//! `docs/dev/formats.md`.

use rusd_storage::engine::SmallFile;
use std::path::Path;

/// A kind of directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// `member/`.
    Member,
    /// `member/snap/`.
    Snap,
    /// `member/snap/db/`.
    Store,
    /// An engine's directory in that.
    Engine,
    /// `member/wal/`, or `--wal-dir`.
    Log,
    /// `member/snap/adopting/`.
    Adopting,
    /// `membership/`, beside `member/`.
    Membership,
}

/// What a reader believes. A twin is the copy `NAME.crc`, which has a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// The lock on the file, and not its content.
    Lock,
    /// That the file exists.
    Marker,
    /// A text that equals the one which the reader expects.
    Exact,
    /// The text, if the checksum at its end is right.
    Trailer,
    /// A valid twin, and otherwise the file.
    TwinFirst,
    /// Only a valid twin.
    TwinOnly,
    /// Whichever copy agrees with the other data.
    TwinThatFits,
    /// The twin, unless the file names another version.
    TwinOrVersion,
}

/// What a completed operation has done to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It does not exist afterwards.
    Absent,
    /// It exists afterwards.
    Written,
    /// It is left as it was.
    Kept,
    /// Its content is discarded. The member may write it again.
    Reset,
    /// It moves to `member/snap/db.reverted/`.
    Moved,
}

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) place: Place,
    pub(super) trust: Trust,
    /// In a restore, a forced recovery and a revert.
    #[allow(dead_code, reason = "the test of real directories reads it")]
    pub(super) fates: [Fate; 3],
}

macro_rules! table {
    ($($id:ident $name:literal $place:ident $trust:ident $($fate:ident)*;)*) => {
        $(pub(super) const $id: Kind = Kind {
            name: $name,
            place: Place::$place,
            trust: Trust::$trust,
            fates: [$(Fate::$fate),*],
        };)*
        pub(super) const ALL: &[Kind] = &[$($id),*];
    };
}

table! {
//                 name             place      trust         restore force   revert
    LOCK           "LOCK"           Member     Lock          Written Written Absent;
    FORMAT         "FORMAT"         Member     TwinOrVersion Written Written Absent;
    RESTORING      "RESTORING"      Member     Marker        Absent  Absent  Absent;
    READ_LEASE     "READ_LEASE"     Member     Marker        Absent  Reset   Kept;
    INCARNATION    "INCARNATION"    Member     Trailer       Absent  Kept    Written;
    FORCED         "FORCED"         Member     Marker        Absent  Written Kept;
    LOG_LOCK       "LOCK"           Log        Lock          Written Written Absent;
    LOG_SYNCED     "SYNCED"         Log        Trailer       Absent  Written Absent;
    SYNCED         "SYNCED"         Store      Trailer       Absent  Written Moved;
    CURRENT        "CURRENT"        Store      TwinThatFits  Written Kept    Moved;
    CHECKPOINT     "CHECKPOINT"     Store      TwinThatFits  Absent  Reset   Moved;
    IDENTITY       "IDENTITY"       Store      TwinThatFits  Written Kept    Moved;
    OTHERS         "OTHERS"         Store      TwinFirst     Absent  Reset   Moved;
    RESTORED_FROM  "RESTORED_FROM"  Store      TwinFirst     Written Kept    Moved;
    BACKUP_LINEAGE "BACKUP_LINEAGE" Store      TwinFirst     Written Written Moved;
    HISTORY        "HISTORY"        Store      TwinOnly      Absent  Reset   Moved;
    QUOTA          "QUOTA"          Store      Trailer       Absent  Written Moved;
    UNSTARTED      "UNSTARTED"      Store      Marker        Written Absent  Moved;
    ENGINE_FORMAT  "FORMAT"         Engine     TwinOrVersion Written Kept    Moved;
    UNFINISHED     "UNFINISHED"     Engine     Marker        Absent  Absent  Moved;
    DAMAGED        "DAMAGED"        Engine     Marker        Absent  Kept    Moved;
    PARTIAL        "PARTIAL"        Adopting   Exact         Absent  Absent  Absent;
    READY          "READY"          Adopting   Trailer       Absent  Absent  Absent;
    READY_COPY     "READY.copy"     Adopting   Trailer       Absent  Absent  Absent;
    NOTES          "NOTES"          Membership TwinOnly      Kept    Kept    Kept;
}

impl Kind {
    /// The row of a file, of its twin, or of an unfinished write of either.
    pub(super) fn of(place: Place, name: &str) -> Option<Self> {
        let name = name.strip_suffix(".tmp").unwrap_or(name);
        let is_named = |it: &Self| {
            it.name == name || it.has_twin() && name.strip_suffix(".crc") == Some(it.name)
        };
        ALL.iter()
            .copied()
            .find(|it| it.place == place && is_named(it))
    }

    pub(super) fn has_twin(self) -> bool {
        !matches!(
            self.trust,
            Trust::Lock | Trust::Marker | Trust::Exact | Trust::Trailer
        )
    }

    /// The file and its twin in `dir`.
    pub(super) fn at(self, dir: &Path) -> SmallFile<'_> {
        SmallFile::new(dir, self.name)
    }
}
