//! The JSON of etcd's gateway. The server and `rusdctl console` both translate with it.

#![forbid(unsafe_code)]

pub mod errors;
pub mod json;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;

/// A response whose body is JSON text.
pub fn json_response(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// A response whose body is a stream of JSON lines. It tells nginx to pass each line on at once.
pub fn stream_response<B>(lines: B) -> Response<B> {
    let mut response = json_response(StatusCode::OK, "").map(|_| lines);
    let no = HeaderValue::from_static("no");
    response.headers_mut().insert("x-accel-buffering", no);
    response
}
