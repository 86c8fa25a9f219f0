//! The shell: gives the core its inputs, and performs its effects.

use crate::core::{AuthConfig, Core, Effect};
use crate::{SigningKeys, Work};
use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context};
use prometheus::IntCounter;
use rand::distr::{Alphabetic, SampleString};
use rusd_messages::auth::{HashPassword, Login, ReloadKeys};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::metrics::counter;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{Pending, Port, Proposer, Reply, Seldom, Stop, receive};
use rusd_proto::EtcdError;
use rusd_state::auth::{Auth, AuthViews};
use std::sync::{Arc, LazyLock};

/// The random part of a simple token: 91 bits.
const SECRET_LETTERS: usize = 16;

pub(crate) static FAILED_LOGINS: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_auth_failed_logins_total",
        "Logins with a wrong password or an unknown user.",
    )
});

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

/// The actor.
pub struct AuthActor {
    ticker: Ticker,
    core: Core,
    keys: Option<Arc<SigningKeys>>,
    links: Links,
    failed_logins: Seldom,
}

impl Actor for AuthActor {
    type Context = Context<Self>;
}

impl AuthActor {
    pub(crate) fn new(config: AuthConfig, keys: Option<Arc<SigningKeys>>, links: Links) -> Self {
        Self {
            ticker: Ticker::default(),
            core: Core::new(config),
            keys,
            links,
            failed_logins: Seldom::default(),
        }
    }

    /// Gives the core one input, with the newest users and roles.
    fn turn(&mut self, context: &mut Context<Self>, input: impl FnOnce(&mut Core, &Auth)) {
        input(&mut self.core, &self.links.auth.load());
        for effect in self.core.effects() {
            self.perform(effect, context);
        }
    }

    fn perform(&self, effect: Effect, context: &mut Context<Self>) {
        let links = &self.links;
        match effect {
            Effect::Bcrypt(id, task) => {
                let (reply, pending) = Reply::channel();
                // The core starts no more tasks than there are workers.
                let _dropped_if_closed = links.workers.deliver(Work { task, reply });
                report(Ok(pending), context, move |core, outcome, auth| {
                    let secret = Alphabetic.sample_string(&mut rand::rng(), SECRET_LETTERS);
                    core.bcrypt_done(id, outcome, secret, auth);
                });
            }
            Effect::Propose(id, request) => {
                let proposed = links.proposer.propose(*request);
                report(proposed, context, move |core, result, auth| {
                    core.applied(id, result, auth);
                });
            }
            Effect::Sign { login, reply } => {
                let keys = self.keys.as_ref();
                let token = keys.and_then(|keys| keys.sign(&login));
                reply.send(token.ok_or(EtcdError::VerifyOnly));
            }
            Effect::Answer(reply, answer) => reply.send(answer),
            Effect::LoginFailed { user, remote } => {
                FAILED_LOGINS.inc();
                if let Some(times) = self.failed_logins.due("login", 1) {
                    tracing::warn!(user, remote, times, "login failed");
                }
            }
            Effect::ReloadKeys => self.reload_keys(),
            Effect::ExpireTokens(before_ms) => links.tokens.remove_unused_since(before_ms),
        }
    }

    fn reload_keys(&self) {
        if let Some(keys) = &self.keys {
            keys.reload();
        }
    }
}

/// Makes the answer to an effect an input of the core. The actor handles other messages until it arrives.
fn report<T: 'static>(
    asked: Result<Pending<Result<T, EtcdError>>, EtcdError>,
    context: &mut Context<AuthActor>,
    input: impl FnOnce(&mut Core, Result<T, EtcdError>, &Auth) + 'static,
) {
    let answer = async move { asked?.await.unwrap_or(Err(EtcdError::Stopped)) };
    let turn = wrap_future::<_, AuthActor>(answer).map(|answer, actor, context| {
        actor.timed(context, |actor, context| {
            actor.turn(context, |core, auth| input(core, answer, auth));
        });
    });
    context.spawn(turn);
}

impl Ticking for AuthActor {
    /// Requests check the age of a token themselves.
    const SLEEP_MS_MAX: u64 = 10_000;

    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, context: &mut Context<Self>) {
        self.turn(context, |core, _| core.tick(now_ms));
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.core.next_tick_ms()
    }
}

receive! { ticking AuthActor:
    Login => |actor, login, context| actor.turn(context, |core, auth| core.log_in(login, auth));
    HashPassword => |actor, request, context| actor.turn(context, |core, _| core.hash_password(request));
    ReloadKeys => |actor, reload, context| {
        actor.reload_keys();
        reload.reply.send(());
    };
    Stop => |actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
