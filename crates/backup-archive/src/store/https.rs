//! The HTTP client for buckets. It verifies servers with rusd's verifier.
//!
//! `object_store` cannot give its own client a verifier, so this one applies the same [`ClientOptions`].

use super::Access;
use super::transfer::{Contact, Transfer};
use jiff::{Span, SpanRelativeTo};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use rand::seq::SliceRandom;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{ClientBuilder, NoProxy, Proxy};
use rusd_x509::{Authorities, ServerVerifier};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::sync::Arc;
use std::time::Duration;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Setter = fn(ClientBuilder, Duration) -> ClientBuilder;

const USER_AGENT: &str = concat!("rusd/", env!("CARGO_PKG_VERSION"));

#[rustfmt::skip]
const DURATIONS: [(Key, Setter); 6] = [
    (Key::Timeout, ClientBuilder::timeout),
    (Key::ConnectTimeout, ClientBuilder::connect_timeout),
    (Key::ReadTimeout, ClientBuilder::read_timeout),
    (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
    (Key::Http2KeepAliveInterval, ClientBuilder::http2_keep_alive_interval),
    (Key::Http2KeepAliveTimeout, ClientBuilder::http2_keep_alive_timeout),
];

/// Makes clients that trust these CAs, and also the system's unless the options exclude them.
#[derive(Debug)]
pub(super) struct Connector {
    pub trusted: Vec<CertificateDer<'static>>,
    pub contact: Arc<Contact>,
    pub access: Access,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed = |source| object_store::Error::Generic {
            store: "HTTP client",
            source,
        };
        Ok(HttpClient::new(Transfer {
            client: self.client(options).map_err(failed)?,
            contact: self.contact.clone(),
            access: self.access,
        }))
    }
}

impl Connector {
    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client> {
        let get = |key| options.get_config_value(&key);
        let mut builder = ClientBuilder::new()
            .tls_backend_preconfigured(self.tls(options)?)
            .user_agent(get(Key::UserAgent).as_deref().unwrap_or(USER_AGENT))
            .https_only(!is_on(options, Key::AllowHttp)?)
            .http2_keep_alive_while_idle(is_on(options, Key::Http2KeepAliveWhileIdle)?)
            .http2_max_frame_size(parsed(options, Key::Http2MaxFrameSize, |it| {
                it.parse::<u32>().ok()
            })?)
            // Decompression would change the Content-Length, which is the size of an object.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        for (key, set) in DURATIONS {
            if let Some(value) = parsed(options, key, duration)? {
                builder = set(builder, value);
            }
        }
        if let Some(count) = parsed(options, Key::PoolMaxIdlePerHost, |it| it.parse().ok())? {
            builder = builder.pool_max_idle_per_host(count);
        }
        if let Some(url) = get(Key::ProxyUrl) {
            let excluded = get(Key::ProxyExcludes).and_then(|it| NoProxy::from_string(&it));
            builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        }
        if is_on(options, Key::RandomizeAddresses)? {
            builder = builder.dns_resolver(Arc::new(Shuffled));
        }
        if is_on(options, Key::Http2Only)? {
            builder = builder.http2_prior_knowledge();
        } else if is_on(options, Key::Http1Only)? {
            builder = builder.http1_only();
        }
        Ok(builder.build()?)
    }

    fn tls(&self, options: &ClientOptions) -> Result<ClientConfig> {
        let mut trusted = self.trusted.clone();
        if !is_on(options, Key::NoSystemCertificates)? {
            trusted.extend(Authorities::system().iter().cloned());
        }
        let get = |key| options.get_config_value(&key);
        if let Some(pem) = get(Key::ProxyUrl).and(get(Key::ProxyCaCertificate)) {
            for der in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                trusted.push(der?);
            }
        }
        let verifies = !is_on(options, Key::AllowInvalidCertificates)?;
        let verifier = ServerVerifier {
            authorities: verifies.then(|| Arc::new(Authorities::new(trusted))),
            host: None,
            presented: Arc::default(),
        };
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        config.alpn_protocols = if is_on(options, Key::Http2Only)? {
            vec!["h2".into()]
        } else if is_on(options, Key::Http1Only)? {
            vec!["http/1.1".into()]
        } else {
            vec!["h2".into(), "http/1.1".into()]
        };
        Ok(config)
    }
}

fn parsed<T>(options: &ClientOptions, key: Key, parse: fn(&str) -> Option<T>) -> Result<Option<T>> {
    let parse = |text: String| {
        let variable = key.as_ref().to_ascii_uppercase();
        parse(&text).ok_or_else(|| format!("{text:?} is not a valid value of *_{variable}").into())
    };
    options.get_config_value(&key).map(parse).transpose()
}

/// Reads a duration such as `0`, `30s`, `1m 30s` or `1day`.
fn duration(text: &str) -> Option<Duration> {
    let span: Span = match text.trim() {
        "0" => Span::new(),
        text => text.parse().ok()?,
    };
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    signed.try_into().ok()
}

fn is_on(options: &ClientOptions, key: Key) -> Result<bool> {
    let boolean = |text: &str| match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "y" | "on" => Some(true),
        "false" | "0" | "no" | "n" | "off" => Some(false),
        _ => None,
    };
    Ok(parsed(options, key, boolean)?.unwrap_or(false))
}

/// Spreads connections over the addresses of a host.
struct Shuffled;

impl Resolve for Shuffled {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> =
                tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            addresses.shuffle(&mut rand::rng());
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_object_store_prints_them() {
        for millis in [0, 500, 1_500, 90_000, 90_061_000] {
            let expected = Duration::from_millis(millis);
            let options = ClientOptions::new().with_timeout(expected);
            let read = parsed(&options, Key::Timeout, duration).ok().flatten();
            assert_eq!(read, Some(expected));
        }
    }

    #[test]
    fn a_typed_duration_is_zero_or_has_a_unit_and_no_sign() {
        assert_eq!(duration("0"), Some(Duration::ZERO));
        assert_eq!(duration(" 60 seconds\n"), Some(Duration::from_secs(60)));
        assert_eq!(duration("1.5m"), Some(Duration::from_secs(90)));
        for invalid in ["", "30", "-5s", "soon"] {
            assert_eq!(duration(invalid), None, "{invalid:?}");
        }
    }
}
