//! Fits a table into the width of a terminal. Its last column has the names.

use crate::text;
use unicode_width::UnicodeWidthStr;

/// Columns of figures are dropped until names have this width, or all that they need.
const NAME_WIDTH_MIN: usize = 32;
const GAP: usize = 2;

fn width_of(text: &str) -> usize {
    text.width()
}

/// Aligned lines of at most `width` columns. `optional` has the headings of the columns that may be dropped, in order.
pub fn table<const N: usize>(rows: &[[String; N]], optional: &[&str], width: usize) -> String {
    let rows: Vec<_> = rows
        .iter()
        .map(|row| row.each_ref().map(|it| text::printable(it)))
        .collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| width_of(&row[at])).max().unwrap_or(0));
    let rest =
        |shown: &[usize]| width.saturating_sub(shown.iter().map(|at| widths[*at] + GAP).sum());
    let mut shown = Vec::from_iter(0..N - 1);
    for heading in optional {
        if rest(&shown) < widths[N - 1].min(NAME_WIDTH_MIN) {
            shown.retain(|at| rows[0][*at] != *heading);
        }
    }
    let mut table = String::new();
    for row in &rows {
        for at in &shown {
            table += &format!("{:1$}", row[*at], widths[*at] + GAP);
        }
        table += &shortened(&row[N - 1], rest(&shown));
        table.truncate(table.trim_end_matches(' ').len());
        table.push('\n');
    }
    table
}

/// Omits the middle of a long name. Most of the width goes to its end, where similar names differ.
fn shortened(name: &str, width: usize) -> String {
    fn take(chars: impl Iterator<Item = char>, width: usize) -> Vec<char> {
        let fitting = chars.scan(width, |left, next| {
            *left = left.checked_sub(width_of(next.encode_utf8(&mut [0; 4])))?;
            Some(next)
        });
        fitting.collect()
    }
    if width_of(name) <= width {
        return name.to_owned();
    }
    let start = take(name.chars(), width / 3);
    let end = take(name.chars().rev(), width.saturating_sub(width / 3 + 1));
    start.iter().chain(&['…']).chain(end.iter().rev()).collect()
}
