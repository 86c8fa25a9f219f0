//! Who may ask, from where: `--host-whitelist` (P-06) and `--cors` (P-07).

use http::header::{COOKIE, HOST, ORIGIN, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response};
use rusd_doctor::observed::Exposure;

/// Who may ask, from where.
#[derive(Clone, Debug)]
pub struct Origins {
    /// Hosts by which clients may call this server: a page that makes a browser resolve its own name to this server
    /// gets no answer. None: by any.
    pub hosts: Option<Vec<String>>,
    /// Pages whose scripts may read the answers. None: all.
    pub cors: Option<Vec<String>>,
}

impl Origins {
    /// What other sites can do on a listener while auth is off.
    pub(crate) fn exposure(&self, is_secure: bool, needs_certificate: bool) -> Exposure {
        Exposure {
            any_origin: self.cors.is_none() && !needs_certificate,
            any_host: self.hosts.is_none() && !is_secure,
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

    /// Browsers let any page open a WebSocket and read from it, with their user's cookies. So `--cors` is applied
    /// here: false for a page that it does not allow, and one that it does not name loses the cookies.
    pub(super) fn guard_upgrade(&self, headers: &mut HeaderMap) -> bool {
        let Some(origin) = headers
            .get(ORIGIN)
            .filter(|_| headers.contains_key(UPGRADE))
        else {
            return true;
        };
        let page = origin.to_str().ok().and_then(|page| page.split_once("://"));
        let is_own = page
            .zip(headers.get(HOST))
            .is_some_and(|((_, page), host)| page == host);
        if is_own || self.cors.iter().flatten().any(|page| page == origin) {
            return true;
        }
        headers.remove(COOKIE);
        self.cors.is_none()
    }

    /// Tells a browser that a page from `origin` may read the response, if it may.
    pub(super) fn allow<B>(&self, origin: Option<HeaderValue>, response: &mut Response<B>) {
        let allowed = match &self.cors {
            None => Some(HeaderValue::from_static("*")),
            Some(pages) => origin.filter(|origin| pages.iter().any(|page| page == origin)),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p_07_a_foreign_page_gets_no_websocket_in_its_visitors_name() {
        for (cors, origin, expected) in [
            (None, "https://store:2379", (true, true)),
            (None, "https://foreign", (true, false)),
            (Some("https://console"), "https://console", (true, true)),
            (Some("https://console"), "https://foreign", (false, false)),
        ] {
            let cors = cors.map(|page| vec![page.to_owned()]);
            let headers = [
                (HOST, "store:2379"),
                (ORIGIN, origin),
                (UPGRADE, "websocket"),
                (COOKIE, "token=t"),
            ];
            let mut headers = HeaderMap::from_iter(
                headers.map(|(name, value)| (name, HeaderValue::from_static(value))),
            );
            let is_let_in = Origins { hosts: None, cors }.guard_upgrade(&mut headers);
            assert_eq!(
                (is_let_in, headers.contains_key(COOKIE)),
                expected,
                "{origin}"
            );
        }
    }
}
