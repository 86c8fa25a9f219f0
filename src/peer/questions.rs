//! What clients ask of this member and only the leader can answer: asked of it, over its peer port (PP-37, PP-38).

use super::answers::NO_LEARNER;
use super::dial::{DialError, LEASE_PATH};
use super::peers::Peers;
use super::remote::Remote;
use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use prost::Message;
use rusd_messages::peers::{AskLeader, LeaderQuestion};
use rusd_messages::{Delivery, LeaseId, MemberId, Reply};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::lease_internal::{LeaseInternalRequest, LeaseInternalResponse};
use rusd_proto::member_json::MemberJson;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Questions under way at a time. The others wait in the port, which refuses when it is full.
const QUESTIONS_MAX: usize = 256;
/// How often a request in flight checks that its caller still waits.
const ABANDON_POLL: Duration = Duration::from_millis(100);

/// Asks what comes in, in tasks of their own, until nobody asks any more.
pub async fn ask_leader(peers: Arc<Peers>, questions: flume::Receiver<Delivery<AskLeader>>) {
    let places = Arc::new(Semaphore::new(QUESTIONS_MAX));
    while let (Ok(place), Ok(question)) = (
        places.clone().acquire_owned().await,
        questions.recv_async().await,
    ) {
        let peers = peers.clone();
        tokio::spawn(async move {
            let AskLeader { leader, question } = question.open();
            ask(&peers, leader, question).await;
            drop(place);
        });
    }
}

async fn ask(peers: &Peers, leader: MemberId, question: LeaderQuestion) {
    let remote = peers.remote(leader);
    let remote = remote.as_deref();
    match question {
        LeaderQuestion::Renew { lease, reply } => {
            let request = pb::LeaseKeepAliveRequest { id: lease.0 };
            let body = request.encode_to_vec().into();
            answer(reply, put(remote, "/leases", body, renewed)).await;
        }
        LeaderQuestion::TimeToLive { lease, keys, reply } => {
            answer(reply, time_to_live(remote, lease, keys)).await;
        }
        LeaderQuestion::Promote {
            member,
            token,
            reply,
        } => reply.send(promote(remote, member, token).await),
    }
}

/// Stops when the caller has turned to a new leader. Requests to a frozen one would otherwise hold every slot.
async fn answer<T: Send + 'static>(reply: Reply<T>, response: impl Future<Output = T>) {
    let mut response = std::pin::pin!(response);
    while !reply.is_abandoned() {
        if let Ok(response) = tokio::time::timeout(ABANDON_POLL, &mut response).await {
            return reply.send(response);
        }
    }
}

/// What a member says is left of a lease; None if it has no such.
pub(super) async fn time_to_live(
    remote: Option<&Remote>,
    LeaseId(id): LeaseId,
    keys: bool,
) -> Result<Option<pb::LeaseTimeToLiveResponse>, EtcdError> {
    let request = Some(pb::LeaseTimeToLiveRequest { id, keys });
    let body = LeaseInternalRequest { request }.encode_to_vec().into();
    put(remote, LEASE_PATH, body, remaining).await
}

/// Sends a question that may be sent again. `read` makes the answer of a status and a body; None if that says nothing.
async fn put<T>(
    remote: Option<&Remote>,
    path: &str,
    body: Bytes,
    read: fn(StatusCode, Bytes) -> Option<Result<T, EtcdError>>,
) -> Result<T, EtcdError> {
    let remote = remote.ok_or(EtcdError::NotLeader)?;
    let answer = remote.ask(Method::POST, path, body).await.ok();
    let answer = answer.and_then(|(status, body)| read(status, body));
    answer.unwrap_or(Err(EtcdError::NotLeader))
}

/// Has a learner promoted. What may have reached the leader is not sent again: it would find the learner promoted.
async fn promote(
    remote: Option<&Remote>,
    member: MemberId,
    token: Option<Bytes>,
) -> Result<Vec<pb::Member>, EtcdError> {
    let remote = remote.ok_or(EtcdError::NotLeader)?;
    let path = format!("/members/promote/{}", member.0);
    let token = token.and_then(|token| HeaderValue::from_maybe_shared(token).ok());
    match remote
        .ask_once(Method::POST, &path, Bytes::new(), token)
        .await
    {
        Ok((status, body)) => promoted(status, &body),
        Err(DialError::Connect(_) | DialError::NoAddress) => Err(EtcdError::NotLeader),
        Err(_) => Err(EtcdError::Timeout),
    }
}

fn renewed(status: StatusCode, body: Bytes) -> Option<Result<i64, EtcdError>> {
    match status {
        StatusCode::OK => pb::LeaseKeepAliveResponse::decode(body)
            .ok()
            .map(|renewed| Ok(renewed.ttl)),
        StatusCode::NOT_FOUND => Some(Ok(0)),
        StatusCode::BAD_REQUEST => Some(Err(EtcdError::NotPrimary)),
        _ => None,
    }
}

fn remaining(
    status: StatusCode,
    body: Bytes,
) -> Option<Result<Option<pb::LeaseTimeToLiveResponse>, EtcdError>> {
    match status {
        StatusCode::OK => LeaseInternalResponse::decode(body)
            .ok()
            .map(|answer| Ok(answer.response)),
        StatusCode::NOT_FOUND => Some(Ok(None)),
        StatusCode::INTERNAL_SERVER_ERROR => Some(Err(EtcdError::NotPrimary)),
        _ => None,
    }
}

fn promoted(status: StatusCode, body: &[u8]) -> Result<Vec<pb::Member>, EtcdError> {
    let says = |error: &EtcdError| body.trim_ascii_end() == error.to_string().as_bytes();
    let errors = [EtcdError::LearnerNotReady, EtcdError::NotEnoughStarted];
    match status {
        StatusCode::OK => {
            let members: Result<Vec<MemberJson>, _> = serde_json::from_slice(body);
            let members = members.map_err(|_| EtcdError::Timeout)?;
            Ok(members.into_iter().map(pb::Member::from).collect())
        }
        StatusCode::NOT_FOUND => Err(EtcdError::MemberNotFound),
        _ if body.trim_ascii_end() == NO_LEARNER.body.as_bytes() => {
            Err(EtcdError::MemberNotLearner)
        }
        StatusCode::PRECONDITION_FAILED => {
            let error = errors.into_iter().find(says);
            Err(error.unwrap_or(EtcdError::Timeout))
        }
        StatusCode::REQUEST_TIMEOUT => Err(EtcdError::Timeout),
        _ => Err(EtcdError::NotLeader),
    }
}
