//! Decides whether a replay knows the state at a time.
//!
//! A mark is *undated* if its uploader did not know when the entries before it were committed. The state is then
//! unknown from the last dated mark to the next one, unless those entries change no data.

use crate::segment::{Entry, Mark};
use crate::{ArchiveError, Kind, Result, time};
use rusd_proto::RequestKind;

/// A restore to a time is refused if it may lack writes that are older than this.
const UNDATED_MS_MAX: u64 = 1_000;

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
