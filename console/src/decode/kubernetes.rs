//! How the Kubernetes API server stores objects. The field numbers are those of `runtime` and `meta/v1` in
//! `k8s.io/apimachinery`.

use super::protobuf::Shape::{self, Bool, Json, List, Map, Text, Time, Unknown};
use super::protobuf::{Message, Schema};
use super::{Encryption, Object};
use serde::Deserialize;

pub(super) const PROTOBUF_PREFIX: &[u8] = b"k8s\0";
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";

const OBJECT: Schema = &[(1, "metadata", Shape::Message(OBJECT_META))];
const OBJECT_META: Schema = &[
    (1, "name", Text),
    (2, "generateName", Text),
    (3, "namespace", Text),
    (4, "selfLink", Text),
    (5, "uid", Text),
    (6, "resourceVersion", Text),
    (7, "generation", Unknown),
    (8, "creationTimestamp", Time),
    (9, "deletionTimestamp", Time),
    (10, "deletionGracePeriodSeconds", Unknown),
    (11, "labels", Map),
    (12, "annotations", Map),
    (13, "ownerReferences", List(&Shape::Message(OWNER))),
    (14, "finalizers", List(&Text)),
    (17, "managedFields", List(&Shape::Message(MANAGED_FIELDS))),
];
const OWNER: Schema = &[
    (1, "kind", Text),
    (3, "name", Text),
    (4, "uid", Text),
    (5, "apiVersion", Text),
    (6, "controller", Bool),
    (7, "blockOwnerDeletion", Bool),
];
const MANAGED_FIELDS: Schema = &[
    (1, "manager", Text),
    (2, "operation", Text),
    (3, "apiVersion", Text),
    (4, "time", Time),
    (6, "fieldsType", Text),
    (7, "fieldsV1", Json),
    (8, "subresource", Text),
];

/// Decodes a `runtime.Unknown`, which has the type in field 1 and the object in field 2.
pub(super) fn protobuf_to_json(envelope: &[u8]) -> Option<String> {
    let envelope = Message::parse(envelope)?;
    let of = Message::parse(envelope.bytes(1)).filter(|it| !it.bytes(2).is_empty())?;
    let mut members = vec![
        format!("\"apiVersion\":{}", of.string(1)),
        format!("\"kind\":{}", of.string(2)),
    ];
    match Message::parse(envelope.bytes(2)) {
        Some(object) => members.extend(object.members(OBJECT, 0)),
        None => members.push(format!(
            "\"raw\":{}",
            super::json::base64(envelope.bytes(2))
        )),
    }
    Some(format!("{{{}}}", members.join(",")))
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
