//! Whether the members accept each other's present certificates. Their open connections do not show that.

use super::{Findings, Observed, names};
use crate::facts::{Details, TlsRefusal};
use crate::observed::Member;
use crate::report::Level;

fn refusals<'a>(cluster: &'a Observed<'_>, of: &Member) -> Option<&'a [(u64, TlsRefusal)]> {
    cluster.details(of)?.tls_refusals.as_deref()
}

/// Another server may have taken the address of a member that is down.
fn runs(cluster: &Observed<'_>, member: &Member) -> bool {
    member.probe.is_ok() || cluster.is_connected(member)
}

fn is_unverified(cluster: &Observed<'_>, from: &Member, to: &Member) -> bool {
    let details = cluster.details(from);
    details.is_some_and(|it| it.tls_unverified.contains(&to.listed.id))
}

/// Why a healthy member may not be able to rejoin the healthy voters.
pub(super) fn hinders_restart(cluster: &Observed<'_>, member: &Member) -> Option<String> {
    let is_in_doubt = |it: &&Member| {
        it.is_healthy()
            && (is_unverified(cluster, member, it) || is_unverified(cluster, it, member))
    };
    let peers = names(cluster.voters().filter(is_in_doubt));
    (member.is_healthy() && !peers.is_empty())
        .then(|| format!("No new TLS connection with {peers} was completed. Run doctor again."))
}

/// Why `verifier` rejects the certificate of `owner`, in either direction of a connection.
fn rejection<'a>(cluster: &'a Observed<'_>, verifier: &Member, owner: &Member) -> Option<&'a str> {
    let of_dial = |from: &Member, to: &Member| {
        let mut all = refusals(cluster, from)?.iter();
        Some(&all.find(|it| runs(cluster, to) && it.0 == to.listed.id)?.1)
    };
    match (of_dial(verifier, owner), of_dial(owner, verifier)) {
        (Some(TlsRefusal::ByCaller(error)), _) => Some(error),
        (_, Some(TlsRefusal::ByPeer)) => {
            Some("it closes new connections, see `rejected connection` in its log")
        }
        _ => None,
    }
}

fn has_peer_tls(member: &Member) -> bool {
    let mut urls = member.listed.peer_ur_ls.iter();
    urls.any(|it| it.starts_with("https:") || it.starts_with("unixs:"))
}

fn remedy(error: &str, verifiers: &[&Member], owner: &str) -> String {
    let all = names(verifiers.iter().copied());
    if error.contains("has expired or is not yet valid") {
        return format!("Check the clock of {all}, or renew the certificate of {owner}.");
    }
    let etcd = names(
        verifiers
            .iter()
            .copied()
            .filter(|it| it.kind() == Some("etcd")),
    );
    let restart = match etcd.is_empty() {
        true => "Neither needs a restart".into(),
        false => format!(
            "etcd reads its CA file only at its start, so a new CA needs a restart of {etcd}"
        ),
    };
    format!(
        "Add its CA to the --peer-trusted-ca-file of {all}, or give {owner} a valid certificate that names its \
         address. {restart}. See docs/guides/tls.md."
    )
}

pub(super) fn handshakes(cluster: &Observed<'_>, found: &mut Findings) {
    if cluster.members.len() < 2 || !cluster.members.iter().any(has_peer_tls) {
        return;
    }
    for owner in &cluster.members {
        let name = owner.name();
        let rejections = super::Groups::by(cluster, |verifier| {
            rejection(cluster, verifier, owner).map(str::to_owned)
        });
        for (error, verifiers) in rejections.0 {
            let (remedy, verifiers) = (remedy(&error, &verifiers, &name), names(verifiers));
            found.add(
                Level::Blocker,
                format!(
                    "The peer certificate of {name} is rejected by {verifiers}: {error}. A connection between them \
                     cannot be opened again, as after a restart."
                ),
                remedy,
            );
        }
        let callers = names(cluster.members.iter().filter(|it| {
            let fails = |it: &Details| it.undialable.contains(&owner.listed.id);
            is_unverified(cluster, it, owner) || cluster.details(it).is_some_and(fails)
        }));
        if runs(cluster, owner) && !callers.is_empty() {
            found.add(
                Level::Unchecked,
                format!("No new TLS connection from {callers} to {name} was completed in time."),
                "Run doctor again when these members respond quickly.",
            );
        }
    }
    let reachable = cluster.reachable().map(|it| it.0);
    let unknown = names(reachable.filter(|it| refusals(cluster, it).is_none()));
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!("It is unknown whether {unknown} can open new TLS connections to all peers."),
            "Compare the peer certificates and CA files. Only rusd 2.0 or later reports this, to the root role.",
        );
    }
    found.otherwise_ok("No running member rejects the present peer certificate of another.");
}
