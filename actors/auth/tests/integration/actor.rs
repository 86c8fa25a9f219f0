//! The shell, with probes in place of Raft and the bcrypt workers, and time made by hand.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common;

use common::{Accounts, Answer, TIMEOUT_MS};
use prost::Message;
use rusd_auth::core::Task;
use rusd_auth::{AuthConfig, Jwt, Links, Ports, SigningKeys, TokenKind, Work};
use rusd_messages::auth::{HashPassword, Password, ReloadKeys, SignedLogin, TokenVerifier};
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::raft::Propose;
use rusd_messages::{Dropped, Index, MemberId, Port, Probe, Proposer, Reply, Stop, Tick};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::request::RequestIds;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const SIMPLE: TokenKind = TokenKind::Simple { ttl_ms: 1_000 };

struct World {
    ports: Ports,
    raft: Probe<Propose>,
    workers: Probe<Work>,
    accounts: Accounts,
    tokens: Arc<SimpleTokens>,
    keys: Arc<SigningKeys>,
    /// Stands for the key file.
    key_file: Arc<Mutex<Arc<Jwt>>>,
}

fn key(byte: u8) -> Arc<Jwt> {
    Arc::new(Jwt::new("HS256".parse().unwrap(), Some(&[byte; 32]), None).unwrap())
}

/// Runs `test` beside an actor with two workers. The test blocks, so it gets a plain thread.
fn with_actor(kind: TokenKind, test: impl FnOnce(World) + Send + 'static) {
    actix::System::new().block_on(async move {
        let arbiter = actix::Arbiter::new();
        let (propose, raft) = Port::probe(1);
        let (work, workers) = Port::probe(2);
        let (accounts, tokens) = (Accounts::new(), Arc::<SimpleTokens>::default());
        let key_file = Arc::new(Mutex::new(key(1)));
        let file = key_file.clone();
        let load = move || file.lock().unwrap().clone();
        let keys = Arc::new(SigningKeys::new(load, Duration::from_secs(3_600)));
        let config = AuthConfig {
            tokens: kind,
            workers: 2,
        };
        let links = Links {
            proposer: Proposer::new(propose, Arc::new(RequestIds::new(MemberId(1), 0))),
            workers: work,
            auth: accounts.0.auth_views(),
            tokens: tokens.clone(),
        };
        let (mailbox, ports) = rusd_auth::mailbox();
        rusd_auth::start(
            mailbox,
            &arbiter.handle(),
            config,
            Some(keys.clone()),
            links,
        );
        let world = World {
            ports,
            raft,
            workers,
            accounts,
            tokens,
            keys,
            key_file,
        };
        let done = std::thread::scope(|scope| scope.spawn(move || test(world)).join());
        arbiter.stop();
        done.expect("the test's thread ends well");
    });
}

impl World {
    fn log_in(&self) -> Answer {
        let (login, answer) = common::login("ann", "pw", 1);
        self.ports.login.tell(login).unwrap();
        answer
    }

    /// A worker finds that the password matches.
    fn verify(&self) {
        let Work { task, reply } = self.workers.wait(TIMEOUT).unwrap();
        let Task::Verify(_, Some(hash)) = task else {
            unreachable!("{task:?}");
        };
        reply.send(Ok(hash));
    }

    /// Returns when the actor has handled the tick, and every message before it.
    fn tick(&self, now_ms: u64) {
        self.ports.tick.deliver(Tick { now_ms }).unwrap();
        let (reply, answer) = Reply::channel();
        let too_long = HashPassword {
            source: common::source(1),
            password: Password::new(&"x".repeat(73)),
            reply,
        };
        self.ports.hash_password.tell(too_long).unwrap();
        assert_eq!(answer.wait(), Ok(Err(EtcdError::PasswordTooLong)));
    }
}

#[test]
fn a_04_a_login_goes_through_a_worker_and_the_log() {
    with_actor(SIMPLE, |mut world| {
        let answer = world.log_in();
        world.verify();
        let proposal = world.raft.wait(TIMEOUT).unwrap();
        let request = InternalRaftRequest::decode(proposal.data).unwrap();
        proposal.reply.send(world.accounts.apply(&request));
        let login = request.authenticate.unwrap();
        assert_eq!((&*login.name, &*login.password), ("ann", ""));
        assert_eq!(login.simple_token.len(), 16);
        assert_eq!(answer.wait(), Ok(Ok(format!("{}.5", login.simple_token))));
    });
}

#[test]
fn a_03_the_newest_password_is_read_when_the_login_is_applied() {
    with_actor(SIMPLE, |mut world| {
        let answer = world.log_in();
        world.verify();
        let proposal = world.raft.wait(TIMEOUT).unwrap();
        world.accounts.set_hash("new#2");
        let request = InternalRaftRequest::decode(proposal.data).unwrap();
        proposal.reply.send(world.accounts.apply(&request));
        let again = world.workers.wait(TIMEOUT).unwrap();
        assert!(matches!(again.task, Task::Verify(_, Some(hash)) if hash == "new#2"));
        again.reply.send(Err(EtcdError::AuthFailed));
        assert_eq!(answer.wait(), Ok(Err(EtcdError::AuthFailed)));
    });
}

#[test]
fn a_03_each_worker_gets_one_task_at_a_time() {
    with_actor(SIMPLE, |world| {
        let [first, _second, _third] = [(); 3].map(|()| world.log_in());
        world.tick(0);
        let mut tasks = world.workers.all();
        assert_eq!(tasks.len(), 2);
        drop(tasks.remove(0));
        assert_eq!(first.wait(), Ok(Err(EtcdError::Stopped)));
        assert!(world.workers.wait(TIMEOUT).is_some());
    });
}

#[test]
fn g_13_a_login_is_answered_when_raft_is_stalled_or_full() {
    with_actor(SIMPLE, |world| {
        let stalled = world.log_in();
        world.verify();
        let refused = world.log_in();
        world.verify();
        assert_eq!(refused.wait(), Ok(Err(EtcdError::TooManyRequests)));
        world.tick(0);
        world.tick(TIMEOUT_MS);
        assert_eq!(stalled.wait(), Ok(Err(EtcdError::Timeout)));
    });
}

#[test]
fn a_04_a_tick_removes_expired_tokens_and_no_others() {
    with_actor(SIMPLE, |world| {
        world.tokens.issue(Index(1), "ann", "old", 999);
        world.tokens.issue(Index(2), "ann", "new", 1_000);
        world.tick(2_000);
        let is_known = |token: &str| world.tokens.user(token.as_bytes(), 0, u64::MAX).is_some();
        assert_eq!(["old.0", "new.1"].map(is_known), [false, true]);
    });
}

#[test]
fn a_05_a_new_key_is_published_by_a_login_a_tick_or_a_request() {
    with_actor(TokenKind::Signed, |world| {
        let is_published = |byte| {
            let login = SignedLogin {
                user: "ann".into(),
                revision: 1,
                password: None,
            };
            let token = key(byte).sign(&login, 1 << 40).unwrap();
            world.keys.verify(token.as_bytes()).is_some()
        };
        *world.key_file.lock().unwrap() = key(2);
        assert_eq!([1, 2].map(is_published), [true, false]);
        let answer = world.log_in();
        world.verify();
        let token = answer.wait().unwrap().unwrap();
        assert_eq!([1, 2].map(is_published), [false, true]);
        let login = world.keys.verify(token.as_bytes()).unwrap();
        assert_eq!((&*login.user, login.revision), ("ann", 5));
        assert!(login.password.is_some());
        assert!(world.raft.next().is_none());

        *world.key_file.lock().unwrap() = key(3);
        world.tick(0);
        assert_eq!([2, 3].map(is_published), [false, true]);

        *world.key_file.lock().unwrap() = key(4);
        let (reply, reloaded) = Reply::channel();
        world.ports.reload_keys.tell(ReloadKeys { reply }).unwrap();
        reloaded.wait().unwrap();
        assert_eq!([3, 4].map(is_published), [false, true]);
    });
}

#[test]
fn a_stop_drops_the_logins_that_wait() {
    with_actor(SIMPLE, |world| {
        let answer = world.log_in();
        let (reply, stopped) = Reply::channel();
        world.ports.stop.tell(Stop { reply }).unwrap();
        assert_eq!(stopped.wait(), Ok(()));
        assert_eq!(answer.wait(), Err(Dropped));
    });
}
