//! Which permissions a request needs, and whether somebody has them.

use bytes::Bytes;
use rusd_proto::EtcdError;
use rusd_proto::apply_mode::{ApplyMode, Quirk};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest, request_op::Request};
use rusd_proto::ids::LeaseId;

use super::key_set::Union;
use super::{Auth, User, has_role};
use crate::lease::Leases;

/// Who asks. The default is nobody.
#[derive(Clone, Copy, Debug, Default)]
pub struct Identity<'a> {
    /// The name of a user, who need not exist.
    pub user: &'a str,
    /// The auth revision at which that was established.
    pub revision: u64,
}

impl<'a> Identity<'a> {
    /// Who proposed an entry.
    pub(crate) fn of(request: &'a InternalRaftRequest) -> Self {
        let header = request.header.as_ref();
        header.map_or_else(Self::default, |header| Self {
            user: &header.username,
            revision: header.auth_revision,
        })
    }
}

/// What is done with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Ranges, compares, watches, previous values.
    Read,
    /// Puts, deletes, and whatever keeps keys alive or ends them.
    Write,
}

/// What somebody may do. Each method is named after what is wanted, and its error is the reply.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    auth: &'a Auth,
    who: Identity<'a>,
    user: Option<&'a User>,
    /// Known where the log is applied.
    leases: Option<&'a Leases>,
    /// The newest, except where the log is applied.
    mode: ApplyMode,
}

impl Auth {
    /// What somebody may do, but for what depends on the keys of a lease.
    pub fn rights<'a>(&'a self, who: Identity<'a>) -> Rights<'a> {
        Rights {
            auth: self,
            who,
            user: self.users.get(who.user),
            leases: None,
            mode: ApplyMode::NEWEST,
        }
    }

    /// Whether an entry may change the keys that it would.
    pub(crate) fn admit(
        &self,
        request: &InternalRaftRequest,
        leases: &Leases,
        mode: ApplyMode,
    ) -> Result<(), EtcdError> {
        if !self.enabled {
            return Ok(());
        }
        let rights = Rights {
            leases: Some(leases),
            mode,
            ..self.rights(Identity::of(request))
        };
        request.put.iter().try_for_each(|put| rights.put(put))?;
        request.txn.iter().try_for_each(|txn| rights.txn(txn))?;
        request
            .delete_range
            .iter()
            .try_for_each(|delete| rights.delete(delete))?;
        request
            .lease_revoke
            .map_or(Ok(()), |revoke| rights.lease(revoke.id))
    }
}

impl Rights<'_> {
    /// What anybody may who has said who they are.
    pub fn authenticated(&self) -> Result<(), EtcdError> {
        match self.auth.enabled && self.who.user.is_empty() && self.who.revision == 0 {
            true => Err(EtcdError::UserEmpty),
            false => Ok(()),
        }
    }

    /// What takes the role root. The auth revision does not count here: each such change would outdate it.
    pub fn root(&self) -> Result<(), EtcdError> {
        match self.user {
            _ if !self.auth.enabled => Ok(()),
            _ if self.who.user.is_empty() => Err(EtcdError::UserEmpty),
            None => Err(EtcdError::UserNotFound),
            Some(user) if user.is_root => Ok(()),
            Some(_) => Err(EtcdError::PermissionDenied),
        }
    }

    /// A look at a user: at oneself, or as root.
    pub fn see_user(&self, name: &str) -> Result<(), EtcdError> {
        match self.who.user == name {
            true => Ok(()),
            false => self.root(),
        }
    }

    /// A look at a role: at one's own, or as root.
    pub fn see_role(&self, role: &str) -> Result<(), EtcdError> {
        match self.user {
            Some(user) if has_role(&user.record, role) => Ok(()),
            _ => self.root(),
        }
    }

    /// Access to all of a range.
    pub fn range(&self, access: Access, key: &[u8], range_end: &[u8]) -> Result<(), EtcdError> {
        self.keys(access, |permitted| permitted.covers(key, range_end))
    }

    fn keys(&self, access: Access, are_in: impl Fn(&Union<'_>) -> bool) -> Result<(), EtcdError> {
        let covers = |user| self.auth.with_keys(user, access, &are_in);
        match self.user {
            _ if !self.auth.enabled => Ok(()),
            _ if self.who.revision == 0 => Err(EtcdError::UserEmpty),
            _ if self.who.revision < self.auth.revision => Err(EtcdError::AuthOldRevision),
            Some(user) if user.is_root || covers(user) => Ok(()),
            _ => Err(EtcdError::PermissionDenied),
        }
    }

    /// Access to the keys of a lease, which root has at any revision.
    pub fn leased<'k>(
        &self,
        access: Access,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> Result<(), EtcdError> {
        let mut keys = keys.into_iter();
        self.root()
            .or_else(|_| keys.try_for_each(|key| self.range(access, key, b"")))
    }

    /// The verdict of [`leased`](Self::leased) on all keys of a lease. It looks at one key in each permitted range.
    pub fn lease_in(&self, access: Access, leases: &Leases, id: LeaseId) -> Result<(), EtcdError> {
        self.leased_in_order(access, |from| leases.keys_from(id, from)?.next())
    }

    /// `first_from` gives the first key of the lease at or after a bound.
    pub(super) fn leased_in_order<'k>(
        &self,
        access: Access,
        first_from: impl Fn(Bytes) -> Option<&'k Bytes>,
    ) -> Result<(), EtcdError> {
        if self.root().is_ok() || first_from(Bytes::new()).is_none() {
            return Ok(());
        }
        self.keys(access, |permitted| permitted.covers_all(&first_from))
    }

    /// A put (KV-P03, KV-P06).
    pub fn put(&self, put: &pb::PutRequest) -> Result<(), EtcdError> {
        self.write(&put.key, b"", put.prev_kv)?;
        self.lease(put.lease)
    }

    /// A delete.
    pub fn delete(&self, delete: &pb::DeleteRangeRequest) -> Result<(), EtcdError> {
        self.write(&delete.key, &delete.range_end, delete.prev_kv)
    }

    /// A transaction, whichever branches it will take (KV-T12).
    pub fn txn(&self, txn: &pb::TxnRequest) -> Result<(), EtcdError> {
        for compare in &txn.compare {
            self.range(Access::Read, &compare.key, &compare.range_end)?;
        }
        let mut operations = txn.success.iter().chain(&txn.failure);
        operations.try_for_each(|operation| match &operation.request {
            Some(Request::RequestRange(range)) => {
                self.range(Access::Read, &range.key, &range.range_end)
            }
            Some(Request::RequestPut(put)) if self.mode.has(Quirk::TxnPutUnchecked) => {
                self.range(Access::Write, &put.key, b"")
            }
            Some(Request::RequestPut(put)) => self.put(put),
            Some(Request::RequestDeleteRange(delete)) => self.delete(delete),
            Some(Request::RequestTxn(_)) if self.mode.has(Quirk::NestedTxnUnchecked) => Ok(()),
            Some(Request::RequestTxn(nested)) => self.txn(nested),
            None => Ok(()),
        })
    }

    fn write(&self, key: &[u8], range_end: &[u8], reads_previous: bool) -> Result<(), EtcdError> {
        if reads_previous {
            self.range(Access::Read, key, range_end)?;
        }
        self.range(Access::Write, key, range_end)
    }

    fn lease(&self, id: i64) -> Result<(), EtcdError> {
        self.leases.map_or(Ok(()), |leases| {
            self.lease_in(Access::Write, leases, LeaseId(id))
        })
    }
}
