//! The auth tree. Values are those of etcd's buckets `auth`, `authUsers` and `authRoles`.
//!
//! ```text
//!   e          one byte: 1 if auth is on                 absent: off
//!   policies   rusdpb.PolicyRecord, which is not etcd's  absent: none
//!   r <name>   authpb.Role
//!   u <name>   authpb.User
//!   v          the auth revision, 8 bytes big-endian     absent: 1
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::ControlFlow;

use prost::Message;
use rusd_proto::authpb;
use rusd_storage::engine::{Direction, Engine, Tally, Tree, WriteBatch};

use super::Auth;
use crate::error::StateError;

pub(super) const ENABLED: u8 = b'e';
pub(super) const ROLE: u8 = b'r';
pub(super) const USER: u8 = b'u';
pub(super) const REVISION: u8 = b'v';

pub(super) fn key(kind: u8, name: &str) -> Vec<u8> {
    Tree::Auth.key(&[&[kind], name.as_bytes()].concat())
}

/// The last value of each record that has changed since the last seal. A role is stored whole, so a batch with each of
/// its versions would grow with the square of its permissions.
#[derive(Default)]
pub(crate) struct Unsealed(BTreeMap<Vec<u8>, Option<Vec<u8>>>);

impl Unsealed {
    /// None deletes the record.
    pub(super) fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.0.insert(key, value);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Moves the records into `batch`.
    pub(crate) fn write(&mut self, batch: &mut WriteBatch) {
        for (key, value) in std::mem::take(&mut self.0) {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            };
        }
    }
}

impl Auth {
    pub(crate) fn load(engine: &dyn Engine) -> Result<Self, StateError> {
        let (mut auth, mut read) = (Self::default(), Ok(()));
        let (start, end) = Tree::Auth.range();
        engine.scan(&start, &end, Direction::Forward, &mut |key, value| {
            read = auth.read(key, value);
            match read {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        read.map(|()| auth).map_err(|error| StateError::Damaged {
            tree: "auth",
            reason: error.to_string(),
        })
    }

    fn read(&mut self, key: &[u8], value: &[u8]) -> Result<(), Box<dyn Error>> {
        match (key, value) {
            ([_, ENABLED], [enabled @ (0 | 1)]) => self.enabled = *enabled == 1,
            ([_, REVISION], _) => self.revision = u64::from_be_bytes(value.try_into()?).max(1),
            ([_, name @ ..], _) if name == crate::policy::RECORD => {}
            ([_, ROLE, name @ ..], _) => {
                let role = authpb::Role::decode(value)?;
                if role.key_permission.iter().any(|it| it.key.is_empty()) {
                    tracing::warn!(
                        role = %name.escape_ascii(),
                        "a role has a permission with an empty key, which grants nothing; delete the role and \
                         create it again with the ranges that it needs"
                    );
                }
                self.set_role(str::from_utf8(name)?, Some(role));
            }
            ([_, USER, name @ ..], _) => {
                self.set_user(str::from_utf8(name)?, Some(authpb::User::decode(value)?));
            }
            _ => return Err(format!("\"{}\" is of no known kind", key.escape_ascii()).into()),
        }
        Ok(())
    }

    /// What all records add up to, whether the defaults are stored or not.
    pub(crate) fn tally(&self) -> Tally {
        let mut tally = self.records;
        tally.add(&key(ENABLED, ""), &[self.enabled.into()]);
        tally.add(&key(REVISION, ""), &self.revision.to_be_bytes());
        tally
    }
}
