//! Each shared cell has one writer. A command between actors is a message, so the cells gain no field without a reason.

use crate::tree::{Source, Violation};
use crate::{assert_only, sources};
use proc_macro2::{Spacing, TokenStream, TokenTree};

/// File, type, and its fields. The comment of a new field says why a message cannot carry it.
#[rustfmt::skip]
const CELLS: &[(&str, &str, &str)] = &[
    ("actors/messages/src/cells/status.rs", "MemberStatus",
     "raft log disk apply_load peers log_hold leader_move joined stopping relaying snapshot_refused"),
    ("actors/messages/src/cells/status.rs", "LogStatus", "syncs compresses"),
    ("actors/messages/src/cells/status.rs", "PeerStatus", "awaited short room reader"),
    ("actors/messages/src/cells/raft_status.rs", "RaftStatus",
     "term leader committed applied reads_are_local is_learner unpersisted_bytes fork handover busy_ms elected \
      leader_lost synced ticked writing applying lease_expiry vetted overrun outpaced successors"),
    ("actors/messages/src/cells/disk_status.rs", "DiskStatus",
     "short_of_space appends_paused lacks_files space retained_bytes_max unpersisted_bytes_max purge_bytes_max \
      has_room_for_spare data_bytes snapshot_room_bytes"),
];

/// Each cell, and the only file that makes its `Writer`.
const WRITERS: &[(&str, &str)] = &[
    ("apply_load", "actors/mvcc/src/start.rs"),
    ("closes", "src/server/accept.rs"),
    ("disk", "src/node/disk_monitor.rs"),
    ("joined", "src/node.rs"),
    ("leader_move", "server/api/src/services/cluster.rs"),
    ("log", "actors/raft/src/log/writer.rs"),
    ("log_hold", "src/node/backup/mod.rs"),
    ("peers", "actors/leadership/src/actor.rs"),
    ("raft", "actors/raft/src/core/mod.rs"),
    ("relaying", "server/api/src/relaying.rs"),
    ("snapshot_refused", "server/peer/src/snapshot/receive.rs"),
    ("stopping", "src/server/mod.rs"),
    ("ticked", "actors/mvcc/src/start.rs"),
];

fn check_fields(source: &Source, cell: &str, known: &str) -> Vec<Violation> {
    let tokens = Vec::from_iter(source.product());
    let body = tokens.windows(3).find_map(|it| match it {
        [
            TokenTree::Ident(keyword),
            TokenTree::Ident(name),
            TokenTree::Group(body),
        ] => (keyword == "struct" && name == cell).then(|| Vec::from_iter(body.stream())),
        _ => None,
    });
    let body = body.unwrap_or_else(|| panic!("{} must declare {cell}", source.path));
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
                if !known.split(' ').any(|it| name == it) {
                    let remedy = "send a message, or give the reason and list it in CELLS";
                    found.push(source.at(line, format!("new field {cell}::{name}: {remedy}")));
                }
                if !std::mem::take(&mut names_writer) && cell == "MemberStatus" {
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
        if callee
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
fn shared_cells_gain_no_field_without_a_reason() {
    let (sources, mut found) = (sources(), Vec::new());
    for (path, cell, known) in CELLS {
        let source = sources.iter().find(|it| it.path == *path).expect(path);
        found.extend(check_fields(source, cell, known));
    }
    assert_only(&found, std::iter::empty());
}

#[test]
fn each_shared_cell_has_one_writer() {
    let (sources, mut found) = (sources(), std::collections::BTreeSet::new());
    // The mock of the handlers' neighbours plays Raft.
    let is_product = |it: &&Source| !it.is_test() && it.path != "server/api/src/testing.rs";
    for source in sources.iter().filter(is_product) {
        let cells = written_cells(source.product()).into_iter();
        found.extend(cells.map(|cell| (cell, source.path.as_str())));
    }
    let found = Vec::from_iter(found.iter().map(|(cell, path)| (cell.as_str(), *path)));
    assert_eq!(found, WRITERS);
    assert!(WRITERS.is_sorted_by(|a, b| a.0 < b.0), "a second writer");
}

#[test]
fn a_new_field_and_a_missing_writer_are_reported() {
    for (fields, expected) in [
        ("/// Writer: Raft.\n pub raft: a::Map<A, B>", None),
        (
            "/// Writer: Raft.\n pause: Flag",
            Some("MemberStatus::pause"),
        ),
        ("/// Writer: Raft.\n raft: A, log: B", Some("of log")),
    ] {
        let source = Source::new("a.rs", &format!("pub struct MemberStatus {{ {fields} }}"));
        match (
            &check_fields(&source, "MemberStatus", "raft log")[..],
            expected,
        ) {
            ([], None) => {}
            ([one], Some(text)) if one.what.contains(text) => {}
            (found, _) => panic!("{fields}: {found:?}"),
        }
    }
}
