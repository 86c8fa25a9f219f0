//! TLS towards clients, members and the discovery service.

use super::rule;
use crate::error::ConfigError;
use crate::membership::is_local;
use crate::model::{Listen, Member};
use crate::settings::{Settings, Warning};
use crate::tls::{AllowedNames, KeyPair, Protocol, Security, SelfSigned, Tls, TlsVersion};
use crate::url::EtcdUrl;
use rustls::CipherSuite;
use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use std::path::PathBuf;

/// The suites that etcd accepts and rustls does not implement: they use CBC or RC4, or lack forward secrecy.
const WEAK_SUITES: &[&str] = &[
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The client port or the peer port.
struct Port<'a> {
    name: &'static str,
    /// What most of its flags begin with.
    prefix: &'static str,
    urls: Vec<&'a EtcdUrl>,
    /// Those of `urls` that serve only probes, and metrics without the names of keys or users.
    public_urls: Vec<&'a EtcdUrl>,
    /// A URL that other hosts can reach, if no URL of the port has TLS. Metrics URLs do not count.
    open_url: Option<&'a EtcdUrl>,
    common_names: Vec<String>,
}

pub(super) fn tls(
    settings: &mut Settings,
    member: &Member,
    listen: &Listen,
) -> Result<Tls, ConfigError> {
    let client_urls = [
        &listen.client_urls,
        &listen.client_http_urls,
        &listen.metrics_urls,
    ];
    let has_no_names = settings.get::<u32>("usage-metrics")? == 0;
    let is_public = |url: &&EtcdUrl| {
        has_no_names
            && !client_urls[..2]
                .iter()
                .any(|all| all.iter().any(|it| it == *url))
    };
    let client = Port {
        name: "client",
        prefix: "",
        urls: client_urls.into_iter().flatten().collect(),
        public_urls: listen.metrics_urls.iter().filter(is_public).collect(),
        open_url: open_url(listen.client_urls.iter().chain(&listen.client_http_urls)),
        common_names: settings.client_common_names.clone(),
    };
    let peer = Port {
        name: "peer",
        prefix: "peer-",
        urls: listen.peer_urls.iter().collect(),
        public_urls: Vec::new(),
        open_url: open_url(listen.peer_urls.iter()),
        common_names: settings.get("peer-cert-allowed-cn")?,
    };
    let protocol = protocol(settings)?;
    let mut client = client.security(settings, member, protocol.clone())?;
    client.client_key_pair = key_pair(settings, "client-cert-file", "client-key-file")?;
    let mut peer = peer.security(settings, member, protocol)?;
    peer.client_key_pair = key_pair(settings, "peer-client-cert-file", "peer-client-key-file")?;
    peer.checks_address = !settings.get::<bool>("peer-skip-client-san-verification")?;
    // Whoever forges SRV records can name a host for which he has a public certificate, but not the domain (O-03).
    let domain: String = settings.get("discovery-srv")?;
    peer.server_name = (!domain.is_empty() && peer.trusted_ca_file.is_none()).then_some(domain);
    Ok(Tls { client, peer })
}

fn open_url<'a>(mut urls: impl Iterator<Item = &'a EtcdUrl> + Clone) -> Option<&'a EtcdUrl> {
    let has_tls = urls.clone().any(|url| url.scheme().is_tls());
    urls.find(|url| !has_tls && !is_local(url))
}

impl Port<'_> {
    fn security(
        &self,
        settings: &mut Settings,
        member: &Member,
        protocol: Protocol,
    ) -> Result<Security, ConfigError> {
        let Self { name, prefix, .. } = self;
        let flag = |flag: &str| format!("{prefix}{flag}");
        let mut security = Security {
            key_pair: key_pair(settings, &flag("cert-file"), &flag("key-file"))?,
            trusted_ca_file: path(settings, &flag("trusted-ca-file"))?,
            crl_file: path(settings, &format!("{name}-crl-file"))?,
            client_cert_auth: settings.get(&flag("client-cert-auth"))?,
            allowed: self.allowed(settings)?,
            protocol,
            ..Security::default()
        };
        let is_automatic: bool = settings.get(&flag("auto-tls"))?;
        let years = settings.get("self-signed-cert-validity")?;
        match *name {
            "client" => self.refuse_void_rules(settings, &security, is_automatic)?,
            _ => self.refuse_open_peer_port(settings, &security)?,
        }
        self.refuse_public_authorities(settings, &security, is_automatic)?;
        let warnings = self.warnings(&security, is_automatic);
        settings.warnings.extend(warnings);
        if security.key_pair.is_some() {
            return Ok(security);
        }
        if is_automatic {
            if years == 0 {
                return Err(
                    settings.bad("self-signed-cert-validity", "it must be at least one year")
                );
            }
            let dir = member.data_dir.join("fixtures").join(name);
            let hosts = self
                .urls
                .iter()
                .map(|url| url.server_name().to_owned())
                .collect();
            security = Security {
                key_pair: Some(KeyPair {
                    cert_file: dir.join("cert.pem"),
                    key_file: dir.join("key.pem"),
                }),
                self_signed: Some(SelfSigned { hosts, years }),
                skips_verification: true,
                protocol: security.protocol,
                ..Security::default()
            };
        } else if let Some(url) = self.urls.iter().find(|url| url.scheme().is_tls()) {
            return Err(rule(format!(
                "cannot listen on {url} without a certificate: give --{prefix}cert-file and --{prefix}key-file, or \
                 --{prefix}auto-tls"
            )));
        }
        Ok(security)
    }

    fn allowed(&self, settings: &Settings) -> Result<AllowedNames, ConfigError> {
        let flag = format!("{}-cert-allowed-hostname", self.name);
        let hosts: Vec<String> = settings.get(&flag)?;
        match (self.common_names.is_empty(), hosts.is_empty()) {
            (true, true) => Ok(AllowedNames::Any),
            (true, false) => Ok(AllowedNames::Hosts(hosts)),
            (false, true) => Ok(AllowedNames::CommonNames(self.common_names.clone())),
            (false, false) => Err(settings.bad(
                &flag,
                "allowed common names and host names are mutually exclusive",
            )),
        }
    }

    /// Refuses rules for client certificates if a TLS listener, or every listener, would ask no client for a certificate.
    fn refuse_void_rules(
        &self,
        settings: &Settings,
        given: &Security,
        is_automatic: bool,
    ) -> Result<(), ConfigError> {
        let secure_url = self.urls.iter().find(|url| url.scheme().is_tls());
        let (url, cause, remedy) = match (self.open_url, secure_url, &given.key_pair) {
            (Some(url), ..) => (url, "without TLS", "listen on an https URL"),
            (None, Some(&url), None) if is_automatic => (
                url,
                "with --auto-tls",
                "replace --auto-tls with --cert-file, --key-file and --trusted-ca-file",
            ),
            (None, Some(&url), Some(_)) if !given.is_mutual() => {
                (url, "without --trusted-ca-file", "give --trusted-ca-file")
            }
            _ => return Ok(()),
        };
        let place = |flag| settings.place(flag);
        let rules = [
            given.client_cert_auth.then(|| place("client-cert-auth")),
            given
                .trusted_ca_file
                .is_some()
                .then(|| place("trusted-ca-file")),
            given.crl_file.is_some().then(|| place("client-crl-file")),
            match given.allowed {
                AllowedNames::Any => None,
                AllowedNames::Hosts(_) => Some(place("client-cert-allowed-hostname")),
                AllowedNames::CommonNames(_) => {
                    Some("client-transport-security.allowed-cn".to_owned())
                }
            },
        ];
        let rules = rules
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" and ");
        if rules.is_empty() {
            return Ok(());
        }
        Err(rule(format!(
            "{rules} cannot reject any client, because {cause} no client of {url} is asked for a certificate: \
             {remedy}, or remove {rules}"
        )))
    }

    /// The other peer flags also verify the members that this one dials, which may have moved to TLS before it.
    fn refuse_open_peer_port(
        &self,
        settings: &Settings,
        given: &Security,
    ) -> Result<(), ConfigError> {
        let Some(url) = self.open_url.filter(|_| given.client_cert_auth) else {
            return Ok(());
        };
        let flag = settings.place("peer-client-cert-auth");
        Err(rule(format!(
            "{flag} cannot reject any peer, because without TLS no caller of {url} is asked for a certificate: listen \
             on an https URL, or remove {flag}"
        )))
    }

    /// Without a CA file, a certificate of any public CA is valid.
    fn refuse_public_authorities(
        &self,
        settings: &Settings,
        given: &Security,
        is_automatic: bool,
    ) -> Result<(), ConfigError> {
        let Self { name, prefix, .. } = self;
        // Members that are discovered through SRV records may have public certificates, and no CA file.
        let is_limited = given.allowed != AllowedNames::Any;
        let asks_nobody = is_automatic && given.key_pair.is_none();
        let is_exempt = *name == "peer" && (is_limited || asks_nobody);
        if !given.client_cert_auth || given.trusted_ca_file.is_some() || is_exempt {
            return Ok(());
        }
        let flag = settings.place(&format!("{prefix}client-cert-auth"));
        Err(rule(format!(
            "{flag} without a CA file would accept a certificate of any public CA: give --{prefix}trusted-ca-file, or \
             remove {flag}"
        )))
    }

    /// What etcd starts with, though it protects less than it seems to.
    fn warnings(&self, given: &Security, is_automatic: bool) -> Vec<Warning> {
        let Self { name, prefix, .. } = self;
        let mut warnings = Vec::new();
        let restricts = given.crl_file.is_some() || given.allowed != AllowedNames::Any;
        if is_automatic && given.key_pair.is_some() {
            warnings.push(format!("ignoring {name} auto TLS since certs given"));
        } else if is_automatic && given.is_mutual() {
            warnings.push(format!(
                "with --{prefix}auto-tls no {name} is asked for a certificate"
            ));
        } else if given.client_cert_auth && given.trusted_ca_file.is_none() {
            warnings.push(format!(
                "without --{prefix}trusted-ca-file all of the system's CAs are trusted"
            ));
        }
        if restricts && !given.is_mutual() {
            warnings.push(format!(
                "allowed names and revocation lists do not reject any {name} without --{prefix}trusted-ca-file"
            ));
        }
        let mut warnings = Vec::from_iter(warnings.into_iter().map(Warning::new));
        if is_automatic || given.key_pair.is_some() || given.is_mutual() {
            let plain = self.urls.iter().filter(|url| !url.scheme().is_tls());
            warnings.extend(plain.map(|url| Warning {
                message: format!(
                    "{url} is served in plain text, so anyone who can reach it can connect"
                ),
                is_routine: self.public_urls.contains(url),
            }));
        }
        warnings
    }
}

/// TLS towards the discovery service, and whether it is asked for where an endpoint does not say.
pub(super) fn discovery(settings: &Settings) -> Result<(Security, bool), ConfigError> {
    let security = Security {
        key_pair: key_pair(settings, "discovery-cert", "discovery-key")?,
        trusted_ca_file: path(settings, "discovery-cacert")?,
        skips_verification: settings.get("discovery-insecure-skip-tls-verify")?,
        ..Security::default()
    };
    let is_wanted =
        !settings.get::<bool>("discovery-insecure-transport")? || security != Security::default();
    Ok((security, is_wanted))
}

fn path(settings: &Settings, flag: &str) -> Result<Option<PathBuf>, ConfigError> {
    let path: String = settings.get(flag)?;
    Ok((!path.is_empty()).then(|| path.into()))
}

fn key_pair(settings: &Settings, cert: &str, key: &str) -> Result<Option<KeyPair>, ConfigError> {
    match (path(settings, cert)?, path(settings, key)?) {
        (Some(cert_file), Some(key_file)) => Ok(Some(KeyPair {
            cert_file,
            key_file,
        })),
        (None, None) => Ok(None),
        _ => Err(rule(format!(
            "--{cert} and --{key} must both be present or both absent"
        ))),
    }
}

fn protocol(settings: &mut Settings) -> Result<Protocol, ConfigError> {
    let version = |flag| {
        settings
            .get::<String>(flag)
            .map(|word| TlsVersion::of_word(&word))
    };
    let min = version("tls-min-version")?.unwrap_or(TlsVersion::V1_2);
    let max = version("tls-max-version")?.unwrap_or(TlsVersion::V1_3);
    if min > max {
        return Err(settings.bad("tls-min-version", "it is greater than --tls-max-version"));
    }
    let names: Vec<String> = settings.get("cipher-suites")?;
    let bad = |reason: String| settings.bad("cipher-suites", reason);
    if min == TlsVersion::V1_3 && !names.is_empty() {
        return Err(bad(
            "cipher suites cannot be configured when only TLS1.3 is enabled".to_owned(),
        ));
    }
    let (cipher_suites, skipped) = cipher_suites(&names).map_err(bad)?;
    if !skipped.is_empty() {
        settings.warnings.push(Warning::new(format!(
            "skipping unsupported cipher suites in --cipher-suites: {}",
            skipped.join(", ")
        )));
    }
    Ok(Protocol {
        versions: min..=max,
        cipher_suites,
    })
}

/// The supported suites among these names of Go's, and the names that are skipped.
pub fn cipher_suites(names: &[String]) -> Result<(Vec<CipherSuite>, Vec<&str>), String> {
    let all = || ALL_CIPHER_SUITES.iter().map(|suite| suite.suite());
    let go_name = |suite: CipherSuite| suite.as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    let (mut suites, mut skipped, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
    for name in names {
        // Go had these before IANA gave them their ending.
        let ending = if name.ends_with("_WITH_CHACHA20_POLY1305") {
            "_SHA256"
        } else {
            ""
        };
        match all().find(|suite| go_name(*suite) == format!("{name}{ending}")) {
            Some(suite) => suites.push(suite),
            None if WEAK_SUITES.contains(&name.as_str()) => skipped.push(name.as_str()),
            None => unknown.push(name.as_str()),
        }
    }
    let fault = if !unknown.is_empty() {
        format!("unexpected TLS cipher suite {}", unknown.join(", "))
    } else if suites.is_empty() && !skipped.is_empty() {
        // An empty list would enable every suite.
        "none of these cipher suites is supported".to_owned()
    } else {
        return Ok((suites, skipped));
    };
    let known: Vec<String> = all().map(go_name).collect();
    Err(format!("{fault}: choose from {}", known.join(", ")))
}
