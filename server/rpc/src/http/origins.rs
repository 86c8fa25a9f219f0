//! Keeps web pages of other sites out, and applies `--host-whitelist` (P-06) and `--cors` (P-07).

use super::{Body, gateway, text};
use http::header::{COOKIE, HOST, ORIGIN, USER_AGENT};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use rusd_api::{Context, Peer};
use rusd_console::guard::{self, Refusal};
use rusd_doctor::observed::Exposure;
use rusd_settings::EtcdUrl;

/// How a browser can reach a member under a name that it accepts.
pub(super) const HOST_REMEDY: &str = "use an IP address or an advertised client URL, or add the name to \
    --host-whitelist. A proxy that terminates TLS must set X-Forwarded-Proto";

/// Who may ask, from where.
#[derive(Clone, Debug)]
pub struct Origins {
    /// Hosts by which clients may call this server: a page that makes a browser resolve its own name to this server
    /// gets no answer. None: by any.
    pub hosts: Option<Vec<String>>,
    /// Pages of other origins that may use this server. None: all.
    pub cors: Option<Vec<String>>,
}

impl Origins {
    /// What other sites can do on a listener while auth is off.
    pub fn exposure(&self, is_secure: bool, needs_certificate: bool) -> Exposure {
        Exposure {
            any_origin: self.cors.is_none() && !needs_certificate,
            any_host: self.cors.is_none() && self.hosts.is_none() && !is_secure,
        }
    }

    /// Whether the host that a request names is this server's.
    pub(super) fn host_allowed<B>(&self, request: &Request<B>) -> bool {
        let Some(hosts) = &self.hosts else {
            return true;
        };
        let host = request
            .headers()
            .get(HOST)
            .and_then(|host| host.to_str().ok());
        let host = host
            .or(request.uri().authority().map(|a| a.as_str()))
            .unwrap_or_default();
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
            _ => host,
        };
        hosts.iter().any(|known| known == name)
    }

    /// Whether `name` is a name of this server, and not one that another site may have pointed at its address.
    pub(super) fn is_own_name(&self, name: &str, peer: &Peer, context: Option<&Context>) -> bool {
        // TLS rules out DNS rebinding.
        peer.is_secure
            || self.hosts.iter().flatten().any(|host| host == name)
            || context.is_some_and(|context| is_advertised(context, name))
    }

    /// Whether `--cors` names this origin. The flag needs a port, and browsers omit the default one.
    fn names(&self, origin: &HeaderValue) -> bool {
        let is_origin = |page: &str| page.as_bytes().eq_ignore_ascii_case(origin.as_bytes());
        self.cors.iter().flatten().any(|page| {
            let default_port = if page.starts_with("https:") {
                ":443"
            } else {
                ":80"
            };
            is_origin(page) || page.strip_suffix(default_port).is_some_and(is_origin)
        })
    }

    /// The refusal of a request that a page of another site may have sent.
    pub(super) fn refuse_page<B>(
        &self,
        request: &Request<B>,
        is_gateway: bool,
        is_own_name: impl Fn(&str) -> bool,
    ) -> Option<Response<Body>> {
        let origin = request.headers().get(ORIGIN);
        if self.cors.is_none() || origin.is_some_and(|origin| self.names(origin)) {
            return None;
        }
        if !is_gateway {
            return refuse_rebound_page(request, is_own_name, HOST_REMEDY);
        }
        if !is_call_of_page(request.headers()) {
            return None;
        }
        Some(match guard::check(request, is_own_name).err()? {
            Refusal::Host => misdirected(HOST_REMEDY),
            Refusal::Origin => text(
                StatusCode::FORBIDDEN,
                "the origin is not in --cors: add it there, as SCHEME://HOST:PORT
",
            ),
        })
    }

    /// A WebSocket takes its token from a cookie, which browsers add for any page. Only this server's own pages and
    /// those that `--cors` names may use it.
    pub(super) fn remove_foreign_cookies(&self, headers: &mut HeaderMap) {
        let Some(origin) = headers.get(ORIGIN) else {
            return;
        };
        let page = origin.to_str().ok().and_then(|page| page.split_once("://"));
        let is_own = page
            .zip(headers.get(HOST))
            .is_some_and(|((_, page), host)| page == host);
        if !is_own && !self.names(origin) {
            headers.remove(COOKIE);
        }
    }

    /// Tells a browser that a page from `origin` may read the response, if it may.
    pub(super) fn allow<B>(&self, origin: Option<HeaderValue>, response: &mut Response<B>) {
        let allowed = match &self.cors {
            None => Some(HeaderValue::from_static("*")),
            Some(_) => origin.filter(|origin| self.names(origin)),
        };
        if let Some(allowed) = allowed {
            let headers = response.headers_mut();
            headers.insert(
                "Access-Control-Allow-Methods",
                HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
            );
            headers.insert("Access-Control-Allow-Origin", allowed);
            headers.insert(
                "Access-Control-Allow-Headers",
                HeaderValue::from_static("accept, content-type, authorization"),
            );
        }
    }
}

/// For the routes that only read, such as `/metrics`. Without CORS headers, a page of another site can read them only
/// by DNS rebinding. Such a GET has no Origin, so only User-Agent shows the browser.
pub fn refuse_rebound_page<B>(
    request: &Request<B>,
    is_own_name: impl Fn(&str) -> bool,
    remedy: &str,
) -> Option<Response<Body>> {
    // Every browser names Gecko. PowerShell and most monitors send only `Mozilla/`.
    let agent = user_agent(request.headers());
    let is_browser = agent.starts_with("Mozilla/") && agent.contains("Gecko");
    // Some monitors send all of a browser's headers.
    let root = request.uri().path().split('/').nth(1);
    let is_probe = matches!(root, Some("health" | "livez" | "readyz"));
    let is_refused = is_browser && !is_probe && guard::check_host(request, is_own_name).is_err();
    is_refused.then(|| misdirected(remedy))
}

/// Browsers send Origin with every POST and every WebSocket. Many WebSocket libraries send it too, so an upgrade also
/// needs a browser's User-Agent. A page cannot change the headers of an upgrade.
fn is_call_of_page(headers: &HeaderMap) -> bool {
    let is_library =
        || gateway::is_websocket(headers) && !user_agent(headers).starts_with("Mozilla/");
    headers.contains_key("sec-fetch-site") || (headers.contains_key(ORIGIN) && !is_library())
}

fn user_agent(headers: &HeaderMap) -> std::borrow::Cow<'_, str> {
    let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes);
    String::from_utf8_lossy(agent.unwrap_or_default())
}

fn misdirected(remedy: &str) -> Response<Body> {
    let message = format!("browsers are not served under this host name: {remedy}\n");
    text(StatusCode::MISDIRECTED_REQUEST, message)
}

fn is_advertised(context: &Context, name: &str) -> bool {
    let members = context.members().into_iter();
    let mut urls = members.flat_map(|member| member.client_ur_ls);
    urls.any(|url| {
        let url = url.parse::<EtcdUrl>();
        url.is_ok_and(|url| url.host().is_some_and(|it| it.eq_ignore_ascii_case(name)))
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const BROWSER: &str = "user-agent=Mozilla/5.0(Gecko)";

    fn origins(cors: &str) -> Origins {
        let pages = cors.split_whitespace().map(str::to_owned);
        Origins {
            hosts: None,
            cors: (cors != "*").then(|| pages.collect()),
        }
    }

    fn request(target: &str, headers: &str) -> Request<()> {
        let (method, path) = target.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers.split(' ').filter_map(|it| it.split_once('=')) {
            request = request.header(name, value);
        }
        request.body(()).unwrap()
    }

    fn status(cors: &str, target: &str, headers: &str) -> u16 {
        let (request, is_gateway) = (request(target, headers), target.contains("/v3/"));
        let refusal = origins(cors).refuse_page(&request, is_gateway, |name| name == "own");
        refusal.map_or(200, |it| it.status().as_u16())
    }

    #[test]
    fn p_07_only_own_and_named_pages_may_post() {
        for (cors, headers, expected) in [
            ("", "host=service", 200),
            ("", "host=service sec-fetch-mode=cors", 200),
            ("", "host=service user-agent=Mozilla/5.0(Gecko)", 200),
            ("", "host=own origin=http://own", 200),
            ("", "host=[::1]:1 origin=http://[::1]:1", 200),
            ("", "host=[::1]:1 origin=http://[::1]:2", 403),
            ("", "host=own origin=http://other", 403),
            ("", "host=own origin=null", 403),
            ("", "host=own sec-fetch-site=cross-site", 403),
            ("", "host=own origin=http://other upgrade=h2c", 403),
            ("", "host=other origin=http://other", 421),
            ("", "host=other origin=null x-rusd-console=1", 421),
            ("", "host=own origin=http://proxy x-rusd-console=1", 200),
            ("http://app:1", "host=service origin=http://app:1", 200),
            ("http://app:1", "host=own origin=http://app", 403),
            ("https://App:443", "host=own origin=https://app", 200),
            ("https://app:443", "host=own origin=http://app", 403),
            ("https://app:80", "host=own origin=https://app", 403),
            ("http://app:80", "host=own origin=http://app", 200),
            ("*", "host=other origin=null", 200),
        ] {
            let found = status(cors, "POST /v3/kv/put", headers);
            assert_eq!(found, expected, "{cors} {headers}");
        }
    }

    #[test]
    fn p_07_the_origin_of_a_websocket_counts_only_in_a_browser() {
        for (headers, in_browser) in [
            ("host=own origin=http://own", 200),
            ("host=own origin=http://other", 403),
            ("host=service origin=http://service", 421),
            ("host=app origin=https://app x-forwarded-proto=https", 200),
            ("host=app origin=https://app x-forwarded-proto=wss", 200),
            ("host=app origin=http://app x-forwarded-proto=http", 421),
            ("host=app origin=https://other x-forwarded-proto=https", 403),
        ] {
            for (agent, expected) in [
                ("", 200),
                ("user-agent=Python/3", 200),
                ("user-agent=Mozilla/5.0", in_browser),
            ] {
                let headers = format!("upgrade=websocket {headers} {agent}");
                assert_eq!(status("", "GET /v3/watch", &headers), expected, "{headers}");
            }
        }
    }

    #[test]
    fn p_06_a_browser_reads_only_probes_under_a_foreign_name() {
        for (path, expected) in [
            ("/metrics", 421),
            ("/debug/vars", 421),
            ("/%64ebug/vars", 421),
            ("/debug/pprof/heap", 421),
            ("/version", 421),
            ("/health", 200),
            ("/readyz/linearizable_read", 200),
        ] {
            let get = |headers: &str| status("", &format!("GET {path}"), headers);
            assert_eq!(get(&format!("host=other {BROWSER}")), expected, "{path}");
            assert_eq!(get(&format!("host=own {BROWSER}")), 200, "{path}");
            assert_eq!(get("host=other user-agent=Mozilla/5.0(PowerShell)"), 200);
            assert_eq!(get("host=other"), 200, "{path}");
        }
    }

    #[test]
    fn p_07_a_foreign_page_gets_no_websocket_in_its_visitors_name() {
        for (cors, origin, keeps_cookie) in [
            ("*", "https://store:2379", true),
            ("*", "https://foreign", false),
            ("https://console:443", "https://console", true),
            ("https://console:443", "https://foreign", false),
        ] {
            let headers = format!("host=store:2379 origin={origin} cookie=token=t");
            let mut request = request("GET /v3/watch", &headers);
            origins(cors).remove_foreign_cookies(request.headers_mut());
            let has_cookie = request.headers().contains_key(COOKIE);
            assert_eq!(has_cookie, keeps_cookie, "{cors} {origin}");
        }
    }
}
