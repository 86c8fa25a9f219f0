//! `--auto-membership`. A cluster without the flag has no such finding.

use super::{Findings, Observed, names};
use crate::observed::Member;
use crate::report::Level;
use rusd_proto::rusdpb::MembershipStatus;
use std::collections::BTreeSet;

const DECISIONS_MAX: usize = 16;

pub(crate) fn automatic(cluster: &Observed<'_>, found: &mut Findings) {
    let status = |member: &Member| cluster.details(member)?.membership.as_ref();
    let all: Vec<_> = cluster
        .members
        .iter()
        .filter_map(|it| Some((it, status(it)?)))
        .collect();
    let Some(&(_, first)) = all.iter().min_by_key(|it| !it.0.is_leader()) else {
        return;
    };
    let is_manual = |it: &&Member| {
        cluster
            .details(it)
            .is_some_and(|it| !it.settings.is_empty() && it.membership.is_none())
    };
    let manual = names(
        cluster
            .members
            .iter()
            .filter(|it| !it.listed.is_standby())
            .filter(is_manual),
    );
    let finish = "Run this release with --auto-membership on every member. Until then, use `etcdctl member`.";
    if !first.off.is_empty() {
        found.add(
            Level::Warning,
            format!("Automatic membership is off: {}.", first.off),
            finish,
        );
    } else if !manual.is_empty() {
        found.add(
            Level::Warning,
            format!("--auto-membership is not set on {manual}."),
            finish,
        );
    } else if first.intended.is_empty() {
        found.add(
            Level::Unchecked,
            "Automatic membership is not on yet.",
            "Run again when all members are healthy.",
        );
    }
    for pending in &first.pending {
        let remedy = "Wait for the change. If it stays, start the missing members, or run `rusdctl resize` again.";
        found.add(
            Level::Warning,
            format!("The membership is not as intended: {pending}."),
            remedy,
        );
    }
    for waiting in &first.waiting {
        found.add(
            Level::Warning,
            format!("{waiting}."),
            "Follow that advice, or stop the process if it is not needed.",
        );
    }
    tokens(cluster, found);
    let (intended, history) = (first.intended.join(", "), &first.history);
    found.otherwise_ok(format!(
        "The members are the intended ones: {intended}. The history ID is {history}."
    ));
    for (member, status) in all.iter().filter(|_| !first.intended.is_empty()) {
        list(member, status, &first.intended, found);
    }
    last_decisions(&all, found);
}

/// Compares with the member whose token the fewest others reject.
fn tokens(cluster: &Observed<'_>, found: &mut Findings) {
    let reports = cluster
        .members
        .iter()
        .filter_map(|it| Some((it, &cluster.details(it)?.other_tokens)));
    let rejected = reports.filter(|it| !it.1.is_empty());
    if let Some((usual, ids)) = rejected.min_by_key(|it| (it.1.len(), !it.0.is_leader())) {
        let odd = names(
            cluster
                .members
                .iter()
                .filter(|it| ids.contains(&it.listed.id)),
        );
        found.add(
            Level::Warning,
            format!(
                "--auto-membership-token of {odd} differs from that of {}. A leader cannot replace or move a member \
                 with another token.",
                usual.name()
            ),
            "Set the same token on all members.",
        );
    }
}

fn last_decisions(all: &[(&Member, &MembershipStatus)], found: &mut Findings) {
    let mut decisions: Vec<_> = all
        .iter()
        .flat_map(|it| it.1.decisions.iter().map(|one| (it.0, one)))
        .collect();
    decisions.sort_by_key(|it| it.1.age_seconds);
    for (member, decision) in decisions.into_iter().take(DECISIONS_MAX) {
        found.ok(format!(
            "{} s ago, {} decided to {}.",
            decision.age_seconds,
            member.name(),
            decision.text
        ));
    }
}

/// A list that lacks members is a risk only without a discovery name: the listed ones could bootstrap again.
fn list(member: &Member, status: &MembershipStatus, intended: &[String], found: &mut Findings) {
    let (listed, intended) = (
        BTreeSet::from_iter(&status.list),
        BTreeSet::from_iter(intended),
    );
    let fault = match (listed == intended, status.wrong_urls.is_empty()) {
        (true, true) => return,
        (_, false) => format!(
            "it has other peer URLs for {}",
            status.wrong_urls.join(", ")
        ),
        (false, _) => format!("it lists {}", status.list.join(", ")),
    };
    let message = format!(
        "--initial-cluster of {} is out of date: {fault}.",
        member.name()
    );
    match status.has_discovery {
        true => found.ok(format!("{message} Its discovery name finds the members.")),
        false => found.add(
            Level::Warning,
            message,
            "List the intended members before its next start.",
        ),
    }
}
