//! A second cluster that serves in the place of this member's, and what the operator reads about it.

use crate::{ClusterId, MemberId};
use rusd_proto::etcdserverpb::Member;
use std::fmt;

/// The most old members that a restore records.
const REPLACED_MAX: usize = 64;

/// What the other side is to this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// A peer that was restored from this cluster's data, into a new cluster.
    Successor,
    /// A caller of the cluster from which this member was restored.
    Predecessor,
    /// A caller that knows this sole member with other data.
    Claimant,
    /// A peer that serves alone, without this cluster's data.
    Emptied,
}

/// A member of the other cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rival {
    /// What it is to this member.
    pub relation: Relation,
    /// Its cluster. The ID may equal this member's.
    pub cluster: ClusterId,
    /// Its peer URLs, joined by commas.
    pub urls: String,
}

impl fmt::Display for Rival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, urls, .. } = self;
        match self.relation {
            Relation::Successor => write!(
                f,
                "the member at {urls} was restored from this cluster's data, and has begun the new cluster {cluster}"
            ),
            Relation::Predecessor => write!(
                f,
                "the member at {urls} still runs the old cluster {cluster}, which a restore has replaced with this one"
            ),
            Relation::Claimant => write!(
                f,
                "this member serves alone, but the member at {urls} knows it with other data, as a member of cluster \
                 {cluster}"
            ),
            Relation::Emptied => write!(
                f,
                "the member at {urls} has lost this cluster's data, and serves alone as cluster {cluster}"
            ),
        }
    }
}

impl Rival {
    /// What ends the conflict while both sides serve.
    pub fn remedy(&self) -> &'static str {
        match self.relation {
            Relation::Successor | Relation::Predecessor => {
                "Choose one cluster, and stop the members of the other. Keep their data. See \"When an old member \
                 returns\" in docs/guides/cluster.md."
            }
            Relation::Claimant | Relation::Emptied => {
                "Stop the member that serves alone, and keep its data. Put its old data back, or replace the member. \
                 See \"When an old member returns\" in docs/guides/cluster.md."
            }
        }
    }

    /// Why this member stops, and how to overrule that. `code` is different for each stop.
    pub fn stop_note(&self, code: u32) -> String {
        let remedy = match self.relation {
            Relation::Successor => {
                "To keep the new cluster, move this member's data aside, and add the member to that cluster. To keep \
                 the old one, stop the restored member"
            }
            _ => {
                "To keep that cluster, put this member's old data back, or replace the member. To keep this member's \
                 data, stop the members of that cluster"
            }
        };
        let flag = overrule_flag(&format!("{code:08x}"));
        format!("{self}. {remedy}, and start this member with {flag}once")
    }
}

/// The flag with this code, as a [stop note](Rival::stop_note) has it. The space keeps a part of a code from matching.
pub fn overrule_flag(code: &str) -> String {
    format!("--overrule-other-cluster={code} ")
}

/// The members of the cluster that a restore of `own` replaces. A restore at a URL that the `old` members do not list
/// is a drill or a clone, and replaces none.
pub fn replaced(old: &[Member], own: &Member) -> Vec<MemberId> {
    let mut urls = old.iter().flat_map(|it| &it.peer_ur_ls);
    match urls.any(|it| own.peer_ur_ls.contains(it)) {
        true => (old.iter().take(REPLACED_MAX).map(|it| MemberId(it.id))).collect(),
        false => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restore_at_a_listed_url_replaces_the_old_members() {
        let member = |id, url: &str| Member {
            id,
            peer_ur_ls: vec![url.to_owned()],
            ..Member::default()
        };
        let old = [member(1, "a"), member(2, "b")];
        assert_eq!(replaced(&old, &member(7, "b")), [MemberId(1), MemberId(2)]);
        assert_eq!(replaced(&old, &member(7, "c")), []);
    }
}
