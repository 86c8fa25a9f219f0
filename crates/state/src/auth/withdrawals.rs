//! Counts the publications in which somebody has lost read access. Open streams check their access again only then.
//!
//! The auth revision cannot serve: `auth enable` leaves it unchanged, and a grant raises it.

use super::{Auth, AuthViews, User};
use std::sync::Arc;

impl Auth {
    /// Changes whenever a published value gives anybody less read access than the one before it, or replaces the
    /// password of a user who could read. The number is local to this process.
    pub fn withdrawals(&self) -> u64 {
        self.withdrawals
    }

    /// Replaces the value in `views`.
    pub(crate) fn publish(self: &mut Arc<Self>, views: &AuthViews) {
        let older = views.load();
        let withdrawals = older.withdrawals + u64::from(self.withdraws_from(&older));
        if self.withdrawals != withdrawals {
            Arc::make_mut(self).withdrawals = withdrawals;
        }
        views.store(self.clone());
    }

    fn withdraws_from(&self, older: &Self) -> bool {
        let has_lost = |(name, before): (&Arc<str>, &Arc<User>)| {
            let keeps = |now: &Arc<User>| Arc::ptr_eq(now, before) || now.keeps_access_of(before);
            before.may_read() && !self.users.get(name).is_some_and(keeps)
        };
        self.enabled && (!older.enabled || older.users.iter().any(has_lost))
    }
}

impl User {
    fn may_read(&self) -> bool {
        self.is_root || !self.readable.is_empty()
    }

    fn keeps_access_of(&self, before: &Self) -> bool {
        self.fingerprint == before.fingerprint
            && (self.is_root || !before.is_root && self.readable.includes(&before.readable))
    }
}
