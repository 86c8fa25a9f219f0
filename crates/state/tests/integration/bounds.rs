//! What clients can create counts for something, and no more once it is gone.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::Node;
use rusd_proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest};
use rusd_proto::etcdserverpb::{PutRequest, RangeRequest, range_request::SortOrder};
use rusd_state::kv::quota::LEASE_COST_BYTES;
use rusd_state::kv::range::{AT_ONCE_NS, RangeRead};
use rusd_state::kv::size::ReplySize;
use rusd_storage::Budget;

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

#[test]
fn one_slice_of_a_keys_only_list_copies_few_long_keys() {
    let mut node = Node::new();
    for n in 1..=80 {
        let put = InternalRaftRequest {
            put: Some(PutRequest {
                key: vec![n; 100_000].into(),
                ..PutRequest::default()
            }),
            ..InternalRaftRequest::default()
        };
        node.apply(put).unwrap();
    }
    for (order, min_mod_revision) in [
        (SortOrder::None, 0),
        (SortOrder::Descend, 0),
        (SortOrder::None, 1),
    ] {
        let mut read = RangeRead::new(RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            keys_only: true,
            sort_order: order.into(),
            min_mod_revision,
            ..RangeRequest::default()
        });
        let (mut size, budget) = (ReplySize::default(), Budget::of_ns(AT_ONCE_NS));
        read.step(node.machine.keys(), &budget, &mut size).unwrap();
        let held_bytes = read.held_bytes() + size.held_bytes();
        assert!(
            (100_000..3_000_000).contains(&held_bytes),
            "{order:?}: {held_bytes}"
        );
    }
}
