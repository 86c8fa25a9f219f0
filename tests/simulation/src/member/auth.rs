//! What the shell of the auth actor does. bcrypt is a delay, and a signed token is only its auth revision.

use super::message::{Input, Message};
use super::{Process, REQUEST_TIMEOUT_MS};
use crate::checks::accounts::{self, USER};
use crate::clock::ms;
use crate::host::Host;
use crate::network::Party;
use crate::planted::Planted;
use rusd_auth::core::{Core, Effect, JobId, Task};
use rusd_auth::{AuthConfig, Source, TokenKind};
use rusd_messages::Pending;
use rusd_messages::auth::{Login, Password};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_proto::{ApplyResult, EtcdError};
use rusd_state::auth::Auth as Users;
use std::sync::Arc;

/// What bcrypt usually takes at most.
const BCRYPT_MS: u64 = 100;

pub type Token = Pending<Result<String, EtcdError>>;

#[derive(Debug)]
pub enum AuthMessage {
    Login(Login),
    BcryptDone(JobId, Task),
}

pub struct Auth {
    core: Core,
    tokens: Arc<SimpleTokens>,
    /// Each with the users as they were when it was proposed.
    proposed: Vec<(JobId, Pending<ApplyResult>, Arc<Users>)>,
}

impl Auth {
    pub fn start(tokens: Arc<SimpleTokens>, host: &Host) -> Self {
        let config = AuthConfig {
            tokens: host.tokens.unwrap_or(TokenKind::None),
            workers: 2,
        };
        Self {
            core: Core::new(config),
            tokens,
            proposed: Vec::new(),
        }
    }
}

/// Sends a login to the actor.
pub fn log_in(password: &str, host: &mut Host) -> Token {
    let source = Source {
        address: None,
        connection: host.random.within(0..3),
    };
    host.call(Party::Api, Party::Auth, |reply| {
        Message::Auth(AuthMessage::Login(Login {
            source,
            remote: String::new(),
            user: USER.to_owned(),
            password: Password::new(password),
            timeout_ms: REQUEST_TIMEOUT_MS,
            reply,
        }))
    })
}

/// Gives the answer to a login to the checks, if it has come. True if the login still waits.
pub fn waits(token: &mut Token, password: &str, known: u64, host: &mut Host) -> bool {
    let Some(answer) = token.now() else {
        return true;
    };
    let answer = answer.expect("the auth actor answers every login");
    host.note(format_args!("login with {password}: {answer:?}"));
    host.tally.count(match answer {
        Ok(_) => "logins",
        Err(_) => "logins refused",
    });
    host.checks.accounts.answered(password, known, answer);
    false
}

impl Process {
    /// A request comes with one of the newest simple tokens.
    pub fn present_token(&self, host: &mut Host) {
        let issued = host.checks.accounts.tokens.iter();
        let (Some(TokenKind::Simple { ttl_ms }), Some((token, login))) =
            (host.tokens, issued.rev().nth(host.random.size(0..3)))
        else {
            return;
        };
        let (tokens, now_ms) = (&self.auth.tokens, self.now_ms(host));
        if tokens.user(token.as_bytes(), now_ms, ttl_ms).is_some() {
            let (applied, _) = self.mvcc.core.machine().applied();
            host.checks.accounts.accepted(*login, applied.0);
            host.tally.count("tokens accepted");
        }
    }

    pub(super) fn auth_message(&mut self, message: Message, host: &mut Host) {
        let users = self.mvcc.core.machine().auth_views().load_full();
        let Auth { core, proposed, .. } = &mut self.auth;
        let is_stale = host.has(Planted::LoginMissesPasswordChange);
        proposed.retain_mut(|(id, pending, before)| {
            let Some(answer) = pending.now() else {
                return true;
            };
            let result = answer.unwrap_or(Err(EtcdError::Stopped));
            core.applied(*id, result, if is_stale { before } else { &users });
            false
        });
        match message {
            Message::Tick(now_ms) => core.tick(now_ms),
            Message::Auth(AuthMessage::Login(login)) => core.log_in(login, &users),
            Message::Auth(AuthMessage::BcryptDone(id, Task::Verify(password, hash))) => {
                let matched = hash.filter(|hash| accounts::matches(password.as_bytes(), hash));
                let secret = format!("{:x}", host.random.within(0..u64::MAX));
                core.bcrypt_done(id, matched.ok_or(EtcdError::AuthFailed), secret, &users);
            }
            _ => {}
        }
        for effect in core.effects() {
            match effect {
                Effect::Bcrypt(id, task) => {
                    let message = Message::Auth(AuthMessage::BcryptDone(id, task));
                    let (from, to) = (Party::Auth, Party::Auth);
                    host.later(ms(BCRYPT_MS), Input::Message { from, to, message });
                }
                Effect::Propose(id, request) => {
                    let (_, pending) = self.propose(Party::Auth, *request, None, host);
                    self.auth.proposed.push((id, pending, users.clone()));
                }
                Effect::Sign { login, reply } => {
                    host.tally.count("tokens signed");
                    reply.send(Ok(login.revision.to_string()));
                }
                Effect::Answer(reply, answer) => reply.send(answer),
                Effect::ExpireTokens(before_ms) => self.auth.tokens.remove_unused_since(before_ms),
                Effect::LoginFailed { .. } | Effect::ReloadKeys => {}
            }
        }
    }
}
