//! What makes requests fail on a member that has a quorum: its limits, the policies, and any other error.

use super::{Findings, Observed, names, refusals};
use crate::observed::Member;
use crate::recent::Counts;
use crate::report::Level;
use crate::units::bytes;
use std::collections::BTreeMap;

/// A prefix quota or the connection limit is reported from this use on.
const NEARLY_FULL_PERCENT: u8 = 90;
/// The key index is reported from this share of its memory budget on.
const INDEX_PERCENT: f64 = 80.0;
/// A method is reported if both the share and the number of its failed calls reach these.
const ERRORS_PERCENT: u64 = 10;
const ERRORS_MIN: u64 = 5;

const REVEAL: &str = "Log in with the root role, and serve /metrics on the client URL.";

fn recent<'a>(cluster: &'a Observed<'_>, member: &Member) -> Option<&'a Counts> {
    cluster.details(member)?.recent.as_ref()
}

pub(super) fn period(seconds: f64) -> String {
    format!("in the last {:.0} s", seconds.max(1.0))
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The recent rejections with a cause, such as "3 writes in the last 60 s".
fn rejected(cluster: &Observed<'_>, member: &Member, cause: &str, noun: &str) -> Option<String> {
    let recent = recent(cluster, member)?;
    let count = counted(*recent.rejections.get(cause)?, noun);
    Some(format!("{count} {}", period(recent.seconds)))
}

fn gauge(member: &Member, name: &str) -> Option<f64> {
    member.metrics()?.value(name)
}

/// Ends a check that applies only to rusd. It passes only if every rusd member has given its figures.
fn conclude(
    cluster: &Observed<'_>,
    found: &mut Findings,
    is_known: impl Fn(&Member) -> bool,
    [what, ok]: [&str; 2],
) {
    let members = || {
        cluster
            .members
            .iter()
            .filter(|it| it.kind() == Some("rusd"))
    };
    let unknown = names(members().filter(|it| !is_known(it) || recent(cluster, it).is_none()));
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!("{what} is unknown on {unknown}."),
            REVEAL,
        );
    } else if members().next().is_some() {
        found.otherwise_ok(ok);
    }
}

/// Warns before the key index outgrows its part of the memory limit.
fn index(member: &Member, found: &mut Findings) {
    let values = ["bytes", "budget_bytes", "free_keys"]
        .map(|it| gauge(member, &format!("rusd_memory_index_{it}")));
    if let [Some(used), Some(budget), Some(keys)] = values
        && budget > 0.0
        && used * 100.0 >= budget * INDEX_PERCENT
    {
        let (name, used, budget) = (member.name(), bytes(used as i64), bytes(budget as i64));
        let room = match keys as u64 {
            0 => "Further keys use the memory that is meant for load".to_owned(),
            keys => format!("It has room for about {}", counted(keys, "more key")),
        };
        found.add(
            Level::Warning,
            format!("The key index of {name} takes {used}, and its memory budget is {budget}. {room}."),
            "Delete keys and compact the history, or raise the container's memory limit and --memory-limit.",
        );
    }
}

pub fn memory(cluster: &Observed<'_>, found: &mut Findings) {
    let remedy = "Reduce the load, or delete keys and compact the history. Or restart the member with a higher memory \
                  limit.";
    let pressure = |member: &Member| gauge(member, "rusd_memory_pressure");
    for member in &cluster.members {
        let name = member.name();
        if let Some(pressure) = pressure(member).filter(|it| *it > 0.0) {
            let (level, effect) = match pressure >= 2.0 {
                true => (Level::Blocker, "rejects"),
                false => (Level::Warning, "delays"),
            };
            let size = |name| gauge(member, name).map(|it| bytes(it as i64));
            let sizes = size("rusd_memory_used_bytes").zip(size("rusd_memory_limit_bytes"));
            let sizes = sizes.map_or(String::new(), |(used, limit)| {
                format!(": it uses {used} of {limit}")
            });
            found.add(
                level,
                format!("{name} {effect} writes for lack of memory{sizes}."),
                remedy,
            );
        }
        index(member, found);
        if let Some(recent) = recent(cluster, member).filter(|it| it.has_refusals()) {
            refusals::report(&name, recent, true, found);
        } else if let Some(requests) = rejected(cluster, member, "memory", "request") {
            found.add(
                Level::Warning,
                format!("For lack of memory, {name} rejected {requests}."),
                remedy,
            );
        }
        if let Some(clients) = rejected(cluster, member, "evictions", "stalled client") {
            found.add(
                Level::Warning,
                format!("To free memory, {name} disconnected {clients}."),
                "Fix the clients that do not read their responses: the member logs the address of a closed \
                 connection. Or restart the member with a higher memory limit.",
            );
        }
    }
    let texts = ["The memory pressure", "No rusd member is short of memory."];
    conclude(cluster, found, |it| pressure(it).is_some(), texts);
}

pub fn connections(cluster: &Observed<'_>, found: &mut Findings) {
    let counts = |it: &Member| {
        gauge(it, "rusd_client_connections").zip(gauge(it, "rusd_client_connections_limit"))
    };
    let is_high = |(open, limit): &(f64, f64)| {
        *limit > 0.0 && open * 100.0 >= limit * f64::from(NEARLY_FULL_PERCENT)
    };
    for member in &cluster.members {
        let name = member.name();
        let message = if let Some((open, limit)) = counts(member).filter(is_high) {
            format!("{name} has {open} client connections, and serves at most {limit}.")
        } else if let Some(times) = rejected(cluster, member, "connections", "time") {
            format!("{name} reached its connection limit {times}.")
        } else {
            continue;
        };
        let remedy = "Find the client with the most connections in `rusdctl top`, or raise the member's limits on \
                      open files and memory.";
        found.add(Level::Warning, message, remedy);
    }
    let texts = [
        "The number of connections",
        "No rusd member is near its connection limit.",
    ];
    conclude(cluster, found, |it| counts(it).is_some(), texts);
}

/// A sentence for each policy of a kind that has rejected requests, with the sum over the members.
fn rejections(
    cluster: &Observed<'_>,
    kind: &str,
    of: fn(&Counts) -> &BTreeMap<String, u64>,
) -> Vec<String> {
    let mut sums = BTreeMap::<&str, (u64, f64, Vec<&Member>)>::new();
    for member in &cluster.members {
        let Some(recent) = recent(cluster, member) else {
            continue;
        };
        for (subject, count) in of(recent) {
            let (sum, seconds, members) = sums.entry(subject).or_default();
            (*sum, *seconds) = (sum.saturating_add(*count), seconds.max(recent.seconds));
            members.push(member);
        }
    }
    let sentence = |(subject, (sum, seconds, members))| {
        let (requests, period, members) =
            (counted(sum, "request"), period(seconds), names(members));
        format!("The {kind} of {subject} rejected {requests} {period}, on {members}.")
    };
    sums.into_iter().map(sentence).collect()
}

pub(crate) fn prefix_quotas(cluster: &Observed<'_>, found: &mut Findings) {
    let remedy = "Delete keys of the prefix and compact its history, or raise its quota with `rusdctl quota set`.";
    // The usage is replicated, so the member that has applied the most knows it best.
    let known = cluster.reachable().filter_map(|(member, probe)| {
        Some((
            probe.status.raft_applied_index,
            cluster.details(member)?.quotas.as_ref()?,
        ))
    });
    let quotas = known.max_by_key(|it| it.0).map(|it| it.1);
    for quota in quotas.into_iter().flatten() {
        let state = match quota.percent() {
            100.. => "full",
            percent if percent >= u128::from(NEARLY_FULL_PERCENT) => "nearly full",
            _ => continue,
        };
        let size = |it: u64| bytes(it.try_into().unwrap_or(i64::MAX));
        let amounts = match quota.is_bytes {
            true => format!("{} of {}", size(quota.used), size(quota.max)),
            false => format!("{} of {}", quota.used, counted(quota.max, "key")),
        };
        found.add(
            Level::Warning,
            format!("The quota of {} is {state}: {amounts}.", quota.subject),
            remedy,
        );
    }
    for message in rejections(cluster, "quota", |it| &it.quotas) {
        found.add(Level::Warning, message, remedy);
    }
    let texts = [
        "The use of prefix quotas",
        "No prefix quota is full or rejects writes.",
    ];
    conclude(cluster, found, |_| quotas.is_some(), texts);
}

pub(crate) fn rate_limits(cluster: &Observed<'_>, found: &mut Findings) {
    let remedy = "Find the client with `rusdctl top` and slow it down, or raise the limit with `rusdctl limit set`.";
    for message in rejections(cluster, "rate limit", |it| &it.limits) {
        found.add(Level::Warning, message, remedy);
    }
    let texts = [
        "The effect of rate limits",
        "No rate limit rejects requests.",
    ];
    conclude(cluster, found, |_| true, texts);
}

/// A clause for each method with a high share of errors.
fn failing_methods(recent: &Counts) -> Vec<String> {
    let clause = |(method, calls): (&String, &u64)| {
        let errors = recent.errors.iter();
        let errors = errors.filter_map(|(name, count)| {
            Some((name.strip_prefix(method)?.strip_prefix(' ')?, *count))
        });
        let (codes, counts): (Vec<_>, Vec<_>) = errors.unzip();
        let failed = counts.into_iter().fold(0, u64::saturating_add);
        let is_high = failed >= ERRORS_MIN
            && failed.saturating_mul(100) >= calls.saturating_mul(ERRORS_PERCENT);
        is_high.then(|| format!("{failed} of {calls} {method} calls ({})", codes.join(", ")))
    };
    recent.calls.iter().filter_map(clause).collect()
}

pub fn errors(cluster: &Observed<'_>, found: &mut Findings) {
    let mut unknown = Vec::new();
    for (member, _) in cluster.reachable() {
        let Some(recent) = recent(cluster, member) else {
            unknown.push(member);
            continue;
        };
        let (name, methods) = (member.name(), failing_methods(recent).join(" and "));
        if !methods.is_empty() {
            found.add(
                Level::Warning,
                format!("On {name}, {methods} failed {}.", period(recent.seconds)),
                "If you have just removed the cause, run again in a minute. Otherwise resolve any other findings \
                 first. The clients' logs have the full errors.",
            );
        }
        if recent.has_refusals() {
            refusals::report(&name, recent, false, found);
        } else if let Some(writes) = rejected(cluster, member, "queue", "write") {
            found.add(
                Level::Warning,
                format!("{name} is overloaded: it rejected {writes}."),
                "Find the busiest client with `rusdctl top`, and slow it down.",
            );
        }
    }
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!(
                "The share of failed calls is unknown on {}.",
                names(unknown)
            ),
            REVEAL,
        );
    }
    found.otherwise_ok("No member has a high share of failed calls.");
}
