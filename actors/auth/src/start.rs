//! How the auth actor is started and connected, and what it receives.

use crate::actor::{AuthActor, Connect, FAILED_LOGINS};
use crate::{AuthConfig, SigningKeys, Work};
use actix::{Actor, Addr, ArbiterHandle};
use rusd_messages::auth::{HashPassword, Login, ReloadKeys};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Port, Proposer, Stop, Tick};
use rusd_state::auth::AuthViews;
use std::sync::{Arc, LazyLock};

/// The actor moves passwords to its fair queue at once. This is larger, so that the fair queue decides who is refused.
const PASSWORDS_QUEUE: usize = 16_384;
/// A flood of bad tokens must not delay logins. A request that does not fit is checked against the published key.
const RELOADS_QUEUE: usize = 64;

/// What the auth actor sends to, and what it reads.
#[derive(Clone, Debug)]
pub struct Links {
    /// Takes logins to the log.
    pub proposer: Proposer,
    /// The bcrypt workers: as many as the configuration says.
    pub workers: Port<Work>,
    /// The published users and roles.
    pub auth: AuthViews,
    /// The simple tokens that the state machine has entered.
    pub tokens: Arc<SimpleTokens>,
}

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

/// A started actor, which drops every request until it is connected.
#[derive(Debug)]
pub struct Started {
    /// What it receives.
    pub ports: Ports,
    address: Addr<AuthActor>,
}

impl Started {
    /// The port that makes it tick itself.
    pub fn ticker(&self) -> Port<StartTicking> {
        Port::new("auth_ticker", 1, &self.address)
    }

    /// Connects it. Do so before anything is told to it.
    pub fn connect(self, links: Links) -> Ports {
        self.address.do_send(Connect(links));
        self.ports
    }
}

/// Starts the actor. It reads key files and signs tokens, so it should not share its arbiter with timers. `keys` are
/// needed for signed tokens.
pub fn start(
    arbiter: &ArbiterHandle,
    config: AuthConfig,
    keys: Option<Arc<SigningKeys>>,
) -> Started {
    LazyLock::force(&FAILED_LOGINS);
    let address = AuthActor::start_in_arbiter(arbiter, move |_| AuthActor::new(config, keys));
    let ports = Ports {
        login: Port::new("auth_login", PASSWORDS_QUEUE, &address),
        hash_password: Port::new("auth_hash_password", PASSWORDS_QUEUE, &address),
        reload_keys: Port::new("auth_reload_keys", RELOADS_QUEUE, &address),
        tick: Port::new("auth_tick", 1, &address),
        stop: Port::new("auth_stop", 1, &address),
    };
    Started { ports, address }
}
