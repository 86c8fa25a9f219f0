//! What clients can create counts for something, and no more once it is gone.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::Node;
use prost::Message;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest};
use rusd_proto::etcdserverpb::{PutRequest, RangeRequest};
use rusd_state::EntryKind;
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

/// The work of a range, in slices of a nominal microsecond.
fn slices(node: &Node, request: &RangeRequest) -> usize {
    let (mut read, mut size) = (RangeRead::new(request.clone()), ReplySize::default());
    let mut step = || read.step(node.machine.keys(), &Budget::of_ns(1_000), &mut size);
    let unfinished = std::iter::from_fn(|| step().unwrap().is_none().then_some(()));
    unfinished.count() + 1
}

#[test]
fn kv_r05_the_first_key_in_any_order_is_found_without_a_walk_of_the_others() {
    let put = |node: &mut Node, n: i64| {
        let key = format!("k/{:016x}", n.wrapping_mul(0x1e37_79b9_7f4a_7c15)).into();
        let put = InternalRaftRequest {
            put: Some(PutRequest {
                key,
                ..PutRequest::default()
            }),
            ..InternalRaftRequest::default()
        };
        node.apply_unchecked(EntryKind::Request, put.encode_to_vec().into())
            .unwrap();
    };
    let work = [2_000, 20_000].map(|keys| {
        let (mut node, mut work) = (Node::new(), Vec::new());
        (0..keys).for_each(|n| put(&mut node, n));
        for target in [
            SortTarget::Key,
            SortTarget::Create,
            SortTarget::Mod,
            SortTarget::Version,
        ] {
            // The filters are those of a lock: its last waiter, and the one whose turn has come.
            for (order, revision, max_create_revision, min_mod_revision) in [
                (SortOrder::Ascend, 0, 0, 0),
                (SortOrder::Descend, 0, 0, 0),
                (SortOrder::Descend, keys, 0, 0),
                (SortOrder::Descend, 0, keys, 0),
                (SortOrder::Descend, 0, 1, 0),
                (SortOrder::None, 0, 0, keys),
            ] {
                let request = RangeRequest {
                    key: "k/".into(),
                    range_end: "k0".into(),
                    limit: 1,
                    sort_target: target.into(),
                    sort_order: order.into(),
                    revision,
                    max_create_revision,
                    min_mod_revision,
                    ..RangeRequest::default()
                };
                // The first read computes what later ones use. A write costs them only its own path.
                slices(&node, &request);
                put(&mut node, 7);
                work.push((slices(&node, &request), request));
            }
        }
        work
    });
    for ((usual, _), (large, request)) in work[0].iter().zip(&work[1]) {
        assert!(*large <= 3 * usual, "{usual}, then {large}: {request:?}");
    }
}

#[test]
fn a_13_holders_share_a_role_and_a_batch_has_its_last_version_only() {
    let mut node = Node::new();
    let mut apply = |words: &[&str]| {
        let data = common::auth::entry(words).encode_to_vec().into();
        node.apply_unchecked(EntryKind::Request, data)
            .unwrap()
            .result
            .unwrap();
        node.machine.auth().heap_bytes()
    };
    apply(&["add-role", "app"]);
    let mut holder =
        |name| apply(&["add-user", name, "none"]).abs_diff(apply(&["grant", name, "app"]));
    let of_empty_role = holder("ann");
    for n in 0..300 {
        apply(&["permit", "app", &n.to_string(), "", "READ"]);
    }
    let before = apply(&["add-user", "bob", "none"]);
    assert_eq!(apply(&["grant", "bob", "app"]) - before, of_empty_role);
    for words in [["delete-user", "ann"], ["delete-user", "bob"]] {
        apply(&words);
    }
    node.machine.seal();
    let bytes = node.machine.unwritten_bytes();
    assert!((300 * 6..300 * 20).contains(&bytes), "{bytes}");
    node.apply(common::auth::entry(&["delete-role", "app"]))
        .unwrap();
    assert_eq!(node.machine.auth().heap_bytes(), 0);
}
