//! Reading and writing keys. A read or a conditional write waits for as long as a rate limit tells it to.

use super::{Client, Connection, in_doubt, may_be_applied, reason};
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
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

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

fn kv_client(to: &Connection, response_bytes_max: usize) -> KvClient<Channel> {
    KvClient::new(to.channel.clone()).max_decoding_message_size(response_bytes_max)
}

/// The outcome of a check and a write that are separate requests.
enum Checked {
    Skipped,
    Written,
    /// Another client has written this in between. The number is the key's modification revision now.
    Replaced(KeyValue, i64),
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
        let client = kv_client(to, bytes_max);
        let range = async || {
            self.call(client.clone().range(self.request(request.clone())))
                .await
        };
        within_rate_limit(range).await
    }

    /// Sends a write once. Its error says whether the write may have been applied.
    pub async fn write<Q, T>(
        &self,
        to: &Connection,
        request: Q,
        method: impl AsyncFnOnce(
            &mut KvClient<Channel>,
            Request<Q>,
        ) -> std::result::Result<Response<T>, Status>,
    ) -> Result<T> {
        let mut client = kv_client(to, usize::MAX);
        let call = async { Ok(method(&mut client, self.request(request)).await) };
        match self.wait(call).await.map_err(in_doubt)? {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if may_be_applied(&status) => Err(in_doubt(reason(status))),
            Err(status) => Err(reason(status)),
        }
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

    /// For a key of any size. A transaction has the key twice.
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
        match self
            .if_unchanged(to, key.clone(), mod_revision, delete)
            .await
        {
            Err(error) if is_too_large(&error) => {
                self.write_large_if_unchanged(to, key, None, mod_revision)
                    .await
            }
            deleted => deleted,
        }
    }

    async fn if_unchanged(
        &self,
        to: &Connection,
        key: Bytes,
        mod_revision: i64,
        write: request_op::Request,
    ) -> Result<bool> {
        self.if_all_unchanged(to, [(key, mod_revision, write)])
            .await
    }

    /// Writes all keys in one revision, if each still has the modification revision beside it.
    pub async fn put_all_if_unchanged(
        &self,
        to: &Connection,
        puts: &[(pb::PutRequest, i64)],
    ) -> Result<bool> {
        let write = |(put, revision): &(pb::PutRequest, i64)| {
            (
                put.key.clone(),
                *revision,
                request_op::Request::RequestPut(put.clone()),
            )
        };
        self.if_all_unchanged(to, puts.iter().map(write)).await
    }

    async fn if_all_unchanged(
        &self,
        to: &Connection,
        writes: impl IntoIterator<Item = (Bytes, i64, request_op::Request)>,
    ) -> Result<bool> {
        let mut request = pb::TxnRequest::default();
        for (key, mod_revision, write) in writes {
            request.compare.push(pb::Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Mod as i32,
                key,
                target_union: Some(TargetUnion::ModRevision(mod_revision)),
                ..pb::Compare::default()
            });
            request.success.push(pb::RequestOp {
                request: Some(write),
            });
        }
        let write = async || self.write(to, request.clone(), KvClient::txn).await;
        Ok(within_rate_limit(write).await?.succeeded)
    }

    /// A transaction that only reads. A response over `bytes_max` is not received. Its error [`is_too_large`].
    pub async fn txn_within(
        &self,
        to: &Connection,
        request: pb::TxnRequest,
        bytes_max: usize,
    ) -> Result<pb::TxnResponse> {
        let client = kv_client(to, bytes_max);
        within_rate_limit(async || {
            self.call(client.clone().txn(self.request(request.clone())))
                .await
        })
        .await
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
                self.write_large_if_unchanged(to, put.key.clone(), Some(put), mod_revision)
                    .await
            }
            written => written,
        }
    }

    /// Deletes the key if there is no `put`.
    async fn check_and_write(
        &self,
        to: &Connection,
        key: &Bytes,
        put: Option<pb::PutRequest>,
        mod_revision: i64,
    ) -> Result<Checked> {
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
            return Ok(Checked::Skipped);
        }
        let write = async || {
            if let Some(put) = put.clone() {
                let written = self.write(to, put, KvClient::put).await?;
                return Ok(Some(written.header.unwrap_or_default().revision));
            }
            let delete = pb::DeleteRangeRequest {
                key: key.clone(),
                ..pb::DeleteRangeRequest::default()
            };
            let done = self.write(to, delete, KvClient::delete_range).await?;
            Ok((done.deleted > 0).then_some(done.header.unwrap_or_default().revision))
        };
        let Some(revision) = within_rate_limit(write).await? else {
            return Ok(Checked::Skipped);
        };
        let replaced = read(revision - 1).await.map_err(in_doubt)?;
        // A key that was deleted meanwhile is absent, and so may be written.
        Ok(match [0, mod_revision].contains(&replaced.mod_revision) {
            true => Checked::Written,
            false => Checked::Replaced(replaced, put.map_or(0, |_| revision)),
        })
    }

    /// For a write that is too large for a transaction. If another client writes the key after the check, its value is
    /// written back.
    async fn write_large_if_unchanged(
        &self,
        to: &Connection,
        key: Bytes,
        put: Option<pb::PutRequest>,
        mod_revision: i64,
    ) -> Result<bool> {
        let (replaced, revision) = match self.check_and_write(to, &key, put, mod_revision).await? {
            Checked::Skipped => return Ok(false),
            Checked::Written => return Ok(true),
            Checked::Replaced(replaced, revision) => (replaced, revision),
        };
        let back = pb::PutRequest {
            key: key.clone(),
            value: replaced.value,
            lease: replaced.lease,
            ..pb::PutRequest::default()
        };
        let outcome = match self.put_if_unchanged(to, back.clone(), revision).await {
            Err(error) if is_too_large(&error) => {
                self.check_and_write(to, &key, Some(back), revision).await
            }
            outcome => outcome.map(|_| Checked::Written),
        };
        let (lost, error) = match outcome {
            Ok(Checked::Skipped | Checked::Written) => return Ok(false),
            Ok(Checked::Replaced(next, _)) => (next.mod_revision, "stop that client".into()),
            Err(error) => (replaced.mod_revision, error),
        };
        Err(format!(
            "another client's value of revision {lost} was replaced: {error}"
        ))
    }

    /// The whole seconds that remain. None if the lease is gone.
    pub async fn lease_ttl(&self, to: &Connection, id: i64) -> Result<Option<i64>> {
        let ask = async || {
            let request = self.request(pb::LeaseTimeToLiveRequest { id, keys: false });
            self.call(LeaseClient::new(to.channel.clone()).lease_time_to_live(request))
                .await
        };
        Ok(Some(within_rate_limit(ask).await?.ttl).filter(|ttl| *ttl >= 0))
    }

    /// Returns the ID that the member has chosen.
    pub async fn grant_lease(&self, to: &Connection, ttl: i64) -> Result<i64> {
        let grant = async || {
            let request = self.request(pb::LeaseGrantRequest { id: 0, ttl });
            self.call(LeaseClient::new(to.channel.clone()).lease_grant(request))
                .await
        };
        Ok(within_rate_limit(grant).await?.id)
    }
}
