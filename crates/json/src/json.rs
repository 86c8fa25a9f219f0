//! Between marshalled messages and their JSON (P-08). The mapping is `prost-reflect`'s, with the options of etcd.

use crate::errors::{internal, invalid};
use bytes::Bytes;
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message};
use prost_reflect::{
    DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions,
};
use rusd_proto::{EtcdError, txn_parts::is_too_deep};
use serde::ser::{Error as _, Serialize, Serializer};
use std::collections::BTreeMap;

/// The largest message that is decoded in one piece.
const WHOLE_BYTES_MAX: usize = 16 * 1024;
const READING: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Marshals the first value of a text. No value at all is an empty message.
pub fn read(of: MessageDescriptor, text: &[u8]) -> Result<Bytes, EtcdError> {
    if text.trim_ascii_start().is_empty() {
        return Ok(Bytes::new());
    }
    let mut json = serde_json::Deserializer::from_slice(text);
    match DynamicMessage::deserialize_with_options(of.clone(), &mut json, &READING) {
        Ok(message) => Ok(message.encode_to_vec().into()),
        // The library's words quote the value, which may be a password.
        Err(error) if error.is_data() && of.get_field_by_name("password").is_some() => {
            let (line, column) = (error.line(), error.column());
            Err(invalid(format_args!(
                "invalid value at line {line} column {column}"
            )))
        }
        Err(error)
            if of.name() == "TxnRequest"
                && error.is_syntax()
                && is_too_deep(&error.to_string()) =>
        {
            Err(EtcdError::TooManyOps)
        }
        Err(error) => Err(invalid(error)),
    }
}

/// Appends the JSON of a marshalled message to a text.
pub fn write(of: MessageDescriptor, bytes: Bytes, text: &mut Vec<u8>) -> Result<(), EtcdError> {
    serde_json::to_writer(text, &Marshalled { of, bytes }).map_err(internal)
}

/// Decoded by reflection, small records take ten times their size. So the messages inside a large one are decoded one
/// at a time, as they are written.
struct Marshalled {
    of: MessageDescriptor,
    bytes: Bytes,
}

#[derive(serde::Serialize)]
struct Parts {
    #[serde(flatten)]
    messages: BTreeMap<String, Marshalled>,
    #[serde(flatten)]
    lists: BTreeMap<String, Vec<Marshalled>>,
    #[serde(flatten, serialize_with = "mapped")]
    scalars: DynamicMessage,
}

impl Marshalled {
    fn take_apart(&self) -> Result<Parts, DecodeError> {
        let mut parts = Parts {
            messages: BTreeMap::new(),
            lists: BTreeMap::new(),
            scalars: DynamicMessage::new(self.of.clone()),
        };
        let mut rest = self.bytes.clone();
        while !rest.is_empty() {
            let (number, wire_type) = encoding::decode_key(&mut rest)?;
            let context = DecodeContext::default();
            let field = self.of.get_field(number).map(|field| (field.kind(), field));
            let Some((Kind::Message(of), field)) = field else {
                parts
                    .scalars
                    .merge_field(number, wire_type, &mut rest, context)?;
                continue;
            };
            let (name, mut bytes) = (field.name().to_owned(), Bytes::new());
            encoding::bytes::merge(wire_type, &mut bytes, &mut rest, context)?;
            let inner = Self { of, bytes };
            if field.is_list() {
                parts.lists.entry(name).or_default().push(inner);
            } else {
                parts.messages.insert(name, inner);
            }
        }
        Ok(parts)
    }
}

impl Serialize for Marshalled {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.bytes.len() > WHOLE_BYTES_MAX {
            return self.take_apart().map_err(S::Error::custom)?.serialize(to);
        }
        let message = DynamicMessage::decode(self.of.clone(), self.bytes.clone());
        mapped(&message.map_err(S::Error::custom)?, to)
    }
}

fn mapped<S: Serializer>(message: &DynamicMessage, to: S) -> Result<S::Ok, S::Error> {
    message.serialize_with_options(to, &WRITING)
}
