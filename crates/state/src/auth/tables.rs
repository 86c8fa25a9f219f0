//! Changes one user or one role, and with it the holders, the tally, the memory and the withdrawals.

use std::sync::Arc;

use prost::Message;
use rusd_proto::{authpb, request::ROOT};
use sha2::{Digest, Sha256};

use super::record::{ROLE, USER, key};
use super::{Auth, Grants, Merged, Role, User, finds_role, roles_beyond};

/// The memory of a user or a role, apart from its lists and its strings.
const RECORD_BYTES: usize = 400;
/// The same for a role in a user's list, with its place among the holders.
const HOLDING_BYTES: usize = 200;
/// The same for a permission, with its intervals.
const PERMISSION_BYTES: usize = 300;
/// Names are held twice. A record is also encoded whole for each change.
const COPIES: usize = 3;

impl Auth {
    /// An estimate of the memory of users and roles.
    pub fn heap_bytes(&self) -> u64 {
        self.heap_bytes
    }

    /// Replaces a user, or with None deletes it. Returns the encoded record.
    pub(super) fn set_user(&mut self, name: &str, record: Option<authpb::User>) -> Option<Vec<u8>> {
        let (name, new) = (Arc::<str>::from(name), record.map(User::new));
        let old = self.users.get(&name);
        let withdraws = self.enabled && old.is_some_and(|old| self.loses(old, new.as_ref()));
        for role in roles_beyond(old, new.as_ref()) {
            self.holders.remove_mut(&(role.into(), name.clone()));
        }
        for role in roles_beyond(new.as_ref(), old) {
            self.holders.insert_mut((role.into(), name.clone()));
        }
        let [before, after] = [old, new.as_ref()].map(|user| user.map(User::measure));
        let encoded = self.count(&key(USER, &name), before, after);
        self.withdrawals += u64::from(withdraws);
        match new {
            Some(user) => self.users.insert_mut(name, user),
            None => drop(self.users.remove_mut(&name)),
        }
        encoded
    }

    /// As [`set_user`](Self::set_user), for a role. It touches no holder.
    pub(super) fn set_role(&mut self, name: &str, record: Option<authpb::Role>) -> Option<Vec<u8>> {
        let new = record.map(|record| Role {
            grants: Grants::of(record.key_permission.iter()),
            record,
        });
        let withdraws = self.enabled && self.narrows(name, new.as_ref());
        let [before, after] = [self.roles.get(name), new.as_ref()].map(|it| it.map(Role::measure));
        let encoded = self.count(&key(ROLE, name), before, after);
        self.withdrawals += u64::from(withdraws);
        match new {
            Some(role) => self.roles.insert_mut(name.into(), role),
            None => drop(self.roles.remove_mut(name)),
        }
        encoded
    }

    fn count(&mut self, key: &[u8], old: Option<Measure>, new: Option<Measure>) -> Option<Vec<u8>> {
        if let Some(old) = old {
            self.records.remove(key, &old.encoded);
            self.heap_bytes -= old.heap_bytes();
        }
        let new = new?;
        self.records.add(key, &new.encoded);
        self.heap_bytes += new.heap_bytes();
        Some(new.encoded)
    }

    /// The users who hold a role, in order.
    pub(super) fn holders<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let pairs = self.holders.range((role.into(), Arc::from(""))..);
        pairs.map_while(move |(held, user)| (**held == *role).then_some(user))
    }

    /// Panics unless somebody can administer, and what is derived from the records is current.
    pub(crate) fn check(&self) {
        let has_root = self.users.get(ROOT).is_some_and(|root| root.is_root);
        assert!(has_root || !self.enabled, "auth is on without root");
        let mut anew = Self::default();
        for (name, role) in &self.roles {
            anew.set_role(name, Some(role.record.clone()));
        }
        for (name, user) in &self.users {
            anew.set_user(name, Some(user.record.clone()));
        }
        assert_eq!(
            (self.records, self.heap_bytes, &self.holders),
            (anew.records, anew.heap_bytes, &anew.holders),
            "the sums or the holders are stale"
        );
    }
}

/// What a user or a role adds to the sums.
struct Measure {
    encoded: Vec<u8>,
    list_bytes: usize,
}

impl Measure {
    fn heap_bytes(&self) -> u64 {
        (RECORD_BYTES + self.list_bytes + COPIES * self.encoded.len()) as u64
    }
}

impl User {
    fn new(record: authpb::User) -> Self {
        let digest = Sha256::digest(&record.password);
        Self {
            fingerprint: std::array::from_fn(|at| digest[at]),
            is_root: finds_role(&record, ROOT),
            merged: Default::default(),
            record,
        }
    }

    fn measure(&self) -> Measure {
        let roles = self.record.roles.len();
        Measure {
            encoded: self.record.encode_to_vec(),
            list_bytes: roles * HOLDING_BYTES + Merged::bytes_max(roles),
        }
    }
}

impl Role {
    fn measure(&self) -> Measure {
        Measure {
            encoded: self.record.encode_to_vec(),
            list_bytes: self.record.key_permission.len() * PERMISSION_BYTES,
        }
    }
}
