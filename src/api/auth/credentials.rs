//! From what a caller brings to who it is (G-06, A-04 to A-06).

use crate::api::Caller;
use crate::api::caller::NO_CREDENTIALS;
use crate::config::{self, AuthToken, JwtOptions};
use crate::reload::Reloading;
use arc_swap::ArcSwap;
use rusd_auth::{Claims, Jwt, Passwords};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_proto::EtcdError;
use rusd_state::auth::Identity;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Passwords get half of the processors, and no more threads than this.
const PASSWORD_THREADS_MAX: usize = 8;

/// Who calls, as of an auth revision. There is no user while auth is off; without credentials the name is empty and
/// the revision 0.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Principal {
    pub(in crate::api) user: Option<Arc<str>>,
    pub(in crate::api) revision: u64,
}

impl Principal {
    pub(super) fn identity(&self) -> Identity<'_> {
        Identity {
            user: self.user.as_deref().unwrap_or_default(),
            revision: self.revision,
        }
    }
}

/// What this member takes as proof.
#[derive(Debug)]
pub struct Credentials {
    pub(super) tokens: Tokens,
    pub(super) passwords: Passwords,
}

#[derive(Debug)]
pub(super) enum Tokens {
    None,
    Simple { ttl_ms: u64 },
    Signed(Signed),
}

impl Credentials {
    /// Reads the keys, and starts the threads for passwords.
    pub fn start(config: config::Auth) -> Result<Self, String> {
        let config::Auth { token, bcrypt_cost } = config;
        let tokens = match token {
            AuthToken::None => Tokens::None,
            AuthToken::Simple(ttl) => Tokens::Simple {
                ttl_ms: ttl.as_secs() * 1000,
            },
            AuthToken::Jwt(options) => Tokens::Signed(Signed::load(options)?),
        };
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let passwords =
            Passwords::start((processors / 2).clamp(1, PASSWORD_THREADS_MAX), bcrypt_cost)
                .map_err(|error| format!("cannot start the threads for passwords: {error}"))?;
        Ok(Self { tokens, passwords })
    }

    /// Who calls at this auth revision. A token counts before a certificate, even a bad one.
    pub(super) fn identify(
        &self,
        caller: &Caller,
        revision: u64,
        issued: &SimpleTokens,
        now_ms: u64,
    ) -> Result<Principal, EtcdError> {
        let principal = |user, revision| Principal {
            user: Some(user),
            revision,
        };
        if let Some(user) = &caller.proven_user {
            return Ok(principal(user.clone(), revision));
        }
        let Some(token) = &caller.token else {
            return Ok(match &caller.peer.certificate {
                Some(verified) => principal(verified.common_name.as_str().into(), revision),
                None => principal(Arc::default(), 0),
            });
        };
        if token == NO_CREDENTIALS {
            return Ok(principal(Arc::default(), 0));
        }
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        let known = match &self.tokens {
            Tokens::None => None,
            Tokens::Simple { ttl_ms } => issued
                .user(token, now_ms, *ttl_ms)
                .map(|user| principal(user, revision)),
            Tokens::Signed(signed) => signed
                .verify(token)
                .map(|claims| principal(claims.user, claims.revision)),
        };
        known.ok_or(EtcdError::InvalidAuthToken)
    }
}

/// Signed tokens, by the keys that are in the files now.
#[derive(Debug)]
pub(super) struct Signed {
    files: Reloading<Jwt>,
    /// A look at the files costs system calls. Requests with a good token take one a second between them.
    recent: ArcSwap<Jwt>,
    looked_s: AtomicI64,
    ttl: Duration,
}

impl Signed {
    fn load(options: JwtOptions) -> Result<Self, String> {
        let JwtOptions {
            method,
            private_key,
            public_key,
            ttl,
        } = options;
        let paths: Vec<_> = private_key.iter().chain(&public_key).cloned().collect();
        let parse = move || {
            Jwt::new(
                method,
                read(&private_key)?.as_deref(),
                read(&public_key)?.as_deref(),
            )
        };
        let files = Reloading::load("the keys of --auth-token", paths.clone(), parse)
            .map_err(|error| format!("--auth-token with {paths:?}: {error}"))?;
        Ok(Self {
            recent: files.current().into(),
            files,
            looked_s: AtomicI64::new(0),
            ttl,
        })
    }

    pub(super) fn sign(&self, user: &str, revision: u64) -> Result<String, EtcdError> {
        let expires = jiff::Timestamp::now().checked_add(self.ttl);
        let expires_s = expires.unwrap_or(jiff::Timestamp::MAX).as_second();
        self.look()
            .sign(user, revision, expires_s)
            .ok_or(EtcdError::VerifyOnly)
    }

    fn verify(&self, token: &[u8]) -> Option<Claims> {
        let now_s = jiff::Timestamp::now().as_second();
        if self.looked_s.load(Ordering::Relaxed) != now_s {
            self.look();
            self.looked_s.store(now_s, Ordering::Relaxed);
        }
        let recent = self.recent.load();
        recent.verify(token, now_s).or_else(|| {
            let newer = Some(self.look()).filter(|current| !Arc::ptr_eq(current, &recent));
            newer?.verify(token, now_s)
        })
    }

    fn look(&self) -> Arc<Jwt> {
        let current = self.files.current();
        self.recent.store(current.clone());
        current
    }
}

fn read(path: &Option<PathBuf>) -> Result<Option<Vec<u8>>, String> {
    let read = |path: &PathBuf| {
        std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    path.as_ref().map(read).transpose()
}
