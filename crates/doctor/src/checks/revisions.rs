//! Whether a recovery has used revisions twice, or the next one could.

use super::{Findings, Observed, names};
use crate::observed::Member;
use crate::report::Level;
use rusd_proto::raise::clock_revision;

/// The observer's clock may be this far behind the clock that raised the revision.
const CLOCK_SKEW_S: i64 = 600;

pub fn may_repeat(cluster: &Observed<'_>, found: &mut Findings) {
    let has_skipped = |it: &&Member| cluster.details(it).is_some_and(|it| it.skipped_raise);
    let skipped = names(cluster.members.iter().filter(has_skipped));
    if !skipped.is_empty() {
        found.add(
            Level::Warning,
            format!(
                "The revision was not raised by the clock after the recovery of {skipped}, because a member ran etcd \
                 or rusd 2.0.0. Revisions from before the recovery may be used again."
            ),
            "Restart the clients that cache keys, such as the Kubernetes API server. This warning ends when the \
             member restarts.",
        );
    }
    let headers = cluster.reachable().filter_map(|it| it.1.status.header);
    let now_s = u64::try_from(cluster.now.saturating_add(CLOCK_SKEW_S)).unwrap_or(0);
    let clock = clock_revision(now_s.saturating_mul(1000)).0;
    if let Some(revision) = headers.map(|it| it.revision).max()
        && revision > clock
        && clock > 0
    {
        found.add(
            Level::Warning,
            format!(
                "The revision {revision} is ahead of the clock that a recovery raises it by. A restore of an older \
                 backup could use revisions again."
            ),
            format!(
                "Check the clocks of the members and of this host. To restore an older backup, give it \
                 --mark-compacted and a --bump-revision of at least {revision}."
            ),
        );
    }
}
