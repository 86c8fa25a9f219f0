//! The difference between two values, by the lines of their decoded texts.

mod characters;

use crate::decode::{self, Decoded, TEXT_BYTES_MAX};
use serde::Serialize;
use similar::{ChangeTag, DiffOp, DiffTag, InlineChange, TextDiff};
use std::time::{Duration, Instant};

const CONTEXT_LINES: usize = 3;
/// Lines of each value that are compared.
const COMPARED_LINES_MAX: usize = 100_000;
/// Lines in a result.
const RETURNED_LINES_MAX: usize = 5_000;
/// The largest replacement in which changed words are marked.
const MARKED_BYTES_MAX: usize = 16 * 1024;
/// The page shortens a line that is longer. A word may be as long, so changed characters are marked instead.
const LONG_LINE_BYTES: usize = 2000;
/// After this time the result is still correct, but may not be the shortest.
const SEARCH_MAX: Duration = Duration::from_millis(500);
const HEX_ROW_BYTES: usize = 16;

/// The response of `/ui/api/diff`.
#[derive(Debug, Default, Serialize)]
pub struct Diff {
    /// Whether the bytes are equal.
    pub identical: bool,
    /// Whether either value is a Kubernetes Secret.
    pub secret: bool,
    /// Inserted lines, including those that are not returned.
    pub added: usize,
    /// Deleted lines, including those that are not returned.
    pub removed: usize,
    /// Whether a limit has cut a value or the result.
    pub truncated: bool,
    /// The changes.
    pub hunks: Vec<Hunk>,
}

/// Changes that are close to each other, with their context.
#[derive(Debug, Serialize)]
pub struct Hunk {
    /// In order.
    pub lines: Vec<Line>,
}

/// A line of either value, or of both.
#[derive(Debug, Serialize)]
pub struct Line {
    /// `equal`, `delete` or `insert`.
    pub op: &'static str,
    /// Its number in the old value, from 1.
    pub old: Option<usize>,
    /// Its number in the new value, from 1.
    pub new: Option<usize>,
    /// Its text, without the line feed.
    pub parts: Vec<Part>,
    /// False only for the last line of a value that does not end with a line feed.
    pub has_line_feed: bool,
}

/// A piece of a line.
#[derive(Debug, Serialize)]
pub struct Part {
    /// The text.
    pub text: String,
    /// Whether it differs within a replaced line.
    pub changed: bool,
}

/// Compares two values of a key.
pub fn diff(key: &[u8], old: &[u8], new: &[u8]) -> Diff {
    let (decoded_old, decoded_new) = (decode::decode(key, old), decode::decode(key, new));
    let mut result = Diff {
        identical: old == new,
        secret: decoded_old.secret || decoded_new.secret,
        ..Diff::default()
    };
    if result.identical {
        return result;
    }
    let old = comparable(decoded_old, old, &mut result.truncated);
    let new = comparable(decoded_new, new, &mut result.truncated);
    let old = lines(&old, &mut result.truncated);
    let new = lines(&new, &mut result.truncated);
    let deadline = Instant::now() + SEARCH_MAX;
    let changes = TextDiff::configure()
        .deadline(deadline)
        .diff_slices(&old, &new);
    let mut room = RETURNED_LINES_MAX;
    for group in changes.grouped_ops(CONTEXT_LINES) {
        let mut lines = Vec::new();
        for op in &group {
            if op.tag() != DiffTag::Equal {
                result.removed += op.old_range().len();
                result.added += op.new_range().len();
            }
            let mut all = lines_of(&changes, op, deadline);
            lines.extend(all.by_ref().take(room - lines.len()));
            result.truncated |= all.next().is_some();
        }
        room -= lines.len();
        result
            .hunks
            .extend((!lines.is_empty()).then_some(Hunk { lines }));
    }
    result
}

/// The decoded text, or a hex dump if there is none.
fn comparable(decoded: Decoded, value: &[u8], truncated: &mut bool) -> String {
    *truncated |= decoded.truncated;
    if let Some(text) = decoded.text {
        return text;
    }
    let mut dump = String::new();
    for (row, bytes) in value.chunks(HEX_ROW_BYTES).enumerate() {
        if dump.len() >= TEXT_BYTES_MAX {
            *truncated = true;
            break;
        }
        dump += &format!("{:08x} ", row * HEX_ROW_BYTES);
        for byte in bytes {
            let digit = |it: u8| char::from_digit(it.into(), 16).unwrap_or('?');
            dump.extend([' ', digit(byte >> 4), digit(byte & 15)]);
        }
        dump.push('\n');
    }
    dump
}

fn lines<'a>(text: &'a str, truncated: &mut bool) -> Vec<&'a str> {
    let mut all = text.split_inclusive('\n');
    let lines = all.by_ref().take(COMPARED_LINES_MAX).collect();
    *truncated |= all.next().is_some();
    lines
}

fn lines_of<'a>(
    changes: &'a TextDiff<'a, 'a, str>,
    op: &DiffOp,
    deadline: Instant,
) -> Box<dyn Iterator<Item = Line> + 'a> {
    let old = Vec::from_iter(op.old_range().filter_map(|at| changes.old_slice(at)));
    let new = Vec::from_iter(op.new_range().filter_map(|at| changes.new_slice(at)));
    let bytes: usize = old.iter().chain(&new).map(|line| line.len()).sum();
    let has_long_line = old.iter().chain(&new).any(|it| it.len() > LONG_LINE_BYTES);
    if op.tag() == DiffTag::Replace && has_long_line {
        let (old, new) = characters::mark(&old.concat(), &new.concat(), deadline);
        let lines = changes.iter_changes(op).zip(old.into_iter().chain(new));
        Box::new(lines.map(|(change, parts)| Line {
            parts,
            ..line(change.into())
        }))
    } else if bytes <= MARKED_BYTES_MAX && Instant::now() < deadline {
        let marked = changes.iter_inline_changes_deadline(op, Some(deadline));
        Box::new(marked.map(line).collect::<Vec<_>>().into_iter())
    } else {
        Box::new(changes.iter_changes(op).map(InlineChange::from).map(line))
    }
}

fn line(change: InlineChange<'_, str>) -> Line {
    let part = |&(changed, text): &(bool, &str)| {
        let text = text.trim_end_matches('\n').to_owned();
        (!text.is_empty()).then_some(Part { text, changed })
    };
    Line {
        op: match change.tag() {
            ChangeTag::Equal => "equal",
            ChangeTag::Delete => "delete",
            ChangeTag::Insert => "insert",
        },
        old: change.old_index().map(|index| index + 1),
        new: change.new_index().map(|index| index + 1),
        parts: change.values().iter().filter_map(part).collect(),
        has_line_feed: change.values().iter().any(|it| it.1.ends_with('\n')),
    }
}
