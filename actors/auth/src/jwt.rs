//! Signed tokens (A-05), with etcd's claims and one of rusd's. The time is an argument, in seconds since the epoch.

use crate::SignMethod;
use crate::sign_method::{PrivateKey, PublicKey};
use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use parking_lot::RwLock;
use rusd_messages::auth::SignedLogin;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::fmt;
use std::ops::Range;

/// So many tokens are remembered as verified; then all are verified anew.
const VERIFIED_MAX: usize = 16_384;
/// The claim with the fingerprint of the password, in base64.
const FINGERPRINT: &str = "rusd_fingerprint";

/// What a token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Whose it is.
    pub login: SignedLogin,
    valid_s: Range<i64>,
}

/// Signs and verifies with one key.
pub struct Jwt {
    method: SignMethod,
    private: Option<PrivateKey>,
    public: PublicKey,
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
        let bad = |option| {
            move |error| format!("{option} is not a valid key for {}: {error}", method.name())
        };
        let private = private.map(|file| method.private_key(file));
        let private = private.transpose().map_err(bad("priv-key"))?;
        let public = match (public, &private) {
            (Some(file), _) => method.public_key(file).map_err(bad("pub-key"))?,
            (None, Some(private)) => private.public_key().map_err(bad("priv-key"))?,
            (None, None) => return Err("priv-key or pub-key is required".to_owned()),
        };
        let jwt = Self {
            method,
            private,
            public,
            verified: RwLock::default(),
        };
        let trial = jwt
            .seal(&jwt.header(), r#"{"username":"","revision":0}"#)
            .and_then(|token| jwt.decode(token.as_bytes()));
        if jwt.private.is_some() && trial.is_none() {
            return Err(
                "priv-key and pub-key do not match, or are RSA keys shorter than 2048 bits"
                    .to_owned(),
            );
        }
        Ok(jwt)
    }

    /// A token; None without a private key.
    pub fn sign(&self, login: &SignedLogin, expires_s: i64) -> Option<String> {
        let mut claims =
            json!({ "username": *login.user, "revision": login.revision, "exp": expires_s });
        if let Some(password) = login.password {
            claims[FINGERPRINT] = BASE64.encode(password).into();
        }
        self.seal(&self.header(), &claims.to_string())
    }

    fn header(&self) -> String {
        json!({ "alg": self.method.name(), "typ": "JWT" }).to_string()
    }

    fn seal(&self, header: &str, claims: &str) -> Option<String> {
        let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
        let signature = self.private.as_ref()?.sign(message.as_bytes())?;
        Some(format!("{message}.{signature}"))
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

    /// Nothing is parsed before the signature is verified. Like etcd, ignores the type of a claim that it does not use.
    fn decode(&self, token: &[u8]) -> Option<Claims> {
        let (message, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        if !self.public.verifies(message.as_bytes(), signature) {
            return None;
        }
        let (header, claims) = (object(header)?, object(claims)?);
        // A critical extension has to be understood (RFC 7515, 4.1.11), and none is.
        if *header.get("alg")? != self.method.name() || header.contains_key("crit") {
            return None;
        }
        let time = |name, absent| claims.get(name).map_or(Some(absent), seconds);
        let password = match claims.get(FINGERPRINT) {
            Some(claim) => Some(BASE64.decode(claim.as_str()?).ok()?.try_into().ok()?),
            None => None,
        };
        Some(Claims {
            login: SignedLogin {
                user: claims.get("username")?.as_str()?.into(),
                revision: claims.get("revision")?.as_f64()? as u64,
                password,
            },
            valid_s: time("nbf", i64::MIN)?..time("exp", i64::MAX)?,
        })
    }
}

fn object(segment: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&BASE64.decode(segment).ok()?).ok()
}

/// A time is a number that fits 64 bits. Other issuers may write it with a fraction.
fn seconds(claim: &Value) -> Option<i64> {
    let seconds = claim.as_f64()?;
    (seconds.abs() < i64::MAX as f64).then_some(seconds as i64)
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Jwt").field(&self.method).finish()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn jwt(method: &str, secret: &[u8]) -> Result<Jwt, String> {
        Jwt::new(method.parse()?, Some(secret), None)
    }

    fn login() -> SignedLogin {
        SignedLogin {
            user: "ann".into(),
            revision: 7,
            password: Some([3; 16]),
        }
    }

    #[test]
    fn a_05_a_token_that_is_remembered_expires_all_the_same() {
        let jwt = jwt("HS256", &[1; 64]).unwrap();
        let token = jwt.sign(&login(), 100).unwrap();
        let claims = jwt.verify(token.as_bytes(), 99).unwrap();
        assert_eq!(claims.login, login());
        assert_eq!(jwt.verify(token.as_bytes(), 100), None);
    }

    #[test]
    fn a_05_a_claim_that_is_used_has_its_type_and_the_others_have_any() {
        let jwt = jwt("HS256", &[1; 64]).unwrap();
        let accepts = |header: &str, claims: &str| {
            let token = jwt.seal(header, claims).unwrap();
            jwt.verify(token.as_bytes(), 50).is_some()
        };
        let with = |claim| format!(r#"{{"username":"ann","revision":7,{claim}}}"#);
        let header = r#"{"alg":"HS256","kid":5}"#;
        for good in [
            r#""exp":51.5,"nbf":50"#,
            r#""exp":1,"exp":1e3"#,
            r#""sub":{"a":1},"iss":[1],"aud":null,"iat":"x""#,
        ] {
            assert!(accepts(header, &with(good)), "{good}");
        }
        for bad in [
            r#""exp":null"#,
            r#""exp":"99""#,
            r#""exp":[99]"#,
            r#""exp":true"#,
            r#""exp":0"#,
            r#""exp":1e19"#,
            r#""nbf":null"#,
            r#""nbf":51"#,
            r#""username":null"#,
            r#""revision":"7""#,
            r#""rusd_fingerprint":null"#,
            r#""rusd_fingerprint":"AAAA""#,
        ] {
            assert!(!accepts(header, &with(bad)), "{bad}");
        }
        assert!(!accepts(header, r#"["ann",7,1,99]"#));
        for bad in ["{}", r#"{"alg":"none"}"#, r#"{"alg":"HS256","crit":["x"]}"#] {
            assert!(!accepts(bad, &with(r#""exp":99"#)), "{bad}");
        }
    }

    #[test]
    fn a_05_key_and_method_are_the_configured_ones() {
        let ours = jwt("HS256", &[1; 64]).unwrap();
        for other in [jwt("HS256", &[2; 64]), jwt("HS384", &[1; 64])] {
            let token = other.unwrap().sign(&login(), 100).unwrap();
            assert_eq!(ours.verify(token.as_bytes(), 0), None);
        }
        assert!(jwt("HS256", b"").is_err());
        assert!(jwt("none", &[1; 64]).is_err());
    }
}
