//! The variables of OpenTelemetry that etcd's exporter reads. As there, an invalid entry is skipped.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::time::Duration;
use tracing::warn;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Variables {
    pub(super) headers: HeaderMap,
    pub(super) timeout: Duration,
    pub(super) compresses: bool,
    /// Attributes of the resource.
    pub(super) attributes: BTreeMap<String, String>,
}

impl Variables {
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| Some(variable(name)?.trim().to_owned()).filter(|it| !it.is_empty());
        let option = |name| {
            get(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| get(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let mut headers = pairs("OTEL_EXPORTER_OTLP_HEADERS", option("HEADERS"), header);
        if option("CERTIFICATE")
            .or(option("CLIENT_CERTIFICATE"))
            .is_some()
        {
            // A token was meant for an encrypted connection.
            headers = HeaderMap::new();
            warn!(
                "OTEL_EXPORTER_OTLP_CERTIFICATE is not supported; spans are sent without TLS, and without \
                 OTEL_EXPORTER_OTLP_HEADERS: use a collector on this host"
            );
        }
        let timeout_ms = option("TIMEOUT")
            .and_then(|it| it.parse::<u32>().ok())
            .filter(|it| *it > 0);
        let name = "OTEL_RESOURCE_ATTRIBUTES";
        Self {
            headers,
            timeout: timeout_ms.map_or(DEFAULT_TIMEOUT, |it| Duration::from_millis(it.into())),
            compresses: option("COMPRESSION").is_some_and(|it| it == "gzip"),
            attributes: pairs(name, get(name), |key, value| {
                Some((key.to_owned(), value.to_owned()))
            }),
        }
    }
}

fn header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    let mut value = HeaderValue::from_str(value).ok()?;
    value.set_sensitive(true);
    Some((name.parse().ok()?, value))
}

/// Parses `a=b,c=d`, with percent-encoded values. A warning has no text of the list, which may hold a token.
fn pairs<T, C: FromIterator<T>>(
    variable: &str,
    list: Option<String>,
    make: fn(&str, &str) -> Option<T>,
) -> C {
    let parse = |(position, entry): (u32, &str)| {
        let pair = entry.split_once('=').filter(|it| !it.0.trim().is_empty());
        let made = pair.and_then(|(key, value)| {
            make(
                key.trim(),
                percent_decode_str(value).decode_utf8().ok()?.trim(),
            )
        });
        if made.is_none() {
            warn!(
                variable,
                position,
                "skipped an invalid entry: write NAME=VALUE, and percent-encode the value"
            );
        }
        made
    };
    let entries = list.iter().flat_map(|it| it.split_terminator(','));
    (1..).zip(entries).filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Variables {
        let found = |name: &str| {
            variables
                .iter()
                .find(|it| name.strip_prefix("OTEL_EXPORTER_OTLP_") == Some(it.0))
        };
        Variables::read(|name| found(name).map(|it| it.1.to_owned()))
    }

    #[test]
    fn o_19_headers_are_decoded_and_those_for_traces_win() {
        let all = (
            "HEADERS",
            "Authorization = Basic%20YQ==, broken, a b=c, line=a%0Ab,tenant=a+b,",
        );
        let headers = read(&[all, ("TRACES_HEADERS", " ")]).headers;
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["authorization"], "Basic YQ==");
        assert_eq!(headers["tenant"], "a+b");
        let headers = read(&[all, ("TRACES_HEADERS", "tenant=c")]).headers;
        assert!(headers.len() == 1 && headers["tenant"] == "c");
        assert!(read(&[all, ("CERTIFICATE", "ca.pem")]).headers.is_empty());
    }

    #[test]
    fn o_19_an_invalid_timeout_is_the_default() {
        let timeouts =
            ["1500", "0", "-1", "1s"].map(|it| read(&[("TIMEOUT", it)]).timeout.as_millis());
        assert_eq!(timeouts, [1500, 10_000, 10_000, 10_000]);
    }
}
