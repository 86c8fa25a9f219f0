//! Counts the changes in which somebody may have lost read access. Open streams check their access again only then.
//!
//! The auth revision cannot serve: `auth enable` leaves it unchanged, and a grant raises it.

use super::{Auth, AuthViews, Role, User, roles_beyond};
use std::sync::Arc;

impl Auth {
    /// Changes whenever a published value gives anybody less read access than the one before it, or replaces the
    /// password of a user who could read. It may also change if another role still grants what was taken. The number
    /// is local to this process.
    pub fn withdrawals(&self) -> u64 {
        self.withdrawals
    }

    /// Replaces a value in `views` that this one does not descend from, as after a snapshot.
    pub(crate) fn succeed(self: &mut Arc<Self>, views: &AuthViews) {
        let older = views.load();
        let withdraws = self.enabled && (!older.enabled || self.withdraws_from(&older));
        Arc::make_mut(self).withdrawals = older.withdrawals + u64::from(withdraws);
        views.store(self.clone());
    }

    fn withdraws_from(&self, older: &Self) -> bool {
        (older.roles.keys()).any(|name| older.narrows(name, self.roles.get(name)))
            || (older.users.iter()).any(|(name, user)| older.loses(user, self.users.get(name)))
    }

    /// Whether `next`, in the place of the role `name`, lets the holders of that role read less.
    pub(super) fn narrows(&self, name: &str, next: Option<&Role>) -> bool {
        let Some(role) = self
            .roles
            .get(name)
            .filter(|_| self.holders(name).next().is_some())
        else {
            return false;
        };
        let before = &role.grants.readable;
        !next.map_or(before.is_empty(), |it| it.grants.readable.includes(before))
    }

    /// Whether `next`, in the place of `user`, ends any read access or its proof.
    pub(super) fn loses(&self, user: &User, next: Option<&User>) -> bool {
        let next = next.filter(|next| next.fingerprint == user.fingerprint);
        let mut lost = roles_beyond(Some(user), next).filter_map(|name| self.roles.get(name));
        !next.is_some_and(|next| next.is_root)
            && (user.is_root || lost.any(|role| !role.grants.readable.is_empty()))
    }
}
