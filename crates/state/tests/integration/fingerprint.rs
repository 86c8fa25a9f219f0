//! The fingerprint of restored data tells states apart, and stays the same from release to release.

use crate::common::{Node, auth};
use rusd_model::request;
use rusd_proto::conf_change;
use rusd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest, Member, PutRequest};
use rusd_state::EntryKind;
use std::collections::BTreeSet;

fn put(value: &'static str) -> InternalRaftRequest {
    request::put(PutRequest {
        key: "k".into(),
        value: value.into(),
        ..PutRequest::default()
    })
}

fn fingerprint(members: [u64; 2], requests: &[InternalRaftRequest]) -> u64 {
    let mut node = Node::new();
    for id in members {
        let member = Member {
            id,
            peer_ur_ls: vec![format!("http://m{id}:2380")],
            ..Member::default()
        };
        (node.apply_data(EntryKind::ConfChange, conf_change::founder(member))).unwrap();
    }
    for request in requests {
        node.apply(request.clone()).unwrap();
    }
    node.flush();
    node.restart();
    node.machine.fingerprint().unwrap()
}

#[test]
fn each_part_of_the_state_but_the_members_changes_the_fingerprint() {
    let compaction = CompactionRequest {
        revision: 2,
        physical: false,
    };
    let requests = [
        put("a"),
        request::compact(compaction),
        request::grant(7, 60),
        auth::entry(&["add-user", "root", "none"]),
        request::alarm(1, 1, 9),
    ];
    let prefixes = (0..=requests.len()).map(|it| fingerprint([1, 2], &requests[..it]));
    let all: BTreeSet<u64> = prefixes.chain([fingerprint([1, 2], &[put("b")])]).collect();
    assert_eq!(all.len(), requests.len() + 2);
    // Members of different releases compare this value.
    assert_eq!(fingerprint([3, 4], &requests), 16_822_200_525_118_945_514);
}
