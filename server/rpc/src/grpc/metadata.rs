//! What the headers of a call say of its caller.

use super::status::status;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use rusd_api::observe::traces::{self, Parent};
use rusd_api::{ApiVersion, Caller, Peer, snapshot};
use rusd_messages::watch::{SHARED_METADATA, TAKES_SIGN_OUTS};
use rusd_net::listen::memory::SMALL_BYTES;
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Status;

/// The headers that are read. Where one is repeated, the first counts.
#[derive(Default)]
struct Known<'a> {
    timeout: Option<&'a HeaderValue>,
    encoding: Option<&'a HeaderValue>,
    has_leader: Option<&'a HeaderValue>,
    snapshot: Option<&'a HeaderValue>,
    shared_watch: Option<&'a HeaderValue>,
    api_version: Option<&'a HeaderValue>,
    trace_parent: Option<&'a HeaderValue>,
    token: Option<&'a HeaderValue>,
    authorization: Option<&'a HeaderValue>,
    /// grpc-gateway forwards the `Accept` header. etcd recognizes a forwarded call by it.
    forwarded: Option<&'a HeaderValue>,
}

impl<'a> Known<'a> {
    /// One pass is cheaper than a look-up for each name.
    fn of(headers: &'a HeaderMap) -> Self {
        let mut known = Self::default();
        for (name, value) in headers {
            let field = match name.as_str() {
                "grpc-timeout" => &mut known.timeout,
                "grpc-encoding" => &mut known.encoding,
                "hasleader" => &mut known.has_leader,
                "client-api-version" => &mut known.api_version,
                "traceparent" => &mut known.trace_parent,
                "token" => &mut known.token,
                "authorization" => &mut known.authorization,
                "grpcgateway-accept" => &mut known.forwarded,
                snapshot::METADATA => &mut known.snapshot,
                SHARED_METADATA => &mut known.shared_watch,
                _ => continue,
            };
            field.get_or_insert(value);
        }
        known
    }
}

/// A value that is too long to be kept for the length of a call counts as absent.
fn small(value: Option<&HeaderValue>) -> Option<&HeaderValue> {
    value.filter(|value| value.len() <= SMALL_BYTES)
}

/// All that is kept of the headers of a call.
#[derive(Debug)]
pub(super) struct Metadata {
    /// Its deadline counts from the arrival of the headers.
    pub(super) caller: Caller,
    /// Whether the call's messages may be compressed. Its responses then are.
    pub(super) is_compressed: bool,
}

impl Metadata {
    /// Reads the headers of a call that arrives now. An error refuses the call, in the words of gRPC servers in Go.
    pub(super) fn read(headers: &HeaderMap, peer: &Arc<Peer>) -> Result<Self, Status> {
        let known = Known::of(headers);
        let deadline = match small(known.timeout).map(timeout) {
            Some(Err(why)) => {
                return Err(Status::internal(format!("malformed grpc-timeout: {why}")));
            }
            Some(Ok(Duration::ZERO)) => return Err(status(EtcdError::DeadlineExceeded)),
            // A deadline that no clock reaches is none.
            Some(Ok(timeout)) => Instant::now().checked_add(timeout),
            None => None,
        };
        let is_compressed = small(known.encoding).map_or(Ok(false), is_compressed)?;
        // A token that is too long stays as an empty one, so that the client certificate does not name the user.
        let token = known.token.or(known.authorization).map(|token| {
            small(Some(token))
                .map_or_else(Bytes::new, |token| Bytes::copy_from_slice(token.as_bytes()))
        });
        let parent = small(known.trace_parent).filter(|_| traces::is_on());
        let mut caller = Caller {
            trace: parent.and_then(|parent| Parent::parse(parent.as_bytes())),
            peer: peer.clone(),
            proven_user: None,
            token,
            deadline,
            requires_leader: known.has_leader.is_some_and(|value| value == "true"),
            accepts_stale_snapshot: known
                .snapshot
                .is_some_and(|it| it == snapshot::SERIALIZABLE),
            shares_events: known.shared_watch.is_some(),
            takes_sign_outs: known.shared_watch.is_some_and(|it| it == TAKES_SIGN_OUTS),
            api_version: small(known.api_version).map_or(ApiVersion::Unknown, |value| {
                ApiVersion::of(value.as_bytes())
            }),
        };
        if known.forwarded.is_some() {
            caller.ignore_certificate();
        }
        Ok(Self {
            caller,
            is_compressed,
        })
    }

    /// The headers that tonic gets in place of the client's, which may be a megabyte. A client that compresses gets
    /// gzip whatever else it accepts, as from gRPC servers in Go.
    pub(super) fn for_tonic(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if self.is_compressed {
            for name in ["grpc-encoding", "grpc-accept-encoding"] {
                headers.insert(name, HeaderValue::from_static("gzip"));
            }
        }
        headers
    }
}

fn is_compressed(encoding: &HeaderValue) -> Result<bool, Status> {
    match encoding.as_bytes() {
        b"gzip" => Ok(true),
        b"identity" | b"" => Ok(false),
        _ => Err(Status::unimplemented(format!(
            "grpc: Decompressor is not installed for grpc-encoding {encoding:?}"
        ))),
    }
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
    use rusd_api::PeerAddress;
    use std::net::SocketAddr;

    fn read(fields: &[(&'static str, &str)]) -> Result<Metadata, Status> {
        let peer = Arc::new(Peer {
            address: PeerAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 4711))),
            is_secure: false,
            certificate: None,
            issuance: None,
        });
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, value.parse().unwrap());
        }
        Metadata::read(&headers, &peer)
    }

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
            read(&[(name, value)])
                .err()
                .map(|status| (status.code(), status.message().to_owned()))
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
        let endless = "x".repeat(SMALL_BYTES + 1);
        let mut fields = vec![("client-api-version", "3.6")];
        fields.extend([("baggage", "a=b"); 1000]);
        fields.extend(["traceparent", "token", "grpc-timeout"].map(|name| (name, &*endless)));
        let metadata = read(&fields).unwrap();
        assert!(metadata.for_tonic().is_empty());
        assert_eq!(metadata.caller.token, Some(Bytes::new()));
        assert_eq!(metadata.caller.api_version.known(), Some("3.6"));
        let compressed = read(&[("grpc-encoding", "gzip")]).unwrap().for_tonic();
        assert_eq!(compressed["grpc-accept-encoding"], "gzip");
    }

    #[test]
    fn g_13_a_deadline_that_no_clock_reaches_is_none() {
        let caller = read(&[("grpc-timeout", "99999999H")]).unwrap().caller;
        assert_eq!(
            caller.deadline.is_some(),
            Instant::now()
                .checked_add(Duration::from_secs(99_999_999 * 3600))
                .is_some()
        );
    }

    #[test]
    fn g_04_g_05_a_caller_is_what_the_headers_say_and_the_connection_is() {
        let silent = read(&[]).unwrap().caller;
        assert_eq!((silent.token, silent.deadline), (None, None));
        assert!(!silent.requires_leader);
        let mut fields = vec![
            ("hasleader", "true"),
            ("client-api-version", "3.6"),
            ("authorization", "abc"),
            ("grpc-timeout", "1S"),
        ];
        let known = read(&fields).unwrap().caller;
        assert!(known.requires_leader && known.deadline.is_some());
        assert_eq!(known.api_version.known(), Some("3.6"));
        assert_eq!(known.token.as_deref(), Some(&b"abc"[..]));
        fields.extend([("token", "first"), ("token", "second")]);
        let token = read(&fields).unwrap().caller.token;
        assert_eq!(token.as_deref(), Some(&b"first"[..]));
        assert_eq!(known.peer.address.to_string(), "127.0.0.1:4711");
    }
}
