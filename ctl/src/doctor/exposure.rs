//! Finds out whether other sites can use a member's gateway, by sending a read as a browser would send it for them.

use crate::client::{Client, Url};
use crate::tls::Purpose;
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, HOST, ORIGIN};
use rusd_doctor::observed::Exposure;

/// A reserved name, which is only sent in headers and never resolved.
const OTHER_SITE: &str = "rusdctl.invalid";
/// Counts the key `\0` on the member itself.
const READ: &str = r#"{"key":"AA==","count_only":true,"serializable":true}"#;

/// None if the member did not respond.
pub async fn probe(client: &Client, url: &Url) -> Option<Exposure> {
    if client.has_logged_in() {
        return Some(Exposure::default());
    }
    let read = async |host: &str| {
        let request = http::Request::post("/v3/kv/range")
            .header(HOST, host)
            .header(ORIGIN, format!("http://{OTHER_SITE}"));
        // Like a browser, this presents no client certificate.
        client.http(url, Purpose::Inspect, request, READ).await
    };
    let cross_origin = match read(&url.authority()).await {
        Ok(response) => response,
        // The member has accepted this client with its certificate, so it requires one.
        Err(_) if url.tls && client.tls.identity.is_some() => return Some(Exposure::default()),
        Err(_) => return None,
    };
    let is_readable = cross_origin
        .headers()
        .contains_key(ACCESS_CONTROL_ALLOW_ORIGIN);
    Some(Exposure {
        any_origin: cross_origin.status().is_success() && is_readable,
        // TLS rules out DNS rebinding.
        any_host: !url.tls && read(OTHER_SITE).await.ok()?.status().is_success(),
    })
}
