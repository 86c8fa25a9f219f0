//! What members report about each other: forks, copies, and why a connection fails.

use super::{Findings, Observed, names};
use crate::facts::PeerFault;
use crate::observed::Member;
use crate::report::Level;
use std::collections::BTreeMap;

/// Each reported fault with its subject, and the names of the members that report it.
fn reported<'a>(cluster: &'a Observed<'_>) -> Vec<(String, &'a PeerFault, String)> {
    let mut all = BTreeMap::<_, Vec<&Member>>::new();
    for member in &cluster.members {
        for (name, fault) in cluster
            .details(member)
            .iter()
            .flat_map(|it| &it.peer_faults)
        {
            all.entry((name, fault)).or_default().push(member);
        }
    }
    all.into_iter()
        .map(|((name, fault), by)| (name.clone(), fault, names(by)))
        .collect()
}

/// A second cluster that serves in this one's place.
fn rivals(cluster: &Observed<'_>, found: &mut Findings) {
    let mut all = BTreeMap::<_, Vec<&Member>>::new();
    for member in &cluster.members {
        for rival in cluster.details(member).iter().flat_map(|it| &it.rivals) {
            all.entry(rival).or_default().push(member);
        }
    }
    for ((finding, remedy), by) in all {
        let by = names(by);
        let message = format!("Two clusters may accept writes. Reported by {by}: {finding}.");
        found.add(Level::Blocker, message, remedy.clone());
    }
}

pub(super) fn forks(cluster: &Observed<'_>, found: &mut Findings) {
    rivals(cluster, found);
    for (name, fault, by) in reported(cluster) {
        if *fault == PeerFault::Forked {
            found.add(
                Level::Blocker,
                format!(
                    "The history has forked: {name} has committed other entries than {by}. Each side may have \
                     acknowledged writes that the other lacks."
                ),
                format!("Keep the data of {name}. Follow \"Copies and stale volumes\" in docs/guides/cluster.md."),
            );
        }
    }
}

pub(super) fn links(cluster: &Observed<'_>, found: &mut Findings) {
    for (name, fault, by) in reported(cluster) {
        match fault {
            PeerFault::Forked => {}
            PeerFault::Copied => found.add(
                Level::Warning,
                format!("A process with a copy of the data of {name} calls {by}, and is refused."),
                "Stop the copy. See \"Copies and stale volumes\" in docs/guides/cluster.md.",
            ),
            PeerFault::Failed(error) => found.add(
                Level::Warning,
                format!("{by} cannot connect to {name}: {error}."),
                super::NO_QUORUM,
            ),
        }
    }
}
