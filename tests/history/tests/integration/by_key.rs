//! Registers that behave and ones that do not; revisions are not looked at.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::made;

use made::{Made, asked, compare, put, read};
use rusd_history::by_key::{OPERATIONS_MAX, check};
use rusd_history::{Outcome, Request, Violation};

fn is_unordered(made: &Made) -> bool {
    match check(&made.operations) {
        Ok(()) => false,
        Err(Violation::Unordered { stuck, .. }) => !stuck.is_empty(),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn an_order_is_found_whatever_the_answers_came_in() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..90);
    made.then(read(1), 10..20);
    made.then(compare(2, Some("1"), "2"), 0..100);
    made.then(read(1), 30..40);
    made.then(compare(3, Some("1"), "3"), 10..95);
    assert!(!is_unordered(&made));
}

#[test]
fn a_read_of_what_was_overwritten_is_found() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(read(2), 11..60);
    made.then(put(1, "2"), 20..30);
    assert!(!is_unordered(&made));
    made.operations[1].start_us = 31;
    assert!(is_unordered(&made));
}

#[test]
fn two_reads_that_disagree_on_the_order_are_found() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..100);
    made.then(read(2), 10..20);
    made.then(put(1, "2"), 0..100);
    made.then(read(2), 30..40);
    made.then(read(3), 50..60);
    assert!(!is_unordered(&made));
    made.operations[4].answer = made.operations[1].answer.clone();
    made.operations[4].answer.as_mut().unwrap().end_us = 60;
    assert!(is_unordered(&made), "it is 1 again after it was 2");
}

#[test]
fn two_winners_of_one_comparison_are_found() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(compare(0, Some("1"), "2"), 20..40);
    made.then(compare(1, Some("1"), "3"), 20..40);
    assert!(!is_unordered(&made));
    made.operations[2].answer.as_mut().unwrap().outcome = Outcome::Written;
    assert!(is_unordered(&made));
}

#[test]
fn a_loser_of_a_comparison_that_holds_is_found() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(compare(0, Some("2"), "3"), 20..40);
    assert!(!is_unordered(&made));
    made.operations[1].request = Request::CompareAndSet {
        expected: Some("1".into()),
        value: "3".into(),
    };
    assert!(is_unordered(&made));
}

#[test]
fn an_unanswered_write_counts_from_when_it_was_seen() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(read(2), 15..20);
    made.then(put(1, "2"), 12..13);
    made.then(compare(3, Some("2"), "3"), 12..13);
    made.then(read(2), 50..60);
    for unanswered in [2, 3] {
        made.operations[unanswered].answer = None;
    }
    made.operations.push(asked(1, Request::Put("4".into()), 14));
    assert!(!is_unordered(&made));
    made.then(read(2), 70..80);
    let first = made.operations[1].answer.clone();
    made.operations.last_mut().unwrap().answer = first;
    made.operations
        .last_mut()
        .unwrap()
        .answer
        .as_mut()
        .unwrap()
        .end_us = 80;
    assert!(is_unordered(&made), "it is 1 again after it was 3");
}

#[test]
fn a_value_out_of_nowhere_is_found() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(read(0), 20..30);
    made.operations.remove(0);
    assert!(is_unordered(&made));
}

#[test]
fn random_registers_are_right_until_a_read_is_made_stale() {
    for seed in 0..200 {
        let mut made = made::random(seed, 4, OPERATIONS_MAX);
        assert!(!is_unordered(&made), "seed {seed}");
        if made.make_stale() {
            assert!(is_unordered(&made), "seed {seed}");
        }
    }
}
