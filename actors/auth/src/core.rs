//! The core: takes a login from its password to its token (A-03, A-04, A-16). Passwords end here: a log entry has a
//! hash, or only the name of a user whose password was verified.
//!
//! ```text
//!   login --> queued --> bcrypt --> signed token: sign -----------------> answer
//!               ^          |    \-> simple token: propose --> applied --> answer
//!               +----------+-- the password has changed ---------+
//! ```
//!
//! Users and roles are an argument of each input: the newest that are published when the input is handled.

use crate::scheduler::Scheduler;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use rusd_messages::auth::{HashPassword, Login, Password, SignedLogin};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::{Overload, Reply};
use rusd_proto::etcdserverpb::{InternalAuthenticateRequest, InternalRaftRequest};
use rusd_proto::{ApplyReply, ApplyResult, EtcdError};
use rusd_state::auth::Auth;
use std::collections::BTreeMap;

/// How often one login verifies a password that keeps being changed.
const ATTEMPTS_MAX: usize = 3;
/// Logins that wait for consensus.
const PROPOSED_MAX: usize = 16_384;
/// Between two checks of the key files.
const RELOAD_MS: u64 = 500;
/// Between two removals of expired simple tokens. A lookup rejects an expired token before it is removed.
const EXPIRY_MS: u64 = 10_000;

/// What a login is answered with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Nothing: every login fails.
    None,
    /// A random token, which every member learns from the log.
    Simple {
        /// How long a token may be unused.
        ttl_ms: u64,
    },
    /// A JWT.
    Signed,
}

/// The settings of the auth actor.
#[derive(Clone, Copy, Debug)]
pub struct AuthConfig {
    /// What a login is answered with.
    pub tokens: TokenKind,
    /// How many tasks the bcrypt workers run at a time.
    pub workers: usize,
}

/// Connects an effect with the input that reports its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub u64);

/// Work for bcrypt.
#[derive(Debug)]
pub enum Task {
    /// Hash with a new salt.
    Hash(Password),
    /// Compare with a stored hash. There is none for an unknown user, and the task must take as long.
    Verify(Password, Option<Bytes>),
}

/// The new hash, the hash that matched, or `AuthFailed`.
pub type Outcome = Result<Bytes, EtcdError>;

/// What the shell has to do, in order.
#[derive(Debug)]
pub enum Effect {
    /// Run a task, and report to [`Core::bcrypt_done`].
    Bcrypt(JobId, Task),
    /// Propose a login, and report to [`Core::applied`].
    Propose(JobId, Box<InternalRaftRequest>),
    /// Answer with a signed token.
    Sign {
        /// The user and the verified password, with an auth revision at which that was the user's.
        login: SignedLogin,
        /// Gets the token.
        reply: Reply<Result<String, EtcdError>>,
    },
    /// Answer with a token or a hash.
    Answer(Reply<Result<String, EtcdError>>, Result<String, EtcdError>),
    /// Count and log a wrong password or an unknown user.
    LoginFailed {
        /// None for an unknown name, which may be a password in the wrong field.
        user: Option<String>,
        /// The client's address.
        remote: String,
    },
    /// Publish the key that is in the files now.
    ReloadKeys,
    /// Remove the simple tokens that were last used before this time.
    ExpireTokens(u64),
}

enum Job {
    Hash(HashPassword),
    Login(Attempt),
}

struct Attempt {
    login: Login,
    /// Counted from 1.
    number: usize,
    /// The user's hash when the attempt began.
    hash: Option<Bytes>,
}

struct Proposed {
    attempt: Attempt,
    secret: String,
    /// Set by the first tick after the proposal: the tick before it may be old.
    deadline_ms: Option<u64>,
}

impl Job {
    fn is_wanted(&self) -> bool {
        match self {
            Self::Hash(request) => request.reply.is_wanted(),
            Self::Login(attempt) => attempt.login.reply.is_wanted(),
        }
    }

    fn task(&self) -> Task {
        match self {
            Self::Hash(request) => Task::Hash(request.password.clone()),
            Self::Login(Attempt { login, hash, .. }) => {
                Task::Verify(login.password.clone(), hash.clone())
            }
        }
    }
}

/// See the module.
pub struct Core {
    tokens: TokenKind,
    scheduler: Scheduler<Job>,
    running: BTreeMap<JobId, Job>,
    proposed: BTreeMap<JobId, Proposed>,
    started_jobs: u64,
    next_upkeep_ms: u64,
    effects: Vec<Effect>,
}

impl Core {
    /// A core without jobs.
    pub fn new(config: AuthConfig) -> Self {
        Self {
            tokens: config.tokens,
            scheduler: Scheduler::new(config.workers),
            running: BTreeMap::new(),
            proposed: BTreeMap::new(),
            started_jobs: 0,
            next_upkeep_ms: 0,
            effects: Vec::new(),
        }
    }

    /// Begins a login.
    pub fn log_in(&mut self, login: Login, auth: &Auth) {
        self.attempt(login, 1, auth);
    }

    /// Begins to hash a new password.
    pub fn hash_password(&mut self, request: HashPassword) {
        match request.password.check_length() {
            Ok(()) => self.enqueue(Job::Hash(request)),
            Err(error) => self.answer(request.reply, Err(error)),
        }
    }

    /// A worker has finished. `secret` is random, and becomes part of the token if a simple one is issued.
    pub fn bcrypt_done(&mut self, id: JobId, outcome: Outcome, secret: String, auth: &Auth) {
        let Some(job) = self.running.remove(&id) else {
            return;
        };
        self.scheduler.finished();
        match (job, outcome) {
            (Job::Hash(request), hash) => {
                self.answer(request.reply, hash.map(|hash| BASE64_STANDARD.encode(hash)));
            }
            (Job::Login(attempt), Ok(_)) => self.issue(id, attempt, secret, auth),
            (Job::Login(Attempt { login, hash, .. }), Err(error)) => {
                if error == EtcdError::AuthFailed {
                    let (user, remote) = (hash.map(|_| login.user), login.remote);
                    self.effects.push(Effect::LoginFailed { user, remote });
                }
                self.answer(login.reply, Err(error));
            }
        }
    }

    /// A proposed login was applied on this member, or has failed.
    pub fn applied(&mut self, id: JobId, result: ApplyResult, auth: &Auth) {
        let Some(Proposed {
            attempt, secret, ..
        }) = self.proposed.remove(&id)
        else {
            return;
        };
        match result {
            Ok(ApplyReply::LoggedIn(index)) => {
                if let Some(Attempt { login, .. }) = self.confirm(attempt, auth) {
                    self.answer(login.reply, Ok(SimpleTokens::text(&secret, index)));
                }
            }
            Ok(_) => self.answer(attempt.login.reply, Err(EtcdError::AuthFailed)),
            Err(error) => self.answer(attempt.login.reply, Err(error)),
        }
    }

    /// Time passes. The deadline of a login is kept here, because Raft cannot keep it while it is stalled.
    pub fn tick(&mut self, now_ms: u64) {
        let overdue = self.proposed.extract_if(.., |_, proposed| {
            let deadline_ms = now_ms.saturating_add(proposed.attempt.login.timeout_ms);
            *proposed.deadline_ms.get_or_insert(deadline_ms) <= now_ms
        });
        let replies = overdue.map(|(_, proposed)| proposed.attempt.login.reply);
        self.effects
            .extend(replies.map(|reply| Effect::Answer(reply, Err(EtcdError::Timeout))));
        let (upkeep, pause_ms) = match self.tokens {
            _ if now_ms < self.next_upkeep_ms => return,
            TokenKind::None => return,
            TokenKind::Simple { ttl_ms } => (
                Effect::ExpireTokens(now_ms.saturating_sub(ttl_ms)),
                EXPIRY_MS,
            ),
            TokenKind::Signed => (Effect::ReloadKeys, RELOAD_MS),
        };
        self.effects.push(upkeep);
        self.next_upkeep_ms = now_ms + pause_ms;
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub(crate) fn next_tick_ms(&self) -> Option<u64> {
        match self.tokens {
            _ if !self.proposed.is_empty() => Some(0),
            TokenKind::None => None,
            _ => Some(self.next_upkeep_ms),
        }
    }

    /// The effects of the inputs so far, with a task for each idle worker. Call it after every input.
    pub fn effects(&mut self) -> Vec<Effect> {
        // The tasks go first, so that no worker waits for a signature.
        let mut effects = Vec::new();
        while let Some(job) = self.scheduler.start(Job::is_wanted) {
            self.started_jobs += 1;
            let id = JobId(self.started_jobs);
            effects.push(Effect::Bcrypt(id, job.task()));
            self.running.insert(id, job);
        }
        effects.append(&mut self.effects);
        effects
    }

    fn attempt(&mut self, login: Login, number: usize, auth: &Auth) {
        match auth.password_hash(&login.user) {
            Err(error) => self.answer(login.reply, Err(error)),
            Ok(_) if number > ATTEMPTS_MAX => {
                self.answer(login.reply, Err(EtcdError::AuthOldRevision));
            }
            Ok(hash) => self.enqueue(Job::Login(Attempt {
                login,
                number,
                hash,
            })),
        }
    }

    fn enqueue(&mut self, job: Job) {
        let source = match &job {
            Job::Hash(request) => request.source,
            Job::Login(attempt) => attempt.login.source,
        };
        let displaced = match self.scheduler.push(source, job) {
            None => return,
            Some(Job::Hash(request)) => request.reply,
            Some(Job::Login(attempt)) => attempt.login.reply,
        };
        self.answer(displaced, Err(Overload::Logins.refuse()));
    }

    /// Returns the attempt if the verified hash is still the user's, and otherwise begins the next one. A token that is
    /// issued after a change of the password would outlive that change.
    fn confirm(&mut self, attempt: Attempt, auth: &Auth) -> Option<Attempt> {
        let current = auth.password_hash(&attempt.login.user).ok().flatten();
        if current.is_some() && current == attempt.hash {
            return Some(attempt);
        }
        self.attempt(attempt.login, attempt.number + 1, auth);
        None
    }

    fn issue(&mut self, id: JobId, attempt: Attempt, secret: String, auth: &Auth) {
        let Some(attempt) = self.confirm(attempt, auth) else {
            return;
        };
        match self.tokens {
            _ if !attempt.login.reply.is_wanted() => {}
            TokenKind::None => self.answer(attempt.login.reply, Err(EtcdError::AuthFailed)),
            TokenKind::Simple { .. } if self.proposed.len() >= PROPOSED_MAX => {
                self.answer(attempt.login.reply, Err(Overload::Logins.refuse()));
            }
            TokenKind::Simple { .. } => self.propose(id, attempt, secret),
            TokenKind::Signed => self.effects.extend([
                Effect::ReloadKeys,
                Effect::Sign {
                    login: SignedLogin {
                        password: auth.fingerprint(&attempt.login.user),
                        user: attempt.login.user.into(),
                        revision: auth.revision(),
                    },
                    reply: attempt.login.reply,
                },
            ]),
        }
    }

    fn propose(&mut self, id: JobId, attempt: Attempt, secret: String) {
        let request = InternalRaftRequest {
            authenticate: Some(InternalAuthenticateRequest {
                name: attempt.login.user.clone(),
                password: String::new(),
                simple_token: secret.clone(),
            }),
            ..InternalRaftRequest::default()
        };
        self.effects.push(Effect::Propose(id, Box::new(request)));
        let proposed = Proposed {
            attempt,
            secret,
            deadline_ms: None,
        };
        self.proposed.insert(id, proposed);
    }

    fn answer(
        &mut self,
        reply: Reply<Result<String, EtcdError>>,
        answer: Result<String, EtcdError>,
    ) {
        self.effects.push(Effect::Answer(reply, answer));
    }
}
