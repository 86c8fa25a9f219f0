//! Keeps other sites from using the console through a visitor's browser.

use crate::Response;
use http::header::{self, HOST, ORIGIN};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use rusd_json::errors;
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

/// The pages send this header. Another origin could send it only after a CORS preflight, which never succeeds.
const PAGE_HEADER: &str = "x-rusd-console";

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

fn text<'a, B>(request: &'a Request<B>, name: &str) -> Option<&'a str> {
    let value = request.headers().get(name)?;
    Some(value.to_str().unwrap_or_default())
}

fn host<B>(request: &Request<B>) -> &str {
    let authority = request.uri().authority().map(|it| it.as_str());
    text(request, HOST.as_str())
        .or(authority)
        .unwrap_or_default()
}

/// Whether a proxy has terminated TLS for a browser.
fn had_tls<B>(request: &Request<B>) -> bool {
    let is = |name, word: &str| text(request, name).is_some_and(|it| it.eq_ignore_ascii_case(word));
    // A page can set X-Forwarded-Proto, except on a WebSocket. It can set neither Upgrade nor Sec-Fetch-Site, which
    // browsers omit for a name without TLS. Chromium omits it for every WebSocket too.
    let is_from_proxy = text(request, "sec-fetch-site").is_some() || is("upgrade", "websocket");
    is_from_proxy && (is("x-forwarded-proto", "https") || is("x-forwarded-proto", "wss"))
}

/// Checks the host of a request. IP addresses and `localhost` cannot be rebound, so they are always accepted, and so
/// is a name for which a proxy has terminated TLS. `is_own_name` decides about other host names.
pub fn check_host<B>(
    request: &Request<B>,
    is_own_name: impl Fn(&str) -> bool,
) -> Result<(), Refusal> {
    let name = without_port(host(request));
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_accepted = is_address
        || had_tls(request)
        || name.eq_ignore_ascii_case("localhost")
        || is_own_name(name);
    is_accepted.then_some(()).ok_or(Refusal::Host)
}

/// Checks the host of a request, as [`check_host`] does, and then its origin.
pub fn check<B>(request: &Request<B>, is_own_name: impl Fn(&str) -> bool) -> Result<(), Refusal> {
    check_host(request, is_own_name)?;
    let (host, text) = (host(request), |name| text(request, name));
    let site = text("sec-fetch-site");
    // The scheme is not compared, because a proxy may terminate TLS.
    let is_foreign = |origin: &str| {
        let authority = origin.split_once("://").map(|it| it.1);
        authority.is_none_or(|it| !it.eq_ignore_ascii_case(host))
    };
    let is_get = request.method() == Method::GET;
    let is_accepted = match site {
        // A proxy may have changed Host, so the browser's own comparison comes first.
        Some("same-origin") => true,
        None if text(PAGE_HEADER).is_some() => true,
        // An import has an Origin, and cannot add a header. Without CORS headers, no other site can read the script.
        None if is_get && request.uri().path().ends_with(".js") => true,
        _ if text(ORIGIN.as_str()).is_some_and(is_foreign) => false,
        None | Some("none") => true,
        // Following a link to the console is harmless.
        Some(_) => is_get && text("sec-fetch-dest") == Some("document"),
    };
    is_accepted.then_some(()).ok_or(Refusal::Origin)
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
    #[rustfmt::skip]
    fn a_proxy_may_change_the_host_or_terminate_tls() {
        for (headers, refusal) in [
            ("host=127.0.0.1:1 origin=https://a.example sec-fetch-site=same-origin", None),
            ("host=127.0.0.1:1 origin=http://a.example x-rusd-console=1", None),
            ("host=127.0.0.1:1 sec-fetch-site=cross-site x-rusd-console=1", Some(Refusal::Origin)),
            ("host=a.example x-forwarded-proto=https sec-fetch-site=same-origin", None),
            ("host=a.example x-forwarded-proto=https sec-fetch-site=cross-site", Some(Refusal::Origin)),
            ("host=a.example x-forwarded-proto=https x-forwarded-host=localhost x-rusd-console=1", Some(Refusal::Host)),
            ("host=a.example sec-fetch-site=same-origin", Some(Refusal::Host)),
        ] {
            assert_eq!(checked("POST", headers).err(), refusal, "{headers}");
        }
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
