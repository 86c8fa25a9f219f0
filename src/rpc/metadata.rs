//! What the headers of a call say of its caller.

use super::status::status;
use crate::api::{ApiVersion, Caller, Peer};
use crate::listen::memory::SMALL_BYTES;
use crate::traces::{self, Parent};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Status;

/// When a call has to be answered. Counted from the arrival of its headers, and kept among its extensions until its
/// message has been read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(pub(super) Instant);

impl Deadline {
    /// The deadline of a call that arrives now. One that no clock reaches is none.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let timeout = timeout(headers.get("grpc-timeout")?).ok()?;
        Instant::now().checked_add(timeout).map(Self)
    }
}

/// grpc-gateway forwards the `Accept` header under this name. etcd recognizes a forwarded call by it.
const FORWARDED: &str = "grpcgateway-accept";
/// Headers that, whatever their value, keep the client certificate from naming the user.
const OVERRIDE_CERTIFICATE: [HeaderName; 3] = [
    http::header::AUTHORIZATION,
    HeaderName::from_static("token"),
    HeaderName::from_static(FORWARDED),
];
/// The other headers that are read.
const READ: [HeaderName; 7] = [
    http::header::CONTENT_TYPE,
    HeaderName::from_static("hasleader"),
    HeaderName::from_static("client-api-version"),
    HeaderName::from_static("traceparent"),
    HeaderName::from_static("grpc-timeout"),
    HeaderName::from_static("grpc-encoding"),
    HeaderName::from_static("grpc-accept-encoding"),
];
/// Headers of a call that are kept as they are, which are those of most calls.
const KEPT_BYTES_MAX: usize = 4 * 1024;
/// What a header costs besides its text, as HTTP/2 counts it.
const HEADER_BYTES: usize = 32;

/// Lets go of headers that nobody reads, if there are many: a call may be open for long, and a client can name a
/// thousand headers with as many bytes.
pub(super) fn shed(headers: &mut HeaderMap) {
    let bytes = |value: &HeaderValue| value.len() + HEADER_BYTES;
    if headers.values().map(bytes).sum::<usize>() <= KEPT_BYTES_MAX {
        return;
    }
    let mut all = std::mem::take(headers);
    let is_small = |value: &HeaderValue| value.len() <= SMALL_BYTES;
    for name in READ {
        if let Some(value) = all.remove(&name).filter(is_small) {
            headers.insert(name, value);
        }
    }
    for name in OVERRIDE_CERTIFICATE {
        if let Some(value) = all.remove(&name) {
            let value = Some(value).filter(is_small);
            headers.insert(name, value.unwrap_or(HeaderValue::from_static("")));
        }
    }
}

/// The caller of a call with these headers. Where a header is repeated, the first counts.
pub(super) fn caller(headers: &HeaderMap, deadline: Option<Deadline>, peer: &Arc<Peer>) -> Caller {
    let token = headers
        .get("token")
        .or_else(|| headers.get(http::header::AUTHORIZATION));
    let parent = traces::is_on()
        .then(|| headers.get("traceparent"))
        .flatten();
    let mut caller = Caller {
        trace: parent.and_then(|parent| Parent::parse(parent.as_bytes())),
        peer: peer.clone(),
        proven_user: None,
        token: token.map(|token| Bytes::copy_from_slice(token.as_bytes())),
        deadline: deadline.map(|Deadline(deadline)| deadline),
        requires_leader: headers
            .get("hasleader")
            .is_some_and(|value| value == "true"),
        api_version: headers
            .get("client-api-version")
            .map_or(ApiVersion::Unknown, |value| {
                ApiVersion::of(value.as_bytes())
            }),
    };
    if peer.certificate.is_some() && headers.contains_key(FORWARDED) {
        caller.ignore_certificate();
    }
    caller
}

/// Why a call with these headers is refused before anything of it is read; in the words of gRPC servers in Go, whose
/// clients may know them.
pub(super) fn refusal(headers: &HeaderMap) -> Option<Status> {
    match headers.get("grpc-timeout").map(timeout) {
        Some(Err(why)) => return Some(Status::internal(format!("malformed grpc-timeout: {why}"))),
        Some(Ok(Duration::ZERO)) => return Some(status(EtcdError::DeadlineExceeded)),
        Some(Ok(_)) | None => {}
    }
    let encoding = headers.get("grpc-encoding")?;
    if matches!(encoding.as_bytes(), b"identity" | b"gzip" | b"") {
        return None;
    }
    let text = format!("grpc: Decompressor is not installed for grpc-encoding {encoding:?}");
    Some(Status::unimplemented(text))
}

/// Whether the messages of a call may be compressed, and its answers then are.
pub(super) fn is_compressed(headers: &HeaderMap) -> bool {
    headers
        .get("grpc-encoding")
        .is_some_and(|encoding| encoding == "gzip")
}

/// How long a client waits: up to eight digits and a unit.
pub(crate) fn timeout(value: &HeaderValue) -> Result<Duration, String> {
    let text = String::from_utf8_lossy(value.as_bytes());
    let bad = |what: &str| Err(format!("transport: timeout {what}: {text:?}"));
    match text.len() {
        0 | 1 => return bad("string is too short"),
        2..=9 => {}
        _ => return bad("string is too long"),
    }
    let Some((digits, unit)) = text.split_at_checked(text.len() - 1) else {
        return bad("unit is not recognized");
    };
    let of: fn(u64) -> Duration = match unit {
        "H" => |hours| Duration::from_secs(hours * 60 * 60),
        "M" => |minutes| Duration::from_secs(minutes * 60),
        "S" => Duration::from_secs,
        "m" => Duration::from_millis,
        "u" => Duration::from_micros,
        "n" => Duration::from_nanos,
        _ => return bad("unit is not recognized"),
    };
    // Rust would take a sign, Go does not.
    if digits.bytes().all(|byte| byte.is_ascii_digit())
        && let Ok(amount) = digits.parse()
    {
        return Ok(of(amount));
    }
    Err(format!(
        "strconv.ParseUint: parsing {digits:?}: invalid syntax"
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::api::PeerAddress;
    use std::net::SocketAddr;

    fn with_timeout(value: &str) -> Option<Duration> {
        timeout(&HeaderValue::from_str(value).ok()?).ok()
    }

    #[test]
    fn g_13_deadlines_are_read_in_every_unit() {
        assert_eq!(with_timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(with_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(
            with_timeout("99999999H"),
            Some(Duration::from_secs(99_999_999 * 3600))
        );
        assert_eq!(with_timeout("7n"), Some(Duration::from_nanos(7)));
        for bad in ["", "S", "5", "5x", "-1S", "123456789S", "5\u{e9}"] {
            assert_eq!(with_timeout(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn g_13_a_malformed_or_spent_timeout_and_an_unknown_encoding_are_refused() {
        let refused = |name: &'static str, value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            refusal(&headers).map(|status| (status.code(), status.message().to_owned()))
        };
        let malformed = |why: &str| {
            let text = format!("malformed grpc-timeout: {why}");
            Some((tonic::Code::Internal, text))
        };
        for (value, expected) in [
            (
                "",
                malformed("transport: timeout string is too short: \"\""),
            ),
            (
                "1",
                malformed("transport: timeout string is too short: \"1\""),
            ),
            (
                "5x",
                malformed("transport: timeout unit is not recognized: \"5x\""),
            ),
            (
                "123456789S",
                malformed("transport: timeout string is too long: \"123456789S\""),
            ),
            (
                "-1S",
                malformed("strconv.ParseUint: parsing \"-1\": invalid syntax"),
            ),
            (
                "+1S",
                malformed("strconv.ParseUint: parsing \"+1\": invalid syntax"),
            ),
            (
                "0n",
                Some((
                    tonic::Code::DeadlineExceeded,
                    "context deadline exceeded".to_owned(),
                )),
            ),
            (
                "00000000H",
                Some((
                    tonic::Code::DeadlineExceeded,
                    "context deadline exceeded".to_owned(),
                )),
            ),
            ("1n", None),
            ("99999999H", None),
        ] {
            assert_eq!(refused("grpc-timeout", value), expected, "{value}");
        }
        let unknown = "grpc: Decompressor is not installed for grpc-encoding \"zstd\"";
        let unknown = Some((tonic::Code::Unimplemented, unknown.to_owned()));
        assert_eq!(refused("grpc-encoding", "zstd"), unknown);
        assert_eq!(refused("grpc-encoding", "gzip"), None);
        assert_eq!(refused("grpc-encoding", "identity"), None);
    }

    #[test]
    fn p6_many_headers_are_not_kept_for_the_length_of_a_call() {
        let mut headers = HeaderMap::new();
        headers.insert("client-api-version", HeaderValue::from_static("3.6"));
        headers.insert("baggage", HeaderValue::from_static("a=b"));
        shed(&mut headers);
        assert_eq!(headers.len(), 2, "those of an ordinary call");
        for n in 0..1000 {
            let name = HeaderName::try_from(format!("x-{n}")).unwrap();
            headers.insert(name, HeaderValue::from_static(""));
        }
        let endless = "x".repeat(SMALL_BYTES + 1);
        for name in ["traceparent", "token", FORWARDED] {
            headers.insert(name, HeaderValue::try_from(&endless).unwrap());
        }
        shed(&mut headers);
        assert_eq!(headers.len(), 3);
        assert_eq!([&headers["token"], &headers[FORWARDED]], ["", ""]);
        assert_eq!(headers["client-api-version"], "3.6");
    }

    #[test]
    fn g_13_a_deadline_that_no_clock_reaches_is_none() {
        let mut headers = HeaderMap::new();
        assert!(Deadline::of(&headers).is_none());
        headers.insert("grpc-timeout", HeaderValue::from_static("99999999H"));
        assert_eq!(
            Deadline::of(&headers).is_some(),
            Instant::now()
                .checked_add(Duration::from_secs(99_999_999 * 3600))
                .is_some()
        );
    }

    #[test]
    fn g_04_g_05_a_caller_is_what_the_headers_say_and_the_connection_is() {
        let peer = Arc::new(Peer {
            address: PeerAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 4711))),
            is_secure: false,
            certificate: None,
        });
        let silent = caller(&HeaderMap::new(), None, &peer);
        assert_eq!((silent.token, silent.deadline), (None, None));
        assert!(!silent.requires_leader);
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("hasleader", "true"),
            ("client-api-version", "3.6"),
            ("authorization", "abc"),
            ("grpc-timeout", "1S"),
        ] {
            headers.insert(name, value.parse().unwrap());
        }
        let known = caller(&headers, Deadline::of(&headers), &peer);
        assert!(known.requires_leader && known.deadline.is_some());
        assert_eq!(known.api_version.known(), Some("3.6"));
        assert_eq!(known.token.as_deref(), Some(&b"abc"[..]));
        headers.insert("token", "first".parse().unwrap());
        let token = caller(&headers, None, &peer).token;
        assert_eq!(token.as_deref(), Some(&b"first"[..]));
        assert_eq!(known.peer.address.to_string(), "127.0.0.1:4711");
    }
}
