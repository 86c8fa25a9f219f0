//! Decides which cluster the proxy serves: the one that most endpoints last named.
//!
//! An endpoint that is down keeps its vote. Otherwise a restored copy would take over during an outage.

use std::collections::BTreeMap;
use std::fmt;

/// What is known about an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vote {
    /// A dial is awaited.
    Pending,
    /// It has never named a cluster.
    Unknown,
    Cluster(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The dials that are awaited can change the result.
    Undecided,
    /// No endpoint has named a cluster.
    Unknown,
    Tie,
    Cluster(u64),
}

/// The votes, by the URL of the endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Census(BTreeMap<String, Vote>);

impl Census {
    /// An endpoint that stays keeps its vote. New ones are awaited only if no vote is left.
    pub(super) fn set_endpoints(&mut self, urls: &[String]) {
        self.0.retain(|url, _| urls.contains(url));
        let vote = match self.clusters().next() {
            Some(_) => Vote::Unknown,
            None => Vote::Pending,
        };
        for url in urls {
            self.0.entry(url.clone()).or_insert(vote);
        }
    }

    /// A dial begins. Until there is a vote it is awaited, so that the fastest endpoint does not decide alone.
    pub(super) fn dialing(&mut self, url: &str) {
        if self.clusters().next().is_none()
            && let Some(vote) = self.0.get_mut(url)
        {
            *vote = Vote::Pending;
        }
    }

    /// A dial has ended. Returns whether it has changed a vote, and the endpoints now disagree.
    pub(super) fn dialed(&mut self, url: &str, cluster_id: Option<u64>) -> bool {
        let Some(vote) = self.0.get_mut(url) else {
            return false;
        };
        let Some(id) = cluster_id else {
            if *vote == Vote::Pending {
                *vote = Vote::Unknown;
            }
            return false;
        };
        let is_new = std::mem::replace(vote, Vote::Cluster(id)) != Vote::Cluster(id);
        is_new && self.clusters().any(|other| other != id)
    }

    pub(super) fn choice(&self) -> Choice {
        let votes_of = |id| self.clusters().filter(|other| *other == id).count();
        let pending = self.0.values().filter(|it| **it == Vote::Pending).count();
        let first = self.clusters().max_by_key(|id| votes_of(*id));
        let others = self.clusters().filter(|id| Some(*id) != first);
        let second_votes = others.map(votes_of).max().unwrap_or_default();
        match first {
            Some(id) if votes_of(id) > second_votes + pending => Choice::Cluster(id),
            _ if pending > 0 => Choice::Undecided,
            Some(_) => Choice::Tie,
            None => Choice::Unknown,
        }
    }

    /// Whether a new connection may take calls. One that names no cluster may only if there is no other endpoint.
    pub(super) fn admits(&self, cluster_id: Option<u64>) -> bool {
        match cluster_id {
            Some(id) => self.choice() == Choice::Cluster(id),
            None => self.0.len() == 1,
        }
    }

    /// Whether an open connection must close.
    pub(super) fn excludes(&self, cluster_id: Option<u64>) -> bool {
        let is_decided = matches!(self.choice(), Choice::Cluster(_) | Choice::Tie);
        (is_decided || cluster_id.is_none()) && !self.admits(cluster_id)
    }

    fn clusters(&self) -> impl Iterator<Item = u64> {
        self.0.values().filter_map(|vote| match vote {
            Vote::Cluster(id) => Some(*id),
            Vote::Pending | Vote::Unknown => None,
        })
    }
}

/// Describes a disagreement, with its effect and its remedy.
impl fmt::Display for Census {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the proxy's --endpoints name different clusters (")?;
        let mut separator = "";
        for (url, vote) in &self.0 {
            if let Vote::Cluster(id) = vote {
                write!(f, "{separator}{url} is in {id:x}")?;
                separator = ", ";
            }
        }
        match self.choice() {
            Choice::Cluster(id) => write!(f, "), so it serves only {id:x}")?,
            _ => f.write_str("), and it serves none without a majority")?,
        }
        f.write_str(": list only the members of one cluster")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(names: &str) -> Vec<String> {
        names.chars().map(String::from).collect()
    }

    fn of(names: &str) -> Census {
        let mut census = Census::default();
        census.set_endpoints(&urls(names));
        census
    }

    #[test]
    fn the_first_dials_are_awaited_while_they_can_change_the_result() {
        let mut census = of("abc");
        census.dialed("a", Some(1));
        assert_eq!(census.choice(), Choice::Undecided);
        census.dialed("b", Some(1));
        assert_eq!(census.choice(), Choice::Cluster(1));

        let mut census = of("abc");
        census.dialed("a", Some(1));
        assert!(census.dialed("b", Some(2)));
        assert_eq!(census.choice(), Choice::Undecided);
        census.dialed("c", None);
        assert_eq!(census.choice(), Choice::Tie);
        assert!(!census.admits(Some(1)) && census.excludes(Some(1)));
    }

    #[test]
    fn after_a_start_without_members_the_fastest_does_not_decide() {
        let mut census = of("ab");
        census.dialed("a", None);
        census.dialed("b", None);
        assert_eq!(census.choice(), Choice::Unknown);
        census.dialing("a");
        census.dialing("b");
        census.dialed("a", Some(1));
        assert_eq!(census.choice(), Choice::Undecided);
        census.dialed("b", None);
        census.dialing("b");
        assert_eq!(census.choice(), Choice::Cluster(1));
    }

    #[test]
    fn a_copy_does_not_take_over_in_an_outage_but_a_restored_majority_does() {
        let mut census = of("abc");
        for (url, id) in [("a", Some(1)), ("b", Some(1)), ("a", None), ("b", None)] {
            assert!(!census.dialed(url, id));
        }
        assert!(census.dialed("c", Some(2)) && !census.dialed("c", Some(2)));
        assert!(census.admits(Some(1)) && !census.admits(Some(2)));
        census.dialed("a", Some(2));
        assert!(census.admits(Some(2)) && census.excludes(Some(1)));
    }

    #[test]
    fn new_endpoints_leave_open_connections_alone() {
        let mut census = of("a");
        census.dialed("a", Some(1));
        census.set_endpoints(&urls("abc"));
        assert_eq!(census.choice(), Choice::Cluster(1));
        census.set_endpoints(&urls("de"));
        assert!(!census.excludes(Some(1)) && !census.admits(Some(1)));
    }

    #[test]
    fn only_a_sole_endpoint_is_used_without_naming_its_cluster() {
        assert!(of("a").admits(None) && !of("a").excludes(None));
        assert!(!of("ab").admits(None) && of("ab").excludes(None));
    }
}
