//! Finds the causes of a syntax error that a parser does not name: the other file format, or an invisible character.

use super::flags::Section;
use super::given::Target;
use super::yaml::{self, Yaml, is_odd_space, odd_space_hint};
use config::{File, FileFormat, Map, Source, Value};

pub(super) fn read_toml(text: &str) -> Result<Map<String, Value>, String> {
    let tables = File::from_str(text, FileFormat::Toml).collect();
    tables.map_err(|error| without_excerpt(&error.to_string()))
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

/// Adds the likely cause to an error of [`read_toml`].
pub(super) fn explain_toml(text: &str, error: String) -> String {
    if is_etcd_file(text) {
        return error
            + "; this looks like etcd's YAML or JSON file: pass it with --config-file instead of --config";
    }
    let hint = odd_space(text, &error).unwrap_or_default();
    error + &hint
}

/// Adds the likely cause to an error of [`yaml::read`].
pub(super) fn explain_yaml(text: &str, error: String) -> String {
    match read_toml(text).is_ok_and(|it| it.keys().any(|key| Section::of_word(key).is_some())) {
        true => {
            error
                + "; this looks like rusd's TOML file: pass it with --config instead of --config-file"
        }
        false => error,
    }
}

fn is_etcd_file(text: &str) -> bool {
    match yaml::read(text).map(|it| it.root) {
        Ok(Yaml::Table(keys)) => keys.iter().any(|(key, _)| Target::of(key).is_some()),
        _ => false,
    }
}

/// Such a space is valid in a string or a comment. So it is blamed only if plain spaces mend the line of the error.
fn odd_space(text: &str, error: &str) -> Option<String> {
    let line = line_of(error)?;
    let space = text
        .lines()
        .nth(line.checked_sub(1)?)?
        .chars()
        .find(|c| is_odd_space(*c))?;
    let remaining = read_toml(&text.replace(is_odd_space, " ")).err();
    (remaining.as_deref().and_then(line_of) != Some(line)).then(|| odd_space_hint(line, space))
}

/// The crate `config` does not expose the type of the parser's error.
fn line_of(error: &str) -> Option<usize> {
    error
        .split_once(" at line ")?
        .1
        .split_once(',')?
        .0
        .parse()
        .ok()
}
