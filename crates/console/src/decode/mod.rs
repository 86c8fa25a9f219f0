//! Turns a stored value into text for people. The decoders write compact JSON, which `json` then indents.
//!
//! The time is linear in the size of the value times its depth, and both are bounded.

mod cbor;
mod json;
mod kubernetes;
mod manifest;
mod protobuf;
mod schema;
mod wire;
mod yaml;

pub use manifest::{Manifest, manifest};

use serde::Serialize;

/// The largest value that the routes accept.
pub const VALUE_BYTES_MAX: usize = 4 << 20;
/// A text is cut at this size. Indentation can make it much larger than its value.
pub const TEXT_BYTES_MAX: usize = 4 << 20;
/// The deepest nesting that is decoded or indented.
const DEPTH_MAX: usize = 64;

/// How a value is encoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// It has no bytes.
    Empty,
    /// UTF-8 without a NUL.
    Text,
    /// A JSON object or array.
    Json,
    /// CBOR with the self-described tag, or a CBOR map.
    Cbor,
    /// A Kubernetes object in protobuf.
    Protobuf,
    /// Encrypted at rest by Kubernetes.
    Encrypted,
    /// None of these.
    #[default]
    Binary,
}

/// The response of `/ui/api/decode`.
#[derive(Debug, Default, Serialize)]
pub struct Decoded {
    /// The encoding.
    pub format: Format,
    /// Bytes of the value.
    pub size: usize,
    /// The value if it is text, or indented JSON if it has a structure.
    pub text: Option<String>,
    /// Whether the text was cut at [`TEXT_BYTES_MAX`].
    pub truncated: bool,
    /// Whether the kind or the key is that of a Kubernetes Secret.
    pub secret: bool,
    /// The identity of a Kubernetes object.
    pub kubernetes: Option<Object>,
    /// The prefix of an encrypted value.
    pub encryption: Option<Encryption>,
    /// Why a value with a known prefix could not be decoded.
    pub note: Option<String>,
}

/// The identity of a Kubernetes object.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Object {
    /// The group and the version.
    pub api_version: String,
    /// The kind.
    pub kind: String,
    /// The name.
    pub name: String,
    /// Empty if the object is in no namespace.
    pub namespace: String,
}

/// The parts of `k8s:enc:PROVIDER:VERSION:NAME:`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Encryption {
    /// For example `aescbc` or `kms`.
    pub provider: String,
    /// The version of the provider's format.
    pub version: String,
    /// The name of the key, or of the KMS plugin.
    pub name: String,
}

/// Decodes the value of a key. The key only helps to recognize a Secret.
pub fn decode(key: &[u8], value: &[u8]) -> Decoded {
    let mut decoded = by_format(value);
    decoded.size = value.len();
    let object = decoded.kubernetes.as_ref();
    decoded.secret = object.is_some_and(|it| it.kind == "Secret") || kubernetes::is_secret(key);
    decoded
}

fn by_format(value: &[u8]) -> Decoded {
    let of = |format| Decoded {
        format,
        ..Decoded::default()
    };
    if value.is_empty() {
        return of(Format::Empty);
    }
    if let Some(encryption) = kubernetes::encryption(value) {
        return Decoded {
            encryption: Some(encryption),
            ..of(Format::Encrypted)
        };
    }
    if let Some(envelope) = value.strip_prefix(kubernetes::PROTOBUF_PREFIX) {
        return match kubernetes::protobuf_to_json(envelope, &mut protobuf::Decoder::default()) {
            Some(json) => structured(Format::Protobuf, &json),
            None => damaged("Kubernetes protobuf", "its envelope is not valid"),
        };
    }
    if value.starts_with(cbor::PREFIX) {
        return match cbor::to_json(value) {
            Ok(json) => structured(Format::Cbor, &json),
            Err(reason) => damaged("CBOR", reason),
        };
    }
    match str::from_utf8(value) {
        Ok(text) if json::is_document(text) => structured(Format::Json, text),
        Ok(text) if !text.contains('\0') => with_text(of(Format::Text), text.to_owned()),
        _ => match cbor::is_map(value).then(|| cbor::to_json(value)) {
            Some(Ok(json)) => structured(Format::Cbor, &json),
            _ => of(Format::Binary),
        },
    }
}

fn structured(format: Format, json: &str) -> Decoded {
    let decoded = Decoded {
        format,
        kubernetes: kubernetes::identify(json),
        ..Decoded::default()
    };
    with_text(decoded, json::indent(json))
}

fn with_text(mut decoded: Decoded, mut text: String) -> Decoded {
    decoded.truncated = text.len() > TEXT_BYTES_MAX;
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    decoded.text = Some(text);
    decoded
}

fn damaged(format: &str, reason: &str) -> Decoded {
    Decoded {
        note: Some(format!("The value begins like {format}, but {reason}.")),
        ..Decoded::default()
    }
}
