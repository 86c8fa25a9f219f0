//! The files of one end of connections, as they are now (T-01).

use super::attempt::Attempt;
use super::verifier::{Trust, Verifier};
use super::{key_exchange, self_signed, server_name};
use crate::reload::Reloading;
use rusd_command_line::FileKind;
use rusd_settings::{KeyPair, Security, TlsVersion};
use rusd_x509::{Authorities, Certificate, Revocations, certificates};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, ConfigSide, WantsVerifier, WantsVersions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Each file is followed by itself: a bad key must not hold back a revocation.
#[derive(Debug, Default)]
pub(super) struct Credentials {
    pub(super) security: Security,
    pub(super) alpn: Vec<Vec<u8>>,
    own: Option<Reloading<CertifiedKey>>,
    authorities: Option<Reloading<Authorities>>,
    revocations: Option<Reloading<Revocations>>,
}

impl Credentials {
    pub(super) fn load(
        security: &Security,
        own: Option<&KeyPair>,
        alpn: &[&str],
    ) -> Result<Self, String> {
        if let (Some(wanted), Some(files)) = (&security.self_signed, &security.key_pair) {
            self_signed::provide(wanted, files)?;
        }
        let own = own.cloned().map(|files| {
            let paths = vec![files.cert_file.clone(), files.key_file.clone()];
            Reloading::load("the certificate and its key", paths, move || {
                certified_key(&files)
            })
        });
        Ok(Self {
            security: security.clone(),
            alpn: alpn.iter().map(|name| name.as_bytes().to_vec()).collect(),
            own: own.transpose()?,
            authorities: follow(
                "the trusted authorities",
                &security.trusted_ca_file,
                Authorities::parse,
            )?,
            revocations: follow(
                "the revocation lists",
                &security.crl_file,
                Revocations::parse,
            )?,
        })
    }

    /// Begins the configuration of either side with the versions and cipher suites.
    pub(super) fn builder<Side: ConfigSide>(
        &self,
        begin: fn(Arc<CryptoProvider>) -> ConfigBuilder<Side, WantsVersions>,
        attempt: &Attempt,
    ) -> io::Result<ConfigBuilder<Side, WantsVerifier>> {
        let protocol = &self.security.protocol;
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups.extend(key_exchange::MORE_GROUPS);
        if attempt.hides_server_name() {
            provider.cipher_suites = server_name::cipher_suites();
        }
        let wanted = &protocol.cipher_suites;
        provider.cipher_suites.retain(|one| {
            wanted.is_empty() || one.tls13().is_some() || wanted.contains(&one.suite())
        });
        let versions: Vec<_> = [(TlsVersion::V1_2, &TLS12), (TlsVersion::V1_3, &TLS13)]
            .into_iter()
            .filter_map(|(name, version)| protocol.versions.contains(&name).then_some(version))
            .collect();
        begin(Arc::new(provider))
            .with_protocol_versions(&versions)
            .map_err(io::Error::other)
    }

    /// What this end shows now.
    pub(super) fn own(&self) -> Option<Arc<SingleCertAndKey>> {
        Some(Arc::new(self.own.as_ref()?.current().into()))
    }

    pub(super) fn common_name(&self) -> Option<String> {
        let own = self.own.as_ref()?.current();
        Some(
            Certificate::parse(own.cert.first()?)
                .ok()?
                .common_name()
                .to_owned(),
        )
    }

    /// Whether the certificate with its key, the CA bundle and the CRL file fail to load now.
    pub(super) fn failing_files(&self) -> [bool; 3] {
        [
            self.own.as_ref().is_some_and(Reloading::is_failing),
            self.authorities.as_ref().is_some_and(Reloading::is_failing),
            self.revocations.as_ref().is_some_and(Reloading::is_failing),
        ]
    }

    /// When the first certificate expires in the own chain, and in the CA bundle. In seconds since 1970.
    pub(super) fn expiries(&self) -> [Option<i64>; 2] {
        fn first<'a>(all: impl Iterator<Item = &'a CertificateDer<'static>>) -> Option<i64> {
            let decoded = all.flat_map(|der| Certificate::decode(der));
            decoded.map(|it| it.not_after()).min()
        }
        let (own, authorities) = (self.own.as_ref(), self.authorities.as_ref());
        [
            own.and_then(|it| first(it.current().cert.iter())),
            authorities.and_then(|it| first(it.current().iter())),
        ]
    }

    /// The CA bundle and the revocation lists, as they are now.
    pub(super) fn trust(&self) -> Trust {
        Trust {
            authorities: self
                .authorities
                .as_ref()
                .map_or_else(Authorities::system, Reloading::current),
            revocations: self.revocations.as_ref().map(Reloading::current),
        }
    }

    /// Whether a change of a file can withdraw the trust in a certificate.
    pub(super) fn can_revoke(&self) -> bool {
        !self.security.skips_verification
            && (self.authorities.is_some() || self.revocations.is_some())
    }

    /// What it asks of the other end.
    pub(super) fn verifier(&self, trust: Trust, attempt: Arc<Attempt>) -> Arc<Verifier> {
        Arc::new(Verifier {
            trust,
            allowed: self.security.allowed.clone(),
            takes_any_server: self.security.skips_verification,
            attempt,
        })
    }
}

type Parse<T> = fn(&[u8]) -> Result<T, String>;

fn follow<T: 'static>(
    what: &'static str,
    path: &Option<PathBuf>,
    parse: Parse<T>,
) -> Result<Option<Reloading<T>>, String> {
    let follow =
        |path: PathBuf| Reloading::load(what, vec![path.clone()], move || read(&path, parse));
    path.clone().map(follow).transpose()
}

pub(super) fn read<T>(path: &Path, parse: Parse<T>) -> Result<T, String> {
    let bytes = FileKind::Tls.read(path).map_err(|error| error.to_string());
    let parsed = bytes.and_then(|it| parse(&it));
    parsed.map_err(|reason| format!("{}: {reason}", path.display()))
}

fn certified_key(
    KeyPair {
        cert_file,
        key_file,
    }: &KeyPair,
) -> Result<CertifiedKey, String> {
    let (chain, key) = (read(cert_file, certificates)?, read(key_file, private_key)?);
    let first = chain.first().and_then(|der| Certificate::parse(der).ok());
    if first.is_none_or(|first| Some(first.public_key()) != key.public_key()) {
        let (key, certificate) = (key_file.display(), cert_file.display());
        return Err(format!(
            "{key} is not the key of the first certificate in {certificate}"
        ));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// The parsers' own errors are left out: they may quote the key.
fn private_key(pem: &[u8]) -> Result<Arc<dyn SigningKey>, String> {
    const KINDS: &str =
        "its key is none of RSA (2048 to 8192 bits), ECDSA (P-256, P-384, P-521) and Ed25519";
    let labelled = PrivateKeyDer::from_pem_slice(pem)
        .map_err(|_| "it has no unencrypted private key in PEM")?;
    // Go goes by the content, so there are files in use whose label is wrong.
    let key = PrivateKeyDer::try_from(labelled.secret_der()).map_err(|_| KINDS)?;
    Ok(aws_lc_rs::sign::any_supported_type(&key).map_err(|_| KINDS)?)
}
