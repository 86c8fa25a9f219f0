//! The Lock and Election services: recipes of transactions, leases and watches that the server follows for a client.
//!
//! Both are a queue of keys, `name/<lease in hex>`, in the order of their creation. The first holds the lock, or leads;
//! each of the others waits for the one before it. Client libraries keep the same queue, so all exclude each other.
//!
//! Every step is a call of [`Api`] as the caller. So a recipe has no state of its own. Only the key of a waiter that
//! has lost its access is deleted as root.

mod detour;
mod election;
mod faults;
mod lock;
mod queue;
#[cfg(test)]
mod tests;

pub use election::Leaders;

use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::{Api, Caller, Rpc};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use queue::{Place, Queue};
use rusd_proto::etcdserverpb::{self as pb, compare, request_op::Request, watch_request};
use rusd_proto::mvccpb::{Event, KeyValue, event::EventType};
use rusd_proto::{Code, EtcdError};
use std::sync::Arc;

/// The lease of a caller that brings none. Nobody renews it.
const DEFAULT_TTL_SECONDS: i64 = 60;

impl Api {
    /// Fails the waiting calls before a shutdown, and gives the deletes of their keys an election timeout.
    pub async fn dismiss_waiters(&self) {
        self.waiters_leave.send_replace(true);
        let limit = self.context.limits.election_timeout;
        let _each_logs_its_failure = tokio::time::timeout(limit, self.waiters_leave.closed()).await;
    }

    /// Answers a call by following a recipe.
    async fn follow<T: Message + 'static, F: Future<Output = Result<T, EtcdError>>>(
        self: &Arc<Self>,
        rpc: Rpc,
        caller: &Caller,
        recipe: impl FnOnce(Agent) -> F,
    ) -> Result<T, EtcdError> {
        let steps = Box::pin(recipe(Agent::new(self, caller)));
        self.unary(rpc, caller, (), async { steps.await.map_err(outcome) })
            .await
    }
}

/// Makes calls on behalf of a caller.
#[derive(Clone)]
struct Agent {
    api: Arc<Api>,
    caller: Caller,
}

impl Agent {
    fn new(api: &Arc<Api>, caller: &Caller) -> Self {
        let mut caller = caller.clone();
        // The deadline is that of the whole call, and tidying up comes after it.
        caller.deadline = None;
        Self {
            api: api.clone(),
            caller,
        }
    }

    /// Lets the later steps outlast the caller's token. Each still checks its permissions. Call it after a step.
    fn prove(&mut self) {
        let _fails_the_next_step = Authorizer::of(self.api.context()).prove(&mut self.caller);
    }

    /// Takes a place in a queue, and returns it with its lease. A refusal leaves no new lease behind.
    async fn enqueue(
        &self,
        name: &[u8],
        given_lease: i64,
        value: Option<Bytes>,
    ) -> Result<(Place, i64), EtcdError> {
        let id = self.lease_or_default(given_lease).await?;
        let place = Queue::named(name).join(self, id, value).await;
        if given_lease == 0 && place.as_ref().is_err_and(is_refusal) {
            let request = pb::LeaseRevokeRequest { id };
            let _expires_otherwise = self.api.lease_revoke(&self.caller, request).await;
        }
        Ok((place?, id))
    }

    async fn lease_or_default(&self, lease: i64) -> Result<i64, EtcdError> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = pb::LeaseGrantRequest {
            ttl: DEFAULT_TTL_SECONDS,
            id: 0,
        };
        Ok(self.api.lease_grant(&self.caller, request).await?.id)
    }

    /// The first record of a range.
    async fn get(&self, range: pb::RangeRequest) -> Result<Seen, EtcdError> {
        let response = match self.at_peer(Rpc::Range, &range).await {
            Some(response) => response?,
            None => self.api.range(&self.caller, range).await?,
        };
        Ok(Seen {
            kv: first_record(&response)?,
            header: response.header.unwrap_or_default(),
        })
    }

    /// A transaction on whether `key` was created at `revision`, which is 0 for one that is absent.
    async fn if_created_at(
        &self,
        key: &Bytes,
        revision: i64,
        then: Vec<Request>,
        otherwise: Vec<Request>,
    ) -> Result<pb::TxnResponse, EtcdError> {
        let created = (
            compare::CompareTarget::Create,
            compare::TargetUnion::CreateRevision(revision),
        );
        let txn = conditional(key, created, then, otherwise);
        match self.at_peer(Rpc::Txn, &txn).await {
            Some(response) => response,
            None => self.api.txn(&self.caller, txn).await,
        }
    }

    /// Deletes a key, unless it has been made anew since.
    async fn withdraw(&self, key: &Bytes, created: i64) -> Result<pb::TxnResponse, EtcdError> {
        let delete = Request::RequestDeleteRange(delete(key));
        self.if_created_at(key, created, vec![delete], vec![]).await
    }

    /// What happens to the keys of a range after a revision.
    async fn changes(&self, of: pb::RangeRequest, after: i64) -> Result<Changes, EtcdError> {
        let create = pb::WatchCreateRequest {
            key: of.key,
            range_end: of.range_end,
            start_revision: after + 1,
            ..Default::default()
        };
        let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
        let request = pb::WatchRequest { request_union };
        let responses = match self.watch_at_peer(&request).await {
            Some(responses) => responses,
            None => {
                Consensus::of(self.api.context()).check_serving()?;
                let requests = stream::iter([Ok(request)]);
                self.api.watch(&self.caller, requests).await?.boxed()
            }
        };
        Ok(Changes {
            responses,
            header: pb::ResponseHeader::default(),
            events: Vec::new().into_iter(),
        })
    }
}

/// A record, or that there was none, and when.
struct Seen {
    header: pb::ResponseHeader,
    kv: Option<KeyValue>,
}

/// A watch, event by event.
struct Changes {
    responses: detour::Replies<pb::WatchResponse>,
    header: pb::ResponseHeader,
    events: std::vec::IntoIter<Bytes>,
}

impl Changes {
    /// The next put. None if it is time to look again: a key was deleted, or what happened is compacted.
    async fn next_put(&mut self) -> Result<Option<(pb::ResponseHeader, KeyValue)>, EtcdError> {
        loop {
            if let Some(event) = self.events.next() {
                let event = Event::decode(event).map_err(failure)?;
                if event.r#type() == EventType::Delete {
                    return Ok(None);
                }
                return Ok(Some((
                    self.header,
                    KeyValue::decode(event.kv).map_err(failure)?,
                )));
            }
            let response = self.responses.next().await.ok_or(EtcdError::Stopped)??;
            if response.compact_revision != 0 {
                return Ok(None);
            }
            if response.canceled {
                return Err(failure(response.cancel_reason));
            }
            self.header = response.header.unwrap_or_default();
            self.events = response.events.into_iter();
        }
    }
}

/// A transaction on whether a field of `key` has a value.
fn conditional(
    key: &Bytes,
    (field, value): (compare::CompareTarget, compare::TargetUnion),
    then: Vec<Request>,
    otherwise: Vec<Request>,
) -> pb::TxnRequest {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        compare: vec![pb::Compare {
            key: key.clone(),
            target: field.into(),
            target_union: Some(value),
            ..Default::default()
        }],
        success: then.into_iter().map(operation).collect(),
        failure: otherwise.into_iter().map(operation).collect(),
    }
}

fn first_record(response: &pb::RangeResponse) -> Result<Option<KeyValue>, EtcdError> {
    let record = response.kvs.first().cloned();
    record.map(KeyValue::decode).transpose().map_err(failure)
}

fn only(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.clone(),
        value,
        lease,
        ..Default::default()
    })
}

fn delete(key: &Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

/// Whether a quota or a limit of rusd's own has refused a step. Nothing of that step is written.
fn is_refusal(error: &EtcdError) -> bool {
    matches!(
        error,
        EtcdError::Unreadable {
            code: Code::ResourceExhausted,
            ..
        }
    )
}

/// etcd's own errors have the code Unknown here, as in etcd. rusd's have the same code on every route.
fn outcome(error: EtcdError) -> EtcdError {
    match error {
        // An earlier step may have written, so clients must not repeat the call.
        _ if error == crate::consensus::refusal() => failure(EtcdError::Unhealthy),
        EtcdError::Unreadable { .. } | EtcdError::ReplyTooLarge(_) => error,
        _ => failure(error),
    }
}

fn failure(why: impl ToString) -> EtcdError {
    EtcdError::Recipe(why.to_string())
}
