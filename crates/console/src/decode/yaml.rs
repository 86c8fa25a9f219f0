//! JSON to YAML. Keys keep their order, and numbers keep their digits.

use serde::de::{DeserializeOwned, IgnoredAny};

/// The schema in a CustomResourceDefinition nests more deeply than other objects.
const DEPTH_MAX: usize = 256;
/// YAML allows 1,024 characters for a key that no `?` introduces.
const KEY_BYTES_MAX: usize = 1_000;
/// YAML 1.1, which kubectl reads, does not take these words for strings.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

pub(super) enum Node {
    /// As YAML has it.
    Scalar(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    /// Reads valid JSON. None if it nests too deeply, or has a string that is not Unicode.
    pub fn parse(mut json: &str) -> Option<Self> {
        Self::take(&mut json, 0)
    }

    fn take(rest: &mut &str, depth: usize) -> Option<Self> {
        if depth > DEPTH_MAX {
            None
        } else if skip(rest, '[') {
            let mut items = Vec::new();
            while !skip(rest, ']') {
                items.push(Self::take(rest, depth + 1)?);
            }
            Some(Self::List(items))
        } else if skip(rest, '{') {
            let mut members = Vec::new();
            while !skip(rest, '}') {
                members.push((token(rest)?.0, Self::take(rest, depth + 1)?));
            }
            Some(Self::Map(members))
        } else if rest.starts_with('"') {
            Some(Self::Scalar(string(&token::<String>(rest)?.0)))
        } else {
            Some(Self::Scalar(token::<IgnoredAny>(rest)?.1.to_owned()))
        }
    }

    /// The value of a key in a map.
    pub fn member(&mut self, key: &str) -> Option<&mut Self> {
        let Self::Map(members) = self else {
            return None;
        };
        members
            .iter_mut()
            .find(|it| it.0 == key)
            .map(|it| &mut it.1)
    }

    /// Appends it to a line that has reached the column `indent`. The last line is not ended.
    pub fn write(&self, out: &mut String, indent: usize) {
        match self {
            Self::Scalar(text) => out.push_str(text),
            Self::List(items) if items.is_empty() => out.push_str("[]"),
            Self::Map(members) if members.is_empty() => out.push_str("{}"),
            Self::List(items) => {
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        new_line(out, indent);
                    }
                    out.push_str("- ");
                    item.write(out, indent + 2);
                }
            }
            Self::Map(members) => {
                for (at, (key, value)) in members.iter().enumerate() {
                    if at > 0 {
                        new_line(out, indent);
                    }
                    value.write_member(&string(key), out, indent);
                }
            }
        }
    }

    fn write_member(&self, key: &str, out: &mut String, indent: usize) {
        if key.len() > KEY_BYTES_MAX {
            out.extend(["? ", key]);
            new_line(out, indent);
        } else {
            out.push_str(key);
        }
        out.push(':');
        match self {
            Self::List(items) if !items.is_empty() => new_line(out, indent + 2),
            Self::Map(members) if !members.is_empty() => new_line(out, indent + 2),
            _ => out.push(' '),
        }
        self.write(out, indent + 2);
    }
}

/// Skips separators, and then this bracket if it is next.
fn skip(rest: &mut &str, bracket: char) -> bool {
    *rest = rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
    rest.strip_prefix(bracket)
        .map(|after| *rest = after)
        .is_some()
}

/// Takes the next value, and its text.
fn token<'a, T: DeserializeOwned>(rest: &mut &'a str) -> Option<(T, &'a str)> {
    let mut values = serde_json::Deserializer::from_str(rest).into_iter();
    let value = values.next()?.ok()?;
    let (text, after) = rest.split_at_checked(values.byte_offset())?;
    *rest = after;
    Some((value, text))
}

fn new_line(out: &mut String, indent: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n(' ', indent));
}

fn string(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
        && !KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text));
    if is_plain {
        return text.to_owned();
    }
    let mut quoted = String::new();
    for c in super::json::string(text).chars() {
        match c {
            // JSON allows these. YAML forbids them, or takes them for line breaks.
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                quoted += &format!("\\u{:04x}", u32::from(c));
            }
            _ => quoted.push(c),
        }
    }
    quoted
}
