//! What this member answers for others as their leader (PP-37, PP-38).

use super::comparison::{HashRequest, Hashed};
use super::handshake::{BAD_PATH, Refusal, refusal};
use super::responses::{Answer, answer, json, text};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, header::AUTHORIZATION};
use prost::Message;
use rusd_api::{Caller, Context, Rpc};
use rusd_messages::{Index, LeaseId, MemberId};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::lease_internal::{LeaseInternalRequest, LeaseInternalResponse};
use serde_json::json;

const PROTOBUF: &str = "application/protobuf";

const BAD_QUESTION: Refusal = refusal(StatusCode::BAD_REQUEST, "error unmarshalling request");
/// Whoever asked takes this for "applied, and not there".
const NO_LEASE: Refusal = refusal(StatusCode::NOT_FOUND, "lease not found");
const TOO_LATE: Refusal = refusal(
    StatusCode::NOT_FOUND,
    "too much has changed since that entry",
);
const NOT_ROOT: Refusal = refusal(
    StatusCode::UNAUTHORIZED,
    "a promotion needs a token with the role root",
);
const NO_MEMBER: Refusal = refusal(StatusCode::NOT_FOUND, "membership: ID not found");
pub(super) const NO_LEARNER: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "membership: can only promote a learner member",
);

/// Renews a lease.
pub async fn renew(context: &Context, body: Bytes) -> Answer {
    let request = pb::LeaseKeepAliveRequest::decode(body).map_err(|_| BAD_QUESTION)?;
    match context.renew_here(LeaseId(request.id), None).await {
        Ok(0) => Err(NO_LEASE),
        Ok(ttl) => {
            let response = pb::LeaseKeepAliveResponse {
                header: None,
                id: request.id,
                ttl,
            };
            Ok(answer(StatusCode::OK, PROTOBUF, response.encode_to_vec()))
        }
        Err(error) => Ok(failed(StatusCode::BAD_REQUEST, &error)),
    }
}

/// Says what is left of a lease.
pub async fn time_to_live(context: &Context, body: Bytes) -> Answer {
    let request = LeaseInternalRequest::decode(body).ok();
    let request = request
        .and_then(|request| request.request)
        .ok_or(BAD_QUESTION)?;
    match context
        .time_to_live_here(LeaseId(request.id), request.keys, None)
        .await
    {
        Ok(None) => Err(NO_LEASE),
        Ok(Some(mut response)) => {
            response.header = Some(pb::ResponseHeader::default());
            let response = Some(response);
            let response = LeaseInternalResponse { response }.encode_to_vec();
            Ok(answer(StatusCode::OK, PROTOBUF, response))
        }
        Err(error) => Ok(failed(StatusCode::INTERNAL_SERVER_ERROR, &error)),
    }
}

/// The hash of the keys, in JSON.
pub async fn hash(context: &Context, body: Bytes) -> Answer {
    let HashRequest { revision, kept } = match body.is_empty() {
        true => HashRequest::default(),
        false => serde_json::from_slice(&body).map_err(|_| BAD_QUESTION)?,
    };
    let hashed = if kept {
        let mut hashes = context.views.compaction_hashes().into_iter();
        let kept = hashes.find(|hash| hash.revision.0 == revision);
        kept.map(Hashed::from).ok_or(EtcdError::Compacted)
    } else {
        let hashed = context.hash_at(&Caller::member(), revision).await;
        hashed.map(Hashed::from)
    };
    match hashed {
        Ok(hashed) => {
            let header = json!({ "revision": context.header().revision });
            let mut answer = json!(hashed);
            answer["header"] = header;
            Ok(json(answer.to_string()))
        }
        Err(error) => {
            // As etcd has them between members: without its prefix.
            let error = error.to_string();
            let error = error.trim_start_matches("etcdserver: ");
            Ok(text(StatusCode::BAD_REQUEST, format!("{error}\n")))
        }
    }
}

/// What the state beside the keys adds up to once an entry has been applied, in JSON.
pub async fn digest(context: &Context, index: &str) -> Answer {
    let index = index.parse().map(Index).map_err(|_| BAD_PATH)?;
    match context.digest_at(index).await {
        Ok(Some(digest)) => Ok(json(json!(digest).to_string())),
        Ok(None) => Err(TOO_LATE),
        Err(error) => Ok(failed(StatusCode::INTERNAL_SERVER_ERROR, &error)),
    }
}

/// Whether the client on whose behalf a request comes may promote.
pub(crate) async fn may_promote(context: &Context, headers: &HeaderMap) -> Result<(), Refusal> {
    let token = headers.get(AUTHORIZATION);
    let client = Caller {
        token: token.map(|token| Bytes::copy_from_slice(token.as_bytes())),
        ..Caller::member()
    };
    let verdict = context.authorize_call(Rpc::MemberPromote, &client).await;
    verdict.map_err(|_| NOT_ROOT)
}

/// Gives a learner a vote.
pub async fn promote(context: &Context, member: &str) -> Answer {
    let member = member.parse().map(MemberId).map_err(|_| NO_MEMBER)?;
    match context.promote_here(member).await {
        Ok(members) => {
            let members = super::responses::members(&members);
            Ok(answer(StatusCode::OK, "application/json", members))
        }
        Err(EtcdError::MemberNotFound) => Err(NO_MEMBER),
        Err(EtcdError::MemberNotLearner) => Err(NO_LEARNER),
        Err(error @ (EtcdError::LearnerNotReady | EtcdError::NotEnoughStarted)) => {
            Ok(failed(StatusCode::PRECONDITION_FAILED, &error))
        }
        Err(error) => Ok(failed(StatusCode::INTERNAL_SERVER_ERROR, &error)),
    }
}

/// An error, in a status of its kind; a time-out says that another attempt may do.
fn failed(status: StatusCode, error: &EtcdError) -> http::Response<super::responses::PeerBody> {
    let status = match error {
        EtcdError::Timeout | EtcdError::TimeoutLeaderFailure | EtcdError::TimeoutWaitApplied => {
            StatusCode::REQUEST_TIMEOUT
        }
        _ => status,
    };
    text(status, format!("{error}\n"))
}
