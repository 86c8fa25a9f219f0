//! Reachability, health, the quorum, and whether a member can be restarted.

use super::{Findings, Groups, Observed, names, sickness};
use crate::observed::{Member, Observer};
use crate::report::{Finding, Level};
use rusd_proto::quorum::{Commits, Condition, commits};

/// A learner that is further behind the leader is reported.
const LEARNER_LAG_MAX: u64 = 5000;

/// The remedy for a failed connection or request, by a part of its error.
#[rustfmt::skip]
const REMEDIES: &[(&str, &str)] = &[
    ("history has forked", "Keep the member's data until you have exported it."),
    ("waits for a quorum", super::NO_QUORUM),
    ("waits for its cluster", "See docs/concepts/membership.md."),
    ("authentication failed", "Correct --user and --password."),
    ("user name is empty", "Set --user to a user with the root role."),
    ("permission denied", "Set --user to a user with the root role."),
    ("invalid auth token", "Set the same --auth-token on all members."),
    ("learner", "Add the client URL of a voter to --endpoints."),
    ("no connection available",
     "The member does not follow the log, and its /readyz says why. With missing_files, restart no member until you \
      have saved a snapshot: see docs/guides/operating.md. The root user's client certificate needs no login."),
    ("login failed", "A login needs a quorum. Start the stopped members, or use the root user's client certificate."),
    ("it has expired", "Renew the member's certificate, or the CA that the error names."),
    ("malformed certificate", "Reissue the member's certificate."),
    ("invalid peer certificate", "Set --cacert to the member's CA, and use a host name that is in its certificate."),
    ("client certificate", "Set --cert and --key to a valid certificate that the member trusts."),
    ("fatal alert", "Set --cert and --key to a valid certificate that the member trusts."),
    ("TLS handshake", "Check that the port serves TLS. If it does not, use an http:// URL."),
    ("without TLS", "Advertise an https:// client URL, or add the member's URL to --endpoints."),
    ("not started", "Start the member, or remove it with `etcdctl member remove`."),
    ("Connection refused", "Start the member. If it runs at another address, add that address to --endpoints."),
    ("no response within", "Check the member's log. It may be stalled, still starting, or at its connection limit."),
];
pub(crate) const ADD_ENDPOINT: &str =
    "Add an address at which you can reach the member to --endpoints.";

fn remedy(cluster: &Observed<'_>, error: &str) -> &'static str {
    if error.contains("not started")
        && cluster.members.iter().any(|it| {
            cluster
                .details(it)
                .is_some_and(|it| it.membership.is_some())
        })
    {
        return "Wait until it has joined. Otherwise read its log, or its /readyz.";
    }
    if cluster.observer == Observer::Member && !error.contains("not started") {
        return "Start the member. If it runs, check its peer URLs, the peer certificates and the firewall.";
    }
    let known = REMEDIES.iter().find(|(part, _)| error.contains(part));
    known.map_or(
        "Check that the member runs. Check the URL and its scheme in --endpoints, and --cert and --key.",
        |it| it.1,
    )
}

pub fn endpoints(cluster: &Observed<'_>, found: &mut Findings) {
    let level = if cluster.members.is_empty() {
        Level::Blocker
    } else {
        Level::Warning
    };
    for (url, error) in &cluster.failed_endpoints {
        let is_reported = |it: &Member| {
            it.probe.is_err() && !cluster.is_unknown(it) && it.listed.client_ur_ls.contains(url)
        };
        if !cluster.members.iter().any(is_reported) {
            found.add(
                level,
                format!("Cannot use {url}: {error}."),
                remedy(cluster, error),
            );
        }
    }
    for (member, _) in cluster.reachable() {
        if let Some(error) = cluster.relayed_after(member) {
            let name = member.name();
            let message = format!(
                "{name} was examined through a peer. Its client URL fails from here: {error}."
            );
            found.add(Level::Unchecked, message, ADD_ENDPOINT);
        }
    }
    for url in &cluster.foreign_endpoints {
        found.add(
            Level::Blocker,
            format!("{url} does not belong to cluster {:x}.", cluster.id),
            "Correct --endpoints. If your clients use the same list, they write to two clusters.",
        );
    }
}

const SAVE_FIRST: &str = "Move the missing files back, if they still exist. Otherwise run `etcdctl snapshot save` \
    before any restart: the running members may have the last copy of the data. First start the stopped members \
    that have their files, and save from one of those if there is any. See docs/guides/operating.md.";

/// Whether acknowledged writes may exist only in files that a restart would lose.
fn must_be_saved(cluster: &Observed<'_>) -> bool {
    cluster.members.iter().any(Member::lacks_files) && !can_commit(cluster, |_| true)
}

/// Whether the voters can commit while the members for which `stays` is false are down.
fn can_commit(cluster: &Observed<'_>, stays: impl Fn(&Member) -> bool) -> bool {
    let condition = |it: &Member| match stays(it) {
        true => it.condition(),
        false => Condition::Unreachable,
    };
    commits(cluster.voters().map(condition)) == Commits::Writes
}

pub fn health(cluster: &Observed<'_>, found: &mut Findings) {
    for member in &cluster.members {
        let name = member.name();
        let level = if member.listed.is_learner {
            Level::Warning
        } else {
            Level::Blocker
        };
        let probe = match &member.probe {
            Ok(probe) => probe,
            Err(error) if cluster.is_unknown(member) => {
                let message = format!(
                    "{name} is connected to a peer, but cannot be examined from here: {error}."
                );
                found.add(Level::Unchecked, message, ADD_ENDPOINT);
                continue;
            }
            Err(error) => {
                let message =
                    format!("{name} is unreachable, so the other checks omit it: {error}.");
                found.add(level, message, remedy(cluster, error));
                continue;
            }
        };
        let lag = cluster.lag(member).unwrap_or(0);
        if let Some(cause) = member.relaying_cause() {
            let message =
                format!("{name} is relaying, and does not count for the quorum ({cause}).");
            let remedy = match member.lacks_files() {
                true if must_be_saved(cluster) => SAVE_FIRST,
                true => {
                    "Move its files back, or replace the member: see docs/guides/replacing.md. Its log names the path."
                }
                false => {
                    "Check the space and the speed of its disk. Restart no other member until it has caught up."
                }
            };
            found.add(level, message, remedy);
        } else if let Some(seconds) = member.stall_seconds() {
            let remedy = "Check the member's disk and CPU. Its log names the step that hangs.";
            found.add(
                level,
                format!("{name} is unhealthy: its writes have been stalled for {seconds} s."),
                remedy,
            );
        } else if let Err(error) = &probe.health {
            let remedy = "Restore the quorum if it is lost. Otherwise check the member's log and its peer connections.";
            found.add(level, format!("{name} is unhealthy: {error}."), remedy);
        } else if member.listed.is_limited_learner() && lag > LEARNER_LAG_MAX {
            let message = format!("The learner {name} is {lag} entries behind.");
            found.add(
                Level::Warning,
                message,
                "Wait until it has caught up before you promote it.",
            );
        }
        sickness::report(member, found);
    }
    found.otherwise_ok("Every member is healthy.");
}

/// Reports each node with more healthy voters than may fail.
fn shared_nodes(cluster: &Observed<'_>, margin: usize, found: &mut Findings) {
    let node = |it: &Member| {
        let votes = it.is_healthy() && !it.listed.is_learner;
        cluster.details(it)?.node.clone().filter(|_| votes)
    };
    for (node, voters) in Groups::by(cluster, node).0 {
        if voters.len() > margin {
            found.add(
                Level::Warning,
                format!(
                    "The voters {} share the node {node}. Its failure stops the cluster.",
                    names(voters)
                ),
                "Move a member to another node. If its volume is local, replace the volume too.",
            );
        }
    }
}

pub fn quorum(cluster: &Observed<'_>, found: &mut Findings) {
    let (voters, quorum) = (cluster.voters().count(), cluster.quorum());
    let healthy = cluster.voters().filter(|it| it.is_healthy()).count();
    let unknown = cluster.voters().filter(|it| cluster.is_unknown(it)).count();
    let counts = match unknown {
        0 => format!("Healthy voters: {healthy} of {voters}. The quorum is {quorum}."),
        _ => format!(
            "Healthy voters: {healthy} of {voters}, and {unknown} unknown. The quorum is {quorum}."
        ),
    };
    let repair = || {
        // If the silent voters explain the lost quorum, the others are unhealthy only for lack of a leader.
        let failed = || {
            cluster
                .voters()
                .filter(|it| !it.is_healthy() && !cluster.is_unknown(it))
        };
        let silent = failed().filter(|it| it.probe.is_err()).count();
        let failed = failed().filter(|it| it.probe.is_err() || voters - silent >= quorum);
        format!("Start, reconnect or repair {}.", names(failed))
    };
    let sick = names(cluster.members.iter().filter(|it| sickness::is_sick(it)));
    // A linearizable read proves a quorum, however few of its members have responded.
    let is_proven = cluster.list_is_current && healthy > 0;
    let possible = if is_proven {
        healthy + unknown
    } else {
        healthy
    };
    match possible.checked_sub(quorum) {
        _ if must_be_saved(cluster) => found.add(Level::Blocker, counts, SAVE_FIRST),
        margin if is_proven && healthy <= quorum && margin != Some(0) => found.add(
            Level::Unchecked,
            format!("A linearizable read has confirmed the quorum. It is unknown how many voters can fail. {counts}"),
            "Run again when every voter can be reached.",
        ),
        None => found.add(Level::Blocker, counts, format!("{} {}", repair(), super::NO_QUORUM)),
        Some(0) => {
            let remedy = if healthy + unknown < voters {
                repair()
            } else {
                "Run three or five voters.".into()
            };
            found.add(
                Level::Warning,
                format!("{counts} The next failure stops the cluster."),
                remedy,
            );
        }
        Some(_) if !sick.is_empty() => found.add(
            Level::Warning,
            format!(
                "Serving voters: {healthy} of {voters}. The quorum is {quorum}. Sick members: {sick}. A failure may \
                 slow or stop the cluster."
            ),
            "Repair the sick members before any maintenance. See docs/concepts/health.md.",
        ),
        Some(margin) => {
            shared_nodes(cluster, margin, found);
            found.otherwise_ok(format!("{counts} {} can fail.", healthy.saturating_sub(quorum)));
        }
    }
    if !cluster.list_is_current {
        let message = "No quorum confirmed the member list, so it may be stale.";
        let remedy = match cluster.observer {
            Observer::Member => "Restore the quorum, or ask a healthy voter.",
            _ => "Add a healthy voter to --endpoints.",
        };
        found.add(Level::Unchecked, message, remedy);
    }
}

/// Whether the member can be restarted now, and why. An unreachable member may still be voting, so it gets the same
/// test as the others: the remaining voters must be able to elect a leader.
pub fn restart(cluster: &Observed<'_>, member: &Member, findings: &[Finding]) -> (bool, String) {
    let is_other = |it: &Member| it.listed.id != member.listed.id;
    let others = cluster
        .voters()
        .filter(|it| is_other(it) && it.is_healthy());
    let others: Vec<&Member> = others.collect();
    let (remaining, quorum) = (others.len(), cluster.quorum());
    let can_lead = |candidate: &&Member| {
        let is_linked = |it: &Member| super::one_sided::carries_raft(cluster, it, candidate);
        can_commit(cluster, |it| is_other(it) && is_linked(it))
    };
    let has = |level, check| {
        findings
            .iter()
            .any(|it| it.level == level && it.check == check)
    };
    let blocks = |check| has(Level::Blocker, check);
    let mut counts = format!("Healthy voters without it: {remaining}. The quorum is {quorum}.");
    if has(Level::Unchecked, "peer-trust") {
        counts += " Not all peer certificates were checked.";
    }
    let unknown = names(
        cluster
            .voters()
            .filter(|it| cluster.is_unknown(it) && is_other(it)),
    );
    let sick = (others.iter().copied()).filter(|it| sickness::hinders_writes(it));
    let needs_sick = !can_commit(cluster, |it| is_other(it) && !sickness::hinders_writes(it));
    let is_needed = !can_commit(cluster, is_other);
    if is_needed && !unknown.is_empty() {
        (false, format!("The health of {unknown} is unknown."))
    } else if is_needed && member.probe.is_err() {
        (false, format!("{counts} If it is stopped, start it."))
    } else if is_needed {
        (false, counts)
    } else if !cluster.list_is_current {
        (false, "The member list may be stale.".into())
    } else if !others.iter().any(can_lead) {
        (
            false,
            "The other voters are not connected to each other.".into(),
        )
    } else if needs_sick && member.is_healthy() && !sickness::hinders_writes(member) {
        (
            false,
            format!("The quorum would need a sick member: {}.", names(sick)),
        )
    } else if blocks("data") || super::data::is_corrupt(cluster) {
        (
            false,
            "The members' data differs. Repair that first.".into(),
        )
    } else if blocks("certificates") {
        (
            false,
            "A certificate has expired or a TLS file cannot be loaded. Repair that first.".into(),
        )
    } else if blocks("peer-trust") {
        (
            false,
            "A peer certificate is rejected. Repair that first.".into(),
        )
    } else if let Some(reason) = super::one_sided::hinders_restart(cluster, member)
        .or_else(|| super::one_sided::hinders_handover(cluster, member))
        .or_else(|| super::peer_trust::hinders_restart(cluster, member))
    {
        (false, reason)
    } else if member.is_leader() {
        (true, format!("{counts} It is the leader: restart it last."))
    } else {
        (true, counts)
    }
}
