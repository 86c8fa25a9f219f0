//! Splits a protobuf message into its fields.

use prost::encoding::{WireType, decode_key, decode_varint};

/// A message with more fields is not split. This bounds the memory at each level.
const FIELDS_MAX: usize = 16_384;

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a message, sorted by number.
pub(super) struct Message<'a>(pub Vec<(u32, Value<'a>)>);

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

    pub(super) fn last(&self, number: u32) -> Option<Value<'a>> {
        Some(self.0.iter().rfind(|field| field.0 == number)?.1)
    }

    /// Empty if the field is absent.
    pub(super) fn bytes(&self, number: u32) -> &'a [u8] {
        match self.last(number) {
            Some(Value::Bytes(bytes)) => bytes,
            _ => &[],
        }
    }

    /// 0 if the field is absent. Kubernetes has only signed integers.
    pub(super) fn integer(&self, number: u32) -> Option<i64> {
        match self.last(number).unwrap_or(Value::Number(0)) {
            Value::Number(value) => Some(value.cast_signed()),
            Value::Bytes(_) => None,
        }
    }
}

impl Value<'_> {
    pub(super) fn is_zero(self) -> bool {
        matches!(self, Self::Number(0) | Self::Bytes([]))
    }
}

fn little_endian(bytes: &[u8]) -> Value<'static> {
    let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    Value::Number(bytes.iter().rev().fold(0, append))
}
