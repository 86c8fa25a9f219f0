//! How tokens are signed, and the keys that each method takes.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED,
    ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm, KeyPair, ParsedPublicKey,
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use jsonwebtoken::errors::{ErrorKind, Result as KeyResult};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, crypto, jwk::Jwk};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use std::fmt;
use std::str::FromStr;

const NAMES: [&str; 13] = [
    "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256",
    "ES384", "ES512", "EdDSA",
];

/// The option `sign-method` of `--auth-token`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SignMethod {
    name: &'static str,
    /// None for ES512, which jsonwebtoken lacks.
    algorithm: Option<Algorithm>,
}

pub(crate) enum PrivateKey {
    Library(Algorithm, EncodingKey),
    P521(EcdsaKeyPair),
}

pub(crate) enum PublicKey {
    Library(Algorithm, DecodingKey),
    P521(ParsedPublicKey),
}

impl FromStr for SignMethod {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let Some(name) = NAMES.into_iter().find(|known| *known == name) else {
            let names = NAMES.join(", ");
            return Err(format!(
                "sign-method {name:?} is not supported: use one of {names}"
            ));
        };
        let algorithm = name.parse().ok();
        Ok(Self { name, algorithm })
    }
}

impl fmt::Debug for SignMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SignMethod")
            .field(&format_args!("{}", self.name))
            .finish()
    }
}

impl SignMethod {
    /// Whether one secret both signs and verifies.
    pub fn is_symmetric(self) -> bool {
        self.algorithm
            .is_some_and(|algorithm| algorithm.family() == AlgorithmFamily::Hmac)
    }

    pub(crate) fn name(self) -> &'static str {
        self.name
    }

    pub(crate) fn private_key(self, file: &[u8]) -> KeyResult<PrivateKey> {
        let Some(algorithm) = self.algorithm else {
            return ec_key_pair(&ECDSA_P521_SHA512_FIXED_SIGNING, file).map(PrivateKey::P521);
        };
        let key = match algorithm.family() {
            // A file that is being written must not let everybody in.
            _ if file.is_empty() => Err(ErrorKind::InvalidKeyFormat.into()),
            AlgorithmFamily::Hmac => EncodingKey::from_secret(file),
            AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(file),
            AlgorithmFamily::Ec => {
                let curve = match algorithm {
                    Algorithm::ES256 => &ECDSA_P256_SHA256_FIXED_SIGNING,
                    _ => &ECDSA_P384_SHA384_FIXED_SIGNING,
                };
                let pkcs8 = ec_key_pair(curve, file)?.to_pkcs8v1();
                let pkcs8 = pkcs8.map_err(|_| ErrorKind::InvalidEcdsaKey)?;
                Ok(EncodingKey::from_ec_der(pkcs8.as_ref()))
            }
            _ => EncodingKey::from_ed_pem(file),
        };
        Ok(PrivateKey::Library(algorithm, key?))
    }

    pub(crate) fn public_key(self, file: &[u8]) -> KeyResult<PublicKey> {
        let Some(algorithm) = self.algorithm else {
            return p521_public_key(DecodingKey::from_ec_pem(file)?.try_get_as_bytes()?);
        };
        let key = match algorithm.family() {
            AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(file),
            AlgorithmFamily::Ec => DecodingKey::from_ec_pem(file),
            AlgorithmFamily::Ed => DecodingKey::from_ed_pem(file),
            _ => Err(ErrorKind::InvalidKeyFormat.into()),
        };
        Ok(PublicKey::Library(algorithm, key?))
    }
}

/// Reads PKCS #8, and also SEC 1, which `openssl ecparam` writes and jsonwebtoken does not accept.
fn ec_key_pair(curve: &'static EcdsaSigningAlgorithm, file: &[u8]) -> KeyResult<EcdsaKeyPair> {
    let key = PrivateKeyDer::from_pem_slice(file).ok();
    let pair = key.and_then(|key| EcdsaKeyPair::from_private_key_der(curve, key.secret_der()).ok());
    Ok(pair.ok_or(ErrorKind::InvalidEcdsaKey)?)
}

fn p521_public_key(point: &[u8]) -> KeyResult<PublicKey> {
    let key = ParsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point);
    Ok(PublicKey::P521(
        key.map_err(|_| ErrorKind::InvalidEcdsaKey)?,
    ))
}

impl PrivateKey {
    pub(crate) fn public_key(&self) -> KeyResult<PublicKey> {
        match self {
            Self::Library(algorithm, key) => {
                let key = DecodingKey::from_jwk(&Jwk::from_encoding_key(key, *algorithm)?)?;
                Ok(PublicKey::Library(*algorithm, key))
            }
            Self::P521(pair) => p521_public_key(pair.public_key().as_ref()),
        }
    }

    /// The signature, in base64.
    pub(crate) fn sign(&self, message: &[u8]) -> Option<String> {
        match self {
            Self::Library(algorithm, key) => crypto::sign(message, key, *algorithm).ok(),
            Self::P521(pair) => Some(BASE64.encode(pair.sign(&SystemRandom::new(), message).ok()?)),
        }
    }
}

impl PublicKey {
    pub(crate) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        match self {
            Self::Library(algorithm, key) => {
                crypto::verify(signature, message, key, *algorithm).unwrap_or(false)
            }
            Self::P521(key) => BASE64
                .decode(signature)
                .is_ok_and(|signature| key.verify_sig(message, &signature).is_ok()),
        }
    }
}
