//! The quota check predicts what a transaction does to a prefix. This compares the prediction with the result.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rusd_model::request;
use rusd_state::kv::validate;
use rusd_state::policy::{Policies, Request, quota};

use super::{quota_of, txn};
use crate::common::Node;

fn operation() -> impl Strategy<Value = String> {
    let key = || "[ab\u{ff}]{1,3}";
    prop_oneof![
        4 => (key(), 0..200usize).prop_map(|(key, bytes)| format!("put-{key}-{bytes}")),
        1 => key().prop_map(|key| format!("del-{key}")),
        1 => (key(), key()).prop_map(|(key, end)| format!("del-{key}-{end}")),
        1 => key().prop_map(|key| format!("del-{key}-\0")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// There are fewer than 128 revisions, so the size of a record does not depend on them.
    #[test]
    fn a_transaction_is_rejected_exactly_if_it_grows_a_prefix_beyond_its_quota(
        prefix in "[ab\u{ff}]{1,2}",
        (max_keys, max_bytes) in (1..4u64, 1..400u64),
        transactions in prop::collection::vec(prop::collection::vec(operation(), 1..6), 1..30),
    ) {
        let (mut node, mut policies) = (Node::new(), Policies::default());
        policies.change(quota_of(super::key(&prefix), max_keys, max_bytes)).unwrap();
        let usage = |node: &Node| quota::usage(node.machine.keys(), &policies.quotas()[0]);
        for mut operations in transactions {
            // Deletes come first. A key that is put and then deleted would count as added.
            operations.sort();
            let txn = txn(&operations.iter().map(String::as_str).collect::<Vec<_>>());
            if validate::txn(&txn, 128).is_err() {
                continue;
            }
            let is_rejected = !quota::exceeded(&policies, node.machine.keys(), Request::Txn(&txn)).is_empty();
            let before = usage(&node);
            node.apply(request::txn(txn)).unwrap().result.unwrap();
            let after = usage(&node);
            let is_beyond = after.keys > before.keys.max(max_keys) || after.bytes > before.bytes.max(max_bytes);
            prop_assert_eq!(is_rejected, is_beyond, "{:?}: {:?} to {:?}", operations, before, after);
        }
    }
}
