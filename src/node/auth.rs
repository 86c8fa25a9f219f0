//! Starts the auth actor from the configuration, and gives the requests their handle on it.

use actix_rt::ArbiterHandle;
use rusd_api::auth::{Credentials, Tokens};
use rusd_auth::{AuthActor, AuthConfig, Jwt, Links, Ports, SigningKeys, TokenKind, Work};
use rusd_command_line::FileKind;
use rusd_messages::{Mailbox, MemoryBudget, Port, Proposer};
use rusd_mvcc::Publications;
use rusd_net::reload::Reloading;
use rusd_process::Pools;
use rusd_settings::{AuthToken, JwtOptions};
use std::path::PathBuf;
use std::sync::Arc;

/// The keys and the workers. They come first, so that a bad key file ends a start before the disk is touched.
pub struct AuthParts {
    config: AuthConfig,
    keys: Option<Arc<SigningKeys>>,
    tokens: Tokens,
    workers: Port<Work>,
}

impl AuthParts {
    /// Reads the keys and starts the workers.
    pub fn load(config: rusd_settings::Auth, budget: &MemoryBudget) -> Result<Self, String> {
        let rusd_settings::Auth {
            token,
            bcrypt_cost,
            initial_root_password_file: _,
        } = config;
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
            workers: Pools::for_machine(budget).passwords,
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

    /// Starts the actor, linked to Raft and to what the state machine publishes.
    pub fn start(
        self,
        mailbox: Mailbox<AuthActor>,
        ports: &Ports,
        arbiter: &ArbiterHandle,
        proposer: Proposer,
        state: &Publications,
    ) -> Credentials {
        let links = Links {
            proposer,
            workers: self.workers,
            auth: state.auth.clone(),
            tokens: state.tokens.clone(),
        };
        rusd_auth::start(mailbox, arbiter, self.config, self.keys, links);
        Credentials {
            tokens: self.tokens,
            login: ports.login.clone(),
            hash_password: ports.hash_password.clone(),
            reload_keys: ports.reload_keys.clone(),
        }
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
        FileKind::Key
            .read(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    path.as_ref().map(read).transpose()
}
