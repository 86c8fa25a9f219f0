//! Product code deletes, truncates, overwrites and moves files only in the places that `docs/dev/irreversible.md`
//! lists. A place is a file and its number of such calls, so that a further call needs a review too.

use crate::tree::Source;
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};

const PAGE: &str = "docs/dev/irreversible.md";

/// The calls of the system, and the project's wrappers that take any path.
#[rustfmt::skip]
const CALLS: &[&str] = &[
    "remove_file", "remove_dir", "remove_dir_all", "unlink", "unlinkat", "set_len", "ftruncate", "PUNCH_HOLE", "TRUNC",
    "O_TRUNC", "renameat", "renameat_with", "fs::rename", "fs::write", "fs::copy", "File::create", "libc::truncate",
    "files::rename", "remove_if_there", "remove_tree", "destroy", "remove_checkpoint", "delete_stream",
    "own_files::clear", "own_files::delete", "own_files::delete_entry",
];
/// Methods that collections have too, as they are written for files and archives.
#[rustfmt::skip]
const PHRASES: &[&str] = &[
    ". truncate ( true", "file . truncate (", "writer . truncate (", "DefaultFileSystem . delete (",
    "DefaultFileSystem . rename (", "objects . delete (", "store . delete (", "file . remove ( )",
    "history . remove ( )",
];

fn words(tokens: TokenStream) -> String {
    let word = |token| match token {
        TokenTree::Group(it) if it.delimiter() == Delimiter::Parenthesis => {
            format!("( {}) ", words(it.stream()))
        }
        TokenTree::Group(it) => words(it.stream()),
        TokenTree::Literal(_) => String::new(),
        other => format!("{other} "),
    };
    tokens.into_iter().map(word).collect()
}

fn count(source: &Source) -> usize {
    let (names, text) = (source.product_names(), words(source.product()));
    let is_mentioned = |call: &&&str| call.split("::").all(|it| text.contains(it));
    let uses = |call: &&str| {
        let named = names.iter().filter(|name| name.contains(call));
        named.count() - text.matches(&format!("fn {call} ")).count()
    };
    let phrases = PHRASES
        .iter()
        .filter(|it| text.contains(**it))
        .map(|it| text.matches(it).count());
    CALLS
        .iter()
        .filter(is_mentioned)
        .map(uses)
        .chain(phrases)
        .sum()
}

fn is_product(source: &Source) -> bool {
    !source.is_test() && !source.path.ends_with("/build.rs") && !source.path.contains("/examples/")
}

/// The cells of each row: action, evidence, other explanations, tests and places.
fn rows() -> Vec<[String; 5]> {
    let page = std::fs::read_to_string(crate::root().join(PAGE)).unwrap();
    let cells = |line: &str| {
        Vec::from_iter(
            line.trim_matches('|')
                .split('|')
                .map(|it| it.trim().to_owned()),
        )
    };
    let lines = page.lines().filter(|it| it.starts_with('|')).skip(2);
    lines.map(|it| cells(it).try_into().unwrap()).collect()
}

#[test]
fn files_are_destroyed_only_in_the_listed_places() {
    crate::with_sources(|sources| {
        let mut counts = BTreeMap::<String, (usize, usize)>::new();
        for source in sources.iter().filter(|it| is_product(it)) {
            counts.entry(source.path.clone()).or_default().0 = count(source);
        }
        for [.., places] in rows() {
            for (path, number) in places.split(", ").filter_map(|it| it.split_once("` (")) {
                let number: usize = number.trim_end_matches(')').parse().unwrap();
                counts.entry(path.replace('`', "")).or_default().1 += number;
            }
        }
        counts.retain(|_, (found, listed)| found != listed);
        let wrong = counts.iter().map(|(path, (found, listed))| {
            format!("{path} has {found} calls that can destroy a file, and {PAGE} lists {listed}")
        });
        assert!(counts.is_empty(), "\n{}", Vec::from_iter(wrong).join("\n"));
    });
}

/// A test is the name of a Rust function, or a path. `tests/docs.rs` checks the paths.
#[test]
fn each_action_has_evidence_and_a_test_that_exists() {
    crate::with_sources(|sources| {
        let functions: BTreeSet<String> = sources
            .iter()
            .flat_map(|it| crate::tree::functions(it.tokens.clone()))
            .collect();
        for row in rows() {
            assert!(
                row.iter().all(|it| !it.is_empty()) && row[3].contains('`'),
                "{row:?}"
            );
            for test in row[3].split('`').skip(1).step_by(2) {
                assert!(
                    test.contains('/') || functions.contains(test),
                    "{PAGE}: there is no test {test}"
                );
            }
        }
    });
}

#[test]
fn each_way_to_destroy_a_file_is_counted() {
    for (text, expected) in [
        (
            "fn f() { std::fs::remove_file(p); paths.map(fs::remove_dir_all); }",
            2,
        ),
        ("use std::fs::{remove_file as tidy, rename};", 2),
        (
            "fn f() { file.set_len(0); options.truncate(true); File::create(p); }",
            3,
        ),
        (
            "fn destroy() { list.truncate(3); options.truncate(false); File::create_new(p); }",
            0,
        ),
        ("#[cfg(test)] fn f() { fs::remove_file(p) }", 0),
    ] {
        assert_eq!(count(&Source::new("src/x.rs", text)), expected, "{text}");
    }
}
