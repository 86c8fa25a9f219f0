//! CBOR to JSON. The text is written while the value is read: a tree of values would take 32 times its size.

use super::{DEPTH_MAX, json};
use ciborium::de::{Error, from_reader_with_recursion_limit};
use serde::Deserialize;
use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use std::fmt;

/// The self-described tag, with which Kubernetes begins each object (RFC 8949, 3.4.6).
pub(super) const PREFIX: &[u8] = &[0xd9, 0xd9, 0xf7];
/// Marks bytes that are base64 in JSON. Kubernetes stores its strings as byte strings without this tag.
const BASE64_TAG: u64 = 22;
const MAP_MAJOR_TYPE: u8 = 5;

pub(super) fn is_map(value: &[u8]) -> bool {
    value.first().is_some_and(|it| it >> 5 == MAP_MAJOR_TYPE)
}

/// The JSON of exactly one item, or why there is none.
pub(super) fn to_json(mut value: &[u8]) -> Result<String, &'static str> {
    match from_reader_with_recursion_limit(&mut value, DEPTH_MAX) {
        Ok(Document(json)) if value.is_empty() => Ok(json),
        Ok(_) => Err("other bytes follow its end"),
        Err(Error::Io(_)) => Err("it ends early"),
        Err(Error::RecursionLimitExceeded) => Err("it is nested too deeply"),
        Err(Error::Syntax(_)) => Err("it is not valid"),
        Err(Error::Semantic(..)) => Err("it has an item that JSON cannot show"),
    }
}

struct Document(String);

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut json = String::new();
        Item::to(&mut json).deserialize(from)?;
        Ok(Self(json))
    }
}

/// Appends one item to a text.
struct Item<'a> {
    out: &'a mut String,
    is_base64: bool,
}

impl<'a> Item<'a> {
    fn to(out: &'a mut String) -> Self {
        let is_base64 = false;
        Self { out, is_base64 }
    }

    fn write<E>(self, text: impl fmt::Display) -> Result<(), E> {
        self.out.push_str(&text.to_string());
        Ok(())
    }

    /// Replaces the comma after the last element, if there was one.
    fn close<E>(self, bracket: char) -> Result<(), E> {
        if self.out.ends_with(',') {
            self.out.pop();
        }
        self.write(bracket)
    }
}

impl<'de> DeserializeSeed<'de> for Item<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

macro_rules! literals {
    ($($visit:ident: $type:ty),*) => {
        $(fn $visit<E>(self, value: $type) -> Result<(), E> {
            self.write(value)
        })*
    };
}

impl<'de> Visitor<'de> for Item<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a CBOR item")
    }

    literals!(visit_bool: bool, visit_i64: i64, visit_i128: i128, visit_u64: u64, visit_u128: u128);

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        match serde_json::Number::from_f64(value) {
            Some(number) => self.write(number),
            None => self.write(format_args!("\"{value}\"")),
        }
    }

    fn visit_none<E>(self) -> Result<(), E> {
        self.write("null")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.write("null")
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        self.write(json::string(text))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<(), E> {
        match str::from_utf8(bytes) {
            Ok(text) if !self.is_base64 => self.write(json::string(text)),
            _ => self.write(json::base64(bytes)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.out.push('[');
        while items.next_element_seed(Item::to(self.out))?.is_some() {
            self.out.push(',');
        }
        self.close(']')
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.out.push('{');
        while let Some(Document(key)) = entries.next_key()? {
            match key.as_bytes().first() {
                // Quoting a key that contains keys would double its escapes at each level.
                Some(b'{' | b'[') => return Err(de::Error::custom("a key is not a scalar")),
                Some(b'"') => self.out.push_str(&key),
                _ => self.out.push_str(&json::string(&key)),
            }
            self.out.push(':');
            entries.next_value_seed(Item::to(self.out))?;
            self.out.push(',');
        }
        self.close('}')
    }

    /// ciborium presents a tagged item as a variant with two fields: the tag and the item.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        let (_, fields): (String, _) = tagged.variant()?;
        fields.tuple_variant(2, Tagged(self.out))
    }
}

struct Tagged<'a>(&'a mut String);

impl<'de> Visitor<'de> for Tagged<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a tag and its item")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let is_base64 = fields.next_element()? == Some(BASE64_TAG);
        let out = self.0;
        let item = fields.next_element_seed(Item { out, is_base64 })?;
        item.ok_or_else(|| de::Error::custom("a tag has no item"))
    }
}
