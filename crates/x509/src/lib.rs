//! The certificate parser and verifier of rusd, rusdctl and rusdutl. It follows Go's `crypto/x509`, which etcd uses.
//!
//! | File | Holds |
//! |---|---|
//! | `asn1` | Strict reading of DER, on top of the crate `der` |
//! | `certificate`, `extensions`, `name`, `alt_name`, `time` | The parts of a certificate |
//! | `host`, `uri` | The syntax of host names and URIs |
//! | `signature` | Signatures on certificates, CRLs and handshakes |
//! | `authorities`, `path`, `name_constraints`, `policies` | The trusted CAs, and the path to one of them |
//! | `revocations` | Certificate revocation lists |
//! | `server` | The verification of a server, as rustls calls it |
//! | `reason` | The text of a failed handshake |
//!
//! The types of `x509-cert` do not fit. They reject certificates that Go accepts, such as those with a date before 1970
//! or with a UUID in an object identifier. They also sort a multi-valued RDN, which can change the last common name.

#![forbid(unsafe_code)]

mod alt_name;
mod asn1;
mod authorities;
mod certificate;
mod crl_file;
mod extensions;
mod host;
mod name;
mod name_constraints;
mod path;
mod policies;
mod reason;
mod revocations;
mod server;
mod signature;
mod time;
mod uri;

pub use asn1::Malformed;
pub use authorities::{Authorities, certificates};
pub use certificate::{Certificate, Role};
pub use reason::{Reason, of_certificate, rejection};
pub use revocations::Revocations;
pub use server::ServerVerifier;
pub use signature::{signature_schemes, verify_tls12_signature, verify_tls13_signature};
