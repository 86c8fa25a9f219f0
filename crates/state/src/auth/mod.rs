//! Users, roles, and who may do what.
//!
//! One value answers twice. Handlers ask the newest published [`Auth`]; the state machine asks its own when it applies
//! an entry, for the user and the auth revision in the entry's header. So a write that races with the revocation of its
//! permission is decided by their order in the log, on every member alike.
//!
//! Passwords are only seen as hashes here, and tokens are no part of the state.
//!
//! The tables are persistent: a change copies O(log n) nodes, and shares the rest with the published values.

mod changes;
mod grants;
mod key_set;
mod order;
mod record;
mod rules;
mod tables;
#[cfg(test)]
mod tests;
mod withdrawals;

pub(crate) use record::Unsealed;
pub use rules::{Access, Identity, Rights};

use std::fmt;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use rusd_proto::authpb::{self, permission::Type};
use rusd_proto::{EtcdError, request::ROOT};
use rusd_storage::engine::Tally;

use grants::{Grants, Merged};

/// Where the newest [`Auth`] is published. That is done before the keys of the same entries are: whoever has read keys
/// and then finds the auth revision unchanged has read nothing that was written after a revocation.
pub type AuthViews = Arc<ArcSwap<Auth>>;

/// Identifies one setting of a user's password: the start of the SHA-256 of its salted hash. It lacks the salt, so it
/// allows no guessing of the password.
pub type Fingerprint = [u8; 16];

/// Users and roles as of one entry.
#[derive(Clone)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    users: RedBlackTreeMapSync<Arc<str>, User>,
    roles: RedBlackTreeMapSync<Arc<str>, Role>,
    /// Each role with each user who holds it. The role need not exist.
    holders: RedBlackTreeSetSync<(Box<str>, Arc<str>)>,
    /// Of the records of users and roles.
    records: Tally,
    heap_bytes: u64,
    withdrawals: u64,
}

impl PartialEq for Auth {
    /// Compares what is replicated.
    fn eq(&self, other: &Self) -> bool {
        self.tally() == other.tally()
    }
}

struct User {
    record: authpb::User,
    fingerprint: Fingerprint,
    is_root: bool,
    /// A cache, for a user with many roles.
    merged: ArcSwapOption<Merged>,
}

/// All its holders share it.
struct Role {
    record: authpb::Role,
    grants: Grants,
}

/// What an entry means for simple tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// A user has logged in.
    Issued {
        /// Who.
        user: String,
        /// The random part of the token.
        secret: String,
    },
    /// Those of this user end.
    EndedFor(String),
    /// The one with this number ends.
    SignedOut(u64),
    /// All end.
    Ended,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            enabled: false,
            // 0 is that of a caller who is nobody.
            revision: 1,
            users: RedBlackTreeMapSync::default(),
            roles: RedBlackTreeMapSync::default(),
            holders: RedBlackTreeSetSync::default(),
            records: Tally::default(),
            heap_bytes: 0,
            withdrawals: 0,
        }
    }
}

impl fmt::Debug for Auth {
    /// Without the hashes of passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth")
            .field("enabled", &self.enabled)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

impl Auth {
    /// Whether permissions are checked.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Counts the changes of users and roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The names of the users, in order.
    pub fn users(&self) -> Vec<String> {
        self.users.keys().map(ToString::to_string).collect()
    }

    /// The names of the roles, in order.
    pub fn roles(&self) -> Vec<String> {
        self.roles.keys().map(ToString::to_string).collect()
    }

    /// The roles of a user, in order.
    pub fn roles_of(&self, user: &str) -> Result<&[String], EtcdError> {
        Ok(&self.user(user)?.roles)
    }

    /// The hash of a user's password, also while auth is off. None if there is no such user.
    pub fn stored_hash(&self, user: &str) -> Option<Bytes> {
        self.user(user).ok().map(|user| user.password.clone())
    }

    /// What a role permits, in the order of the keys.
    pub fn permissions_of(&self, role: &str) -> Result<Vec<authpb::Permission>, EtcdError> {
        let granted = &self.role(role)?.key_permission;
        if role != ROOT {
            return Ok(granted.clone());
        }
        Ok(vec![authpb::Permission {
            perm_type: Type::Readwrite as i32,
            key: Bytes::new(),
            range_end: Bytes::from_static(b"\0"),
        }])
    }

    /// The hash that a password has to match; None if there is no such user.
    pub fn password_hash(&self, user: &str) -> Result<Option<Bytes>, EtcdError> {
        match self.user(user) {
            _ if !self.enabled => Err(EtcdError::AuthNotEnabled),
            Ok(user) if !has_password(user) => Err(EtcdError::NoPasswordUser),
            user => Ok(user.ok().map(|user| user.password.clone())),
        }
    }

    /// That of a user's password. None if there is no such user.
    pub fn fingerprint(&self, user: &str) -> Option<Fingerprint> {
        Some(self.users.get(user)?.fingerprint)
    }

    fn user(&self, name: &str) -> Result<&authpb::User, EtcdError> {
        Ok(&self.users.get(name).ok_or(EtcdError::UserNotFound)?.record)
    }

    fn role(&self, name: &str) -> Result<&authpb::Role, EtcdError> {
        Ok(&self.roles.get(name).ok_or(EtcdError::RoleNotFound)?.record)
    }
}

fn has_password(user: &authpb::User) -> bool {
    !user.options.is_some_and(|options| options.no_password)
}

fn has_role(user: &authpb::User, role: &str) -> bool {
    finds_role(user, role) || user.roles.iter().any(|held| held == role)
}

/// The roles of `user` that `other` lacks.
fn roles_beyond<'a>(
    user: Option<&'a User>,
    other: Option<&'a User>,
) -> impl Iterator<Item = &'a str> {
    let roles = user.into_iter().flat_map(|user| &user.record.roles);
    let is_lacking = move |role: &&str| other.is_none_or(|other| !has_role(&other.record, role));
    roles.map(String::as_str).filter(is_lacking)
}

/// As [`has_role`], for the checks in which etcd relies on the roles being sorted.
fn finds_role(user: &authpb::User, role: &str) -> bool {
    let at = order::search(&user.roles, |held| held.as_str() < role);
    user.roles.get(at).is_some_and(|held| held == role)
}
