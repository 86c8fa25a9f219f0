//! etcd's proxy leaves the names of locks and elections without the prefix. Beside it, a lock can have two holders.

use super::Namespace;
use crate::cluster::{Caller, Cluster, Request};
use crate::{methods, wire};
use rusd_messages::Seldom;
use rusd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::v3lockpb::LockRequest;
use std::sync::LazyLock;
use std::time::Duration;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const KEYS_MAX: i64 = 16;
const WARNING: &str = "a lock or election of this name is held outside --namespace, as through etcd's proxy, so it \
                       can get a second holder: give --namespace-locks=false to share it";

impl Namespace {
    /// Logs a warning if the lock or election of a request has a holder without the prefix.
    pub(crate) async fn warn_of_twin(&self, cluster: &Cluster, request: &Request) -> Option<()> {
        static WARNED: LazyLock<Seldom> = LazyLock::new(Seldom::default);
        // A campaign has its name in the same field.
        let LockRequest { name, .. } = wire::decode(&request.message)
            .ok()
            .filter(|_| !self.has_bare_locks)?;
        let range = RangeRequest {
            key: [&name[..], b"/"].concat().into(),
            range_end: [&name[..], b"0"].concat().into(),
            limit: KEYS_MAX,
            keys_only: true,
            serializable: true,
            ..Default::default()
        };
        let lookup = Caller::of(&request.headers).request(methods::RANGE, &range);
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, cluster.ask(lookup));
        let RangeResponse { kvs, .. } = found.await.ok()?.ok()?;
        let has_lease_id = |key: &[u8]| key.iter().skip(range.key.len()).all(u8::is_ascii_hexdigit);
        let mut records = kvs.into_iter().flat_map(wire::unmarshal::<KeyValue>);
        let holder = records.find(|it| !self.contains(&it.key) && has_lease_id(&it.key))?;
        let (key, times) = (holder.key.escape_ascii(), WARNED.due(WARNING, 1)?);
        tracing::warn!(%key, times, "{WARNING}");
        Some(())
    }
}
