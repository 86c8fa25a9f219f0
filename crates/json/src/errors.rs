//! Errors in the gateway's words: gRPC's code and text in JSON, under the nearest status of HTTP (E-08).

use bytes::Bytes;
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;
use rusd_proto::{Code, EtcdError};
use serde_json::{Value, json};
use std::fmt::Display;

/// What an error repeats of a request is cut to this.
const TEXT_CHARS_MAX: usize = 512;
/// nginx's status for a request that its client gave up.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// An error of the gateway's own.
pub fn refusal(code: Code, why: impl Display) -> EtcdError {
    let text = why.to_string().chars().take(TEXT_CHARS_MAX).collect();
    EtcdError::Unreadable { code, text }
}

/// A request that cannot be read.
pub fn invalid(why: impl Display) -> EtcdError {
    refusal(Code::InvalidArgument, why)
}

/// A failure of the translation itself.
pub fn internal(why: impl Display) -> EtcdError {
    refusal(Code::Internal, why)
}

/// Refuses a request that is too large, as gRPC does (G-10).
pub fn check_size(bytes: usize, bytes_max: usize) -> Result<(), EtcdError> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let why = format!("grpc: received message larger than max ({bytes} vs. {bytes_max})");
    Err(refusal(Code::ResourceExhausted, why))
}

/// The answer to a call that failed.
pub fn response(error: &EtcdError) -> Response<Full<Bytes>> {
    let mut response = crate::json_response(status(error), object(error).to_string());
    if error.code() == Code::Unauthenticated
        && let Ok(text) = HeaderValue::try_from(error.to_string())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, text);
    }
    response
}

/// The last line of a stream that failed. It names its HTTP status, because lua-resty-etcd raises an exception on an
/// error without `http_code` or `http_status`. Patroni 3.3 to 4.1.0 reads the code from `grpc_code`.
pub fn line(error: &EtcdError) -> Bytes {
    let (mut fields, status) = (object(error), status(error));
    fields["grpc_code"] = fields["code"].clone();
    fields["http_code"] = status.as_u16().into();
    fields["http_status"] = status.canonical_reason().unwrap_or_default().into();
    format!("{}\n", json!({ "error": fields })).into()
}

fn object(error: &EtcdError) -> Value {
    json!({ "code": error.code() as i32, "message": error.to_string() })
}

/// The HTTP status of an error.
pub fn status(error: &EtcdError) -> StatusCode {
    match error.code() {
        Code::Ok => StatusCode::OK,
        Code::Canceled => {
            StatusCode::from_u16(CLIENT_CLOSED_REQUEST).unwrap_or(StatusCode::BAD_REQUEST)
        }
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_error_of_a_stream_names_its_http_status() {
        let mut fields = json!({ "code": 14, "message": "etcdserver: no leader" });
        assert_eq!(object(&EtcdError::NoLeader), fields);
        fields["grpc_code"] = 14.into();
        fields["http_code"] = 503.into();
        fields["http_status"] = "Service Unavailable".into();
        let sent = serde_json::from_slice::<Value>(&line(&EtcdError::NoLeader));
        assert_eq!(sent.ok(), Some(json!({ "error": fields })));
    }
}
