//! TLS on both sides of the gRPC proxy.

use super::Failure;
use super::flags::Flags;
use rusd_net::tls::{Acceptor, Connector, Stream};
use rusd_proxy::{Dial, Io};
use rusd_settings::{EtcdUrl, KeyPair, Protocol, Security, SelfSigned, TlsVersion, cipher_suites};
use std::io;
use std::sync::Arc;
use tracing::warn;

pub(super) fn towards_members(flags: &Flags) -> Result<Security, String> {
    let skips_verification = flags.is_on("insecure-skip-tls-verify");
    if skips_verification {
        warn!("with --insecure-skip-tls-verify, any server can pose as a member");
    }
    Ok(Security {
        key_pair: flags.key_pair("cert", "key")?,
        trusted_ca_file: flags.path("cacert"),
        skips_verification,
        ..Security::default()
    })
}

pub(super) fn dial(
    security: &Security,
    alpn: &[&str],
    wrap: fn(Box<dyn Stream>) -> Box<dyn Io>,
) -> Result<Dial, Failure> {
    let connector = Connector::load("proxy", security, alpn)
        .map_err(|error| format!("{error}; check --cert, --key and --cacert"))?;
    check_anonymous(&connector)?;
    Ok(Arc::new(move |url: &str| {
        let (connector, url) = (connector.clone(), url.parse::<EtcdUrl>());
        Box::pin(async move {
            let stream = connector.connect(&url.map_err(io::Error::other)?).await?;
            // The file may have been replaced.
            check_anonymous(&connector)?;
            Ok(wrap(stream))
        })
    }))
}

fn check_anonymous(connector: &Connector) -> io::Result<()> {
    match connector.common_name().filter(|name| !name.is_empty()) {
        None => Ok(()),
        Some(name) => Err(io::Error::other(format!(
            "--cert has the common name {name:?}, so members could take every client for that user: give a \
             certificate without a common name"
        ))),
    }
}

/// None if clients connect in plain text.
pub(super) fn towards_clients(
    flags: &Flags,
    listen: &EtcdUrl,
) -> Result<Option<Arc<Acceptor>>, String> {
    let mut security = Security {
        key_pair: flags.key_pair("cert-file", "key-file")?,
        trusted_ca_file: flags.path("trusted-ca-file"),
        crl_file: flags.path("client-crl-file"),
        protocol: protocol(flags)?,
        ..Security::default()
    };
    if security.key_pair.is_none() && flags.is_on("auto-tls") {
        let years = flags
            .get("self-signed-cert-validity")
            .ok_or("--self-signed-cert-validity must be at least 1")?;
        let dir = flags
            .path("data-dir")
            .unwrap_or_default()
            .join("fixtures/proxy");
        let host = listen
            .host()
            .filter(|it| !it.is_empty())
            .unwrap_or("localhost");
        security.key_pair = Some(KeyPair {
            cert_file: dir.join("cert.pem"),
            key_file: dir.join("key.pem"),
        });
        security.self_signed = Some(SelfSigned {
            hosts: vec![host.to_owned()],
            years,
        });
    }
    if security.crl_file.is_some() && !security.is_mutual() {
        return Err("--client-crl-file needs --trusted-ca-file".to_owned());
    }
    let source = match security.self_signed {
        Some(_) => "--data-dir, --trusted-ca-file and --client-crl-file",
        None => "--cert-file, --key-file, --trusted-ca-file and --client-crl-file",
    };
    match security.key_pair {
        Some(_) => Acceptor::load("client", &security, &["h2", "http/1.1"])
            .map(|acceptor| Some(Arc::new(acceptor)))
            .map_err(|reason| format!("cannot set up client TLS: {reason}; check {source}")),
        None if security.is_mutual() => {
            Err("--trusted-ca-file needs --cert-file and --key-file".to_owned())
        }
        None if listen.scheme().is_tls() => Err(format!(
            "--listen-addr {listen} needs --cert-file and --key-file"
        )),
        None => Ok(None),
    }
}

fn protocol(flags: &Flags) -> Result<Protocol, String> {
    let version = |flag, default| match flags.text(flag) {
        Some(word) => TlsVersion::of_word(&word)
            .ok_or_else(|| format!("--{flag} is {word:?}: give TLS1.2 or TLS1.3")),
        None => Ok(default),
    };
    let min = version("tls-min-version", TlsVersion::V1_2)?;
    let max = version("tls-max-version", TlsVersion::V1_3)?;
    let names = flags.list("listen-cipher-suites");
    if min > max {
        return Err("--tls-min-version is greater than --tls-max-version".to_owned());
    }
    if min == TlsVersion::V1_3 && !names.is_empty() {
        return Err(
            "--listen-cipher-suites has no effect with --tls-min-version=TLS1.3: remove one"
                .to_owned(),
        );
    }
    let (cipher_suites, skipped) =
        cipher_suites(&names).map_err(|reason| format!("--listen-cipher-suites: {reason}"))?;
    if !skipped.is_empty() {
        warn!(
            "skipping unsupported cipher suites in --listen-cipher-suites: {}",
            skipped.join(", ")
        );
    }
    Ok(Protocol {
        versions: min..=max,
        cipher_suites,
    })
}
