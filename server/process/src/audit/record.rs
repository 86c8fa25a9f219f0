//! What a line of the audit log says. Its first half is made when the call begins, the second when it ends.

use super::KeyUse;
use crate::logging::push_rfc3339_micros;
use rusd_proto::{Code, EtcdError};
use rusd_settings::AuditPolicy;
use serde::Serialize;
use std::fmt::Write;
use std::time::{Duration, SystemTime};

/// What is reserved for the second half of a line.
pub(super) const OUTCOME_BYTES: usize = 256;
/// What is shown of a key at most.
const KEY_BYTES_MAX: usize = 1024;
/// Keys of one call that are listed; the rest is counted. Writes are always listed: none hides behind reads.
const KEYS_MAX: usize = 4096;

/// Who asks for what.
#[derive(Debug, Default)]
pub struct Request {
    /// The user, if authentication is on and the caller has proved to be one.
    pub user: Option<String>,
    /// The common name of the client's certificate.
    pub certificate: Option<String>,
    /// Where the client connects from.
    pub remote: String,
    /// `/service/method`.
    pub call: &'static str,
    /// The keys that it names.
    pub keys: Vec<KeyUse>,
    /// The request as logs show it, without values.
    pub content: String,
}

/// What came of a call.
#[derive(Debug)]
pub struct Outcome<'a> {
    /// Its gRPC code.
    pub code: Code,
    /// What it was refused with.
    pub error: Option<&'a EtcdError>,
    /// The revision that it made or read at.
    pub revision: Option<i64>,
    /// Which branch a transaction took.
    pub succeeded: Option<bool>,
}

#[derive(Serialize)]
struct ShownKey {
    op: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    branch: Option<&'static str>,
    key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    range_end: String,
}

impl Request {
    /// Leaves only the keys that the policy is about, and says whether the call is to be recorded.
    pub(super) fn narrow_to(
        &mut self,
        AuditPolicy {
            users, prefixes, ..
        }: &AuditPolicy,
    ) -> bool {
        let is_other = |user| !users.is_empty() && !users.contains(user);
        if self.user.as_ref().is_some_and(is_other) {
            return false;
        }
        if prefixes.is_empty() || self.keys.is_empty() {
            return true;
        }
        self.keys
            .retain(|key| prefixes.iter().any(|prefix| key.meets(prefix.as_bytes())));
        !self.keys.is_empty()
    }

    pub(super) fn begin_line(&self) -> String {
        let listed = self.keys.iter().enumerate();
        let listed =
            listed.filter(|(at, key)| *at < KEYS_MAX || matches!(key.op, "put" | "delete"));
        let keys = listed.map(|(_, key)| ShownKey {
            op: key.op,
            branch: key.branch,
            key: shown(&key.key),
            range_end: shown(&key.range_end),
        });
        let keys: Vec<_> = keys.collect();
        let omitted = self.keys.len() - keys.len();
        let mut line = stamped();
        field(&mut line, "user", self.user.as_ref());
        field(&mut line, "certificate", self.certificate.as_ref());
        field(&mut line, "remote", Some(&self.remote));
        field(&mut line, "call", Some(self.call));
        if keys.is_empty() {
            field(&mut line, "request", Some(&self.content));
        } else {
            field(&mut line, "keys", Some(keys));
            field(&mut line, "keys_omitted", (omitted > 0).then_some(omitted));
        }
        line
    }
}

impl Outcome<'_> {
    /// A success of which there is no more to say.
    pub const OK: Self = Self {
        code: Code::Ok,
        error: None,
        revision: None,
        succeeded: None,
    };

    pub(super) fn end_line(&self, line: &mut String, took: Duration) {
        field(line, "outcome", Some(format!("{:?}", self.code)));
        field(line, "error", self.error.map(ToString::to_string));
        field(line, "revision", self.revision);
        field(line, "succeeded", self.succeeded);
        field(line, "duration_us", Some(took.as_micros()));
        line.push_str("}\n");
    }
}

/// The line that stands for records that are missing.
pub(super) fn gap(dropped: u64) -> String {
    let mut line = stamped();
    field(&mut line, "dropped", Some(dropped));
    line + "}\n"
}

fn stamped() -> String {
    let mut line = String::from(r#"{"ts":""#);
    push_rfc3339_micros(SystemTime::now(), &mut line);
    line + "\""
}

pub(super) fn field(line: &mut String, name: &str, value: Option<impl Serialize>) {
    if let Some(Ok(json)) = value.as_ref().map(serde_json::to_string) {
        let _infallible = write!(line, r#","{name}":{json}"#);
    }
}

fn shown(key: &[u8]) -> String {
    if key.len() <= KEY_BYTES_MAX {
        return key.escape_ascii().to_string();
    }
    format!(
        "{}...({} bytes)",
        key[..KEY_BYTES_MAX].escape_ascii(),
        key.len()
    )
}
