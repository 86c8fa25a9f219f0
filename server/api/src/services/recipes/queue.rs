//! Those who want one lock, or to lead one election, in the order in which they came.
//!
//! Calls with the same lease share a key, at any member, and the clean-up of a failed call may come late. It must not
//! delete a key that holds the lock. So a call wins only with a key that it has put last, and a clean-up deletes only
//! a key that its own call has put last.

use super::faults::{is_ambiguous, pause};
use super::{Agent, failure, first_record, only, put};
use crate::Caller;
use crate::auth::Authorizer;
use bytes::Bytes;
use rusd_messages::Seldom;
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_proto::etcdserverpb::{self as pb, request_op::Request, response_op::Response};
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::{Code, EtcdError};
use rusd_state::auth::Access;
use rusd_storage::KeyRange;
use std::ops::ControlFlow;
use std::sync::LazyLock;
use tokio::sync::watch;

/// How often a call begins again because its key was deleted before it could adopt it.
const JOIN_ATTEMPTS_MAX: usize = 4;
const LOGGED_KEY_BYTES_MAX: usize = 256;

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

    /// Asks for the newest key.
    fn back(&self) -> pb::RangeRequest {
        pb::RangeRequest {
            sort_order: SortOrder::Descend.into(),
            ..self.front()
        }
    }

    /// Asks for the newest key of those created before a revision.
    fn before(&self, revision: i64) -> pb::RangeRequest {
        pb::RangeRequest {
            max_create_revision: revision - 1,
            ..self.back()
        }
    }

    fn key_of(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let lease = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix, lease.as_bytes()].concat().into()
    }

    /// Takes the last place, or adopts the one that the lease has. Without `value`, an adopted key keeps its own.
    pub(super) async fn join(
        self,
        agent: &Agent,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<Place, EtcdError> {
        // A write goes on when its caller has left. So does a task, whose place is then dropped, and so given up.
        let attempt = || async {
            let joined = tokio::spawn(self.clone().take_place(agent.clone(), lease, value.clone()));
            joined.await.unwrap_or(Err(EtcdError::Stopped))
        };
        match attempt().await {
            // If the key was written, failing would leave it in the queue. Another call may own it, so it is adopted.
            Err(error) if is_ambiguous(&error) => {
                let own = agent.outlast(|| agent.get(only(&self.key_of(lease)))).await;
                match own.is_ok_and(|it| it.kv.is_some()) {
                    true => attempt().await.or(Err(error)),
                    false => Err(error),
                }
            }
            joined => joined,
        }
    }

    async fn take_place(
        self,
        mut agent: Agent,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<Place, EtcdError> {
        let key = self.key_of(lease);
        // The write finds the key ahead. A later read would have to pass over those that have joined since.
        let behind = |ahead, request| vec![Request::RequestRange(ahead), request];
        for _ in 0..JOIN_ATTEMPTS_MAX {
            let create = behind(
                self.back(),
                put(&key, value.clone().unwrap_or_default(), lease),
            );
            let find = vec![Request::RequestRange(only(&key))];
            let mut txn = agent.if_created_at(&key, 0, create, find).await?;
            agent.prove();
            let header = txn.header.unwrap_or_default();
            let own = record(&txn, 0)?.filter(|_| !txn.succeeded);
            let found = own.map(|kv| kv.create_revision);
            if let Some(created) = found {
                let adopt = value
                    .clone()
                    .map_or_else(|| touch(&key), |value| put(&key, value, lease));
                txn = agent
                    .if_created_at(&key, created, behind(self.before(created), adopt), vec![])
                    .await?;
            }
            if !txn.succeeded {
                continue;
            }
            let created = found.unwrap_or(header.revision);
            let ahead = record(&txn, 0)?.map(|kv| kv.key);
            return Ok(Place {
                // What an earlier call has won is not lost by giving up this one.
                is_kept: ahead.is_none() && found.is_some(),
                must_leave: agent.api.waiters_leave.subscribe(),
                agent,
                queue: self,
                key,
                created,
                header,
                written: txn.header.unwrap_or_default(),
                ahead,
            });
        }
        Err(failure(
            "the key of this lease was deleted at each attempt to adopt it: call again",
        ))
    }
}

/// The first record that an operation of a transaction has read.
fn record(txn: &pb::TxnResponse, at: usize) -> Result<Option<KeyValue>, EtcdError> {
    match txn.responses.get(at).and_then(|op| op.response.as_ref()) {
        Some(Response::ResponseRange(range)) => first_record(range),
        _ => Ok(None),
    }
}

/// A put that keeps the key's value and lease.
fn touch(key: &Bytes) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.clone(),
        ignore_value: true,
        ignore_lease: true,
        ..Default::default()
    })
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
    /// When this call put the key.
    written: pb::ResponseHeader,
    /// The key before it at that revision.
    ahead: Option<Bytes>,
    is_kept: bool,
    must_leave: watch::Receiver<bool>,
}

impl Place {
    /// Waits until it is the first, and says when that was seen. None if it was lost meanwhile, as with its lease.
    pub(super) async fn turn(&mut self) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        let mut must_leave = self.must_leave.clone();
        let turn = match self.ahead {
            None => Some(self.written),
            Some(_) => tokio::select! {
                turn = self.outwait_while_permitted() => turn?,
                () = async { drop(must_leave.wait_for(|it| *it).await) } => {
                    // As with etcd, whose clients see their connection close.
                    let (code, text) = (Code::Unavailable, EtcdError::Stopped.to_string());
                    return Err(EtcdError::Unreadable { code, text });
                }
            },
        };
        self.is_kept = true;
        Ok(turn)
    }

    /// The steps of a wait only read, but the key holds the lock as a write of the caller.
    async fn outwait_while_permitted(&self) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        let (auth, all) = (Authorizer::of(self.agent.api.context()), self.queue.front());
        let check = |caller: &mut Caller| {
            auth.check_again(caller, |may| {
                may.range(Access::Read, &all.key, &all.range_end)?;
                may.range(Access::Write, &self.key, b"")
            })
        };
        let mut caller = self.agent.caller.clone();
        let turn = tokio::select! {
            biased;
            denial = auth.until_denied(|| check(&mut caller)) => return Err(denial),
            turn = self.outwait_others() => turn,
        };
        check(&mut caller).and(turn)
    }

    async fn outwait_others(&self) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        if let Some(ahead) = &self.ahead {
            self.until_deleted(ahead, self.written.revision).await?;
        }
        loop {
            match self.agent.outlast(|| self.look()).await? {
                ControlFlow::Break(turn) => return Ok(turn),
                ControlFlow::Continue((ahead, revision)) => {
                    self.until_deleted(&ahead, revision).await?
                }
            }
        }
    }

    /// Finds the key ahead and the revision at which it was seen, or else claims the turn. One read serves both.
    async fn look(
        &self,
    ) -> Result<ControlFlow<Option<pb::ResponseHeader>, (Bytes, i64)>, EtcdError> {
        let [ahead, own] =
            [self.queue.before(self.created), only(&self.key)].map(Request::RequestRange);
        // A key of the same name that was made anew stands further back.
        let txn = self
            .agent
            .if_created_at(
                &self.key,
                self.created,
                vec![ahead.clone(), own],
                vec![ahead],
            )
            .await?;
        let header = txn.header.unwrap_or_default();
        // A relaying member's users are stale. The claim has a peer check the write permission.
        let is_checked = !(self.agent.api.is_relaying() && self.agent.caller.has_credentials());
        Ok(match (record(&txn, 0)?, record(&txn, 1)?) {
            (Some(ahead), _) => ControlFlow::Continue((ahead.key, header.revision)),
            (None, None) => ControlFlow::Break(None),
            (None, Some(own)) if is_checked && own.mod_revision == self.written.revision => {
                ControlFlow::Break(Some(header))
            }
            (None, Some(_)) => ControlFlow::Break(self.claim().await?),
        })
    }

    /// Resumes a watch that a fault has ended. Unlike a read, that needs no quorum.
    async fn until_deleted(&self, key: &Bytes, mut after: i64) -> Result<(), EtcdError> {
        let agent = &self.agent;
        loop {
            let mut changes = agent.outlast(|| agent.changes(only(key), after)).await?;
            loop {
                match changes.next_put().await {
                    Ok(Some((_, kv))) => after = kv.mod_revision,
                    Ok(None) => return Ok(()),
                    Err(error) if agent.is_transient(&error) => break,
                    Err(error) => return Err(error),
                }
            }
            pause(1).await;
        }
    }

    /// Puts the key again if it still exists, so that no other call's clean-up can delete it.
    async fn claim(&self) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        let (agent, key) = (&self.agent, &self.key);
        let txn = agent
            .if_created_at(key, self.created, vec![touch(key)], vec![])
            .await?;
        Ok(txn.header.filter(|_| txn.succeeded))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (false, Ok(runtime)) = (self.is_kept, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (agent, key, written) = (self.agent.clone(), self.key.clone(), self.written.revision);
        let must_leave = self.must_leave.clone();
        runtime.spawn(async move {
            let _delays_shutdown = must_leave;
            static LOGGED: LazyLock<Seldom> = LazyLock::new(Seldom::default);
            if let Err(error) = agent.clean_up(&key, written).await
                && let Some(times) = LOGGED.due("waiter", 1)
            {
                tracing::warn!(
                    %error,
                    key = ?key.slice(..key.len().min(LOGGED_KEY_BYTES_MAX)),
                    times,
                    "failed to delete the key of a waiter that has left; it can block the lock until its lease ends"
                );
            }
        });
    }
}
