//! How the auth actor is started, and what it receives.

use crate::actor::{AuthActor, FAILED_LOGINS, Links};
use crate::{AuthConfig, SigningKeys};
use actix::ArbiterHandle;
use rusd_messages::auth::{HashPassword, Login, ReloadKeys};
use rusd_messages::{Mailbox, Port, Stop, Tick};
use std::sync::{Arc, LazyLock};

/// The actor moves passwords to its fair queue at once. This is larger, so that the fair queue decides who is refused.
const PASSWORDS_QUEUE: usize = 16_384;
/// A flood of bad tokens must not delay logins. A request that does not fit is checked against the published key.
const RELOADS_QUEUE: usize = 64;

/// What the auth actor receives.
#[derive(Clone, Debug)]
pub struct Ports {
    /// Logins.
    pub login: Port<Login>,
    /// New passwords.
    pub hash_password: Port<HashPassword>,
    /// From requests whose signed token was rejected.
    pub reload_keys: Port<ReloadKeys>,
    /// Time, several times a second.
    pub tick: Port<Tick>,
    /// Ends the actor; the requests that wait are dropped.
    pub stop: Port<Stop>,
}

/// The mailbox, and its ports. They can be used before the actor starts.
pub fn mailbox() -> (Mailbox<AuthActor>, Ports) {
    let mailbox = Mailbox::default();
    let ports = Ports {
        login: mailbox.port("auth_login", PASSWORDS_QUEUE),
        hash_password: mailbox.port("auth_hash_password", PASSWORDS_QUEUE),
        reload_keys: mailbox.port("auth_reload_keys", RELOADS_QUEUE),
        tick: mailbox.port("auth_tick", 1),
        stop: mailbox.port("auth_stop", 1),
    };
    (mailbox, ports)
}

/// Starts the actor. It reads key files and signs tokens, so it should not share its arbiter with timers. `keys` are
/// needed for signed tokens.
pub fn start(
    mailbox: Mailbox<AuthActor>,
    arbiter: &ArbiterHandle,
    config: AuthConfig,
    keys: Option<Arc<SigningKeys>>,
    links: Links,
) {
    LazyLock::force(&FAILED_LOGINS);
    mailbox.start(arbiter, AuthActor::new(config, keys, links));
}
