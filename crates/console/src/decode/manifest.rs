//! Turns a stored Kubernetes object into YAML for `kubectl apply`.

use super::protobuf::Decoder;
use super::yaml::Node;
use super::{cbor, kubernetes};
use std::collections::BTreeSet;

/// The API server sets this metadata. It rejects or ignores these fields in a request.
const SET_BY_SERVER: [&str; 8] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];
/// The API server has stored objects in these versions after it ceased to serve them.
const ONLY_STORED: [&str; 2] = [
    "apiextensions.k8s.io/v1beta1",
    "apiregistration.k8s.io/v1beta1",
];
const NO_OBJECT: &str = "it is not a Kubernetes object";

/// A Kubernetes object without the metadata that the API server sets.
#[derive(Debug)]
pub struct Manifest {
    /// One document, with a final line break.
    pub yaml: String,
    /// What to check before it is applied. Each is one line.
    pub warnings: Vec<String>,
}

/// Converts a stored value. It fails, with the reason, if the result would lack a field that is not 0 or empty.
pub fn manifest(value: &[u8]) -> Result<Manifest, String> {
    let mut decoder = Decoder::for_server();
    let json = to_json(value, &mut decoder)?;
    let object = kubernetes::identify(&json).ok_or(NO_OBJECT)?;
    let list = |paths: BTreeSet<String>| Vec::from_iter(paths).join(", ");
    if !decoder.unnamed.with_value.is_empty() {
        let (version, kind, paths) = (
            object.api_version,
            object.kind,
            list(decoder.unnamed.with_value),
        );
        return Err(format!(
            "this version of rusd cannot decode these fields of {kind:?} in {version:?}: {paths}"
        ));
    }
    let mut warnings = Vec::new();
    if !decoder.unnamed.zero.is_empty() {
        let paths = list(decoder.unnamed.zero);
        warnings.push(format!(
            "unknown fields that are 0, false or empty are left out: {paths}"
        ));
    }
    if ONLY_STORED.contains(&object.api_version.as_str()) {
        let version = object.api_version;
        warnings.push(format!(
            "Kubernetes 1.22 and later do not serve {version}: convert the object to v1"
        ));
    }
    let mut root = Node::parse(&json).ok_or("it is nested too deeply, or has an invalid string")?;
    if let Some(Node::Map(metadata)) = root.member("metadata") {
        metadata.retain(|it| !SET_BY_SERVER.contains(&it.0.as_str()));
        if metadata.iter().any(|it| it.0 == "ownerReferences") {
            warnings.push(
                "Kubernetes deletes the object again if its owners are gone: check ownerReferences"
                    .into(),
            );
        }
    }
    let mut yaml = String::new();
    root.write(&mut yaml, 0);
    yaml.push('\n');
    Ok(Manifest { yaml, warnings })
}

fn to_json(value: &[u8], decoder: &mut Decoder) -> Result<String, &'static str> {
    if kubernetes::encryption(value).is_some() {
        Err("Kubernetes has encrypted it")
    } else if let Some(envelope) = value.strip_prefix(kubernetes::PROTOBUF_PREFIX) {
        kubernetes::protobuf_to_json(envelope, decoder).ok_or("its envelope is not valid")
    } else if value.starts_with(cbor::PREFIX) {
        cbor::to_json(value)
    } else {
        String::from_utf8(value.to_vec()).map_err(|_| NO_OBJECT)
    }
}
