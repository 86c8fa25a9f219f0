//! Signed tokens, with etcd's claims. The time is an argument, in seconds since the epoch.

use crate::SignMethod;
use aws_lc_rs::digest::{SHA256, digest};
use jsonwebtoken::{DecodingKey, EncodingKey, Header, Validation, jwk::Jwk};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// So many tokens are remembered as verified; then all are verified anew.
const VERIFIED_MAX: usize = 16_384;

/// What a token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Whose it is.
    pub user: Arc<str>,
    /// The auth revision when it was issued.
    pub revision: u64,
    valid_s: Range<i64>,
}

/// Other issuers may write numbers with a fraction.
#[derive(Deserialize)]
struct Payload {
    username: String,
    revision: f64,
    nbf: Option<f64>,
    exp: Option<f64>,
}

/// Signs and verifies with one key.
pub struct Jwt {
    header: Header,
    validation: Validation,
    private: Option<EncodingKey>,
    public: DecodingKey,
    /// A signature costs many times what a read does. By SHA-256: the time of a lookup says nothing of a token.
    verified: RwLock<HashMap<Box<[u8]>, Claims>>,
}

impl Jwt {
    /// From the contents of key files. With a public key alone it only verifies.
    pub fn new(
        method: SignMethod,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Result<Self, String> {
        let bad = |option| move |error| format!("{option} is no key for {:?}: {error}", method.0);
        let private = private.map(|file| method.private_key(file));
        let private = private.transpose().map_err(bad("priv-key"))?;
        let public = match (public, &private) {
            (Some(file), _) => method.public_key(file).map_err(bad("pub-key"))?,
            (None, Some(private)) => Jwk::from_encoding_key(private, method.0)
                .and_then(|key| DecodingKey::from_jwk(&key))
                .map_err(bad("priv-key"))?,
            (None, None) => return Err("there is neither priv-key nor pub-key".to_owned()),
        };
        let mut validation = Validation::new(method.0);
        validation.required_spec_claims.clear();
        validation.validate_aud = false;
        // Looked at with every use instead.
        validation.validate_exp = false;
        let jwt = Self {
            header: Header::new(method.0),
            validation,
            private,
            public,
            verified: RwLock::default(),
        };
        let trial = jwt
            .sign("", 0, 0)
            .and_then(|token| jwt.decode(token.as_bytes()));
        if jwt.private.is_some() && trial.is_none() {
            return Err(
                "priv-key and pub-key are no pair, or one of RSA with fewer than 2048 bits"
                    .to_owned(),
            );
        }
        Ok(jwt)
    }

    /// A token; None without a private key.
    pub fn sign(&self, user: &str, revision: u64, expires_s: i64) -> Option<String> {
        let claims = json!({ "username": user, "revision": revision, "exp": expires_s });
        jsonwebtoken::encode(&self.header, &claims, self.private.as_ref()?).ok()
    }

    /// What a token says, if it was signed with this key and method and is valid now.
    pub fn verify(&self, token: &[u8], now_s: i64) -> Option<Claims> {
        let hash = digest(&SHA256, token);
        let known = self.verified.read().get(hash.as_ref()).cloned();
        let claims = known.or_else(|| {
            let claims = self.decode(token)?;
            let mut verified = self.verified.write();
            if verified.len() >= VERIFIED_MAX {
                verified.clear();
            }
            verified.insert(hash.as_ref().into(), claims.clone());
            Some(claims)
        });
        claims.filter(|claims| claims.valid_s.contains(&now_s))
    }

    fn decode(&self, token: &[u8]) -> Option<Claims> {
        let decoded = jsonwebtoken::decode(token, &self.public, &self.validation);
        let Payload {
            username,
            revision,
            nbf,
            exp,
        } = decoded.ok()?.claims;
        Some(Claims {
            user: username.into(),
            revision: revision as u64,
            valid_s: nbf.map_or(i64::MIN, |s| s as i64)..exp.map_or(i64::MAX, |s| s as i64),
        })
    }
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Jwt").field(&self.header.alg).finish()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn jwt(method: &str, secret: &[u8]) -> Result<Jwt, String> {
        Jwt::new(method.parse()?, Some(secret), None)
    }

    #[test]
    fn a_05_a_token_that_is_remembered_expires_all_the_same() {
        let jwt = jwt("HS256", &[1; 64]).unwrap();
        let token = jwt.sign("ann", 7, 100).unwrap();
        let claims = jwt.verify(token.as_bytes(), 99).unwrap();
        assert_eq!((&*claims.user, claims.revision), ("ann", 7));
        assert_eq!(jwt.verify(token.as_bytes(), 100), None);
    }

    #[test]
    fn a_05_key_and_method_are_the_configured_ones() {
        let ours = jwt("HS256", &[1; 64]).unwrap();
        for other in [jwt("HS256", &[2; 64]), jwt("HS384", &[1; 64])] {
            let token = other.unwrap().sign("root", 7, 100).unwrap();
            assert_eq!(ours.verify(token.as_bytes(), 0), None);
        }
        assert!(jwt("HS256", b"").is_err());
        assert!(jwt("none", &[1; 64]).is_err());
    }
}
