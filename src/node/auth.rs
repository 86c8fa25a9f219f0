//! Starts the auth actor from the configuration, and gives the requests their handle on it.

use actix_rt::ArbiterHandle;
use rusd_api::auth::{Credentials, Tokens};
use rusd_auth::{AuthConfig, Jwt, Links, Ports, SigningKeys, TokenKind, Work};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Port, Proposer};
use rusd_net::reload::Reloading;
use rusd_process::Pools;
use rusd_settings::{AuthToken, JwtOptions};
use rusd_state::auth::AuthViews;
use std::path::PathBuf;
use std::sync::Arc;

/// The keys and the workers. They come first, so that a bad key file ends a start before the disk is touched.
pub struct AuthParts {
    config: AuthConfig,
    keys: Option<Arc<SigningKeys>>,
    tokens: Tokens,
    workers: Port<Work>,
}

/// The actor, started and not linked.
pub struct Started {
    actor: rusd_auth::Started,
    workers: Port<Work>,
}

impl AuthParts {
    /// Reads the keys and starts the workers.
    pub fn load(config: rusd_settings::Auth) -> Result<Self, String> {
        let rusd_settings::Auth { token, bcrypt_cost } = config;
        let (kind, tokens, keys) = match token {
            AuthToken::None => (TokenKind::None, Tokens::None, None),
            AuthToken::Simple(ttl) => {
                let ttl_ms = ttl.as_secs() * 1000;
                (
                    TokenKind::Simple { ttl_ms },
                    Tokens::Simple { ttl_ms },
                    None,
                )
            }
            AuthToken::Jwt(options) => {
                let keys = Arc::new(signing_keys(options)?);
                (TokenKind::Signed, Tokens::Signed(keys.clone()), Some(keys))
            }
        };
        let config = AuthConfig {
            tokens: kind,
            workers: Pools::of_process().passwords,
        };
        let workers = rusd_auth::spawn_workers(config.workers, bcrypt_cost)
            .map_err(|error| format!("cannot start the threads for passwords: {error}"))?;
        Ok(Self {
            config,
            keys,
            tokens,
            workers,
        })
    }

    /// Starts the actor.
    pub fn start(self, arbiter: &ArbiterHandle) -> (Started, Credentials) {
        let actor = rusd_auth::start(arbiter, self.config, self.keys);
        let credentials = Credentials {
            tokens: self.tokens,
            login: actor.ports.login.clone(),
            hash_password: actor.ports.hash_password.clone(),
            reload_keys: actor.ports.reload_keys.clone(),
        };
        let workers = self.workers;
        (Started { actor, workers }, credentials)
    }
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        self.actor.ticker()
    }

    /// Links it to Raft and to what the state machine publishes.
    pub fn connect(self, proposer: Proposer, auth: AuthViews, tokens: Arc<SimpleTokens>) -> Ports {
        self.actor.connect(Links {
            proposer,
            workers: self.workers,
            auth,
            tokens,
        })
    }
}

pub(crate) fn signing_keys(options: JwtOptions) -> Result<SigningKeys, String> {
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
    Ok(SigningKeys::new(move || files.current(), ttl))
}

fn read(path: &Option<PathBuf>) -> Result<Option<Vec<u8>>, String> {
    let read = |path: &PathBuf| {
        std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    path.as_ref().map(read).transpose()
}
