//! The keys that roles grant. Each role has its own sets, and a check reads those of the user's roles in place.
//!
//! A user with many roles also caches one set for all its small roles, so that a check need not visit each. Large roles
//! are never copied, so the cache is proportional to the user's own record.

use std::sync::Arc;

use rusd_proto::authpb::{Permission, permission::Type};

use super::key_set::{KeySet, Union};
use super::{Access, Auth, User};

/// A user with more roles has a cache.
const FEW_ROLES: usize = 8;
/// A role with more permissions is left out of it.
const FEW_PERMISSIONS: usize = 4;
/// An interval in each of the two sets.
const MERGED_PERMISSION_BYTES: usize = 128;

/// What some permissions come to.
pub(super) struct Grants {
    pub(super) readable: KeySet,
    writable: KeySet,
}

impl Grants {
    pub(super) fn of<'a>(permissions: impl Iterator<Item = &'a Permission> + Clone) -> Self {
        let keys = |wanted: Type| {
            let kinds = [wanted as i32, Type::Readwrite as i32];
            KeySet::of((permissions.clone()).filter(|it| kinds.contains(&it.perm_type)))
        };
        Self {
            readable: keys(Type::Read),
            writable: keys(Type::Write),
        }
    }

    fn keys(&self, access: Access) -> &KeySet {
        match access {
            Access::Read => &self.readable,
            Access::Write => &self.writable,
        }
    }
}

/// The roles of one user at one auth revision.
pub(super) struct Merged {
    revision: u64,
    small: Grants,
    large: Vec<String>,
}

impl Merged {
    /// Its memory at most, for a user with so many roles.
    pub(super) fn bytes_max(roles: usize) -> usize {
        match roles {
            ..=FEW_ROLES => 0,
            _ => roles * FEW_PERMISSIONS * MERGED_PERMISSION_BYTES,
        }
    }
}

impl Auth {
    /// Calls `ask` with the keys that the roles of a user grant.
    pub(super) fn with_keys(
        &self,
        user: &User,
        access: Access,
        ask: impl FnOnce(&Union<'_>) -> bool,
    ) -> bool {
        let merged = (user.record.roles.len() > FEW_ROLES).then(|| self.merged(user));
        let names = merged.as_ref().map_or(&user.record.roles, |it| &it.large);
        ask(&Union(&|key| {
            let roles = names.iter().filter_map(|name| self.roles.get(&**name));
            let all = roles.map(|role| &role.grants);
            let all = all.chain(merged.as_ref().map(|it| &it.small));
            all.filter_map(|it| it.keys(access).end_around(key)).max()
        }))
    }

    fn merged(&self, user: &User) -> Arc<Merged> {
        let cached = user.merged.load_full();
        if let Some(merged) = cached.filter(|it| it.revision == self.revision) {
            return merged;
        }
        let (mut small, mut large) = (Vec::new(), Vec::new());
        for name in &user.record.roles {
            match self.role(name).map(|role| &role.key_permission) {
                Ok(all) if all.len() > FEW_PERMISSIONS => large.push(name.clone()),
                all => small.extend(all.into_iter().flatten()),
            }
        }
        let merged = Arc::new(Merged {
            revision: self.revision,
            small: Grants::of(small.into_iter()),
            large,
        });
        user.merged.store(Some(merged.clone()));
        merged
    }
}
