//! The members in whose names any caller can use the peer port.

use super::{Findings, Observed, names};
use crate::observed::Member;
use crate::report::Level;

pub(super) fn open_names(cluster: &Observed<'_>, found: &mut Findings) {
    let is_open = |member: &&Member| {
        let mut all = cluster.details.values();
        all.any(|it| it.open_names.contains(&member.listed.id))
    };
    let open = names(cluster.members.iter().filter(is_open));
    if !open.is_empty() {
        found.add(
            Level::Warning,
            format!(
                "Anyone who can connect to a peer port can read and write all keys in the name of {open}. etcd does \
                 not sign its requests."
            ),
            format!(
                "Run rusd on {open}. Start or remove a member that is down, even if it is upgraded. \
                 Until then, keep others away from the peer ports."
            ),
        );
    }
}
