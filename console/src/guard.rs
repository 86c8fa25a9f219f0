//! Keeps other sites from using the console through a visitor's browser.

use crate::Response;
use http::header::{self, HOST, ORIGIN};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use rusd_gateway::errors;
use rusd_proto::Code;
use std::net::IpAddr;

/// Trusted types without a policy make each DOM sink that parses HTML throw.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
    font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // With `no-referrer`, browsers may send `Origin: null` from the console's own pages.
    (header::REFERRER_POLICY, "strict-origin"),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
];

/// Why a request is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Its host is a name that another site may have pointed at this address (DNS rebinding).
    Host,
    /// A page of another origin has sent it.
    Origin,
}

impl Refusal {
    /// The response. `host_remedy` says how to reach the console by a host that it accepts.
    pub fn response(self, host_remedy: &str) -> Response {
        let (status, message) = match self {
            Self::Host => (
                StatusCode::MISDIRECTED_REQUEST,
                format!("the console is not served under this host name: {host_remedy}"),
            ),
            Self::Origin => (
                StatusCode::FORBIDDEN,
                "the console does not accept requests from other sites".to_owned(),
            ),
        };
        let mut response = errors::response(&errors::refusal(Code::PermissionDenied, message));
        *response.status_mut() = status;
        response
    }
}

/// Checks the host and the origin of a request. IP addresses and `localhost` cannot be rebound, so they are always
/// accepted. `is_own_name` decides about other host names.
pub fn check<B>(request: &Request<B>, is_own_name: impl Fn(&str) -> bool) -> Result<(), Refusal> {
    let text = |name| {
        let value = request.headers().get(name)?;
        Some(value.to_str().unwrap_or_default())
    };
    let host = text(HOST.as_str()).or(request.uri().authority().map(|it| it.as_str()));
    let host = host.unwrap_or_default();
    let name = without_port(host);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if !is_address && !name.eq_ignore_ascii_case("localhost") && !is_own_name(name) {
        return Err(Refusal::Host);
    }
    // The scheme is not compared, because a proxy may terminate TLS.
    let is_foreign = |origin: &str| {
        let authority = origin.split_once("://").map(|it| it.1);
        authority.is_none_or(|it| !it.eq_ignore_ascii_case(host))
    };
    // Browsers send no Origin when they load a script or an image. Following a link to the console is harmless.
    let is_link = request.method() == Method::GET && text("sec-fetch-dest") == Some("document");
    let is_cross_site = !matches!(text("sec-fetch-site"), None | Some("same-origin" | "none"));
    match text(ORIGIN.as_str()).is_some_and(is_foreign) || (is_cross_site && !is_link) {
        true => Err(Refusal::Origin),
        false => Ok(()),
    }
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|it| it.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Adds the headers that every response of the console has. Only assets may be cached.
pub fn protect(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let caching = headers.entry(header::CACHE_CONTROL);
    caching.or_insert(HeaderValue::from_static("no-store"));
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn checked(method: &str, headers: &str) -> Result<(), Refusal> {
        let mut request = Request::builder().method(method).uri("/ui/");
        for (name, value) in headers.split(' ').filter_map(|it| it.split_once('=')) {
            request = request.header(name, value);
        }
        check(&request.body(()).unwrap(), |name| name == "db.example")
    }

    #[test]
    fn only_addresses_and_own_names_are_hosts() {
        for host in [
            "127.0.0.1:2379",
            "10.0.0.1",
            "[::1]:2379",
            "[::1]",
            "LOCALHOST:1",
            "db.example:2379",
        ] {
            assert_eq!(checked("GET", &format!("host={host}")), Ok(()), "{host}");
        }
        for host in [
            "other.example",
            "localhost.example",
            "127.0.0.1.example:1",
            "a@127.0.0.1",
            "db.example:x",
            "",
        ] {
            let outcome = checked("GET", &format!("host={host}"));
            assert_eq!(outcome, Err(Refusal::Host), "{host}");
        }
        assert_eq!(checked("GET", ""), Err(Refusal::Host));
        let http2 = Request::get("http://127.0.0.1:1/ui/").body(()).unwrap();
        assert_eq!(check(&http2, |_| false), Ok(()));
    }

    #[test]
    fn another_site_may_only_link_to_the_console() {
        for (method, headers, is_accepted) in [
            (
                "POST",
                "origin=http://localhost:1 sec-fetch-site=same-origin",
                true,
            ),
            ("POST", "origin=https://localhost:1", true),
            ("GET", "sec-fetch-site=none sec-fetch-dest=document", true),
            (
                "GET",
                "sec-fetch-site=cross-site sec-fetch-dest=document",
                true,
            ),
            ("POST", "origin=http://other.example", false),
            ("POST", "origin=http://localhost:2", false),
            ("POST", "origin=null", false),
            (
                "POST",
                "sec-fetch-site=cross-site sec-fetch-dest=document",
                false,
            ),
            (
                "GET",
                "sec-fetch-site=cross-site sec-fetch-dest=iframe",
                false,
            ),
            (
                "GET",
                "sec-fetch-site=same-site sec-fetch-dest=script",
                false,
            ),
        ] {
            let refusal = checked(method, &format!("host=localhost:1 {headers}")).err();
            assert_eq!(
                refusal,
                (!is_accepted).then_some(Refusal::Origin),
                "{headers}"
            );
        }
    }
}
