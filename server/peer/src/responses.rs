//! The responses of the peer port.

use super::handshake::Refusal;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::member_json::MemberJson;
use std::convert::Infallible;

/// A body of an answer.
pub type PeerBody = UnsyncBoxBody<Bytes, Infallible>;

pub(super) type Answer = Result<Response<PeerBody>, Refusal>;

/// Members as members tell each other (PP-36).
pub(super) fn members(members: &[Member]) -> String {
    let json = |member: &Member| {
        let json = MemberJson::from(member.clone()).encode();
        String::from_utf8_lossy(&json).into_owned()
    };
    let members: Vec<String> = members.iter().map(json).collect();
    format!("[{}]\n", members.join(","))
}

pub(super) fn text(status: StatusCode, body: String) -> Response<PeerBody> {
    answer(status, "text/plain; charset=utf-8", body)
}

pub(super) fn json(body: String) -> Response<PeerBody> {
    answer(StatusCode::OK, "application/json", body)
}

pub(super) fn empty(status: StatusCode) -> Response<PeerBody> {
    let mut response = Response::new(Full::default().boxed_unsync());
    *response.status_mut() = status;
    response
}

pub(super) fn answer(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<PeerBody> {
    let mut response = Response::new(Full::new(body.into()).boxed_unsync());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
