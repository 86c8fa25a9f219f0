//! Decides whether a replay knows the state at a time.
//!
//! A mark is *undated* if its uploader did not know when the entries before it were committed. The state is then
//! unknown from the last dated mark to the next one, unless those entries change no data.

use crate::segment::{Entry, Mark, Segment};
use crate::{ArchiveError, Kind, Result, time};
use rusd_proto::RequestKind;

/// A restore to a time is refused if it may lack writes that are older than this.
const UNDATED_MS_MAX: u64 = 1_000;

/// When an entry was committed, as far as the archive knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeTime {
    /// At this time, or at most a second earlier.
    At(u64),
    /// At an unknown time before this one.
    Before(u64),
    /// The uploader's clock was in doubt, the uploader was catching up, or only a base snapshot has the change.
    Unknown,
}

impl ChangeTime {
    /// Of the entries between a mark and the previous one. `is_ahead` says that the mark's time is implausibly late.
    pub(crate) fn of(segment: &Segment, mark: &Mark, is_ahead: bool) -> Self {
        if is_ahead || segment.undated.binary_search(&mark.index).is_ok() {
            Self::Unknown
        } else if mark.since_ms != 0 && mark.time_ms.saturating_sub(mark.since_ms) > UNDATED_MS_MAX
        {
            Self::Before(mark.time_ms)
        } else {
            Self::At(mark.time_ms)
        }
    }

    /// Whether it is certainly before this time.
    pub(crate) fn precedes(self, time_ms: u64) -> bool {
        matches!(self, Self::At(latest_ms) | Self::Before(latest_ms) if latest_ms < time_ms)
    }
}

/// The undated marks that a replay has passed since the last dated one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    /// When the state was last known, and its revision then.
    pub since_ms: u64,
    pub revision: i64,
    /// Whether their entries change data.
    pub has_changes: bool,
}

impl Doubt {
    /// Fails unless the state at `time_ms` is known. `next` is the first mark after that time, if it changes data.
    pub fn check(self, time_ms: u64, next: Option<(&Mark, bool)>) -> Result<()> {
        let is_recent = time_ms.saturating_sub(self.since_ms) <= UNDATED_MS_MAX;
        if !self.has_changes && (is_recent || next.is_none()) {
            return Ok(());
        }
        let (wanted, from, revision) = (
            time::show(time_ms),
            time::show(self.since_ms),
            self.revision,
        );
        let text = match next.filter(|(_, is_undated)| !is_undated) {
            Some((mark, _)) => {
                // The end of a full segment is stamped 1 ms before the observed mark.
                let to = time::show(mark.time_ms.saturating_add(u64::from(mark.revision == 0)));
                format!(
                    "the state at {wanted} is unknown: the writes after revision {revision} were made between {from} \
                     and {to}, and the archive lacks their times. Give one of those two times, or --to-revision"
                )
            }
            None => format!(
                "the state at {wanted} is unknown: the writes after revision {revision} were made after {from}, and \
                 the archive lacks their times, because the uploader's clock was in doubt or it was catching up. \
                 Give that time, or --to-revision; `rusdutl backup history` lists the revisions of a key"
            ),
        };
        Err(ArchiveError::new(Kind::Target, text))
    }
}

/// Whether these entries may change what a restore returns. `writes_keys` says whether the revision has moved.
pub(crate) fn changes_data(entries: &[Entry], writes_keys: bool) -> bool {
    use RequestKind::*;
    let mut requests = entries
        .iter()
        .filter(|it| !it.is_conf_change && !it.data.is_empty());
    requests.any(|entry| match RequestKind::of(&entry.data) {
        Put | DeleteRange | Txn => writes_keys,
        Range | LeaseCheckpoint | AuthStatus | AuthUserGet | AuthUserList | AuthRoleGet
        | AuthRoleList => false,
        ClusterVersionSet | ClusterMemberAttrSet | DowngradeInfoSet | DowngradeVersionTest => false,
        _ => true,
    })
}
