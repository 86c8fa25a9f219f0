//! How tokens are signed, and the keys that each method takes.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
};
use jsonwebtoken::errors::{ErrorKind, Result as KeyResult};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use std::str::FromStr;

/// The option `sign-method` of `--auth-token`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignMethod(pub(crate) Algorithm);

impl FromStr for SignMethod {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        const NAMES: [&str; 12] = [
            "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512",
            "ES256", "ES384", "EdDSA",
        ];
        let method = name.parse().ok().filter(|_| NAMES.contains(&name));
        let refusal = || {
            format!(
                "sign-method {name:?} is not supported: use one of {}",
                NAMES.join(", ")
            )
        };
        method.map(Self).ok_or_else(refusal)
    }
}

impl SignMethod {
    /// Whether one secret both signs and verifies.
    pub fn is_symmetric(self) -> bool {
        self.0.family() == AlgorithmFamily::Hmac
    }

    pub(crate) fn private_key(self, file: &[u8]) -> KeyResult<EncodingKey> {
        match self.0.family() {
            // A file that is being written must not let everybody in.
            _ if file.is_empty() => Err(ErrorKind::InvalidKeyFormat.into()),
            AlgorithmFamily::Hmac => EncodingKey::from_secret(file),
            AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(file),
            AlgorithmFamily::Ec => Ok(self
                .private_ec_key(file)
                .ok_or(ErrorKind::InvalidEcdsaKey)?),
            _ => EncodingKey::from_ed_pem(file),
        }
    }

    /// `openssl ecparam` writes SEC 1, and the library takes PKCS #8 alone.
    fn private_ec_key(self, file: &[u8]) -> Option<EncodingKey> {
        let curve = match self.0 {
            Algorithm::ES256 => &ECDSA_P256_SHA256_FIXED_SIGNING,
            _ => &ECDSA_P384_SHA384_FIXED_SIGNING,
        };
        let key = PrivateKeyDer::from_pem_slice(file).ok()?;
        let key = EcdsaKeyPair::from_private_key_der(curve, key.secret_der()).ok()?;
        Some(EncodingKey::from_ec_der(key.to_pkcs8v1().ok()?.as_ref()))
    }

    pub(crate) fn public_key(self, file: &[u8]) -> KeyResult<DecodingKey> {
        match self.0.family() {
            AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(file),
            AlgorithmFamily::Ec => DecodingKey::from_ec_pem(file),
            AlgorithmFamily::Ed => DecodingKey::from_ed_pem(file),
            _ => Err(ErrorKind::InvalidKeyFormat.into()),
        }
    }
}
