//! YAML as etcd reads it: version 1.1 of its scalars, last of repeated keys, first of several documents.
//!
//! A well-kept parser gives the events; what a plain scalar means is Go's library's affair and is said here, since
//! `yes`, `0x10` and `8_000` mean something else to readers of YAML 1.2. Whether a scalar was quoted decides, too.
//!
//! `serde-saphyr` does not replace this file. It reads text such as `yEs` as a boolean, which etcd does not.
//! It would also add 60,000 lines to the build.

use saphyr_parser::{Event, Parser, ScalarStyle, Tag};
use std::collections::HashMap;
use std::ops::RangeInclusive;

/// Values in a document, counting each time that an anchor is referred to: no configuration has as many.
const NODES_MAX: usize = 10_000;
/// Text that anchors and aliases copy. It is twice the size of the largest file.
const COPIED_BYTES_MAX: usize = 2 << 20;
/// Tables and lists within each other.
const DEPTH_MAX: usize = 32;

/// A value of a document.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Yaml {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(String),
    List(Vec<Yaml>),
    /// Keys in the order in which they stand; of repeated ones the last.
    Table(Vec<(String, Yaml)>),
}

/// What was read, and what is odd about it.
pub(super) struct Document {
    pub(super) root: Yaml,
    pub(super) oddities: Vec<String>,
    /// The keys that have two different values in one table, in lower case.
    pub(super) conflicts: Vec<String>,
}

/// Reads the first document of a text, which must be a table or empty. An error names its line.
pub(super) fn read(text: &str) -> Result<Document, String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut reader = Reader {
        events: Parser::new_from_str(text),
        anchors: HashMap::new(),
        nodes: 0,
        copied_bytes: 0,
        line: 1,
        oddities: Vec::new(),
        conflicts: Vec::new(),
    };
    let root = reader.root().map_err(|reason| {
        // The parser notices such a space only in a later line.
        let hint = odd_space(text, 1..=reader.line).unwrap_or_default();
        format!("line {}: {reason}{hint}", reader.line)
    })?;
    if reader.has_another() {
        let oddity = "only the first of its documents is read";
        reader.oddities.push(oddity.to_owned());
    }
    Ok(Document {
        root,
        oddities: reader.oddities,
        conflicts: reader.conflicts,
    })
}

/// A space that YAML takes for a letter. It comes with text that is copied from a web page.
fn is_odd_space(c: char) -> bool {
    c.is_whitespace() && !c.is_ascii()
}

/// Names the last such space in these lines, outside of comments, as the end of a syntax error.
pub(super) fn odd_space(text: &str, lines: RangeInclusive<usize>) -> Option<String> {
    let numbered = (1..)
        .zip(text.lines())
        .filter(|(number, _)| lines.contains(number));
    let spaces = numbered.filter_map(|(number, line)| {
        let mut content = line.chars().take_while(|c| *c != '#');
        Some((number, u32::from(content.find(|c| is_odd_space(*c))?)))
    });
    let (line, code) = spaces.last()?;
    Some(format!(
        "; line {line} has a no-break or other special space (U+{code:04X}): replace it with a plain space"
    ))
}

struct Reader<'a> {
    events: Parser<'a, saphyr_parser::StrInput<'a>>,
    anchors: HashMap<usize, Yaml>,
    nodes: usize,
    copied_bytes: usize,
    /// The line of the last event or syntax error.
    line: usize,
    oddities: Vec<String>,
    conflicts: Vec<String>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, String> {
        match self.events.next() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.line = error.marker().line();
                // The parser quotes the character, which may begin a secret.
                Err(match error.info().starts_with("unexpected character") {
                    true => "a value begins with a reserved character: put it in quotes".to_owned(),
                    false => error.info().to_owned(),
                })
            }
            None => Ok(Event::StreamEnd),
        }
    }

    fn root(&mut self) -> Result<Yaml, String> {
        loop {
            let event = match self.next()? {
                Event::StreamEnd => return Ok(Yaml::Null),
                Event::StreamStart | Event::DocumentStart(_) | Event::Nothing => continue,
                event => event,
            };
            let first_line = self.line;
            let root = self.value(event, 0)?;
            if matches!(root, Yaml::Null | Yaml::Table(_)) {
                return Ok(root);
            }
            self.line = first_line;
            return Err(
                "it is not a table of keys: write `key: value`, with a space after the colon"
                    .to_owned(),
            );
        }
    }

    /// Whether a second document begins. What is wrong beyond the first one does not matter.
    fn has_another(&mut self) -> bool {
        while let Some(Ok((event, _))) = self.events.next() {
            if matches!(event, Event::DocumentStart(_)) {
                return true;
            }
        }
        false
    }

    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Yaml, String> {
        if depth > DEPTH_MAX {
            return Err(format!("it is nested deeper than {DEPTH_MAX} levels"));
        }
        self.count(1)?;
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                (scalar(&text, style, tag.as_deref()), anchor)
            }
            Event::SequenceStart(anchor, _) => (self.list(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.table(depth)?, anchor),
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).cloned().unwrap_or(Yaml::Null);
                self.count(nodes(&value))?;
                self.count_copy(&value)?;
                (value, 0)
            }
            event => return Err(format!("a value is missing: {event:?}")),
        };
        if anchor > 0 {
            self.count_copy(&value)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn count(&mut self, nodes: usize) -> Result<(), String> {
        self.nodes += nodes;
        if self.nodes > NODES_MAX {
            return Err(format!("it has more than {NODES_MAX} values"));
        }
        Ok(())
    }

    fn count_copy(&mut self, value: &Yaml) -> Result<(), String> {
        self.copied_bytes += text_bytes(value);
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Err(format!(
                "its anchors and aliases stand for more than {COPIED_BYTES_MAX} bytes: use fewer of them"
            ));
        }
        Ok(())
    }

    fn list(&mut self, depth: usize) -> Result<Yaml, String> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Yaml::List(items)),
                event => items.push(self.value(event, depth + 1)?),
            }
        }
    }

    fn table(&mut self, depth: usize) -> Result<Yaml, String> {
        let mut keys: Vec<(String, Yaml)> = Vec::new();
        let mut merged = Vec::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd => break,
                event => self.value(event, depth + 1)?,
            };
            let key = key_text(key)?;
            if key.contains(is_odd_space) {
                let line = self.line;
                self.oddities.push(format!(
                    "line {line}: the key {key:?} has a no-break or other special space: replace it with a plain space"
                ));
            }
            let event = self.next()?;
            let value = self.value(event, depth + 1)?;
            if key == "<<" {
                merged.push(value);
            } else {
                self.put(&mut keys, key, value);
            }
        }
        for value in merged {
            let Yaml::Table(more) = value else {
                return Err("what is merged with << must be a table of keys".to_owned());
            };
            for (key, value) in more {
                if !keys.iter().any(|(known, _)| *known == key) {
                    keys.push((key, value));
                }
            }
        }
        Ok(Yaml::Table(keys))
    }

    fn put(&mut self, keys: &mut Vec<(String, Yaml)>, key: String, value: Yaml) {
        let differs = |it: &(String, Yaml)| it.0.eq_ignore_ascii_case(&key) && it.1 != value;
        if keys.iter().any(differs) {
            self.conflicts.push(key.to_ascii_lowercase());
        }
        match keys.iter_mut().find(|(known, _)| *known == key) {
            None => keys.push((key, value)),
            Some((_, earlier)) => {
                *earlier = value;
                self.oddities.push(format!(
                    "the key {key} appears more than once: the last value is used"
                ));
            }
        }
    }
}

fn nodes(value: &Yaml) -> usize {
    match value {
        Yaml::List(items) => 1 + items.iter().map(nodes).sum::<usize>(),
        Yaml::Table(keys) => 1 + keys.iter().map(|(_, value)| nodes(value)).sum::<usize>(),
        _ => 1,
    }
}

fn text_bytes(value: &Yaml) -> usize {
    match value {
        Yaml::Text(text) => text.len(),
        Yaml::List(items) => items.iter().map(text_bytes).sum(),
        Yaml::Table(keys) => keys
            .iter()
            .map(|(key, value)| key.len() + text_bytes(value))
            .sum(),
        _ => 0,
    }
}

/// A key as Go's JSON has it.
fn key_text(key: Yaml) -> Result<String, String> {
    Ok(match key {
        Yaml::Text(text) => without_value(text),
        Yaml::Bool(value) => value.to_string(),
        Yaml::Int(value) => value.to_string(),
        Yaml::Float(value) => value.to_string(),
        Yaml::Null => "null".to_owned(),
        Yaml::List(_) | Yaml::Table(_) => return Err("a key is a list or a table".to_owned()),
    })
}

/// After a slip such as `password:a: b` or `password = "a: b"`, a key includes a part of its value. No setting has such
/// a key, and warnings name it, so that part is left out.
fn without_value(key: String) -> String {
    match key.split_once([':', '=']) {
        Some((name, _)) => format!("{}...", name.trim_end()),
        None => key,
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Yaml {
    let tag = tag.filter(|tag| tag.is_yaml_core_schema());
    let is_text = match tag {
        Some(tag) => tag.suffix == "str",
        None => style != ScalarStyle::Plain,
    };
    if is_text {
        Yaml::Text(text.to_owned())
    } else {
        plain(text)
    }
}

/// What an unquoted scalar means.
fn plain(text: &str) -> Yaml {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Yaml::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Yaml::Bool(true);
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Yaml::Bool(false);
        }
        _ => {}
    }
    let begins_as_number = text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c));
    if !begins_as_number {
        return Yaml::Text(text.to_owned());
    }
    let digits = text.replace('_', "");
    if let Some(number) = integer(&digits) {
        return Yaml::Int(number);
    }
    let is_float = digits
        .bytes()
        .all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    match digits.parse::<f64>() {
        Ok(number) if is_float && number.is_finite() => Yaml::Float(number),
        _ => Yaml::Text(text.to_owned()),
    }
}

/// A whole number with a sign or without, of 64 bits: decimal, `0x`, `0o`, `0b`, or octal by a leading zero.
fn integer(text: &str) -> Option<i128> {
    let (is_negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    if !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    let value = if is_negative { -magnitude } else { magnitude };
    (value >= i128::from(i64::MIN)).then_some(value)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use proptest::prelude::*;

    fn root(text: &str) -> Yaml {
        read(text).unwrap().root
    }

    fn table(keys: &[(&str, Yaml)]) -> Yaml {
        let keys = keys
            .iter()
            .map(|(key, value)| ((*key).to_owned(), value.clone()));
        Yaml::Table(keys.collect())
    }

    fn text(text: &str) -> Yaml {
        Yaml::Text(text.to_owned())
    }

    #[test]
    fn f04_plain_scalars_are_those_of_yaml_1_1() {
        for (written, value) in [
            ("yes", Yaml::Bool(true)),
            ("On", Yaml::Bool(true)),
            ("y", Yaml::Bool(true)),
            ("NO", Yaml::Bool(false)),
            ("off", Yaml::Bool(false)),
            ("yEs", text("yEs")),
            ("\"yes\"", text("yes")),
            ("'1'", text("1")),
            ("!!str 5", text("5")),
            ("~", Yaml::Null),
            ("", Yaml::Null),
            ("8e9", Yaml::Float(8e9)),
            ("8.5", Yaml::Float(8.5)),
            ("0x10", Yaml::Int(16)),
            ("010", Yaml::Int(8)),
            ("0o17", Yaml::Int(15)),
            ("0b11", Yaml::Int(3)),
            ("8_000", Yaml::Int(8000)),
            ("-5", Yaml::Int(-5)),
            ("18446744073709551615", Yaml::Int(u64::MAX.into())),
            ("09", Yaml::Float(9.0)),
            ("1.2.3.4", text("1.2.3.4")),
            ("127.0.0.1:2379", text("127.0.0.1:2379")),
            ("1h", text("1h")),
            ("infra1", text("infra1")),
            ("-", Yaml::List(vec![Yaml::Null])),
        ] {
            assert_eq!(
                root(&format!("k:\n  {written}")),
                table(&[("k", value)]),
                "{written}"
            );
        }
    }

    #[test]
    fn f04_a_tab_after_a_colon_separates_and_stays_inside_a_value() {
        for (written, value) in [
            ("k: \"a:\tb\"", text("a:\tb")),
            ("k:\t'a:\tb'", text("a:\tb")),
            ("k:\t|-\n  a:\tb\n", text("a:\tb")),
            ("{\"k\":\t\"a:\tb\"}", text("a:\tb")),
            ("k:\tname", text("name")),
            ("k:\t\t-1\t# a:\tcomment", Yaml::Int(-1)),
            ("k:\t\n  - x", Yaml::List(vec![text("x")])),
            ("k:\t\r\n  x:\t1\r\n", table(&[("x", Yaml::Int(1))])),
            ("k:\t{x:\t1}", table(&[("x", Yaml::Int(1))])),
        ] {
            let root = read(written).unwrap().root;
            assert_eq!(root, table(&[("k", value)]), "{written:?}");
        }
    }

    #[test]
    fn f04_the_last_key_and_the_first_document_count() {
        let document = read("\u{feff}a: 1\nb: x\na: 2\n---\nc: 3\n").unwrap();
        assert_eq!(
            document.root,
            table(&[("a", Yaml::Int(2)), ("b", text("x"))])
        );
        assert_eq!(document.oddities.len(), 2, "{:?}", document.oddities);
        assert_eq!(root(""), Yaml::Null);
        assert_eq!(root("# nothing\n"), Yaml::Null);
        assert_eq!(
            root("---\n{\"a\": [1, two]}\n"),
            table(&[("a", Yaml::List(vec![Yaml::Int(1), text("two")]))])
        );
    }

    #[test]
    fn f04_anchors_are_followed_as_far_as_a_configuration_goes() {
        let merged = root("base: &b {x: 1, z: 2}\nuse:\n  <<: *b\n  z: 3\n");
        let base = table(&[("x", Yaml::Int(1)), ("z", Yaml::Int(2))]);
        let used = table(&[("z", Yaml::Int(3)), ("x", Yaml::Int(1))]);
        assert_eq!(merged, table(&[("base", base), ("use", used)]));
        let mut bomb = "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
        for level in 1..10 {
            let before = format!("*a{},", level - 1).repeat(10);
            bomb.push_str(&format!("a{level}: &a{level} [{before}]\n"));
        }
        assert!(read(&bomb).is_err());
        assert!(read(&"[".repeat(5000)).is_err());
    }

    #[test]
    fn f04_the_text_that_anchors_and_aliases_copy_is_bounded() {
        let long = "x".repeat(COPIED_BYTES_MAX / 20);
        let is_refused =
            |text: String| read(&text).is_err_and(|it| it.contains("more than 2097152 bytes"));
        for value in [
            long.clone(),
            format!("[{long}]"),
            format!("{{? {long} : 1}}"),
        ] {
            let aliased = |count| format!("a: &a {value}\nb: [{}]\n", "*a,".repeat(count));
            assert!(read(&aliased(19)).is_ok());
            assert!(is_refused(aliased(20)));
        }
        assert!(is_refused(format!(
            "a: {}{long}{}",
            "&a [".repeat(21),
            "]".repeat(21)
        )));
    }

    #[test]
    fn f04_an_error_names_its_line_and_a_no_break_space() {
        for (text, line, hint) in [
            ("name:\u{a0}m1\ndata-dir: d\n", 1, Some(1)),
            ("# a\u{a0}comment\n\nname:\u{a0}m1\n", 3, Some(3)),
            ("data-dir: d\nname:\u{a0}m1\nlog-level: info\n", 3, Some(2)),
            ("# a\u{a0}comment\nname:m1\ndata-dir: d\n", 2, None),
            ("\n- name: m1\n- name: m2\n", 2, None),
            ("a: 1\nb: *unknown\n", 2, None),
            ("a: 1\n[b]: 2\n", 2, None),
        ] {
            let error = read(text).err().unwrap();
            assert!(error.starts_with(&format!("line {line}: ")), "{error}");
            let hinted = (1..5).find(|line| error.contains(&format!("line {line} has a no-break")));
            assert_eq!(hinted, hint, "{error}");
        }
        let oddities = read("a: 1\nname\u{a0}: m1\n").unwrap().oddities;
        assert!(oddities[0].starts_with(r#"line 2: the key "name\u{a0}""#));
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "[-a-c0-9:#&*<!?|>\\[\\]{}\"', \n._eExob]{0,60}") {
            let _ = read(&text);
        }
    }
}
