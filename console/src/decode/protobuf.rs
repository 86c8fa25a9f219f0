//! Protobuf to JSON, with a partial schema. A field that the schema lacks is shown under its number.

use super::{DEPTH_MAX, json};
use prost::encoding::{WireType, decode_key, decode_varint};

/// A message with more fields is shown as bytes. This bounds the memory at each level.
const FIELDS_MAX: usize = 16_384;

/// The number, name and shape of each known field of a message.
pub(super) type Schema = &'static [(u32, &'static str, Shape)];

/// How a field is shown. A field whose bytes do not fit its shape is shown as `Unknown`.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    /// A number, a string, a message or bytes, whichever it looks like.
    Unknown,
    /// A string, omitted if it is empty.
    Text,
    Bool,
    /// Seconds since 1970 in field 1.
    Time,
    /// JSON text in field 1.
    Json,
    Message(Schema),
    /// Entries with a string key in field 1 and a string value in field 2.
    Map,
    List(&'static Shape),
}

#[derive(Clone, Copy)]
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a message, sorted by number.
pub(super) struct Message<'a>(Vec<(u32, Value<'a>)>);

impl<'a> Message<'a> {
    pub(super) fn parse(mut rest: &'a [u8]) -> Option<Self> {
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            let value = match wire_type {
                _ if fields.len() == FIELDS_MAX => return None,
                WireType::Varint => Value::Number(decode_varint(&mut rest).ok()?),
                WireType::ThirtyTwoBit => little_endian(rest.split_off(..4)?),
                WireType::SixtyFourBit => little_endian(rest.split_off(..8)?),
                WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                    Value::Bytes(rest.split_off(..length)?)
                }
                WireType::StartGroup | WireType::EndGroup => return None,
            };
            fields.push((number, value));
        }
        fields.sort_by_key(|field| field.0);
        Some(Self(fields))
    }

    fn last(&self, number: u32) -> Option<Value<'a>> {
        Some(self.0.iter().rfind(|field| field.0 == number)?.1)
    }

    /// Empty if the field is absent.
    pub(super) fn bytes(&self, number: u32) -> &'a [u8] {
        match self.last(number) {
            Some(Value::Bytes(bytes)) => bytes,
            _ => &[],
        }
    }

    /// The field as a JSON string.
    pub(super) fn string(&self, number: u32) -> String {
        json::string(&String::from_utf8_lossy(self.bytes(number)))
    }

    /// The fields as members of a JSON object.
    pub(super) fn members(&self, schema: Schema, depth: usize) -> Vec<String> {
        let member = |fields: &[(u32, Value<'_>)]| {
            let (number, first) = *fields.first()?;
            let known = schema.iter().find(|it| it.0 == number);
            let name = known.map_or_else(|| number.to_string(), |it| it.1.to_owned());
            let all = |shape| fields.iter().map(move |it| show(it.1, shape, depth));
            let list = |shape| format!("[{}]", all(shape).collect::<Vec<_>>().join(","));
            let value = match (known.map_or(Shape::Unknown, |it| it.2), first) {
                (Shape::Map, _) => map(fields).unwrap_or_else(|| list(Shape::Unknown)),
                (Shape::List(shape), _) => list(*shape),
                (shape, _) if fields.len() > 1 => list(shape),
                (Shape::Text | Shape::Time, Value::Bytes([])) => return None,
                (shape, _) => show(first, shape, depth),
            };
            Some(format!("\"{name}\":{value}"))
        };
        let by_number = self.0.chunk_by(|a, b| a.0 == b.0);
        by_number.filter_map(member).collect()
    }
}

fn little_endian(bytes: &[u8]) -> Value<'static> {
    let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    Value::Number(bytes.iter().rev().fold(0, append))
}

fn map(entries: &[(u32, Value<'_>)]) -> Option<String> {
    let member = |entry: &(u32, Value<'_>)| {
        let Value::Bytes(bytes) = entry.1 else {
            return None;
        };
        let entry = Message::parse(bytes)?;
        Some(format!("{}:{}", entry.string(1), entry.string(2)))
    };
    let members: Option<Vec<_>> = entries.iter().map(member).collect();
    Some(format!("{{{}}}", members?.join(",")))
}

fn show(value: Value<'_>, shape: Shape, depth: usize) -> String {
    match (value, shape) {
        (Value::Number(number), Shape::Bool) => (number != 0).to_string(),
        // Kubernetes has only signed integers.
        (Value::Number(number), _) => number.cast_signed().to_string(),
        (Value::Bytes(bytes), _) => {
            shaped(bytes, shape, depth).unwrap_or_else(|| guessed(bytes, depth))
        }
    }
}

fn shaped(bytes: &[u8], shape: Shape, depth: usize) -> Option<String> {
    match shape {
        Shape::Text => str::from_utf8(bytes).ok().map(json::string),
        Shape::Message(schema) => object(bytes, schema, depth),
        Shape::Json => {
            let text = str::from_utf8(Message::parse(bytes)?.bytes(1)).ok()?;
            json::is_document(text).then(|| text.to_owned())
        }
        Shape::Time => match Message::parse(bytes)?.last(1)? {
            Value::Number(seconds) => {
                let time = jiff::Timestamp::from_second(seconds.cast_signed()).ok()?;
                Some(format!("\"{time}\""))
            }
            Value::Bytes(_) => None,
        },
        Shape::Unknown | Shape::Bool | Shape::Map | Shape::List(_) => None,
    }
}

fn object(bytes: &[u8], schema: Schema, depth: usize) -> Option<String> {
    let message = Message::parse(bytes).filter(|_| depth < DEPTH_MAX)?;
    let members = message.members(schema, depth + 1);
    Some(format!("{{{}}}", members.join(",")))
}

/// Strings and messages share a wire type. A message nearly always has a control character in a tag or a length.
fn guessed(bytes: &[u8], depth: usize) -> String {
    let text = str::from_utf8(bytes).ok();
    let without = |is_odd: fn(char) -> bool| text.filter(|it| !it.contains(is_odd));
    without(char::is_control)
        .map(json::string)
        .or_else(|| object(bytes, &[], depth))
        .or_else(|| without(|c| c.is_control() && !c.is_whitespace()).map(json::string))
        .unwrap_or_else(|| json::base64(bytes))
}
