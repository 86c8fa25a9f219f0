//! Whether any web page can use a member's JSON gateway through a visitor's browser.

use super::{Findings, Groups, Observed, names};
use crate::observed::Exposure;
use crate::report::Level;

pub fn gateway(cluster: &Observed<'_>, found: &mut Findings) {
    let open = Groups::by(cluster, |it| {
        let exposure = it.probe.as_ref().ok()?.exposure?;
        exposure.open_flags().map(String::from)
    });
    for (flags, members) in open.0 {
        let message = Exposure::message(&flags, &names(members));
        found.add(Level::Warning, message, Exposure::REMEDY);
    }
    let unknown = cluster.reachable().filter(|it| it.1.exposure.is_none());
    let unknown = names(unknown.map(|it| it.0));
    if !unknown.is_empty() {
        found.add(
            Level::Unchecked,
            format!("It is not known whether other sites can use the gateway of {unknown}."),
            "Check --cors and --host-whitelist there, or enable auth.",
        );
    }
    found.otherwise_ok("No member lets other sites read keys without a login.");
}
