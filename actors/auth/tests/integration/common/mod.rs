//! A real state machine that publishes users and roles. A user's hash is any text that the test chooses.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use rusd_messages::auth::{Login, Password, Source};
use rusd_messages::{Index, Pending, Reply, Term};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::{ApplyResult, EtcdError};
use rusd_state::{Entry, EntryKind, StateMachine};
use rusd_storage::engine::Memory;
use rusd_storage::{MvccOptions, MvccStore};
use std::sync::Arc;

pub type Answer = Pending<Result<String, EtcdError>>;

pub const TIMEOUT_MS: u64 = 7_000;

pub struct Accounts(pub StateMachine);

impl Accounts {
    /// Auth is on. The hash of `ann` is `pw#1`, and `root` has no password.
    pub fn new() -> Self {
        let store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
        let mut accounts = Self(StateMachine::open(store).unwrap());
        for name in ["root", "ann"] {
            accounts.change(|entry| {
                let add = entry.auth_user_add.get_or_insert_default();
                add.name = name.into();
                add.options.get_or_insert_default().no_password = name == "root";
            });
        }
        accounts.set_hash("pw#1");
        let (user, role) = ("root".into(), "root".into());
        let grant = pb::AuthUserGrantRoleRequest { user, role };
        accounts.change(|entry| entry.auth_user_grant_role = Some(grant));
        accounts.change(|entry| entry.auth_enable = Some(pb::AuthEnableRequest {}));
        accounts
    }

    /// Changes the password of `ann`.
    pub fn set_hash(&mut self, hash: &str) {
        self.change(|entry| {
            let change = entry.auth_user_change_password.get_or_insert_default();
            change.name = "ann".into();
            change.hashed_password = BASE64_STANDARD.encode(hash);
        });
    }

    /// Applies an entry of root.
    pub fn change(&mut self, fill: impl FnOnce(&mut InternalRaftRequest)) {
        let mut request = InternalRaftRequest::default();
        request.header.get_or_insert_default().username = "root".into();
        fill(&mut request);
        self.apply(&request).unwrap();
    }

    pub fn apply(&mut self, request: &InternalRaftRequest) -> ApplyResult {
        let entry = Entry {
            index: Index(self.0.applied().0.0 + 1),
            term: Term(1),
            kind: EntryKind::Request,
            data: request.encode_to_vec().into(),
            wanted: true,
        };
        let applied = self.0.apply(entry).unwrap().unwrap();
        self.0.seal();
        self.0.publish();
        applied.result
    }
}

pub fn source(host: u8) -> Source {
    Source {
        address: Some([192, 0, 2, host].into()),
        connection: 1,
    }
}

pub fn login(user: &str, password: &str, host: u8) -> (Login, Answer) {
    let (reply, answer) = Reply::channel();
    let login = Login {
        source: source(host),
        remote: format!("host {host}"),
        user: user.to_owned(),
        password: Password::new(password),
        timeout_ms: TIMEOUT_MS,
        reply,
    };
    (login, answer)
}
