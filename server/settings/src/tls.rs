//! What is configured about TLS. Files are named here, and read in `rusd_net::tls`.

use super::choice::choice;
use rustls::CipherSuite;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// TLS on both ports.
#[derive(Clone, Debug, PartialEq)]
pub struct Tls {
    /// Towards clients, also those of the metrics.
    pub client: Security,
    /// Between members, in both directions.
    pub peer: Security,
}

/// What one end of connections shows, and what it asks of the other.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Security {
    /// What it shows.
    pub key_pair: Option<KeyPair>,
    /// What it shows in place of that when it dials.
    pub client_key_pair: Option<KeyPair>,
    /// How `key_pair` is made if it is not there.
    pub self_signed: Option<SelfSigned>,
    /// The authorities; none: those of the system.
    pub trusted_ca_file: Option<PathBuf>,
    /// The revocation lists.
    pub crl_file: Option<PathBuf>,
    /// Whether certificates stand for users.
    pub client_cert_auth: bool,
    /// Whom the other end's certificate must name.
    pub allowed: AllowedNames,
    /// Whether a client's certificate must name the address that it comes from (T-05).
    pub checks_address: bool,
    /// Whether any certificate does for a server.
    pub skips_verification: bool,
    /// What a server's certificate must name; none: the host that is dialled.
    pub server_name: Option<String>,
    /// Versions and cipher suites.
    pub protocol: Protocol,
}

impl Security {
    /// Whether clients must show a certificate (T-02).
    pub fn is_mutual(&self) -> bool {
        self.client_cert_auth || self.trusted_ca_file.is_some()
    }
}

/// Two PEM files, which may be the same.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyPair {
    /// A certificate, and intermediate authorities behind it.
    pub cert_file: PathBuf,
    /// Its private key.
    pub key_file: PathBuf,
}

/// A certificate that the member makes for itself (T-07).
#[derive(Clone, Debug, PartialEq)]
pub struct SelfSigned {
    /// Whom it names.
    pub hosts: Vec<String>,
    /// For how long it is valid.
    pub years: u32,
}

/// Whom a certificate must name (T-04).
#[derive(Clone, Debug, Default, PartialEq)]
pub enum AllowedNames {
    /// Anybody.
    #[default]
    Any,
    /// One of these, as the common name of its subject.
    CommonNames(Vec<String>),
    /// One of these, among its alternative names.
    Hosts(Vec<String>),
}

choice! {
    /// A version of the protocol.
    TlsVersion {
        /// RFC 5246.
        V1_2 = "TLS1.2",
        /// RFC 8446.
        V1_3 = "TLS1.3",
    }
}

/// What may be negotiated (T-06).
#[derive(Clone, Debug, PartialEq)]
pub struct Protocol {
    /// At least one.
    pub versions: RangeInclusive<TlsVersion>,
    /// Empty: all. They restrict TLS 1.2 alone, as in Go.
    pub cipher_suites: Vec<CipherSuite>,
}

impl Default for Protocol {
    fn default() -> Self {
        Self {
            versions: TlsVersion::V1_2..=TlsVersion::V1_3,
            cipher_suites: Vec::new(),
        }
    }
}
