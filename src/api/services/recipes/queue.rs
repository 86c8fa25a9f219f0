//! Those who want one lock, or to lead one election, in the order in which they came.

use super::{Agent, first_record, only, put};
use bytes::Bytes;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_proto::etcdserverpb::{self as pb, request_op::Request, response_op::Response};
use rusd_proto::mvccpb::KeyValue;
use rusd_storage::KeyRange;
use tracing::debug;

/// The keys under a name.
#[derive(Clone)]
pub(super) struct Queue {
    prefix: Bytes,
}

impl Queue {
    pub(super) fn named(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
        }
    }

    /// Asks for the oldest key.
    pub(super) fn front(&self) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.prefix.clone(),
            range_end: KeyRange::prefix_end(&self.prefix).into(),
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Ascend.into(),
            limit: 1,
            ..Default::default()
        }
    }

    /// Asks for the newest key of those created before a revision.
    fn before(&self, revision: i64) -> pb::RangeRequest {
        pb::RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: revision - 1,
            ..self.front()
        }
    }

    fn key_of(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let lease = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix, lease.as_bytes()].concat().into()
    }

    /// Takes the last place, or finds the one that the lease has already.
    pub(super) async fn join(
        self,
        agent: &Agent,
        lease: i64,
        value: Bytes,
    ) -> Result<Place, EtcdError> {
        // A write goes on when its caller has left. So does a task, whose place is then dropped, and so given up.
        let joined = tokio::spawn(self.take_place(agent.clone(), lease, value));
        joined.await.unwrap_or(Err(EtcdError::Stopped))
    }

    async fn take_place(
        self,
        mut agent: Agent,
        lease: i64,
        value: Bytes,
    ) -> Result<Place, EtcdError> {
        let key = self.key_of(lease);
        let front = Request::RequestRange(self.front());
        let create = vec![put(&key, value, lease), front.clone()];
        let find = vec![Request::RequestRange(only(&key)), front];
        let txn = agent.if_created_at(&key, 0, create, find).await?;
        // Or a waiter whose token has run out could neither win nor leave. What the user may is checked at each step.
        agent.caller.proven_user = agent.api.context().user_of(&agent.caller);
        let record = |at: usize| match txn.responses.get(at).and_then(|op| op.response.as_ref()) {
            Some(Response::ResponseRange(range)) => first_record(range),
            _ => Ok(None),
        };
        let (found, front) = (record(0)?, record(1)?);
        let header = txn.header.unwrap_or_default();
        let created = found
            .as_ref()
            .map_or(header.revision, |kv| kv.create_revision);
        let is_first = front.is_none_or(|kv| kv.create_revision == created);
        Ok(Place {
            // What an earlier call has won is not lost by giving up this one.
            is_kept: is_first && found.is_some(),
            agent,
            queue: self,
            key,
            created,
            header,
            found,
            is_first,
        })
    }
}

/// A place in a queue. Dropped before its turn has come, it is given up.
pub(super) struct Place {
    agent: Agent,
    queue: Queue,
    pub(super) key: Bytes,
    /// The revision that created the key.
    pub(super) created: i64,
    /// When it was taken, or found.
    pub(super) header: pb::ResponseHeader,
    /// The record, if it was there before.
    pub(super) found: Option<KeyValue>,
    is_first: bool,
    is_kept: bool,
}

impl Place {
    /// Waits until it is the first, and says when that was seen. None if it was lost meanwhile, as with its lease.
    pub(super) async fn turn(&mut self) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        let turn = match self.is_first {
            true => Some(self.header),
            false => self.outwait_others().await?,
        };
        self.is_kept = true;
        Ok(turn)
    }

    async fn outwait_others(&self) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        let agent = &self.agent;
        loop {
            let seen = agent.get(self.queue.before(self.created)).await?;
            let Some(ahead) = seen.kv else { break };
            let mut changes = agent
                .changes(only(&ahead.key), seen.header.revision)
                .await?;
            while changes.next_put().await?.is_some() {}
        }
        // A key of the same name that was made anew stands further back.
        let own = agent.get(only(&self.key)).await?;
        let stands = own.kv.is_some_and(|kv| kv.create_revision == self.created);
        Ok(stands.then_some(own.header))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (false, Ok(runtime)) = (self.is_kept, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (agent, key, created) = (self.agent.clone(), self.key.clone(), self.created);
        runtime.spawn(async move {
            if let Err(error) = agent.withdraw(&key, created).await {
                debug!(%error, ?key, "failed to delete a canceled waiter's key; it remains until its lease expires");
            }
        });
    }
}
