//! The calls that are forwarded, and which of them write.

use prost::Message;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::request_op::Request;
use std::sync::LazyLock;

static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(rusd_proto::FILE_DESCRIPTOR_SET).ok());

/// Whether a marshalled request changes nothing.
type IsRead = fn(&[u8]) -> bool;

const READ: IsRead = |_| true;
const WRITE: IsRead = |_| false;

/// etcd's calls that the pages use: the path below `/v3/`, the service and the method.
#[rustfmt::skip]
const ETCD: &[(&str, &str, &str, IsRead)] = &[
    ("kv/range", "KV", "Range", READ),
    ("kv/put", "KV", "Put", WRITE),
    ("kv/deleterange", "KV", "DeleteRange", WRITE),
    ("kv/txn", "KV", "Txn", |request| pb::TxnRequest::decode(request).is_ok_and(|it| only_reads(&it))),
    ("watch", "Watch", "Watch", READ),
    ("lease/grant", "Lease", "LeaseGrant", WRITE),
    ("lease/revoke", "Lease", "LeaseRevoke", WRITE),
    ("lease/timetolive", "Lease", "LeaseTimeToLive", READ),
    ("lease/leases", "Lease", "LeaseLeases", READ),
    ("cluster/member/list", "Cluster", "MemberList", READ),
    ("maintenance/status", "Maintenance", "Status", READ),
    ("maintenance/alarm", "Maintenance", "Alarm", lists_alarms),
    ("auth/status", "Auth", "AuthStatus", READ),
    ("auth/authenticate", "Auth", "Authenticate", READ),
    ("auth/user/get", "Auth", "UserGet", READ),
    ("auth/user/list", "Auth", "UserList", READ),
    ("auth/user/add", "Auth", "UserAdd", WRITE),
    ("auth/user/delete", "Auth", "UserDelete", WRITE),
    ("auth/user/grant", "Auth", "UserGrantRole", WRITE),
    ("auth/user/revoke", "Auth", "UserRevokeRole", WRITE),
    ("auth/user/changepw", "Auth", "UserChangePassword", WRITE),
    ("auth/role/get", "Auth", "RoleGet", READ),
    ("auth/role/list", "Auth", "RoleList", READ),
    ("auth/role/add", "Auth", "RoleAdd", WRITE),
    ("auth/role/delete", "Auth", "RoleDelete", WRITE),
    ("auth/role/grant", "Auth", "RoleGrantPermission", WRITE),
    ("auth/role/revoke", "Auth", "RoleRevokePermission", WRITE),
];

/// rusd's own calls that change nothing but the caller's login. Any other one counts as a write.
const OWN_READS: [&str; 11] = [
    "Diagnosis.Examine",
    "History.QuotaList",
    "Insight.Doctor",
    "Insight.Metrics",
    "Policy.LimitList",
    "Policy.QuotaList",
    "Session.End",
    "Usage.Activity",
    "Usage.Clients",
    "Usage.Connections",
    "Usage.Sizes",
];

fn only_reads(txn: &pb::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|operation| match &operation.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => only_reads(nested),
        _ => false,
    })
}

fn lists_alarms(request: &[u8]) -> bool {
    pb::AlarmRequest::decode(request).is_ok_and(|it| it.action == AlarmAction::Get as i32)
}

pub struct Call {
    pub method: MethodDescriptor,
    pub is_read: IsRead,
    /// Whether the request of a watch is followed by progress requests.
    pub wants_progress: bool,
}

impl Call {
    fn new(method: MethodDescriptor, is_read: IsRead) -> Self {
        Self {
            method,
            is_read,
            wants_progress: false,
        }
    }

    /// The call at a path below `/v3/`.
    pub fn at(path: &str) -> Option<Self> {
        if let Some(path) = path.strip_prefix("rusd/") {
            return Self::own_at(path);
        }
        let &(_, service, name, is_read) = ETCD.iter().find(|it| it.0 == path)?;
        let service = POOL
            .as_ref()?
            .get_service_by_name(&format!("etcdserverpb.{service}"))?;
        let method = service.methods().find(|it| it.name() == name)?;
        Some(Self::new(method, is_read))
    }

    /// The path spells the names: `policy/quota/set` is `Policy.QuotaSet`.
    fn own_at(path: &str) -> Option<Self> {
        let (service, name) = path.split_once('/')?;
        let mut own = POOL
            .as_ref()?
            .services()
            .filter(|it| it.package_name() == "rusdpb");
        let service = own.find(|it| it.name().to_lowercase() == service)?;
        let name = name.replace('/', "");
        let method = service
            .methods()
            .find(|it| it.name().to_lowercase() == name)?;
        let reads = OWN_READS.contains(&method.full_name().trim_start_matches("rusdpb."));
        let is_read = if reads { READ } else { WRITE };
        Some(Self::new(method, is_read))
    }

    /// `/service/method`.
    pub fn grpc_path(&self) -> String {
        let service = self.method.parent_service();
        format!("/{}/{}", service.full_name(), self.method.name())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_call_has_a_method() {
        for (path, service, name, _) in ETCD {
            let expected = format!("/etcdserverpb.{service}/{name}");
            assert_eq!(Call::at(path).unwrap().grpc_path(), expected);
        }
        let sizes = Call::at("rusd/usage/sizes").unwrap();
        assert_eq!(sizes.grpc_path(), "/rusdpb.Usage/Sizes");
        for path in [
            "auth/disable",
            "cluster/member/remove",
            "rusd/kv/put",
            "rusd/usage",
            "kv/put/",
            "",
        ] {
            assert!(Call::at(path).is_none(), "{path}");
        }
    }

    #[test]
    fn a_request_with_any_write_in_it_is_a_write() {
        #[rustfmt::skip]
        let cases = [
            ("kv/txn", r#"{"compare":[{}],"success":[{"request_range":{}}]}"#, true),
            ("kv/txn", r#"{"success":[{"request_txn":{"failure":[{"request_range":{}}]}}]}"#, true),
            ("kv/txn", r#"{"success":[{"request_range":{}},{"requestPut":{}}]}"#, false),
            ("kv/txn", r#"{"failure":[{"request_txn":{"failure":[{"request_delete_range":{}}]}}]}"#, false),
            ("kv/txn", r#"{"success":[{}]}"#, false),
            ("maintenance/alarm", "{}", true),
            ("maintenance/alarm", r#"{"action":"DEACTIVATE"}"#, false),
            ("rusd/insight/doctor", "{}", true),
            ("rusd/session/end", "{}", true),
            ("lease/revoke", "{}", false),
        ];
        for (path, json, is_read) in cases {
            let call = Call::at(path).unwrap();
            let request = rusd_json::json::read(call.method.input(), json.as_bytes()).unwrap();
            assert_eq!((call.is_read)(&request), is_read, "{path} {json}");
        }
    }
}
