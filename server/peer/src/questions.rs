//! What clients ask of this member and only the leader can answer: asked of it, over its peer port (PP-37, PP-38).

use super::answers::NO_LEARNER;
use super::dial::{DialError, LEASE_PATH};
use super::lease_batches::Link;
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
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Renewals in flight as single requests. Each has a connection, and that many are kept open.
const RENEWALS_MAX: usize = 32;
/// Other single requests in flight.
const QUESTIONS_MAX: usize = 256;
/// How long a failed request keeps its slot. Thousands of renewals would otherwise dial a dead leader without a pause.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);
/// How often a request in flight checks that its caller still waits.
const ABANDON_POLL: Duration = Duration::from_millis(100);

/// Asks what comes in, until nobody asks any more. What the lease link does not take goes in a request of its own.
pub async fn ask_leader(peers: Arc<Peers>, questions: flume::Receiver<Delivery<AskLeader>>) {
    // Further questions wait in the port. Renewals leave half of the places to the others.
    let places = Arc::new(Semaphore::new(2 * peers.shared().budget.clients.renewals));
    let slots = Arc::new([RENEWALS_MAX, QUESTIONS_MAX].map(Semaphore::new));
    let mut link: Option<Link> = None;
    while let Ok(question) = questions.recv_async().await {
        let AskLeader { leader, question } = question.open();
        // This frees the places of the questions to a former leader.
        link.take_if(|it| it.leader != leader);
        let Some(asked) = place_for(question, &places).await else {
            continue;
        };
        let link = link.get_or_insert_with(|| Link::new(leader));
        if let Err((question, place)) = link.offer(&peers, asked) {
            let (remote, slots) = (peers.remote(leader), slots.clone());
            rusd_messages::spawn(async move {
                ask(remote.as_deref(), &slots, question).await;
                drop(place);
            });
        }
    }
}

/// None once the caller has gone. A question to a frozen leader would otherwise block those to its successor.
async fn place_for(
    question: LeaderQuestion,
    places: &Arc<Semaphore>,
) -> Option<(LeaderQuestion, OwnedSemaphorePermit)> {
    while !is_abandoned(&question) {
        let place = places.clone().acquire_owned();
        if let Ok(place) = tokio::time::timeout(ABANDON_POLL, place).await {
            return Some((question, place.ok()?));
        }
    }
    None
}

fn is_abandoned(question: &LeaderQuestion) -> bool {
    match question {
        LeaderQuestion::Renew { reply, .. } => reply.is_abandoned(),
        LeaderQuestion::TimeToLive { reply, .. } => reply.is_abandoned(),
        LeaderQuestion::Promote { reply, .. } => reply.is_abandoned(),
    }
}

async fn ask(
    remote: Option<&Remote>,
    [renewals, others]: &[Semaphore; 2],
    question: LeaderQuestion,
) {
    match question {
        LeaderQuestion::Renew { lease, reply } => {
            let request = pb::LeaseKeepAliveRequest { id: lease.0 };
            let body = request.encode_to_vec().into();
            answer(renewals, reply, || put(remote, "/leases", body, renewed)).await;
        }
        LeaderQuestion::TimeToLive { lease, keys, reply } => {
            answer(others, reply, || time_to_live(remote, lease, keys)).await;
        }
        LeaderQuestion::Promote {
            member,
            token,
            reply,
        } => {
            let _slot = others.acquire().await;
            reply.send(Box::pin(promote(remote, member, token)).await);
        }
    }
}

/// Stops when the caller has turned to a new leader. Requests to a frozen one would otherwise hold every slot.
async fn answer<T, F>(
    slots: &Semaphore,
    reply: Reply<Result<T, EtcdError>>,
    request: impl FnOnce() -> F,
) where
    F: Future<Output = Result<T, EtcdError>>,
{
    let _slot = slots.acquire().await;
    // Boxed, so that a question takes little memory while it waits for a slot.
    let mut response = Box::pin(request());
    while !reply.is_abandoned() {
        if let Ok(response) = tokio::time::timeout(ABANDON_POLL, &mut response).await {
            let has_failed = response.is_err();
            reply.send(response);
            if has_failed {
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
            return;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_question_waits_for_a_place_only_while_its_caller_does() {
        let ((reply, pending), lease) = (Reply::channel(), LeaseId(1));
        let (question, places) = (LeaderQuestion::Renew { lease, reply }, Semaphore::new(0));
        let places = Arc::new(places);
        let mut waiting = std::pin::pin!(place_for(question, &places));
        let waited = tokio::time::timeout(10 * ABANDON_POLL, &mut waiting).await;
        assert!(waited.is_err());
        drop(pending);
        assert!(waiting.await.is_none());
    }
}
