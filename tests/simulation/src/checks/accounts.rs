//! A model of users and passwords, and the checks of logins and tokens against it.

use base64::prelude::{BASE64_STANDARD, Engine};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use std::collections::BTreeMap;

/// The user who logs in. Root only administers.
pub const USER: &str = "ann";

/// Stands in for bcrypt: a hash is its password, `#` and a salt.
pub fn matches(password: &[u8], hash: &[u8]) -> bool {
    hash.starts_with(&[password, b"#"].concat())
}

/// Users and passwords after an entry.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub enabled: bool,
    pub root_has_role: bool,
    pub hashes: BTreeMap<String, Vec<u8>>,
    /// One less than the auth revision.
    changes: u64,
}

impl State {
    fn admits(&self, password: &str) -> bool {
        let hash = self.hashes.get(USER);
        self.enabled && hash.is_some_and(|hash| matches(password.as_bytes(), hash))
    }

    /// Whether the entry succeeds; None if it is not about auth.
    fn apply(&mut self, request: &InternalRaftRequest) -> Option<bool> {
        let decode = |hash: &str| BASE64_STANDARD.decode(hash).unwrap();
        let (succeeds, counts) = if let Some(login) = &request.authenticate {
            (self.enabled && self.hashes.contains_key(&login.name), false)
        } else if let Some(add) = &request.auth_user_add {
            let is_new = !self.hashes.contains_key(&add.name);
            let entry = self.hashes.entry(add.name.clone());
            entry.or_insert(decode(&add.hashed_password));
            (is_new, is_new)
        } else if let Some(change) = &request.auth_user_change_password {
            let hash = self.hashes.get_mut(&change.name);
            let changed = hash.map(|hash| *hash = decode(&change.hashed_password));
            (changed.is_some(), changed.is_some())
        } else if let Some(delete) = &request.auth_user_delete {
            let existed = self.hashes.remove(&delete.name).is_some();
            (existed, existed)
        } else if request.auth_user_grant_role.is_some() {
            // The administrator asks for this and the next only when the step before is in the log.
            (true, !std::mem::replace(&mut self.root_has_role, true))
        } else if request.auth_enable.is_some() {
            self.enabled = true;
            (true, false)
        } else {
            request.auth_disable?;
            (true, std::mem::take(&mut self.enabled))
        };
        self.changes += u64::from(counts);
        Some(succeeds)
    }
}

/// See the module.
pub struct Accounts {
    /// By the entry from which each holds.
    states: BTreeMap<u64, State>,
    /// The simple tokens that clients have, each with the index of its login.
    pub tokens: Vec<(String, u64)>,
}

impl Default for Accounts {
    fn default() -> Self {
        Self {
            states: [(0, State::default())].into(),
            tokens: Vec::new(),
        }
    }
}

impl Accounts {
    pub fn newest(&self) -> &State {
        self.states.values().next_back().unwrap()
    }

    /// The state after an entry, and each later one.
    fn since(&self, index: u64) -> impl Iterator<Item = (&u64, &State)> {
        let (first, _) = self.states.range(..=index).next_back().unwrap();
        self.states.range(first..)
    }

    /// Whether the entry succeeds; None if it is not about auth.
    pub fn apply(&mut self, index: u64, request: &InternalRaftRequest) -> Option<bool> {
        let mut state = self.newest().clone();
        let succeeds = state.apply(request)?;
        self.states.insert(index, state);
        Some(succeeds)
    }

    /// A login that began when entry `known` was acknowledged has its answer. A signed token is its auth revision.
    pub fn answered(&mut self, password: &str, known: u64, answer: Result<String, EtcdError>) {
        let token = match answer {
            Ok(token) => token,
            Err(EtcdError::AuthFailed | EtcdError::AuthNotEnabled) => {
                let was_wrong = self.since(known).any(|(_, state)| !state.admits(password));
                return assert!(was_wrong, "a login with the right password is refused");
            }
            Err(_) => return,
        };
        let was_right = if let Some((_, number)) = token.split_once('.') {
            let index = number.parse::<u64>().unwrap() + 1;
            self.tokens.push((token, index));
            index > known && self.states[&index].admits(password)
        } else {
            let revision: u64 = token.parse().unwrap();
            self.since(known)
                .any(|(_, state)| state.changes + 1 == revision && state.admits(password))
        };
        assert!(
            was_right,
            "a token is issued for an old password: {password}"
        );
    }

    /// A member that has applied entry `applied` accepts the token of the login at `login`.
    pub fn accepted(&self, login: u64, applied: u64) {
        let hash = self.states[&login].hashes.get(USER);
        let mut meanwhile = self.since(login).take_while(|(at, _)| **at <= applied);
        assert!(
            login <= applied
                && meanwhile.all(|(_, state)| state.enabled && state.hashes.get(USER) == hash),
            "the token of entry {login} is accepted at entry {applied}"
        );
    }
}
