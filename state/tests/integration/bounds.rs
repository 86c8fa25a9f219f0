//! What clients can create counts for something, and no more once it is gone.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::Node;
use rusd_proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest};
use rusd_state::kv::quota::LEASE_COST_BYTES;

fn used_bytes(node: &mut Node) -> u64 {
    node.flush();
    node.machine.views().peek().sizes().used_bytes()
}

#[test]
fn l_02_a_lease_takes_of_the_quota_for_as_long_as_it_exists() {
    let mut node = Node::new();
    assert_eq!(used_bytes(&mut node), 0);
    for id in 1..=100 {
        let grant = InternalRaftRequest {
            lease_grant: Some(LeaseGrantRequest { id, ttl: 60 }),
            ..InternalRaftRequest::default()
        };
        node.apply(grant).unwrap();
    }
    assert_eq!(used_bytes(&mut node), 100 * LEASE_COST_BYTES);
    node.restart();
    assert_eq!(
        node.machine.views().peek().sizes().used_bytes(),
        100 * LEASE_COST_BYTES,
        "from the first view on"
    );
    for id in 1..=100 {
        let revoke = InternalRaftRequest {
            lease_revoke: Some(LeaseRevokeRequest { id }),
            ..InternalRaftRequest::default()
        };
        node.apply(revoke).unwrap();
    }
    assert_eq!(used_bytes(&mut node), 0);
}
