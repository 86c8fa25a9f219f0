//! How the Kubernetes API server stores objects.

use super::protobuf::Decoder;
use super::wire::Message;
use super::{Encryption, Object, json, schema};
use serde::Deserialize;

pub(super) const PROTOBUF_PREFIX: &[u8] = b"k8s\0";
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";

/// Decodes a `runtime.Unknown`, which has the type in field 1 and the object in field 2.
pub(super) fn protobuf_to_json(envelope: &[u8], decoder: &mut Decoder) -> Option<String> {
    let envelope = Message::parse(envelope)?;
    let of = Message::parse(envelope.bytes(1)).filter(|it| !it.bytes(2).is_empty())?;
    let [api_version, kind] = [1, 2].map(|number| String::from_utf8_lossy(of.bytes(number)));
    let schema = schema::of(&format!("{api_version}.{kind}")).unwrap_or(schema::OBJECT);
    let members = decoder
        .members(envelope.bytes(2), schema)
        .unwrap_or_else(|| {
            decoder.unnamed.with_value.insert("raw".to_owned());
            format!("\"raw\":{}", json::base64(envelope.bytes(2)))
        });
    let (api_version, kind) = (json::string(&api_version), json::string(&kind));
    let comma = if members.is_empty() { "" } else { "," };
    Some(format!(
        "{{\"apiVersion\":{api_version},\"kind\":{kind}{comma}{members}}}"
    ))
}

/// The identity of an object, if its JSON has an `apiVersion` and a `kind`.
pub(super) fn identify(json: &str) -> Option<Object> {
    #[derive(Deserialize)]
    struct Type {
        #[serde(rename = "apiVersion")]
        api_version: String,
        kind: String,
    }
    #[derive(Default, Deserialize)]
    struct Named {
        metadata: Metadata,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Metadata {
        name: String,
        namespace: String,
    }
    // serde would also read a struct from an array.
    let json = Some(json).filter(|it| it.trim_start().starts_with('{'))?;
    let Type { api_version, kind } = serde_json::from_str(json).ok()?;
    // Read separately, so that a Secret with odd metadata is still recognized.
    let Named { metadata } = serde_json::from_str(json).unwrap_or_default();
    Some(Object {
        api_version,
        kind,
        name: metadata.name,
        namespace: metadata.namespace,
    })
}

pub(super) fn encryption(value: &[u8]) -> Option<Encryption> {
    let mut parts = value
        .strip_prefix(ENCRYPTED_PREFIX)?
        .splitn(4, |it| *it == b':');
    let mut next = || String::from_utf8(parts.next()?.to_vec()).ok();
    let encryption = Encryption {
        provider: next()?,
        version: next()?,
        name: next()?,
    };
    parts.next().map(|_ciphertext| encryption)
}

/// Whether a key is that of a Secret. The part before `/secrets/` is the API server's `--etcd-prefix`.
pub(super) fn is_secret(key: &[u8]) -> bool {
    const FOLDER: &[u8] = b"/secrets/";
    key.windows(FOLDER.len()).any(|it| it == FOLDER)
}
