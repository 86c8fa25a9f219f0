//! Between marshalled messages and their JSON (P-08). The mapping is `prost-reflect`'s, with the options of etcd.

use super::errors::{internal, invalid};
use crate::api::Rpc;
use crate::api::own::OwnRpc;
use crate::listen::memory::SMALL_BYTES;
use bytes::Bytes;
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use rusd_proto::EtcdError;
use serde::ser::{Error as _, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::LazyLock;

const READING: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Made on first use: most servers never need it.
static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(rusd_proto::FILE_DESCRIPTOR_SET).ok());
/// By the number of the call.
static METHODS: LazyLock<[Option<MethodDescriptor>; Rpc::COUNT]> =
    LazyLock::new(|| Rpc::ALL.map(|rpc| find((rpc.service().name(), rpc.name()))));
static OWN_METHODS: LazyLock<[Option<MethodDescriptor>; OwnRpc::COUNT]> =
    LazyLock::new(|| OwnRpc::ALL.map(|rpc| find(rpc.names())));

fn find((service, name): (&str, &str)) -> Option<MethodDescriptor> {
    let service = POOL.as_ref()?.get_service_by_name(service)?;
    service.methods().find(|method| method.name() == name)
}

/// As [`method`], for a call of rusd's own.
pub(super) fn own_method(rpc: OwnRpc) -> Result<&'static MethodDescriptor, EtcdError> {
    let method = OWN_METHODS[rpc as usize].as_ref();
    method.ok_or_else(|| internal(format_args!("{} has no descriptor", rpc.path())))
}

/// The types of the request and the response of a call.
pub fn method(rpc: Rpc) -> Result<&'static MethodDescriptor, EtcdError> {
    let method = METHODS[rpc as usize].as_ref();
    method.ok_or_else(|| internal(format_args!("{} has no descriptor", rpc.path())))
}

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
        if self.bytes.len() > SMALL_BYTES {
            return self.take_apart().map_err(S::Error::custom)?.serialize(to);
        }
        let message = DynamicMessage::decode(self.of.clone(), self.bytes.clone());
        mapped(&message.map_err(S::Error::custom)?, to)
    }
}

fn mapped<S: Serializer>(message: &DynamicMessage, to: S) -> Result<S::Ok, S::Error> {
    message.serialize_with_options(to, &WRITING)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_password_of_the_wrong_type_is_not_repeated() {
        let of = method(Rpc::Authenticate).unwrap().input();
        let error = read(of, br#"{"password":987654}"#).unwrap_err();
        assert_eq!(error.to_string(), "invalid value at line 1 column 18");
    }

    #[test]
    fn nesting_does_not_exhaust_the_stack() {
        let of = method(Rpc::Txn).unwrap().input();
        let known = r#"{"success":[{"request_txn":"#.repeat(10_000);
        let error = read(of.clone(), known.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("recursion limit"), "{error}");
        assert!(read(of, r#"{"other":"#.repeat(100_000).as_bytes()).is_err());
    }
}
