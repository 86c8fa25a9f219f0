//! The routes below `/ui/`, with good and bad requests.
#![allow(clippy::unwrap_used, missing_docs)]

use http::Request;
use http_body_util::BodyExt;
use rusd_console::{Config, Mode, serve};

const CONFIG: Config = Config {
    mode: Mode::Rusdctl,
    version: "1",
    read_only: true,
    auth_enabled: None,
    exposure: None,
};
const JSON: &str = "application/json; charset=utf-8";

#[tokio::test]
async fn each_request_gets_its_result_or_a_clear_error() {
    let large = |bytes| format!(r#"{{"value":"{}"}}"#, "A".repeat(bytes));
    #[rustfmt::skip]
    let cases = [
        ("GET", "/ui/api/config", "", "", 200, r#""mode":"rusdctl","version":"1","read_only":true"#),
        ("GET", "/ui/../Cargo.toml", "", "", 404, "Not Found"),
        ("PUT", "/ui/", "", "", 501, "Method Not Allowed"),
        ("GET", "/ui/api/decode", JSON, "{}", 501, "Method Not Allowed"),
        ("POST", "/ui/api/decode", JSON, r#"{"value":"W10="}"#, 200, r#""format":"json","size":2,"text":"[]""#),
        ("POST", "/ui/api/decode", JSON, "{}", 200, r#""format":"empty""#),
        ("POST", "/ui/api/decode", "text/plain", "{}", 400, "Content-Type"),
        ("POST", "/ui/api/decode", JSON, r#"{"value":"*"}"#, 400, "value is not base64"),
        ("POST", "/ui/api/decode", JSON, r#"{"other":1}"#, 400, "unknown field"),
        ("POST", "/ui/api/decode", JSON, &large(6 << 20), 400, "decodes at most 4194304"),
        ("POST", "/ui/api/decode", JSON, &large(13 << 20), 400, "larger than"),
        ("POST", "/ui/api/diff", JSON, r#"{"old":"YQ==","new":"Yg=="}"#, 200, r#""added":1,"removed":1"#),
    ];
    for (method, path, media_type, body, status, text) in cases {
        let request = Request::builder().method(method).uri(path);
        let request = request.header("content-type", media_type);
        let response = serve(request.body(body.to_owned()).unwrap(), &CONFIG, false).await;
        assert_eq!(response.status(), status, "{method} {path} {text}");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert!(str::from_utf8(&body).unwrap().contains(text), "{body:?}");
    }
}

#[tokio::test]
async fn the_redirect_keeps_the_query() {
    let request = Request::get("/ui?token=a").body(String::new()).unwrap();
    let response = serve(request, &CONFIG, false).await;
    assert_eq!(response.headers()["location"], "ui/?token=a");
}
