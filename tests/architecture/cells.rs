//! Each shared cell has one writer, which its comment names.

use crate::tree::{Source, Violation};
use crate::{assert_only, with_sources};
use proc_macro2::{Spacing, TokenStream, TokenTree};

/// The file that declares `MemberStatus`, whose fields are the cells.
const STATUS: &str = "actors/messages/src/cells/status.rs";

/// Each cell, and the only file that makes its `Writer`.
const WRITERS: &[(&str, &str)] = &[
    ("apply_load", "actors/mvcc/src/start.rs"),
    ("closes", "src/server/accept.rs"),
    ("condition", "actors/leadership/src/actor.rs"),
    ("disk", "src/node/disk_monitor.rs"),
    ("joined", "src/node.rs"),
    ("leader_move", "server/api/src/services/cluster.rs"),
    ("log", "actors/raft/src/log/writer.rs"),
    ("log_hold", "src/node/backup/mod.rs"),
    ("peers", "actors/leadership/src/actor.rs"),
    ("raft", "actors/raft/src/core/mod.rs"),
    ("relaying", "server/api/src/relaying.rs"),
    ("serving", "src/server/mod.rs"),
    ("snapshot_refused", "server/peer/src/snapshot/receive.rs"),
    ("stopping", "src/server/mod.rs"),
    ("ticked", "actors/mvcc/src/start.rs"),
];

fn fields_without_a_writer(source: &Source) -> Vec<Violation> {
    let tokens = Vec::from_iter(source.product());
    let body = tokens.windows(3).find_map(|it| match it {
        [
            TokenTree::Ident(keyword),
            TokenTree::Ident(name),
            TokenTree::Group(body),
        ] => (keyword == "struct" && name == "MemberStatus").then(|| Vec::from_iter(body.stream())),
        _ => None,
    });
    let body = body.unwrap_or_else(|| panic!("{} must declare MemberStatus", source.path));
    let (mut found, mut names_writer) = (Vec::new(), false);
    for pair in body.windows(2) {
        match pair {
            [TokenTree::Punct(mark), TokenTree::Group(comment)] if mark.as_char() == '#' => {
                names_writer |= comment.to_string().contains("Writer: ");
            }
            [TokenTree::Ident(name), TokenTree::Punct(colon)]
                if colon.as_char() == ':' && colon.spacing() == Spacing::Alone =>
            {
                let line = name.span().start().line;
                if !std::mem::take(&mut names_writer) {
                    found.push(source.at(line, format!("the comment of {name} lacks `Writer: `")));
                }
            }
            _ => {}
        }
    }
    found
}

/// The cell of each `Writer::of(&path.cell)`.
fn written_cells(tokens: TokenStream) -> Vec<String> {
    let (tokens, mut cells) = (Vec::from_iter(tokens), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else {
            continue;
        };
        let callee = &tokens[at.saturating_sub(4)..at];
        if matches!(callee.first(), Some(TokenTree::Ident(it)) if it == "Writer")
            && callee
                .iter()
                .map(ToString::to_string)
                .eq(["Writer", ":", ":", "of"])
        {
            cells.extend(group.stream().into_iter().last().map(|it| it.to_string()));
        }
        cells.extend(written_cells(group.stream()));
    }
    cells
}

#[test]
fn the_comment_of_each_cell_names_its_writer() {
    with_sources(|sources| {
        let source = sources.iter().find(|it| it.path == STATUS).expect(STATUS);
        assert_only(&fields_without_a_writer(source), []);
    });
}

#[test]
fn each_shared_cell_has_one_writer() {
    with_sources(|sources| {
        let mut found = std::collections::BTreeSet::new();
        // The mock of the handlers' neighbours plays Raft.
        let is_product = |it: &&Source| !it.is_test() && it.path != "server/api/src/testing.rs";
        for source in sources.iter().filter(is_product) {
            let cells = written_cells(source.product()).into_iter();
            found.extend(cells.map(|cell| (cell, source.path.as_str())));
        }
        let found = Vec::from_iter(found.iter().map(|(cell, path)| (cell.as_str(), *path)));
        assert_eq!(found, WRITERS);
        assert!(WRITERS.is_sorted_by(|a, b| a.0 < b.0), "a second writer");
    });
}

#[test]
fn a_missing_writer_is_reported() {
    for (fields, expected) in [
        ("/// Writer: Raft.\n pub raft: a::Map<A, B>", None),
        ("/// Writer: Raft.\n raft: A, log: B", Some("of log")),
    ] {
        let source = Source::new("a.rs", &format!("pub struct MemberStatus {{ {fields} }}"));
        match (&fields_without_a_writer(&source)[..], expected) {
            ([], None) => {}
            ([one], Some(text)) if one.what.contains(text) => {}
            (found, _) => panic!("{fields}: {found:?}"),
        }
    }
}
