//! Members that serve, but report themselves as sick.

use super::Findings;
use crate::observed::{Member, SICK_METRIC};
use crate::report::Level;

/// One value of the metric's label `cause`.
pub(super) struct Cause {
    label: &'static str,
    /// The member's health in the report.
    pub(super) health: &'static str,
    symptom: &'static str,
    remedy: &'static str,
}

const BROKEN_LINK: &str = "broken_link";

/// The most serious first.
static CAUSES: [Cause; 5] = [
    Cause {
        label: "full_disk",
        health: "full-disk",
        symptom: "its disk is short of space",
        remedy: "Free space on the member's volume, or enlarge it.",
    },
    Cause {
        label: BROKEN_LINK,
        health: "broken-link",
        symptom: "it has no link with a voter that another member reaches",
        remedy: "Check DNS and the firewall in both directions. The member's log names the peer.",
    },
    Cause {
        label: "starved",
        health: "starved",
        symptom: "it waits for a CPU much longer than its peers",
        remedy: "Raise the member's CPU limit, or move other work off its host.",
    },
    Cause {
        label: "slow_disk",
        health: "slow-disk",
        symptom: "its disk syncs much more slowly than a peer's",
        remedy: "Check the member's disk, its I/O limits, and what else uses it.",
    },
    Cause {
        label: "slow_network",
        health: "slow-network",
        symptom: "its round trips to all peers have risen",
        remedy: "Check the member's network for lost packets and congestion.",
    },
];

pub(super) fn causes(member: &Member) -> impl Iterator<Item = &'static Cause> {
    CAUSES.iter().filter(|cause| {
        let mut samples = member
            .metrics()
            .into_iter()
            .flat_map(|it| it.samples(SICK_METRIC));
        samples.any(|it| it.value > 0.0 && it.label("cause") == Some(cause.label))
    })
}

pub(super) fn is_sick(member: &Member) -> bool {
    causes(member).next().is_some()
}

/// Whether writes suffer in every quorum that needs this member.
pub(super) fn hinders_writes(member: &Member) -> bool {
    causes(member).any(|it| it.label != BROKEN_LINK)
}

pub(super) fn report(member: &Member, found: &mut Findings) {
    for cause in causes(member) {
        let message = format!("{} is sick: {}.", member.name(), cause.symptom);
        found.add(Level::Warning, message, cause.remedy);
    }
}
