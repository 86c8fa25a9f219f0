//! What clients know from gRPC servers in Go, where tonic says it otherwise.

use http::Response;
use tonic::body::Body;
use tonic::{Code, Status};

/// A response whose call failed before it was served, in the words of gRPC servers in Go.
pub(super) fn as_grpc_go_says(response: Response<Body>) -> Response<Body> {
    let refusal = Status::from_header_map(response.headers());
    match refusal.as_ref().and_then(oversized) {
        Some(refusal) => refusal.into_http(),
        None => response,
    }
}

/// tonic refuses an oversized message with OutOfRange; gRPC servers in Go with ResourceExhausted, and clients know them
/// by that code and text (G-10). None if the status is about something else.
pub(super) fn oversized(status: &Status) -> Option<Status> {
    let said = status.message();
    let text = match status.code() {
        Code::OutOfRange => {
            let (_, sizes) = said.split_once("message length too large")?;
            let sizes = numbers(sizes).join(" vs. ");
            format!("grpc: received message larger than max ({sizes})")
        }
        // It is too large only once it is unpacked.
        Code::ResourceExhausted => {
            let (_, limit) = said.split_once("Error decompressing: size limit")?;
            let limit = numbers(limit).concat();
            format!("grpc: received message after decompression larger than max {limit}")
        }
        _ => return None,
    };
    Some(Status::resource_exhausted(text))
}

fn numbers(text: &str) -> Vec<&str> {
    let parts = text.split(|c: char| !c.is_ascii_digit());
    parts.filter(|part| !part.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::status::status;
    use rusd_proto::EtcdError;

    #[test]
    fn g_10_an_oversized_message_is_refused_as_grpc_servers_in_go_do() {
        let status = Status::out_of_range(
            "Error, decoded message length too large: found 2097200 bytes, the limit is: 2097152 bytes",
        );
        let response = as_grpc_go_says(status.into_http());
        let status = Status::from_header_map(response.headers());
        assert_eq!(
            status.map(|s| (s.code(), s.message().to_owned())),
            Some((
                tonic::Code::ResourceExhausted,
                "grpc: received message larger than max (2097200 vs. 2097152)".to_owned()
            ))
        );
    }

    #[test]
    fn g_10_a_message_too_large_once_unpacked_is_refused_as_grpc_servers_in_go_do() {
        let status = Status::resource_exhausted(
            "Error decompressing: size limit, of 2097152 bytes, exceeded while decompressing message",
        );
        let response = as_grpc_go_says(status.into_http());
        let status = Status::from_header_map(response.headers());
        assert_eq!(
            status.map(|s| (s.code(), s.message().to_owned())),
            Some((
                tonic::Code::ResourceExhausted,
                "grpc: received message after decompression larger than max 2097152".to_owned()
            ))
        );
    }

    #[test]
    fn g_10_other_out_of_range_errors_pass_unchanged() {
        let response = as_grpc_go_says(status(EtcdError::Compacted).into_http());
        let status = Status::from_header_map(response.headers());
        assert_eq!(status.map(|s| s.code()), Some(tonic::Code::OutOfRange));
    }
}
