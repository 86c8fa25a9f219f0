//! Marks the characters that differ between two texts with long lines.

use super::Part;
use similar::{Algorithm, DiffTag, capture_diff_slices_deadline};
use std::ops::Range;
use std::time::Instant;

/// The most that is searched of both texts, between their first and last difference. More is marked as a whole.
const SEARCHED_BYTES_MAX: usize = 512 * 1024;
/// Changes with fewer equal characters between them become one.
const GAP_MIN: usize = 16;

/// The parts of each line.
type Lines = Vec<Vec<Part>>;

/// The old lines and the new lines.
pub(super) fn mark(old: &str, new: &str, deadline: Instant) -> (Lines, Lines) {
    let head = common_bytes(old.chars(), new.chars());
    let tail = common_bytes(old[head..].chars().rev(), new[head..].chars().rev());
    let [old_middle, new_middle] = [old, new].map(|it| &it[head..it.len() - tail]);
    let (removed, added) = changes(old_middle, new_middle, deadline);
    (split(old, head, &removed), split(new, head, &added))
}

fn common_bytes(old: impl Iterator<Item = char>, new: impl Iterator<Item = char>) -> usize {
    let common = old.zip(new).take_while(|(old, new)| old == new);
    common.map(|it| it.0.len_utf8()).sum()
}

/// The changed bytes of each text. A range is empty where only the other text has something.
fn changes(old: &str, new: &str, deadline: Instant) -> (Vec<Range<usize>>, Vec<Range<usize>>) {
    if old.len() + new.len() > SEARCHED_BYTES_MAX || Instant::now() >= deadline {
        return [(0..old.len(), 0..new.len())].into_iter().unzip();
    }
    let [old, new] = [old, new].map(|it| it.chars().collect::<Vec<_>>());
    let bytes = |text: &[char]| text.iter().map(|it| it.len_utf8()).sum::<usize>();
    let mut found: Vec<(Range<usize>, Range<usize>)> = Vec::new();
    let (mut at, mut gap) = ((0, 0), 0);
    for op in capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline)) {
        // Only the lengths are used: the index of an empty range may be out of order.
        let end = (
            at.0 + old.get(op.old_range()).map_or(0, bytes),
            at.1 + new.get(op.new_range()).map_or(0, bytes),
        );
        match found.last_mut() {
            _ if op.tag() == DiffTag::Equal => {}
            Some(last) if gap < GAP_MIN => (last.0.end, last.1.end) = end,
            _ => found.push((at.0..end.0, at.1..end.1)),
        }
        gap = if op.tag() == DiffTag::Equal {
            op.old_range().len()
        } else {
            0
        };
        at = end;
    }
    found.into_iter().unzip()
}

/// Cuts the text at each change and at each line feed. The changes count from `offset`.
fn split(text: &str, offset: usize, changes: &[Range<usize>]) -> Lines {
    let ends = changes
        .iter()
        .flat_map(|it| [(offset + it.start, false), (offset + it.end, true)]);
    let (mut lines, mut parts, mut at) = (Vec::new(), Vec::new(), 0);
    for (end, changed) in ends.chain([(text.len(), false)]) {
        for piece in text.get(at..end).unwrap_or_default().split_inclusive('\n') {
            let text = piece.trim_end_matches('\n').to_owned();
            parts.extend((!text.is_empty()).then_some(Part { text, changed }));
            if piece.ends_with('\n') {
                lines.push(std::mem::take(&mut parts));
            }
        }
        at = end;
    }
    lines.extend((!parts.is_empty()).then_some(parts));
    lines
}
