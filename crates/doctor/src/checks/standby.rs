//! How far each standby is behind. A cluster without one has no such finding.

use super::{Findings, Observed};
use crate::observed::{Member, STANDBY_LAG_METRIC};
use crate::report::Level;

/// The alert `rusdStandbyBehind` has the same threshold.
const LAG_SECONDS_MAX: f64 = 30.0;

/// What the leader has measured. A former leader may still export a value, and the higher one is the safer.
pub(super) fn lag_seconds(cluster: &Observed<'_>, standby: &Member) -> Option<f64> {
    let id = format!("{:x}", standby.listed.id);
    let metrics = cluster.members.iter().filter_map(Member::metrics);
    let samples = metrics.flat_map(|it| it.all_samples(STANDBY_LAG_METRIC));
    let own = samples.filter(|it| it.label("member_id") == Some(&id));
    own.map(|it| it.value).reduce(f64::max)
}

pub(super) fn lag(cluster: &Observed<'_>, found: &mut Findings) {
    for standby in cluster.members.iter().filter(|it| it.listed.is_standby()) {
        let name = standby.name();
        let Some(seconds) = lag_seconds(cluster, standby) else {
            found.add(
                Level::Unchecked,
                format!("No leader reports the lag of the standby {name}."),
                "Run rusd 2.1.0 or later on all members, and run again when the leader can be examined.",
            );
            continue;
        };
        let message = match seconds.is_finite() {
            true => format!("The standby {name} is up to {seconds:.1} s behind."),
            false => format!(
                "The standby {name} has been behind since the leader's start, or for longer."
            ),
        };
        match seconds > LAG_SECONDS_MAX {
            true => found.add(
                Level::Warning,
                format!("{message} A failover would lose the writes of that time."),
                "Start the standby, and check its disk and its link to the leader. It catches up by itself.",
            ),
            false => found.ok(message),
        }
    }
}
