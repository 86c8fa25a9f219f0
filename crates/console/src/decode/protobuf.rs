//! Protobuf to JSON. A field that the schema lacks, or that does not fit it, is shown under its number.

use super::schema::{self, Count, Field, Schema, Shape};
use super::wire::{Message, Value};
use super::{DEPTH_MAX, json};
use std::collections::BTreeSet;

/// After so many fields, the remaining messages are shown as bytes. A name can be 30 times as long as its field.
const FIELDS_MAX: usize = 1 << 19;
/// The most paths that are kept in each set of [`Unnamed`].
const PATHS_MAX: usize = 16;

/// The paths of the fields that have got no name, such as `spec.containers.31`.
#[derive(Default)]
pub(super) struct Unnamed {
    pub with_value: BTreeSet<String>,
    /// They are 0 or empty. Kubernetes writes many fields like that when they are not set.
    pub zero: BTreeSet<String>,
}

/// Decodes one object.
#[derive(Default)]
pub(super) struct Decoder {
    /// Whether the JSON is for the API server. It then has all bytes in base64, and no unnamed fields.
    is_for_server: bool,
    pub unnamed: Unnamed,
    path: Vec<&'static str>,
    depth: usize,
    fields: usize,
}

impl Decoder {
    pub(crate) fn for_server() -> Self {
        Self {
            is_for_server: true,
            ..Self::default()
        }
    }

    /// The fields of a message as the members of a JSON object, without the braces.
    pub fn members(&mut self, bytes: &[u8], schema: Schema) -> Option<String> {
        if self.depth > DEPTH_MAX || self.fields > FIELDS_MAX {
            return None;
        }
        let message = Message::parse(bytes)?;
        self.fields += message.0.len();
        self.depth += 1;
        let by_number = message.0.chunk_by(|a, b| a.0 == b.0);
        let members = by_number.filter_map(|values| self.member(values, schema));
        let members: Vec<String> = members.filter(|it| !it.is_empty()).collect();
        self.depth -= 1;
        Some(members.join(","))
    }

    fn member(&mut self, values: &[(u32, Value<'_>)], schema: Schema) -> Option<String> {
        let number = values.first()?.0;
        let named = schema
            .iter()
            .find(|it| it.number == number)
            .and_then(|field| {
                self.path.push(field.name);
                let named = self.named(field, values);
                self.path.pop();
                named
            });
        named.or_else(|| self.numbered(number, values))
    }

    /// Empty if JSON omits the field. None if the values do not fit it.
    fn named(&mut self, field: &Field, values: &[(u32, Value<'_>)]) -> Option<String> {
        let value = match (field.count, field.shape, values) {
            (Count::List, shape, _) => self.list(values, shape)?,
            (Count::Map, shape, _) => self.map(values, shape)?,
            (Count::OneUnlessZero, _, [(_, value)]) if value.is_zero() => {
                return Some(String::new());
            }
            (_, Shape::Message(name), [(_, Value::Bytes(bytes))]) if field.name.is_empty() => {
                return self.members(bytes, schema::of(name)?);
            }
            (_, shape, [(_, value)]) => self.shaped(*value, shape)?,
            _ => return None,
        };
        Some(match value.as_str() {
            "null" => String::new(),
            _ => format!("\"{}\":{value}", field.name),
        })
    }

    fn list(&mut self, values: &[(u32, Value<'_>)], shape: Shape) -> Option<String> {
        let items: Option<Vec<_>> = values.iter().map(|it| self.shaped(it.1, shape)).collect();
        Some(format!("[{}]", items?.join(",")))
    }

    fn map(&mut self, entries: &[(u32, Value<'_>)], shape: Shape) -> Option<String> {
        let member = |entry: &(u32, Value<'_>)| {
            let entry = wrapper(entry.1, 2)?;
            let value = self.shaped(entry.last(2).unwrap_or(Value::Bytes(&[])), shape)?;
            Some(format!("{}:{value}", text(entry.bytes(1))?))
        };
        let members: Option<Vec<_>> = entries.iter().map(member).collect();
        Some(format!("{{{}}}", members?.join(",")))
    }

    fn shaped(&mut self, value: Value<'_>, shape: Shape) -> Option<String> {
        match (shape, value) {
            (Shape::Bool, Value::Number(number)) => Some((number != 0).to_string()),
            (Shape::Integer, Value::Number(number)) => Some(number.cast_signed().to_string()),
            (Shape::Bool | Shape::Integer, _) | (_, Value::Number(_)) => None,
            (Shape::Text, Value::Bytes(bytes)) => text(bytes),
            (Shape::Bytes, Value::Bytes(bytes)) if self.is_for_server => Some(json::base64(bytes)),
            (Shape::Bytes, Value::Bytes(bytes)) => Some(text_or_base64(bytes)),
            (Shape::Message(name), Value::Bytes(bytes)) => {
                Some(format!("{{{}}}", self.members(bytes, schema::of(name)?)?))
            }
            (Shape::Time(_) | Shape::Json, Value::Bytes([])) => Some("null".to_owned()),
            (Shape::Time(digits), _) => {
                let time = wrapper(value, 2)?;
                let nanoseconds = time.integer(2)?.try_into().ok()?;
                let time = jiff::Timestamp::new(time.integer(1)?, nanoseconds).ok()?;
                Some(format!("\"{time:.digits$}\""))
            }
            (Shape::Json, _) => {
                let raw = str::from_utf8(wrapper(value, 1)?.bytes(1)).ok()?;
                json::is_value(raw).then(|| raw.to_owned())
            }
            (Shape::Quantity, _) => text(wrapper(value, 1)?.bytes(1)),
            (Shape::Strings, _) => self.list(&wrapper(value, 1)?.0, Shape::Text),
            (Shape::IntOrString, _) => {
                let either = wrapper(value, 3)?;
                match either.integer(1)? {
                    0 => Some(either.integer(2)?.to_string()),
                    1 => text(either.bytes(3)),
                    _ => None,
                }
            }
        }
    }

    fn numbered(&mut self, number: u32, values: &[(u32, Value<'_>)]) -> Option<String> {
        if self.is_for_server {
            let paths = match values {
                [(_, value)] if value.is_zero() => &mut self.unnamed.zero,
                _ => &mut self.unnamed.with_value,
            };
            if paths.len() < PATHS_MAX {
                let (number, names) = (number.to_string(), self.path.iter().copied());
                let names: Vec<&str> = names.filter(|it| !it.is_empty()).collect();
                paths.insert([&names[..], &[number.as_str()]].concat().join("."));
            }
            return None;
        }
        let items: Vec<String> = values.iter().map(|it| self.guessed(it.1)).collect();
        Some(match &items[..] {
            [item] => format!("\"{number}\":{item}"),
            _ => format!("\"{number}\":[{}]", items.join(",")),
        })
    }

    /// Strings and messages share a wire type. A message nearly always has a control character in a tag or a length.
    fn guessed(&mut self, value: Value<'_>) -> String {
        let bytes = match value {
            Value::Number(number) => return number.cast_signed().to_string(),
            Value::Bytes(bytes) => bytes,
        };
        let is_text = str::from_utf8(bytes).is_ok_and(|it| !it.contains(char::is_control));
        let members = (!is_text).then(|| self.members(bytes, &[])).flatten();
        members.map_or_else(|| text_or_base64(bytes), |members| format!("{{{members}}}"))
    }
}

/// A message that stands for one value, if it has no field after the number `last`.
fn wrapper(value: Value<'_>, last: u32) -> Option<Message<'_>> {
    let Value::Bytes(bytes) = value else {
        return None;
    };
    Message::parse(bytes).filter(|it| it.0.iter().all(|field| field.0 <= last))
}

fn text(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().map(json::string)
}

fn text_or_base64(bytes: &[u8]) -> String {
    let is_odd = |c: char| c.is_control() && !c.is_whitespace();
    let text = str::from_utf8(bytes).ok().filter(|it| !it.contains(is_odd));
    text.map_or_else(|| json::base64(bytes), json::string)
}
