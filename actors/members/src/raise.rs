//! Decides whether the members can apply a raise of the revision. etcd and release 2.0.0 cannot.

use rusd_messages::cells::connections::Connection;
use rusd_messages::{MemberId, Published};
use std::collections::BTreeMap;

/// What a member whose state is marked for a raise proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseSupport {
    /// The raise. A member that is absent and cannot apply it gets a later snapshot.
    Quorum,
    /// That the cluster does without the raise, because a connected member cannot apply it.
    Lacking,
    /// Nothing yet. Raft withholds the raise from other members, so it could block the log for ever.
    Unknown,
}

impl RaiseSupport {
    /// A recovery forgets the starts of all other members, so those in `published` are later ones.
    pub fn of(published: &Published, connections: &BTreeMap<MemberId, Connection>) -> Self {
        let applies = |id| published.incarnations.get(&id).map(|it| it.knows_raises());
        let mut connected = connections.iter();
        if connected.any(|(id, it)| it.is_etcd || applies(*id) == Some(false)) {
            return Self::Lacking;
        }
        let voters = published.members.iter().filter(|it| !it.is_learner);
        let able = (voters.clone()).filter(|it| applies(MemberId(it.id)) == Some(true));
        match able.count() > voters.count() / 2 {
            true => Self::Quorum,
            false => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RaiseSupport::{Lacking, Quorum, Unknown};
    use super::*;
    use rusd_proto::Incarnation;
    use rusd_proto::etcdserverpb::Member;

    #[test]
    fn a_raise_needs_a_quorum_that_applies_it_and_no_connected_member_that_does_not() {
        for (members, expected) in [
            ("new", Quorum),
            ("new new absent", Quorum),
            ("new new unpublished", Quorum),
            ("new new absent-old", Quorum),
            ("new unpublished absent", Unknown),
            ("new learner absent", Unknown),
            ("new new etcd", Lacking),
            ("new old new", Lacking),
        ] {
            let (mut published, mut connections) = (Published::default(), BTreeMap::new());
            for (kind, id) in members.split(' ').zip(0..) {
                published.members.push(Member {
                    id,
                    is_learner: kind == "learner",
                    ..Member::default()
                });
                let mark = match kind {
                    "new" | "learner" => Some(Incarnation::RAISE_MARK),
                    "old" | "absent-old" => Some(Incarnation::ADDRESS_LIMITS_MARK),
                    _ => None,
                };
                let start = mark.map(|mark| (MemberId(id), Incarnation { number: 1, mark }));
                published.incarnations.extend(start);
                let connection = Connection {
                    since_ms: 0,
                    version: "3.7.0".to_owned(),
                    is_etcd: kind == "etcd",
                };
                if !kind.starts_with("absent") {
                    connections.insert(MemberId(id), connection);
                }
            }
            let found = RaiseSupport::of(&published, &connections);
            assert_eq!(found, expected, "{members}");
        }
    }
}
