//! Requests as logs show them: in the words of etcd's own, without the values of keys, and of bounded size.
//!
//! ```text
//!   header:<ID:7> put:<key:"a" value_size:5 lease:3>
//! ```

mod admin;

use crate::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{self as pb, InternalRaftRequest};
use crate::kind::RequestKind;
use bytes::Bytes;
use prost::Message;
use std::fmt::Write;

/// What is shown of most requests.
const TEXT_BYTES: usize = 128;
/// What is shown of a key at most.
const KEY_BYTES_MAX: usize = 256;
/// What is shown of a request at most, beyond the field that crosses it.
const TEXT_BYTES_MAX: usize = 4096;

/// A request that a log can show.
pub trait Loggable {
    /// Adds its fields.
    fn fields(&self, text: &mut Text);

    /// What logs show of it.
    fn loggable(&self) -> String {
        let mut text = Text(String::with_capacity(TEXT_BYTES));
        self.fields(&mut text);
        text.0
    }
}

/// Fields one after the other. Like protobuf's text, it leaves out what is not set.
#[derive(Debug, Default)]
pub struct Text(String);

impl Text {
    fn is_full(&self) -> bool {
        self.0.len() >= TEXT_BYTES_MAX
    }

    /// Begins a field; false if there is no more room.
    fn begin(&mut self, name: &str) -> bool {
        if self.is_full() {
            if !self.0.ends_with("...") {
                self.0.push_str(" ...");
            }
            return false;
        }
        if !self.0.is_empty() && !self.0.ends_with('<') {
            self.0.push(' ');
        }
        self.0.push_str(name);
        self.0.push(':');
        true
    }

    fn number(&mut self, name: &str, number: i64) {
        if number != 0 {
            self.set_number(name, number);
        }
    }

    /// A number that says something even if it is 0.
    fn set_number(&mut self, name: &str, number: i64) {
        if self.begin(name) {
            let _infallible = write!(self.0, "{number}");
        }
    }

    fn size(&mut self, name: &str, value: &Bytes) {
        self.number(name, i64::try_from(value.len()).unwrap_or(i64::MAX));
    }

    fn flag(&mut self, name: &str, flag: bool) {
        if flag && self.begin(name) {
            self.0.push_str("true");
        }
    }

    fn word(&mut self, name: &str, word: &str) {
        if self.begin(name) {
            self.0.push_str(word);
        }
    }

    fn key(&mut self, name: &str, key: &[u8]) {
        if key.is_empty() || !self.begin(name) {
            return;
        }
        let shown = key.get(..KEY_BYTES_MAX).unwrap_or(key);
        self.0.push('"');
        self.escaped(shown);
        self.0.push('"');
        if shown.len() < key.len() {
            let _infallible = write!(self.0, "...({} bytes)", key.len());
        }
    }

    /// Most keys need no escapes; the text of every put is made, so those are copied as they are.
    fn escaped(&mut self, key: &[u8]) {
        let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        if let Ok(plain) = str::from_utf8(key)
            && key.iter().all(is_plain)
        {
            self.0.push_str(plain);
            return;
        }
        for byte in key {
            match byte {
                b'"' | b'\\' => self.0.extend(['\\', char::from(*byte)]),
                b' '..=b'~' => self.0.push(char::from(*byte)),
                _ => {
                    let _infallible = write!(self.0, "\\x{byte:02x}");
                }
            }
        }
    }

    fn nested(&mut self, name: &str, fields: impl FnOnce(&mut Self)) {
        if self.begin(name) {
            self.0.push('<');
            fields(self);
            self.0.push('>');
        }
    }
}

/// Nothing to show.
impl Loggable for () {
    fn fields(&self, _: &mut Text) {}
}

impl Loggable for pb::RangeRequest {
    fn fields(&self, text: &mut Text) {
        text.key("key", &self.key);
        text.key("range_end", &self.range_end);
        text.number("limit", self.limit);
        text.number("revision", self.revision);
        if self.sort_order != 0 {
            let order = SortOrder::try_from(self.sort_order);
            text.word("sort_order", order.map_or("unknown", |o| o.as_str_name()));
        }
        if self.sort_target != 0 {
            let target = SortTarget::try_from(self.sort_target);
            text.word("sort_target", target.map_or("unknown", |t| t.as_str_name()));
        }
        text.flag("serializable", self.serializable);
        text.flag("keys_only", self.keys_only);
        text.flag("count_only", self.count_only);
        text.number("min_mod_revision", self.min_mod_revision);
        text.number("max_mod_revision", self.max_mod_revision);
        text.number("min_create_revision", self.min_create_revision);
        text.number("max_create_revision", self.max_create_revision);
    }
}

impl Loggable for pb::PutRequest {
    fn fields(&self, text: &mut Text) {
        text.key("key", &self.key);
        text.size("value_size", &self.value);
        text.number("lease", self.lease);
        text.flag("prev_kv", self.prev_kv);
        text.flag("ignore_value", self.ignore_value);
        text.flag("ignore_lease", self.ignore_lease);
    }
}

impl Loggable for pb::DeleteRangeRequest {
    fn fields(&self, text: &mut Text) {
        text.key("key", &self.key);
        text.key("range_end", &self.range_end);
        text.flag("prev_kv", self.prev_kv);
    }
}

impl Loggable for pb::TxnRequest {
    fn fields(&self, text: &mut Text) {
        text.nested("compare", |text| all(&self.compare, text));
        text.nested("success", |text| all(&self.success, text));
        text.nested("failure", |text| all(&self.failure, text));
    }
}

/// As many as there is room for.
fn all<T: Loggable>(of: &[T], text: &mut Text) {
    for each in of {
        each.fields(text);
        if text.is_full() {
            return;
        }
    }
}

impl Loggable for pb::Compare {
    fn fields(&self, text: &mut Text) {
        if self.result != 0 {
            let result = CompareResult::try_from(self.result);
            text.word("result", result.map_or("unknown", |r| r.as_str_name()));
        }
        if self.target != 0 {
            let target = CompareTarget::try_from(self.target);
            text.word("target", target.map_or("unknown", |t| t.as_str_name()));
        }
        text.key("key", &self.key);
        match &self.target_union {
            Some(TargetUnion::Version(version)) => text.set_number("version", *version),
            Some(TargetUnion::CreateRevision(revision)) => {
                text.set_number("create_revision", *revision);
            }
            Some(TargetUnion::ModRevision(revision)) => text.set_number("mod_revision", *revision),
            Some(TargetUnion::Value(value)) => text.size("value_size", value),
            Some(TargetUnion::Lease(lease)) => text.set_number("lease", *lease),
            None => {}
        }
        text.key("range_end", &self.range_end);
    }
}

impl Loggable for pb::RequestOp {
    fn fields(&self, text: &mut Text) {
        match &self.request {
            Some(Request::RequestRange(range)) => {
                text.nested("request_range", |text| range.fields(text));
            }
            Some(Request::RequestPut(put)) => text.nested("request_put", |text| put.fields(text)),
            Some(Request::RequestDeleteRange(delete)) => {
                text.nested("request_delete_range", |text| delete.fields(text));
            }
            Some(Request::RequestTxn(txn)) => text.nested("request_txn", |text| txn.fields(text)),
            None => {}
        }
    }
}

impl Loggable for pb::CompactionRequest {
    fn fields(&self, text: &mut Text) {
        text.number("revision", self.revision);
        text.flag("physical", self.physical);
    }
}

impl Loggable for pb::LeaseGrantRequest {
    fn fields(&self, text: &mut Text) {
        text.number("ttl", self.ttl);
        lease(self.id, text);
    }
}

impl Loggable for pb::LeaseRevokeRequest {
    fn fields(&self, text: &mut Text) {
        lease(self.id, text);
    }
}

impl Loggable for pb::LeaseTimeToLiveRequest {
    fn fields(&self, text: &mut Text) {
        lease(self.id, text);
        text.flag("keys", self.keys);
    }
}

/// A lease as clients show it: in hexadecimal.
fn lease(id: i64, text: &mut Text) {
    if id != 0 && text.begin("id") {
        let _infallible = write!(text.0, "{id:016x}");
    }
}

impl Loggable for pb::AlarmRequest {
    fn fields(&self, text: &mut Text) {
        let action = pb::alarm_request::AlarmAction::try_from(self.action);
        text.word("action", action.map_or("unknown", |a| a.as_str_name()));
        let alarm = pb::AlarmType::try_from(self.alarm);
        text.word("alarm", alarm.map_or("unknown", |a| a.as_str_name()));
    }
}

impl Loggable for pb::WatchCreateRequest {
    fn fields(&self, text: &mut Text) {
        text.key("key", &self.key);
        text.key("range_end", &self.range_end);
        text.number("start_revision", self.start_revision);
    }
}

impl Loggable for pb::HashKvRequest {
    fn fields(&self, text: &mut Text) {
        text.number("revision", self.revision);
    }
}

/// An encoded proposal, such as the log holds. What is rare is shown by its kind alone.
pub fn proposal(data: &Bytes) -> String {
    let kind = RequestKind::of(data).name();
    let Ok(request) = InternalRaftRequest::decode(data.clone()) else {
        return kind.to_owned();
    };
    let mut text = Text::default();
    if let Some(header) = &request.header {
        text.nested("header", |text| text.word("ID", &header.id.to_string()));
    }
    if let Some(put) = &request.put {
        text.nested("put", |text| put.fields(text));
    } else if let Some(txn) = &request.txn {
        text.nested("txn", |text| txn.fields(text));
    } else if let Some(delete) = &request.delete_range {
        text.nested("delete_range", |text| delete.fields(text));
    } else if let Some(compaction) = &request.compaction {
        text.nested("compaction", |text| compaction.fields(text));
    } else if let Some(grant) = &request.lease_grant {
        text.nested("lease_grant", |text| grant.fields(text));
    } else if let Some(revoke) = &request.lease_revoke {
        text.nested("lease_revoke", |text| revoke.fields(text));
    } else if let Some(alarm) = &request.alarm {
        text.nested("alarm", |text| alarm.fields(text));
    } else {
        text.word("kind", kind);
    }
    text.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::RequestId;
    use crate::request;

    const SECRET: &[u8] = b"s3cret";

    fn put(key: impl Into<Bytes>) -> pb::PutRequest {
        pb::PutRequest {
            key: key.into(),
            value: Bytes::from_static(SECRET),
            ..pb::PutRequest::default()
        }
    }

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp {
            request: Some(request),
        }
    }

    fn compare(target: CompareTarget, union: TargetUnion) -> pb::Compare {
        pb::Compare {
            result: CompareResult::Greater.into(),
            target: target.into(),
            key: Bytes::from_static(b"a"),
            target_union: Some(union),
            ..pb::Compare::default()
        }
    }

    #[test]
    fn g_12_a_range_is_shown_with_all_that_is_asked() {
        let range = pb::RangeRequest {
            key: Bytes::from_static(b"a\x01\"\\\n"),
            range_end: Bytes::from_static(b"b"),
            limit: 500,
            revision: 3,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Mod.into(),
            ..pb::RangeRequest::default()
        };
        assert_eq!(
            range.loggable(),
            r#"key:"a\x01\"\\\x0a" range_end:"b" limit:500 revision:3 sort_order:DESCEND sort_target:MOD"#
        );
        assert_eq!(pb::RangeRequest::default().loggable(), "");
        let unknown = pb::RangeRequest {
            sort_order: 9,
            ..pb::RangeRequest::default()
        };
        assert_eq!(unknown.loggable(), "sort_order:unknown");
    }

    #[test]
    fn g_12_a_transaction_is_shown_without_values_however_deep_they_are() {
        let nested = pb::TxnRequest {
            success: vec![op(Request::RequestPut(put("n")))],
            ..pb::TxnRequest::default()
        };
        let range = pb::RangeRequest {
            key: Bytes::from_static(b"r"),
            ..pb::RangeRequest::default()
        };
        let delete = pb::DeleteRangeRequest {
            key: Bytes::from_static(b"d"),
            ..pb::DeleteRangeRequest::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![
                compare(CompareTarget::Mod, TargetUnion::ModRevision(0)),
                compare(
                    CompareTarget::Value,
                    TargetUnion::Value(Bytes::from_static(SECRET)),
                ),
            ],
            success: vec![
                op(Request::RequestPut(put("p"))),
                op(Request::RequestTxn(nested)),
            ],
            failure: vec![
                op(Request::RequestRange(range)),
                op(Request::RequestDeleteRange(delete)),
            ],
        };
        assert_eq!(
            txn.loggable(),
            "compare:<result:GREATER target:MOD key:\"a\" mod_revision:0 \
             result:GREATER target:VALUE key:\"a\" value_size:6> \
             success:<request_put:<key:\"p\" value_size:6> \
             request_txn:<compare:<> success:<request_put:<key:\"n\" value_size:6>> failure:<>>> \
             failure:<request_range:<key:\"r\"> request_delete_range:<key:\"d\">>"
        );
    }

    #[test]
    fn g_12_a_proposal_is_shown_under_its_id() {
        let wrapped = |request| proposal(&request::encode(RequestId(7), request));
        let shown = wrapped(InternalRaftRequest {
            put: Some(put("k")),
            ..InternalRaftRequest::default()
        });
        assert_eq!(shown, r#"header:<ID:7> put:<key:"k" value_size:6>"#);
        let shown = wrapped(InternalRaftRequest {
            lease_grant: Some(pb::LeaseGrantRequest { ttl: 5, id: 0x2a }),
            ..InternalRaftRequest::default()
        });
        assert_eq!(
            shown,
            "header:<ID:7> lease_grant:<ttl:5 id:000000000000002a>"
        );
        let shown = wrapped(InternalRaftRequest {
            auth_user_add: Some(pb::AuthUserAddRequest {
                name: "u".to_owned(),
                password: "s3cret".to_owned(),
                ..pb::AuthUserAddRequest::default()
            }),
            ..InternalRaftRequest::default()
        });
        assert_eq!(shown, "header:<ID:7> kind:AuthUserAdd");
        assert_eq!(proposal(&Bytes::from_static(b"\xff")), "unknown");
    }

    #[test]
    fn g_12_what_is_shown_is_bounded() {
        let key = put(vec![b'k'; 10_000]).loggable();
        assert!(key.len() < KEY_BYTES_MAX + 60, "{}", key.len());
        assert!(key.contains("...(10000 bytes) value_size:6"), "{key}");
        let many = pb::TxnRequest {
            success: vec![op(Request::RequestPut(put(vec![0; 1000]))); 10_000],
            ..pb::TxnRequest::default()
        };
        let shown = many.loggable();
        assert!(
            shown.len() < TEXT_BYTES_MAX + 4 * KEY_BYTES_MAX + 200,
            "{}",
            shown.len()
        );
        assert!(shown.contains("..."), "{shown}");
        let mut deep = pb::TxnRequest::default();
        for _ in 0..90 {
            deep = pb::TxnRequest {
                success: vec![op(Request::RequestTxn(deep))],
                ..pb::TxnRequest::default()
            };
        }
        assert!(deep.loggable().len() < TEXT_BYTES_MAX + 500);
    }
}
