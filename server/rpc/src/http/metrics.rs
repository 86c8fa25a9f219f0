//! `/metrics` (P-13) and `/debug/vars` (P-14).

use super::{Body, json, text};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use prometheus::proto::MetricFamily;
use prometheus::{Encoder, IntCounterVec, IntGauge, TextEncoder};
use rusd_messages::metrics::{counters, gauge};
use rusd_settings::flags;
use std::io::Write;
use std::sync::LazyLock;

static SCRAPES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "promhttp_metric_handler_requests_total",
        "Scrapes, by the status of the answer.",
        &["code"],
    )
});
static SCRAPES_UNDER_WAY: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "promhttp_metric_handler_requests_in_flight",
        "Scrapes under way.",
    )
});

static WAITING: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_member_waiting",
        "1 while this member waits for its cluster. /readyz has the reason.",
    )
});

pub(super) fn show_waiting(is_waiting: bool) {
    WAITING.set(is_waiting.into());
}

/// Registers the counters of scrapes at zero.
pub fn init() {
    LazyLock::force(&SCRAPES_UNDER_WAY);
    for code in ["200", "500", "503"] {
        SCRAPES.with_label_values(&[code]);
    }
}

/// Answers a scrape, and counts it.
pub fn scrape(headers: &HeaderMap) -> Response<Body> {
    scrape_with(headers, &[])
}

/// As [`scrape`], with series that are in no registry.
pub(super) fn scrape_with(headers: &HeaderMap, more: &[MetricFamily]) -> Response<Body> {
    SCRAPES_UNDER_WAY.inc();
    let response = render(headers, more);
    SCRAPES_UNDER_WAY.dec();
    SCRAPES
        .with_label_values(&[response.status().as_str()])
        .inc();
    response
}

/// Every registered metric, in the Prometheus text format, compressed if the client wants that.
fn render(headers: &HeaderMap, more: &[MetricFamily]) -> Response<Body> {
    let compress = prefers_gzip(headers);
    let body = match compress {
        true => compressed(more),
        false => encoded(Vec::new(), more),
    };
    let mut response = match body {
        Ok(body) => text(StatusCode::OK, body),
        Err(error) => {
            return text(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("cannot encode the metrics: {error}\n"),
            );
        }
    };
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores"),
    );
    if compress {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

fn encoded<W: Write>(mut to: W, more: &[MetricFamily]) -> prometheus::Result<W> {
    TextEncoder::new().encode(&prometheus::gather(), &mut to)?;
    TextEncoder::new().encode(more, &mut to)?;
    Ok(to)
}

fn compressed(more: &[MetricFamily]) -> prometheus::Result<Vec<u8>> {
    let encoder = encoded(GzEncoder::new(Vec::new(), Compression::fast()), more)?;
    Ok(encoder.finish()?)
}

/// Whether a client likes gzip better than plain text. Like Prometheus' own handler, it gets gzip only by that name,
/// and plain text if it likes both as much.
pub(super) fn prefers_gzip(headers: &HeaderMap) -> bool {
    let (mut gzip, mut plain) = (0.0, 0.0);
    let values = headers.get_all(ACCEPT_ENCODING).iter();
    for coding in values.flat_map(|value| value.to_str().unwrap_or_default().split(',')) {
        let mut parts = coding.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let weight = parts.find_map(|part| part.strip_prefix("q="));
        let weight = weight.map_or(1.0, |weight| weight.parse::<f64>().unwrap_or(0.0));
        match name.to_ascii_lowercase().as_str() {
            "gzip" => gzip = weight.max(gzip),
            "identity" | "*" => plain = weight.max(plain),
            _ => {}
        }
    }
    gzip > plain
}

/// The arguments of this process, without their secrets.
pub fn command_line() -> Vec<String> {
    rusd_command_line::without_secrets(rusd_command_line::original(), flags::is_secret)
}

/// The command line, as Go programs publish it.
pub fn vars() -> Response<Body> {
    let cmdline = command_line();
    json(
        StatusCode::OK,
        serde_json::json!({ "cmdline": cmdline }).to_string(),
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use std::io::Read;

    #[test]
    fn p_13_gzip_is_for_who_likes_it_better() {
        for (accepted, expected) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("zstd, gzip", true),
            ("gzip;q=0", false),
            ("gzip;q=x", false),
            ("gzip, identity", false),
            ("identity;q=0.1, gzip;q=0.9", true),
            ("*", false),
            ("gzip, *", false),
            ("xgzip", false),
            ("", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, accepted.parse().unwrap());
            assert_eq!(prefers_gzip(&headers), expected, "{accepted}");
        }
        assert!(!prefers_gzip(&HeaderMap::new()));
    }

    #[tokio::test]
    async fn p_13_what_is_compressed_is_the_same_text() {
        rusd_process::metrics::init();
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        let response = render(&headers, &[]);
        assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let mut unpacked = String::new();
        let mut decoder = flate2::read::GzDecoder::new(&body[..]);
        decoder.read_to_string(&mut unpacked).unwrap();
        assert!(
            unpacked.contains("\nprocess_cpu_seconds_total "),
            "{unpacked}"
        );
        let plain = render(&HeaderMap::new(), &[]);
        assert_eq!(plain.headers().get(CONTENT_ENCODING), None);
    }
}
