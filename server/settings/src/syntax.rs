//! Parses TOML, and words the syntax errors of both file formats.

use config::{File, FileFormat, Map, Source, Value};

/// Ends each syntax error, because the two flags are easily mixed up.
pub(super) const FORMATS: &str =
    "; --config takes rusd's TOML file, and --config-file takes etcd's YAML or JSON file";

pub(super) fn read_toml(text: &str) -> Result<Map<String, Value>, String> {
    let tables = File::from_str(text, FileFormat::Toml).collect();
    tables.map_err(|error| {
        let error = without_excerpt(&error.to_string());
        let hint = line_of(&error).and_then(|line| super::yaml::odd_space(text, line..=line));
        error + &hint.unwrap_or_default()
    })
}

/// The parser quotes the line, which may hold a secret, between its position and its reason.
fn without_excerpt(error: &str) -> String {
    let mut lines = error.trim_end().split('\n');
    let position = lines.next().unwrap_or_default();
    match lines.next_back() {
        Some(reason) => format!("{position}: {reason}"),
        None => position.to_owned(),
    }
}

/// The crate `config` does not expose the type of the parser's error.
fn line_of(error: &str) -> Option<usize> {
    let (_, position) = error.split_once(" at line ")?;
    position.split_once(',')?.0.parse().ok()
}
