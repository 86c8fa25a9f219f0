//! Whether each member listens on the peer URLs that the cluster has recorded for it.

use super::{Findings, Observed, names};
use crate::observed::{Member, Observer};
use crate::report::Level;

pub fn listening(cluster: &Observed<'_>, found: &mut Findings) {
    let mut unknown = Vec::new();
    for member in &cluster.members {
        let dead = match &member.probe {
            Ok(_) => {
                let tried = cluster
                    .details(member)
                    .and_then(|it| it.dead_peer_urls.clone());
                tried.or_else(|| by_command_line(member))
            }
            // Its own connections show that it runs.
            Err(error) if cluster.observer == Observer::Member && cluster.is_connected(member) => {
                Some(vec![(member.listed.peer_ur_ls.join(", "), error.clone())])
            }
            Err(_) => continue,
        };
        unknown.extend(dead.is_none().then_some(member));
        for (url, error) in dead.into_iter().flatten() {
            found.add(
                Level::Warning,
                format!("{} cannot be reached at its recorded peer URL {url}: {error}.", member.name()),
                format!(
                    "If its address has changed, run `etcdctl member update {:x} --peer-urls=URL` with the new one. \
                     Otherwise check --listen-peer-urls and the firewall.",
                    member.listed.id
                ),
            );
        }
    }
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!(
                "The recorded peer URLs of {} were not verified.",
                names(unknown)
            ),
            "Compare `etcdctl member list` with each member's --listen-peer-urls.",
        );
    }
    found.otherwise_ok("Each examined member listens on its recorded peer URLs.");
}

/// For a member that does not try its URLs. None if a name, a wildcard address or a proxy may lead to its listener.
fn by_command_line(member: &Member) -> Option<Vec<(String, String)>> {
    let mut dead = Vec::new();
    for url in &member.listed.peer_ur_ls {
        let listeners = member.flag("listen-peer-urls")?;
        if listeners.split(',').any(|it| it == url) {
            continue;
        }
        let advertised = member.flag("initial-advertise-peer-urls")?;
        let may_lead_to = |listener: &str| match address(listener).zip(address(url)) {
            Some((own, recorded)) if !own.ip().is_unspecified() => own == recorded,
            _ => listener.rsplit(':').next() == url.rsplit(':').next(),
        };
        if advertised.split(',').any(|it| it == url) || listeners.split(',').any(may_lead_to) {
            return None;
        }
        dead.push((url.clone(), format!("it listens on {listeners}")));
    }
    Some(dead)
}

fn address(url: &str) -> Option<core::net::SocketAddr> {
    url.split_once("://")?.1.parse().ok()
}
