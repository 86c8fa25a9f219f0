//! A command between actors is a message. So the cells that many components share gain no field without a reason.

use crate::tree::{Source, Violation};
use crate::{assert_only, sources};
use proc_macro2::{Spacing, TokenTree};

/// File, type, and its fields in 1.2.0.
#[rustfmt::skip]
const CELLS: &[(&str, &str, &str)] = &[
    ("actors/messages/src/cells/raft_status.rs", "RaftStatus",
     "term leader committed applied reads_are_local is_learner log_hold retained_bytes_max unpersisted_bytes \
      unpersisted_bytes_max purge_bytes_max is_stopping leader_move joined fork elected leader_lost synced \
      ticked writing applying lease_expiry apply_load succession vetted vitals"),
    ("actors/messages/src/cells/vitals.rs", "Vitals",
     "short_of_space appends_paused space snapshot_refused overrun relaying syncs compresses_log peers_short \
      peers_reader"),
    ("actors/messages/src/cells/succession.rs", "Succession",
     "outpaced successors handover busy_ms"),
];

/// File, `new field Type::name`, and why a message cannot carry it.
#[rustfmt::skip]
const NEW_FIELDS: &[(&str, &str, &str)] = &[
    ("actors/messages/src/cells/vitals.rs", "new field Vitals::lacks_files",
     "it is the cause of `appends_paused`, and is read while the log's writer waits for the files"),
];

fn check(source: &Source, cell: &str, known: &str) -> Vec<Violation> {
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
                    let remedy = "send a message, or give the reason in NEW_FIELDS";
                    found.push(source.at(line, format!("new field {cell}::{name}: {remedy}")));
                }
                if !std::mem::take(&mut names_writer) && cell == "RaftStatus" {
                    found.push(source.at(line, format!("the comment of {name} lacks `Writer: `")));
                }
            }
            _ => {}
        }
    }
    found
}

#[test]
fn shared_cells_gain_no_field_without_a_reason() {
    let (sources, mut found) = (sources(), Vec::new());
    for (path, cell, known) in CELLS {
        let source = sources.iter().find(|it| it.path == *path).expect(path);
        found.extend(check(source, cell, known));
    }
    assert!(NEW_FIELDS.iter().all(|it| !it.2.is_empty()));
    assert_only(&found, NEW_FIELDS.iter().map(|it| (it.0, it.1)));
}

#[test]
fn a_new_field_and_a_missing_writer_are_reported() {
    for (fields, expected) in [
        ("/// Writer: Raft.\n pub term: a::Map<A, B>", None),
        ("/// Writer: Raft.\n pause: Flag", Some("RaftStatus::pause")),
        ("/// Writer: Raft.\n term: A, leader: B", Some("of leader")),
    ] {
        let source = Source::new("a.rs", &format!("pub struct RaftStatus {{ {fields} }}"));
        match (&check(&source, "RaftStatus", "term leader")[..], expected) {
            ([], None) => {}
            ([one], Some(text)) if one.what.contains(text) => {}
            (found, _) => panic!("{fields}: {found:?}"),
        }
    }
}
