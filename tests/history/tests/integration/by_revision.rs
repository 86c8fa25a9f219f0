//! Histories that one store could have made, and ones that it could not, each wrong in one way.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use crate::made;

use made::{Made, asked, compare, put, read};
use rusd_history::by_revision::check;
use rusd_history::{Outcome, Request, Violation};

/// Two puts of a key: 1 at revision 2, and 2 at revision 3.
fn two_puts() -> Made {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(put(1, "2"), 20..30);
    made
}

#[test]
fn what_one_store_did_is_right() {
    let mut made = two_puts();
    made.then(read(0), 40..50);
    made.then(compare(1, Some("2"), "3"), 40..60);
    made.then(compare(0, None, "4"), 70..80);
    made.then(read(1), 90..100);
    assert_eq!(check(&made.operations, &made.history()), Ok(()));
}

#[test]
fn a_read_may_come_before_or_after_what_is_under_way() {
    let mut made = Made::default();
    made.then(read(0), 0..100);
    made.then(put(1, "1"), 0..100);
    made.then(read(2), 0..100);
    assert_eq!(check(&made.operations, &made.history()), Ok(()));
}

#[test]
fn an_unanswered_write_may_be_there_or_not() {
    let mut made = two_puts();
    made.then(put(2, "3"), 5..6);
    made.operations[2].answer = None;
    assert_eq!(check(&made.operations, &made.history()), Ok(()));
    made.operations.push(asked(3, Request::Put("4".into()), 0));
    assert_eq!(check(&made.operations, &made.history()), Ok(()));
}

#[test]
fn a_lost_write_is_found() {
    let made = two_puts();
    let mut history = made.history();
    history.pop();
    let found = check(&made.operations, &history);
    assert!(
        matches!(found, Err(Violation::Lost { at: None, .. })),
        "{found:?}"
    );
}

#[test]
fn a_write_in_another_place_is_found() {
    let mut made = two_puts();
    let history = made.history();
    made.operations[0].answer.as_mut().unwrap().revision = 3;
    let found = check(&made.operations, &history);
    assert!(
        matches!(found, Err(Violation::Lost { at: Some(2), .. })),
        "{found:?}"
    );
}

#[test]
fn a_doubled_write_is_found() {
    let mut made = two_puts();
    made.then(put(0, "1"), 40..50);
    let history = made.history();
    made.operations.pop();
    let found = check(&made.operations, &history);
    let expected = matches!(
        found,
        Err(Violation::Doubled {
            first: 2,
            second: 4,
            ..
        })
    );
    assert!(expected, "{found:?}");
}

#[test]
fn a_change_that_nobody_asked_for_is_found() {
    let mut made = two_puts();
    let history = made.history();
    made.operations.pop();
    assert_eq!(
        check(&made.operations, &history),
        Err(Violation::Unasked(3))
    );
}

#[test]
fn a_gap_is_found() {
    let made = two_puts();
    let history = &made.history()[1..];
    let gap = Violation::Gap {
        expected: 2,
        found: 3,
    };
    assert_eq!(check(&made.operations, history), Err(gap));
}

#[test]
fn a_stale_read_is_found() {
    let mut made = Made::default();
    made.then(put(0, "1"), 0..10);
    made.then(read(2), 11..50);
    made.then(put(1, "2"), 20..30);
    made.operations[1].start_us = 31;
    let found = check(&made.operations, &made.history());
    assert!(
        matches!(found, Err(Violation::Backwards { .. })),
        "{found:?}"
    );
    made.operations[1].request = Request::ReadLocally;
    assert_eq!(
        check(&made.operations, &made.history()),
        Ok(()),
        "which may be stale"
    );
}

#[test]
fn revisions_against_real_time_are_found() {
    let mut made = two_puts();
    made.operations[0].start_us = 40;
    made.operations[0].answer.as_mut().unwrap().end_us = 50;
    let found = check(&made.operations, &made.history());
    assert!(
        matches!(found, Err(Violation::Backwards { .. })),
        "{found:?}"
    );
}

#[test]
fn an_unanswered_write_before_it_was_asked_for_is_found() {
    let mut made = two_puts();
    made.operations[0].start_us = 40;
    made.operations[0].answer = None;
    let found = check(&made.operations, &made.history());
    assert!(
        matches!(found, Err(Violation::Backwards { .. })),
        "{found:?}"
    );
}

#[test]
fn a_wrong_answer_is_found() {
    let mut made = two_puts();
    made.then(read(0), 40..50);
    let Outcome::Found(Some(kv)) = &mut made.operations[2].answer.as_mut().unwrap().outcome else {
        panic!("the key is there");
    };
    kv.version = 1;
    let found = check(&made.operations, &made.history());
    assert!(matches!(found, Err(Violation::Wrong { .. })), "{found:?}");
}

#[test]
fn a_comparison_that_held_and_should_not_have_is_found() {
    let mut made = two_puts();
    made.operations[1].request = Request::CompareAndSet {
        expected: None,
        value: "2".into(),
    };
    let found = check(&made.operations, &made.history());
    assert!(matches!(found, Err(Violation::Wrong { .. })), "{found:?}");
}

#[test]
fn random_histories_are_right_until_a_read_is_made_stale() {
    for seed in 0..200 {
        let mut made = made::random(seed, 4, 200);
        let history = made.history();
        assert_eq!(check(&made.operations, &history), Ok(()), "seed {seed}");
        if made.make_stale() {
            assert_ne!(check(&made.operations, &history), Ok(()), "seed {seed}");
        }
    }
}
