//! Decides whether a write that has failed may have been applied.

use std::error::Error;
use tonic::{Code, ConnectError, Status};

/// The end of the error of a write whose outcome is unknown.
const IN_DOUBT: &str = ". The write may have been applied";
/// Parts of the errors with which a member gives up on a write that it may have proposed.
const ABANDONED: [&str; 3] = ["timed out", "leader changed", "stopped"];
/// A member that cannot write, and a proxy that has not sent the call, say this only if nothing was proposed.
const NOT_PROPOSED: &str = "there is no connection available";
/// What a member and this client say of a response that is too large. It is the response of an applied write.
const RESPONSE_TOO_LARGE: [&str; 2] = [
    "grpc: trying to send message larger than max",
    "Error, decoded message length too large",
];

/// False only if the write was never sent, or a member has refused it.
pub fn may_be_applied(status: &Status) -> bool {
    // Only an error of the transport has a source.
    if let Some(source) = status.source() {
        let mut chain = std::iter::successors(Some(source), |&error| error.source());
        return !chain.any(|it| it.is::<ConnectError>());
    }
    let text = status.message();
    match status.code() {
        Code::Unavailable if text == NOT_PROPOSED => false,
        Code::Unavailable | Code::Unknown => {
            !text.starts_with("etcdserver: ") || ABANDONED.iter().any(|it| text.contains(it))
        }
        Code::ResourceExhausted | Code::OutOfRange => {
            RESPONSE_TOO_LARGE.iter().any(|it| text.starts_with(it))
        }
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::Unimplemented
        | Code::DataLoss
        | Code::Unauthenticated => false,
        Code::Ok | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted | Code::Internal => {
            true
        }
    }
}

/// Marks the error of a write whose outcome is unknown.
pub fn in_doubt(error: String) -> String {
    error + IN_DOUBT
}

pub fn is_in_doubt(error: &str) -> bool {
    error.ends_with(IN_DOUBT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn only_a_refusal_or_a_failed_dial_proves_that_nothing_was_written() {
        #[rustfmt::skip]
        let cases = [
            (Code::ResourceExhausted, r#"rusd: quota exceeded for prefix "/stopped/": the limit is 1 keys"#, false),
            (Code::ResourceExhausted, r#"rusd: rate limit exceeded for user "a""#, false),
            (Code::ResourceExhausted, "grpc: received message larger than max (9 vs. 8)", false),
            (Code::ResourceExhausted, "grpc: trying to send message larger than max (9 vs. 8)", true),
            (Code::PermissionDenied, "etcdserver: permission denied", false),
            (Code::Unknown, "etcdserver: too many requests", false),
            (Code::Unavailable, "etcdserver: no leader", false),
            (Code::Unavailable, "there is no connection available", false),
            (Code::Unavailable, "etcdserver: request timed out", true),
            (Code::Unavailable, "etcdserver: server stopped", true),
            (Code::Unavailable, "upstream connect error", true),
            (Code::DeadlineExceeded, "context deadline exceeded", true),
        ];
        for (code, text, expected) in cases {
            assert_eq!(may_be_applied(&Status::new(code, text)), expected, "{text}");
        }
        let refused = ConnectError(io::Error::from(io::ErrorKind::ConnectionRefused).into());
        assert!(!may_be_applied(&Status::from_error(refused.into())));
        let reset = io::Error::from(io::ErrorKind::ConnectionReset);
        assert!(may_be_applied(&Status::from_error(reset.into())));
    }
}
