//! Why a handshake failed. Where Go has a message for the same failure, the text begins with it: operators search
//! their logs for these.

use crate::asn1::Malformed;
use rustls::{
    AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible,
};
use std::io;
use std::sync::Arc;

pub(crate) const UNKNOWN_AUTHORITY: &str = "x509: certificate signed by unknown authority";
const MALFORMED: &str = "x509: malformed certificate";

/// A failure, for the log.
#[derive(Debug)]
pub struct Reason {
    /// One of a fixed set. Log lines are rate-limited per class, so a frequent failure does not hide a rare one.
    pub class: &'static str,
    /// The whole message.
    pub text: String,
}

impl Reason {
    fn fixed(text: &'static str) -> Self {
        Self::new(text, text)
    }

    fn new(class: &'static str, text: impl ToString) -> Self {
        let text = text.to_string();
        Self { class, text }
    }

    /// Explains the error of a handshake.
    pub fn of(error: &io::Error) -> Self {
        let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
            return Self::new("other", error);
        };
        match tls {
            Error::InvalidCertificate(error) => {
                let Self { class, text } = of_certificate(error);
                Self::new(class, format!("tls: failed to verify certificate: {text}"))
            }
            Error::NoCertificatesPresented => {
                Self::fixed("tls: client didn't provide a certificate")
            }
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                Self::fixed("tls: first record does not look like a TLS handshake")
            }
            Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
                Self::fixed("tls: no cipher suite supported by both client and server")
            }
            Error::AlertReceived(alert) => {
                let name = match alert {
                    AlertDescription::BadCertificate => "bad certificate".to_owned(),
                    AlertDescription::UnknownCA => "unknown certificate authority".to_owned(),
                    AlertDescription::CertificateExpired => "expired certificate".to_owned(),
                    AlertDescription::CertificateRequired => "certificate required".to_owned(),
                    other => format!("{other:?}"),
                };
                Self::new("alert", format!("remote error: tls: {name}"))
            }
            other => Self::new("protocol", format!("tls: {other}")),
        }
    }
}

/// Explains why a certificate was rejected.
pub fn of_certificate(error: &CertificateError) -> Reason {
    Reason::fixed(match error {
        CertificateError::UnknownIssuer => UNKNOWN_AUTHORITY,
        CertificateError::Expired => {
            "x509: certificate has expired or is not yet valid: it has expired"
        }
        CertificateError::NotValidYet => {
            "x509: certificate has expired or is not yet valid: its validity begins in the future"
        }
        CertificateError::InvalidPurpose => "x509: certificate specifies an incompatible key usage",
        CertificateError::UnhandledCriticalExtension => "x509: unhandled critical extension",
        CertificateError::BadEncoding => MALFORMED,
        CertificateError::BadSignature => "invalid handshake signature, or an unsupported key",
        CertificateError::Revoked => "the certificate or one of its issuers is revoked",
        CertificateError::Other(OtherError(fault)) if fault.is::<Malformed>() => {
            return Reason::new(MALFORMED, format!("{MALFORMED}: {fault}"));
        }
        CertificateError::Other(OtherError(text)) => return Reason::new("constraint", text),
        other => return Reason::new("certificate", other),
    })
}

/// A rejection that rustls has no variant for.
pub fn rejection(text: String) -> CertificateError {
    let error: Box<dyn std::error::Error + Send + Sync> = text.into();
    CertificateError::Other(OtherError(error.into()))
}

impl From<Malformed> for CertificateError {
    fn from(fault: Malformed) -> Self {
        Self::Other(OtherError(Arc::new(fault)))
    }
}
