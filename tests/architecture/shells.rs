//! Shells are thin. An actor's shell is every file of its crate that is not a core.
//!
//! A shell is measured by its lines of code, and by its branches: each `if`, `match`, `while` and `let ... else`. A
//! branch in a shell is a decision that no golden script, model or simulator runs. Comments and tests do not count, and
//! splitting a file changes neither number.

use crate::purity::is_shell;
use crate::tree::Source;
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};

/// Lines of code, and branches.
type Size = [usize; 2];
const UNITS: [&str; 2] = ["lines", "branches"];

/// The limit of a shell that is not in [`LARGER`].
const SHELL_MAX: Size = [400, 15];

/// A folder, its limit, and why it is over [`SHELL_MAX`]. A file counts for the longest folder that has it. A limit may
/// be at most a fifth above the folder's size, so it follows a shell that shrinks.
#[rustfmt::skip]
const LARGER: &[(&str, Size, &str)] = &[
    ("actors/backup/src/", [540, 18], "starts three worker threads, and reports the archive's state in metrics"),
    ("actors/backup/src/worker/", [1_030, 100], "requests to the object store, each of which can fail"),
    ("actors/mvcc/src/", [690, 25], "has thirteen neighbours, and most of etcd's metrics"),
    ("actors/mvcc/src/engine/", [1_500, 123], "writes, copies and verifies the engine's files, and handles each error"),
    ("actors/mvcc/src/readers/", [530, 22], "three pools of threads"),
    ("actors/raft/src/", [560, 24], "has the most kinds of input, and batches them"),
    ("actors/raft/src/log/", [3_000, 180], "prewrites, writes, verifies and repairs files, and handles each error"),
];

fn measure(tokens: TokenStream, lines: &mut BTreeSet<usize>) -> usize {
    let (mut tokens, mut branches) = (tokens.into_iter().peekable(), 0);
    // An `else` without an `if` in its statement belongs to a `let`.
    let mut has_if = false;
    while let Some(token) = tokens.next() {
        match &token {
            // Attributes, which include documentation.
            TokenTree::Punct(it) if it.as_char() == '#' => {
                tokens.next_if(|it| matches!(it, TokenTree::Punct(_)));
                tokens.next();
                continue;
            }
            TokenTree::Punct(it) if it.as_char() == ';' => has_if = false,
            TokenTree::Ident(it) if it == "if" => (has_if, branches) = (true, branches + 1),
            TokenTree::Ident(it) if it == "match" || it == "while" => branches += 1,
            TokenTree::Ident(it) if it == "else" && !has_if => branches += 1,
            TokenTree::Group(group) => {
                branches += measure(group.stream(), lines);
                lines.insert(group.span_close().start().line);
                // A block that no `else` follows ends its `if`.
                let continues = matches!(tokens.peek(), Some(TokenTree::Ident(it)) if it == "else");
                has_if &= group.delimiter() != Delimiter::Brace || continues;
            }
            _ => {}
        }
        lines.insert(token.span().start().line);
    }
    branches
}

fn size(source: &Source) -> Size {
    let mut lines = BTreeSet::new();
    let branches = measure(source.product(), &mut lines);
    [lines.len(), branches]
}

fn findings(sources: &[Source], larger: &[(&str, Size, &str)]) -> Vec<String> {
    let mut sizes: BTreeMap<&str, Size> = larger.iter().map(|it| (it.0, [0, 0])).collect();
    for source in sources
        .iter()
        .filter(|it| is_shell(&it.path) && !it.is_test())
    {
        let listed = larger
            .iter()
            .map(|it| it.0)
            .filter(|it| source.path.starts_with(it));
        let whole = source.path.split_inclusive("/src/").take(1);
        let folder = listed
            .chain(whole)
            .max_by_key(|it| it.len())
            .unwrap_or_default();
        let (sum, own) = (sizes.entry(folder).or_default(), size(source));
        *sum = [sum[0] + own[0], sum[1] + own[1]];
    }
    let mut found = Vec::new();
    for (folder, size) in sizes {
        let limit = larger
            .iter()
            .find(|it| it.0 == folder)
            .map_or(SHELL_MAX, |it| it.1);
        for (at, unit) in UNITS.iter().enumerate() {
            let (size, limit) = (size[at], limit[at]);
            if size > limit {
                found.push(format!(
                    "{folder} has {size} {unit}, over {limit}: move decisions into the core"
                ));
            } else if limit > SHELL_MAX[at].max(size + size / 5) {
                found.push(format!(
                    "{folder} has {size} {unit}: lower its limit of {limit}"
                ));
            }
        }
    }
    found
}

#[test]
fn shells_are_thin() {
    let found = findings(&crate::sources(), LARGER);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn code_and_branches_are_counted_and_comments_and_tests_are_not() {
    let text = "//! if\n/// match\nfn f() {\n\n// while\nif let A = a { g() } else if b { h() } else { i() }\n\
                let Some(c) = c else { return };\nmatch c { _ if d => while e {} }\n}\n\
                #[cfg(test)]\nmod tests { fn t() { if a {} } }";
    assert_eq!(size(&Source::new("x.rs", text)), [5, 6]);
}

#[test]
fn a_shell_that_is_split_into_small_files_and_a_stale_limit_are_reported() {
    let text = format!("fn f() {{\n{}}}\n", "if a {}\n".repeat(8));
    let file = |name| Source::new(&format!("actors/lease/src/{name}.rs"), &text);
    let sources = ["actor", "start", "timer"].map(file);
    assert_eq!(
        findings(&sources, &[]),
        ["actors/lease/src/ has 16 branches, over 15: move decisions into the core"]
    );
    let limited = |branches| findings(&sources, &[("actors/lease/src/", [400, branches], "")]);
    assert_eq!(limited(19), [""; 0]);
    assert_eq!(
        limited(20),
        ["actors/lease/src/ has 16 branches: lower its limit of 20"]
    );
}
