//! Why a process has no leader. A forced recovery is named only when a majority has answered without its data.

use super::{Answer, Autopilot, Member, Report, State, View, names};
use rusd_proto::quorum::majority;

const RUNBOOK: &str = "A majority has started without usable data: check that their volumes are mounted. If those are \
                       lost for good, follow \"Recovering from quorum loss\" in docs/guides/runbooks.md";
/// A forced member tells all old ones that they are removed. Forcing an old one would stop the new cluster.
const SUCCEEDED: &str = "Members were told that they are removed. If another member was forced to form a new cluster, \
                         stop this one and do not force it: see \"When an old member returns\" in docs/guides/cluster.md.";

impl Autopilot {
    /// What each member answers that does not run Raft, and what to do.
    pub(super) fn absences(&self) -> String {
        let known = self.view().or_else(|| Some(self.peers.running().next()?.1));
        let voters: Vec<_> = match known {
            Some(view) => view.voters().map(|it| (&it.name, &it.urls)).collect(),
            None => self
                .config
                .list
                .iter()
                .map(|it| (&it.name, &it.urls))
                .collect(),
        };
        let lacks_data =
            |it: &Report| matches!(it.state, State::Empty { .. } | State::Unusable { .. });
        let possible = voters
            .iter()
            .filter(|it| !self.peers.at(it.1).is_some_and(lacks_data));
        if possible.count() < majority(voters.len()) {
            let was_told = |it: &Report| {
                matches!(
                    it.state,
                    State::Unusable {
                        is_removed: true,
                        ..
                    }
                )
            };
            return match voters
                .iter()
                .filter_map(|it| self.peers.at(it.1))
                .any(was_told)
            {
                true => format!("{SUCCEEDED} Otherwise: {RUNBOOK}"),
                false => RUNBOOK.to_owned(),
            };
        }
        let cause = |(name, urls): &(&String, &Vec<String>)| match self.peers.answer_at(urls)? {
            Answer::Failed(error) => Some(format!("{name}: {error}. ")),
            _ => None,
        };
        let causes: String = voters.iter().filter_map(cause).collect();
        format!("{causes}See \"No quorum\" in docs/guides/cluster.md")
    }

    /// For a member that runs Raft. None while an election is the likely cause.
    pub(super) fn why_leaderless(&self, view: &View, own: &Member) -> Option<String> {
        let (label, recorded) = (own.label(), own.urls.join(","));
        let absent = names(view.voters().filter(|it| !view.reaches(it.id)));
        let history = self.owner_in(view).history;
        let leader = self
            .peers
            .leaders()
            .find(|it| (it.0.owner.history, it.1.cluster) == (history, view.cluster));
        let has_moved = own.urls != self.config.own.urls;
        let is_original =
            |it: &Report| it.process != self.config.process && it.owner.member == own.id;
        let differs = |it: &Report| it.cluster_token != self.config.cluster_token;
        let cause = if let Some(other) = self.occupant(view, &self.config.own.urls, own.id) {
            format!(
                "this process has the data of {label}, but the peer URL of {}. If volumes are swapped, stop those \
                 members and give each its own",
                other.label()
            )
        } else if self.peers.at(&own.urls).is_some_and(is_original) {
            format!(
                "this process runs on a copy of the data of {label}, which answers at {recorded}. See \"Copies and \
                 stale volumes\" in docs/guides/cluster.md"
            )
        } else if has_moved && leader.is_some_and(|it| differs(it.0)) {
            format!(
                "this process has the data of {label} at {recorded}, whose cluster has another \
                 --initial-cluster-token. It is another cluster's volume, or a copy. To move that member here, set \
                 the same token"
            )
        } else if absent.is_empty() || self.health.leader_age_ms() < self.config.timeout_ms {
            return None;
        } else if has_moved {
            format!(
                "the cluster has recorded {label} at {recorded}, and only a quorum of the other voters can move it. \
                 If they are too few, start it at that URL and run `etcdctl member update` first. {}",
                self.absences()
            )
        } else if let Some((leader, _)) = leader {
            format!(
                "the leader {} has not confirmed this member at {recorded} yet: check DNS and the firewall. {}",
                leader.own.name,
                self.absences()
            )
        } else {
            format!(
                "there is no leader, and no connection to {absent}. {}",
                self.absences()
            )
        };
        Some(cause)
    }
}
