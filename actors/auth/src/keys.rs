//! The key for signed tokens. The actor reloads and publishes it, and requests verify with it.
#![allow(clippy::disallowed_methods)]

use crate::Jwt;
use arc_swap::ArcSwap;
use rusd_messages::auth::{SignedLogin, TokenVerifier};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// See the module.
pub struct SigningKeys {
    load: Box<dyn Fn() -> Arc<Jwt> + Send + Sync>,
    published: ArcSwap<Jwt>,
    ttl: Duration,
}

impl SigningKeys {
    /// `load` returns the newest good key; only this function and the actor call it. Tokens are valid for `ttl`.
    pub fn new(load: impl Fn() -> Arc<Jwt> + Send + Sync + 'static, ttl: Duration) -> Self {
        Self {
            published: load().into(),
            load: Box::new(load),
            ttl,
        }
    }

    pub(crate) fn reload(&self) {
        self.published.store((self.load)());
    }

    /// None without a private key.
    pub(crate) fn sign(&self, login: &SignedLogin) -> Option<String> {
        let expires_s = unix_seconds_in(self.ttl);
        self.published.load().sign(login, expires_s)
    }
}

impl TokenVerifier for SigningKeys {
    fn verify(&self, token: &[u8]) -> Option<SignedLogin> {
        let now_s = unix_seconds_in(Duration::ZERO);
        Some(self.published.load().verify(token, now_s)?.login)
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKeys").finish_non_exhaustive()
    }
}

/// The wall clock after this duration, and no later than the year 9999.
fn unix_seconds_in(duration: Duration) -> i64 {
    const SECONDS_MAX: u64 = 253_402_207_200;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let then = now.unwrap_or_default().saturating_add(duration);
    then.as_secs().min(SECONDS_MAX).cast_signed()
}
