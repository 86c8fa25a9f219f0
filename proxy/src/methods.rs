//! The gRPC methods, and the accounting of one call.

use crate::metrics::{HANDLED, STARTED};
use prometheus::IntCounter;
use prost::Message;
use prost_types::FileDescriptorSet;
use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Instant;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Code;

pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
pub(crate) const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
pub const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";
pub(crate) const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
pub const LOCK: &str = "/v3lockpb.Lock/Lock";
pub(crate) const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
pub(crate) const HEALTH: &str = "/grpc.health.v1.Health/Check";
/// Forwarded calls that are safe to repeat.
pub const READS: [&str; 5] = [RANGE, RANGE_STREAM, TIME_TO_LIVE, LEASES, MEMBER_LIST];
/// Calls that are one proposal. A member with a slow or full disk refuses them before it proposes.
pub const WRITES: [&str; 6] = [PUT, DELETE_RANGE, TXN, GRANT, REVOKE, COMPACT];

struct Method {
    /// Type, service and name.
    labels: [String; 3],
    started: IntCounter,
    succeeded: IntCounter,
}

impl Method {
    fn new(labels @ [kind, service, name]: [&str; 3]) -> Self {
        Self {
            started: STARTED.with_label_values(&labels),
            succeeded: HANDLED.with_label_values(&[kind, service, name, "OK"]),
            labels: labels.map(str::to_owned),
        }
    }
}

static UNKNOWN: LazyLock<Method> = LazyLock::new(|| Method::new(["unknown"; 3]));
static BY_PATH: LazyLock<HashMap<String, Method>> = LazyLock::new(|| {
    let mut methods = HashMap::new();
    for file in FileDescriptorSet::decode(rusd_proto::FILE_DESCRIPTOR_SET)
        .unwrap_or_default()
        .file
    {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            for method in &service.method {
                let kind = match (method.client_streaming(), method.server_streaming()) {
                    (true, _) => "bidi_stream",
                    (false, true) => "server_stream",
                    (false, false) => "unary",
                };
                methods.insert(
                    format!("/{name}/{}", method.name()),
                    Method::new([kind, &name, method.name()]),
                );
            }
        }
    }
    methods
});

/// An open call. It is counted and logged when this is dropped.
pub struct Record {
    method: &'static Method,
    pub code: Code,
    /// None if too many calls are open.
    pub slot: Option<OwnedSemaphorePermit>,
    /// The client's address and the start, if the call is logged.
    logged: Option<(String, Instant)>,
}

impl Record {
    pub fn start(path: &str, slot: Option<OwnedSemaphorePermit>, remote: Option<String>) -> Self {
        let method = BY_PATH.get(path).unwrap_or(&UNKNOWN);
        method.started.inc();
        Self {
            method,
            code: Code::Cancelled,
            slot,
            logged: remote.map(|it| (it, Instant::now())),
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let [kind, service, method] = &self.method.labels;
        let code = || match self.code {
            Code::Ok => "OK".to_owned(),
            Code::Cancelled => "Canceled".to_owned(),
            other => format!("{other:?}"),
        };
        match self.code {
            Code::Ok => self.method.succeeded.inc(),
            _ => HANDLED
                .with_label_values(&[kind, service, method, &code()])
                .inc(),
        }
        if let Some((remote, started)) = &self.logged {
            tracing::info!(remote, service, method, code = code(), took = ?started.elapsed(), "finished call");
        }
    }
}
