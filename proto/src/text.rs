//! Keys, names and tables as text that is safe for a terminal, whatever a client has stored.

/// Control characters, line separators, and the characters that change the direction of text.
pub(crate) fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, needs_escape: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match needs_escape(c) {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => escaped.push(c),
        }
    }
    escaped
}

/// The text as one line, with unsafe characters escaped.
pub fn printable(text: &str) -> String {
    escape(text, is_unsafe)
}

/// The content of a file with one line, without the byte order mark and the line endings that editors and shells add.
pub fn saved_line(content: &str) -> &str {
    let line = content.strip_prefix('\u{feff}').unwrap_or(content);
    line.trim_end_matches(['\r', '\n'])
}

/// Indented JSON. serde_json escapes only the characters below U+0020. The others can occur only inside strings.
pub fn json(value: &impl serde::Serialize) -> Result<String, String> {
    let json = serde_json::to_string_pretty(value).map_err(|error| error.to_string())?;
    Ok(escape(&json, |c| c != '\n' && is_unsafe(c)) + "\n")
}

/// A key as one line. Bytes that are not UTF-8 are escaped too, and so is the backslash: no two keys look the same.
pub fn key_text(key: &[u8]) -> String {
    let mut text = String::with_capacity(key.len());
    for chunk in key.utf8_chunks() {
        text += &printable(&chunk.valid().replace('\\', r"\\"));
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

/// Left-aligned columns.
pub fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let rows: Vec<_> = rows
        .iter()
        .map(|row| row.each_ref().map(|cell| printable(cell)))
        .collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: [usize; N] = std::array::from_fn(|column| width(column).unwrap_or(0));
    let mut table = String::new();
    for row in &rows {
        for (cell, width) in row.iter().zip(widths) {
            table += cell;
            table += &" ".repeat(width + 2 - cell.chars().count());
        }
        table.truncate(table.trim_end_matches(' ').len());
        table.push('\n');
    }
    table
}

/// A size in binary units.
pub fn bytes(count: i64) -> String {
    match u64::try_from(count) {
        Ok(count) => bytesize::ByteSize(count).display().iec().to_string(),
        Err(_) => format!("{count} B"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_in_tables_and_json() {
        let name = "é\x1b[2J\n\x7f\u{9b}\u{202e}";
        let shown = table(&[[name.to_owned(), "x".to_owned()]]);
        assert_eq!(shown, "é\\u001b[2J\\u000a\\u007f\\u009b\\u202e  x\n");
        let encoded = json(&name).unwrap();
        assert!(!encoded.trim_end().contains(is_unsafe), "{encoded:?}");
        assert_eq!(serde_json::from_str::<String>(&encoded).unwrap(), name);
    }
}
