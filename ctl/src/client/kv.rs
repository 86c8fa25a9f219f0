//! Reading and writing keys. Each request waits for as long as a rate limit tells it to.

use super::{Client, Connection};
use crate::Result;
use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::lease_client::LeaseClient;
use rusd_proto::etcdserverpb::{self as pb, request_op};
use rusd_proto::mvccpb::KeyValue;
use std::sync::Once;
use std::time::Duration;

/// A request fails after so many refusals, which take at least ten minutes. Other clients then use up the limit.
const REFUSALS_MAX: u64 = 6_000;
/// The shortest wait grows by a millisecond with each refusal, up to this.
const BACKOFF_MS_MAX: u64 = 110;
/// What a member and its transport say of a request over their limits.
const TOO_LARGE: [&str; 3] = [
    "request is too large",
    "larger than max",
    "message length too large",
];

pub fn is_too_large(error: &str) -> bool {
    TOO_LARGE.iter().any(|text| error.contains(text))
}

/// The wait that a rate limit asks for. The text before it quotes a prefix, which may contain anything.
fn requested_wait_ms(error: &str) -> Option<u64> {
    let (_, rest) = error.split_once("rate limit exceeded for ")?;
    rest.rsplit_once("; retry in ")?
        .1
        .split_once(" ms")?
        .0
        .parse()
        .ok()
}

/// A request that a limit refuses was not proposed, so it is safe to repeat.
async fn within_rate_limit<T>(request: impl AsyncFn() -> Result<T>) -> Result<T> {
    static NOTICE: Once = Once::new();
    for refusals in 1..REFUSALS_MAX {
        let error = match request().await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let Some(wait_ms) = requested_wait_ms(&error) else {
            return Err(error);
        };
        NOTICE.call_once(|| eprintln!("Waiting: {}", crate::text::printable(&error)));
        let wait_ms = wait_ms.max(refusals.min(BACKOFF_MS_MAX));
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    }
    request().await
}

impl Client {
    /// A linearizable read.
    pub async fn range(
        &self,
        to: &Connection,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse> {
        self.range_within(to, request, usize::MAX).await
    }

    /// A response over `bytes_max` is not received. Its error [`is_too_large`].
    pub async fn range_within(
        &self,
        to: &Connection,
        request: pb::RangeRequest,
        bytes_max: usize,
    ) -> Result<pb::RangeResponse> {
        let client = KvClient::new(to.channel.clone()).max_decoding_message_size(bytes_max);
        let range = async || {
            self.call(client.clone().range(self.request(request.clone())))
                .await
        };
        within_rate_limit(range).await
    }

    /// Writes a key if it still has this modification revision. That of an absent key is 0.
    pub async fn put_if_unchanged(
        &self,
        to: &Connection,
        put: pb::PutRequest,
        mod_revision: i64,
    ) -> Result<bool> {
        let (key, put) = (put.key.clone(), request_op::Request::RequestPut(put));
        self.if_unchanged(to, key, mod_revision, put).await
    }

    pub async fn delete_if_unchanged(
        &self,
        to: &Connection,
        key: Bytes,
        mod_revision: i64,
    ) -> Result<bool> {
        let delete = request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: key.clone(),
            ..pb::DeleteRangeRequest::default()
        });
        self.if_unchanged(to, key, mod_revision, delete).await
    }

    async fn if_unchanged(
        &self,
        to: &Connection,
        key: Bytes,
        mod_revision: i64,
        write: request_op::Request,
    ) -> Result<bool> {
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Mod as i32,
                key,
                target_union: Some(TargetUnion::ModRevision(mod_revision)),
                ..pb::Compare::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(write),
            }],
            failure: Vec::new(),
        };
        let txn = async || {
            self.call(KvClient::new(to.channel.clone()).txn(self.request(request.clone())))
                .await
        };
        Ok(within_rate_limit(txn).await?.succeeded)
    }

    /// For a value of any size. The comparison makes a transaction larger than the put that once wrote the value.
    pub async fn put_any_if_unchanged(
        &self,
        to: &Connection,
        put: pb::PutRequest,
        mod_revision: i64,
    ) -> Result<bool> {
        match self.put_if_unchanged(to, put.clone(), mod_revision).await {
            Err(error) if is_too_large(&error) => {
                self.put_large_if_unchanged(to, put, mod_revision).await
            }
            written => written,
        }
    }

    /// As [`put_if_unchanged`](Self::put_if_unchanged), for a value that is too large for a transaction. If another
    /// client writes the key between the check and the put, its value is written back.
    async fn put_large_if_unchanged(
        &self,
        to: &Connection,
        put: pb::PutRequest,
        mod_revision: i64,
    ) -> Result<bool> {
        let key = put.key.clone();
        let read = async |revision| -> Result<KeyValue> {
            let request = pb::RangeRequest {
                key: key.clone(),
                revision,
                ..pb::RangeRequest::default()
            };
            let record = self.range(to, request).await?.kvs.pop().unwrap_or_default();
            KeyValue::decode(record).map_err(|error| error.to_string())
        };
        if read(0).await?.mod_revision != mod_revision {
            return Ok(false);
        }
        let put = async || {
            self.call(KvClient::new(to.channel.clone()).put(self.request(put.clone())))
                .await
        };
        let written = within_rate_limit(put).await?;
        let revision = written.header.unwrap_or_default().revision;
        let replaced = read(revision - 1).await?;
        // A key that was deleted meanwhile is absent, and so may be written.
        if [0, mod_revision].contains(&replaced.mod_revision) {
            return Ok(true);
        }
        let back = pb::PutRequest {
            key,
            value: replaced.value,
            lease: replaced.lease,
            ..pb::PutRequest::default()
        };
        let failed = |error| {
            format!(
                "another client's value of revision {} was replaced: {error}",
                replaced.mod_revision
            )
        };
        self.put_if_unchanged(to, back, revision)
            .await
            .map(|_| false)
            .map_err(failed)
    }

    pub async fn lease_exists(&self, to: &Connection, id: i64) -> Result<bool> {
        let request = self.request(pb::LeaseTimeToLiveRequest { id, keys: false });
        let mut client = LeaseClient::new(to.channel.clone());
        Ok(self.call(client.lease_time_to_live(request)).await?.ttl >= 0)
    }
}
