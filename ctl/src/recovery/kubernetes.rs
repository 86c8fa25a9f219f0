//! What `undelete`, `rollback` and `import` need to know about the objects that Kubernetes stores.

use crate::{Result, text};
use rusd_console::decode::{Decoded, decode};
use rusd_proto::shell;
use serde_json::Value;

/// The start of a compressed value, as KEP 6264 proposes it.
const COMPRESSED: &[u8] = b"\0k8s";
/// The resources that can make an API server reject its own writes.
const ADMISSION_RESOURCES: [&str; 6] = [
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "mutatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
];

/// Why a pod should not be overwritten. kube-scheduler exits if an update moves a pod to another node.
#[derive(Debug, PartialEq)]
pub enum PodRisk {
    /// The two values differ in the UID or the node.
    Replaced,
    Undecodable,
}

/// Whether an API server has probably stored this. A custom resource is plain JSON, so only its key can tell.
pub fn is_object(key: &[u8], value: &[u8]) -> bool {
    let starts: [&[u8]; 3] = [b"k8s\0", b"k8s:enc:", COMPRESSED];
    key.starts_with(b"/registry/") || starts.iter().any(|it| value.starts_with(it))
}

/// Refuses to move a value from one prefix to another if its encryption authenticates the key too.
pub fn check_rename(value: &[u8], from: &[u8], to: &[u8]) -> Result<()> {
    let is_bound = value.starts_with(b"k8s:enc:aesgcm:") || value.starts_with(b"k8s:enc:kms:");
    match is_bound && from != to {
        true => Err(format!(
            "Kubernetes can decrypt this value only under its own key: keep the prefix {}",
            shell::word(from)
        )),
        false => Ok(()),
    }
}

/// The namespace in a key of the form `ROOT/RESOURCE/NAMESPACE/NAME`.
fn namespace_in<'a>(key: &'a [u8], resource: &str) -> Option<&'a [u8]> {
    let mut parts = key.rsplit(|byte| *byte == b'/').skip(1);
    parts
        .next()
        .filter(|_| parts.next() == Some(resource.as_bytes()))
}

/// `ROOT/` in a key of the form `ROOT/RESOURCE/NAME`.
fn root_in<'a>(key: &'a [u8], resource: &str) -> Option<&'a [u8]> {
    let path = directory(key).strip_suffix(b"/")?;
    path.strip_suffix(resource.as_bytes())
        .filter(|it| it.ends_with(b"/"))
}

/// The API server's prefix, if this is the key of a webhook configuration, an admission policy or its binding.
pub(crate) fn admission_root(key: &[u8]) -> Option<&[u8]> {
    ADMISSION_RESOURCES.iter().find_map(|it| root_in(key, it))
}

/// The name, if the object is a Node. `kind` is from [`kind_and_namespace`], so it may be a directory.
pub(crate) fn node_name(key: &[u8], kind: &str) -> Option<String> {
    root_in(key, "minions")?;
    (kind == "Node" || kind.ends_with('/')).then(|| text::key_text(&key[directory(key).len()..]))
}

fn uid_and_node(pod: &Decoded) -> Option<[String; 2]> {
    let pod: Value = serde_json::from_str(pod.text.as_ref()?).ok()?;
    let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    Some([pod["metadata"]["uid"].as_str()?, node].map(String::from))
}

/// The risk of replacing one value of a key with the other.
pub fn pod_risk(key: &[u8], values: [&[u8]; 2]) -> Option<PodRisk> {
    namespace_in(key, "pods")?;
    if values.iter().any(|it| it.starts_with(COMPRESSED)) {
        return Some(PodRisk::Undecodable);
    }
    let decoded = values.map(|value| decode(key, value));
    // Other programs, and custom resources, can have keys of the same form.
    let may_be_pod = |it: &Decoded| match &it.kubernetes {
        Some(object) => object.api_version == "v1" && object.kind == "Pod",
        None => it.encryption.is_some() || it.note.is_some() || key.starts_with(b"/registry/pods/"),
    };
    if !decoded.iter().any(may_be_pod) {
        return None;
    }
    match decoded.each_ref().map(uid_and_node) {
        [Some(one), Some(other)] => (one != other).then_some(PodRisk::Replaced),
        _ => Some(PodRisk::Undecodable),
    }
}

/// The key up to its last slash. The objects of one directory have the same kind and namespace.
pub fn directory(key: &[u8]) -> &[u8] {
    &key[..key
        .iter()
        .rposition(|byte| *byte == b'/')
        .map_or(0, |at| at + 1)]
}

/// An encrypted or compressed value hides its kind. Unless it is a Secret, its directory is returned instead.
pub fn kind_and_namespace(key: &[u8], value: &[u8]) -> Option<(String, String)> {
    let decoded = decode(key, value);
    if let Some(object) = decoded.kubernetes {
        return Some((object.kind, object.namespace));
    }
    let is_opaque = decoded.encryption.is_some() || value.starts_with(COMPRESSED);
    is_opaque.then(|| match namespace_in(key, "secrets") {
        Some(namespace) => ("Secret".into(), text::key_text(namespace)),
        None => (text::key_text(directory(key)), String::new()),
    })
}

/// `PROVIDER:VERSION:NAME` of the key that decrypts the value.
pub fn encryption_key(value: &[u8]) -> Option<String> {
    // Any other value would be decoded in full.
    let key = value
        .starts_with(b"k8s:enc:")
        .then(|| decode(b"", value))?
        .encryption?;
    Some(format!("{}:{}:{}", key.provider, key.version, key.name))
}
