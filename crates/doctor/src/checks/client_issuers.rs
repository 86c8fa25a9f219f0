//! Which CAs the connected clients depend on. There is no finding if no client has a certificate.

use super::{Findings, Observed, names};
use crate::observed::Member;
use crate::report::Level;
use std::collections::BTreeMap;

fn has_client_tls(member: &Member) -> bool {
    let mut urls = member.listed.client_ur_ls.iter();
    urls.any(|it| it.starts_with("https:") || it.starts_with("unixs:"))
}

/// Several issuers are no fault. The runbook that rotates a CA reads these findings, and relies on their wording.
pub(super) fn count(cluster: &Observed<'_>, found: &mut Findings) {
    let (mut by_issuer, mut unknown) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for member in &cluster.members {
        let counts = cluster.details(member);
        let counts = counts.and_then(|it| it.client_issuers.as_ref());
        for (issuer, count) in counts.into_iter().flatten() {
            by_issuer.entry(issuer).or_default().push((member, *count));
        }
        if counts.is_none() && has_client_tls(member) {
            unknown.push(member);
        }
    }
    // A member that does not report matters only to a reader who would take the others' counts for complete.
    if !by_issuer.is_empty() && !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!("The connections of {} are not counted.", names(unknown)),
            "Start or upgrade them. Only rusd 2.1 or later reports its clients' issuers.",
        );
    }
    for (issuer, counts) in by_issuer {
        let total: u128 = counts.iter().map(|it| u128::from(it.1)).sum();
        let parts = counts.iter();
        let parts = Vec::from_iter(parts.map(|(it, count)| format!("{count} on {}", it.name())));
        let (parts, plural) = (parts.join(", "), if total == 1 { "" } else { "s" });
        // In a finding, backticks enclose a command.
        let issuer = issuer.replace('`', r"\x60");
        found.ok(format!(
            "{total} connection{plural} with a certificate issued by {issuer}: {parts}."
        ));
    }
}
