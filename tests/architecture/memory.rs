//! Bounds come from the `MemoryBudget` that a part is given, and `too many requests` from `Overload`.

use crate::assert_only;
use crate::tree::{Source, Violation};

/// The owners of the limit, and the programs that are no member.
const OWNERS: &[&str] = &[
    "actors/messages/src/memory/",
    "server/process/src/",
    "proxy/",
    "fuzz/",
];

const SCALING: &[&str] = &[
    ". scale (",
    ". scale_usize (",
    ". scale_buffer (",
    "limit . share (",
];
/// What makes a budget, or keeps one for a whole process.
const CHOOSING: &[&str] = &[
    "limit_memory (",
    "Lock < MemoryBudget",
    "Lock < MemoryLimit",
];
const REFUSING: &[&str] = &[
    "Err (EtcdError :: TooManyRequests)",
    "=> EtcdError :: TooManyRequests",
];

fn uses(source: &Source, phrases: &[&str]) -> Vec<Violation> {
    if source.is_test() || OWNERS.iter().any(|it| source.path.starts_with(it)) {
        return Vec::new();
    }
    let text = source.product().to_string();
    let found = phrases.iter().filter(|it| text.contains(**it));
    found
        .map(|it| source.at(1, format!("uses `{it}`")))
        .collect()
}

fn all(sources: &[Source], phrases: &[&str]) -> Vec<Violation> {
    sources.iter().flat_map(|it| uses(it, phrases)).collect()
}

#[test]
fn only_the_budget_derives_bounds_from_the_memory_limit() {
    crate::with_sources(|sources| {
        assert_only(&all(sources, SCALING), []);
    });
}

#[test]
fn only_the_programs_choose_the_budget() {
    crate::with_sources(|sources| {
        let programs = ["src/server/mod.rs", "src/server/proxy/mod.rs"];
        assert_only(
            &all(sources, CHOOSING),
            programs.map(|it| (it, "limit_memory")),
        );
    });
}

#[test]
fn a_new_refusal_is_counted() {
    crate::with_sources(|sources| {
        // The first only recognizes one. The pool has counted that of the second.
        let known = [
            "actors/lease/src/actor.rs",
            "server/net/src/listen/memory/receiving.rs",
        ];
        let mut found = all(sources, REFUSING);
        found.retain(|it| !known.contains(&&*it.path));
        assert_only(&found, []);
    });
}

#[test]
fn a_private_bound_and_an_uncounted_refusal_are_reported() {
    let found = |text, phrases| uses(&Source::new("src/x.rs", text), phrases).len();
    assert_eq!(found("fn f() { limit.scale(7) }", SCALING), 1);
    assert_eq!(
        found("static B: OnceLock<MemoryBudget> = f();", CHOOSING),
        1
    );
    assert_eq!(
        found("fn f() { Err(EtcdError::TooManyRequests) }", REFUSING),
        1
    );
}
