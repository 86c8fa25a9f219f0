//! Golden scripts of the auth actor's core: `scripts/` holds them.
//!
//! Auth is on, and the hash of `ann` is `pw#1`. A hash matches the password in front of its `#`. There is one worker.
//!
//! ```text
//!   new none|simple|signed                  another core; simple tokens last 300 s
//!   login USER PASSWORD [host=N] [times=N]  requests, numbered from 1
//!   hash PASSWORD
//!   cancel REQUEST                          its client goes away
//!   bcrypt                                  the worker finishes its task
//!   apply, fail                             the oldest proposal is applied, or refused by Raft
//!   passwd HASH, delete, disable            root changes or deletes ann, or turns auth off
//!   tick MS
//! ```

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::{Accounts, Answer};
use goldenscript::{Command, Context};
use rusd_auth::core::{Core, Effect, JobId, Task};
use rusd_auth::{AuthConfig, TokenKind};
use rusd_kit::Args;
use rusd_messages::Reply;
use rusd_messages::auth::{HashPassword, Password};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{AuthDisableRequest, InternalRaftRequest};
use std::collections::VecDeque;
use std::error::Error;
use std::fmt::Write;

struct Runner {
    core: Core,
    accounts: Accounts,
    answers: Vec<Option<Answer>>,
    tasks: VecDeque<(JobId, Task)>,
    proposals: VecDeque<(JobId, Box<InternalRaftRequest>)>,
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap()
}

impl Runner {
    fn new(kind: &str) -> Self {
        let tokens = match kind {
            "none" => TokenKind::None,
            "signed" => TokenKind::Signed,
            _ => TokenKind::Simple { ttl_ms: 300_000 },
        };
        Self {
            core: Core::new(AuthConfig { tokens, workers: 1 }),
            accounts: Accounts::new(),
            answers: Vec::new(),
            tasks: VecDeque::new(),
            proposals: VecDeque::new(),
        }
    }

    fn hash(&mut self, password: &str) {
        let (reply, answer) = Reply::channel();
        self.answers.push(Some(answer));
        self.core.hash_password(HashPassword {
            source: common::source(0),
            password: Password::new(password),
            reply,
        });
    }

    fn bcrypt(&mut self) {
        let (id, task) = self.tasks.pop_front().expect("a task was started");
        let outcome = match task {
            Task::Hash(password) => Ok([password.as_bytes(), b"#salt"].concat().into()),
            Task::Verify(password, hash) => hash
                .filter(|hash| hash.starts_with(&[password.as_bytes(), b"#"].concat()))
                .ok_or(EtcdError::AuthFailed),
        };
        let (secret, auth) = (format!("secret{}", id.0), self.accounts.0.auth());
        self.core.bcrypt_done(id, outcome, secret, auth);
    }

    fn settle(&mut self, is_applied: bool) {
        let (id, request) = self.proposals.pop_front().expect("a login was proposed");
        let result = match is_applied {
            true => self.accounts.apply(&request),
            false => Err(EtcdError::NoLeader),
        };
        self.core.applied(id, result, self.accounts.0.auth());
    }

    /// Returns the line that shows the effect. An answer is shown when its client has it.
    fn perform(&mut self, effect: Effect) -> Option<String> {
        Some(match effect {
            Effect::Bcrypt(id, task) => {
                let line = match &task {
                    Task::Hash(password) => format!("hash {}", text(password.as_bytes())),
                    Task::Verify(password, hash) => {
                        let hash = hash.as_deref().map_or("nothing", text);
                        format!("verify {} against {hash}", text(password.as_bytes()))
                    }
                };
                self.tasks.push_back((id, task));
                line
            }
            Effect::Propose(id, request) => {
                let login = request.authenticate.clone().unwrap();
                assert_eq!(login.password, "");
                self.proposals.push_back((id, request));
                format!("propose {} with {}", login.name, login.simple_token)
            }
            Effect::Sign { login, reply } => {
                let (user, revision) = (login.user, login.revision);
                assert_eq!(login.password, self.accounts.0.auth().fingerprint(&user));
                reply.send(Ok("jwt".to_owned()));
                format!("sign {user} at revision {revision}")
            }
            Effect::Answer(reply, answer) => {
                reply.send(answer);
                return None;
            }
            Effect::LoginFailed { user, remote } => {
                let user = user.as_deref().unwrap_or("an unknown user");
                format!("log a failed login of {user} from {remote}")
            }
            Effect::ReloadKeys => "reload keys".to_owned(),
            Effect::ExpireTokens(before_ms) => format!("expire tokens unused since {before_ms}"),
        })
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let args = Args::new(command);
        match args.name() {
            "new" => *self = Self::new(args.word(0)),
            "login" => {
                for _ in 0..args.option::<usize>("times").max(1) {
                    let (login, answer) =
                        common::login(args.word(0), args.word(1), args.option("host"));
                    self.answers.push(Some(answer));
                    self.core.log_in(login, self.accounts.0.auth());
                }
            }
            "hash" => self.hash(args.word(0)),
            "cancel" => self.answers[args.number::<usize>(0) - 1] = None,
            "bcrypt" => self.bcrypt(),
            "apply" => self.settle(true),
            "fail" => self.settle(false),
            "passwd" => self.accounts.set_hash(args.word(0)),
            "delete" => self.accounts.change(|entry| {
                entry.auth_user_delete.get_or_insert_default().name = "ann".into();
            }),
            "disable" => self.accounts.change(|entry| {
                entry.auth_disable = Some(AuthDisableRequest {});
            }),
            "tick" => self.core.tick(args.number(0)),
            other => return Err(format!("unknown command {other}").into()),
        }
        let mut output = String::new();
        for effect in self.core.effects() {
            if let Some(line) = self.perform(effect) {
                writeln!(output, "-> {line}")?;
            }
        }
        for (number, waiting) in (1..).zip(&mut self.answers) {
            if let Some(answer) = waiting.as_mut().and_then(Answer::now) {
                writeln!(output, "request {number}: {:?}", answer?)?;
                *waiting = None;
            }
        }
        Ok(output)
    }
}

rusd_kit::run_dir!("tests/scripts", Runner::new("simple"), [
    a_03_changes_during_a_login
    a_03_fair_queue
    a_03_refusals
    a_04_simple_tokens
    a_05_signed_tokens
    a_16_hashes
]);
