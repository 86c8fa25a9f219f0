//! Reads the membership from etcd's v2 store. etcd 3.5 goes by that store: its backend may list members that were
//! removed, and learners that were promoted.

use rusd_proto::ids::MemberId;
use rusd_proto::member_json::MemberJson;
use rusd_state::members::Roster;
use serde_json::{Map, Value};

/// The members, removed ids and cluster version in the JSON of a v2 store. None if it is not such a store.
pub fn v2_roster(json: &[u8]) -> Option<Roster> {
    let store: Value = serde_json::from_slice(json).ok()?;
    let cluster = &store["Root"]["Children"]["0"]["Children"];
    let id = |hex: &str| u64::from_str_radix(hex, 16).ok();
    let mut roster = Roster {
        cluster_version: cluster["version"]["Value"].as_str().map(str::to_owned),
        ..Roster::default()
    };
    for (hex, node) in cluster["members"]["Children"].as_object()? {
        let mut member = Map::from_iter([("id".to_owned(), Value::from(id(hex)?))]);
        for part in ["raftAttributes", "attributes"] {
            if let Some(text) = node["Children"][part]["Value"].as_str() {
                member.extend(serde_json::from_str::<Map<String, Value>>(text).ok()?);
            }
        }
        let member: MemberJson = serde_json::from_value(member.into()).ok()?;
        roster.members.push(member.into());
    }
    let removed = cluster["removed_members"]["Children"].as_object();
    for hex in removed.into_iter().flat_map(Map::keys) {
        roster.removed.push(MemberId(id(hex)?));
    }
    roster.members.sort_by_key(|member| member.id);
    roster.removed.sort_unstable();
    Some(roster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_proto::etcdserverpb::Member;

    #[test]
    fn pp_29_a_v2_store_gives_back_its_roster() {
        let member = |id, is_learner| Member {
            id,
            is_learner,
            name: format!("m{id}"),
            peer_ur_ls: vec![format!("http://m{id}:2380")],
            client_ur_ls: vec![format!("http://m{id}:2379")],
        };
        let roster = Roster {
            members: vec![member(2, true), member(u64::MAX, false)],
            removed: vec![MemberId(3), MemberId(0x1f)],
            cluster_version: Some("3.5.0".to_owned()),
            downgrade_target: None,
        };
        assert_eq!(v2_roster(&crate::v2_store::encode(&roster)), Some(roster));
        assert_eq!(v2_roster(b"{}"), None);
    }
}
