//! Decides which calls turn a cluster's state into that of a file. It does no I/O.
//!
//! All grants precede all revocations, so access that both states give is never interrupted. Each prefix of a plan
//! leaves a state from which a new plan finishes the work.
//!
//! A grant replaces the access of a range only if that range is the role's first one at its key. Otherwise the member
//! stores the range a second time, and the old access stays. Such a range can be narrowed only by revoking it and
//! granting it again. Meanwhile two temporary ranges *cover* it: its first key, and the rest.

use super::file::{Declared, Fault, Password};
use super::render::name;
use super::state::{Access, Keys, Policy, State, Subject, merged};
use bytes::Bytes;
use rusd_proto::request::ROOT;
use rusd_proto::shell;
use rusd_state::policy::COUNT_MAX;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    pub role: String,
    pub keys: Keys,
    pub before: Access,
    pub after: Access,
}

/// One call. The variants are in the order of execution, and calls of one variant may run concurrently.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// Comes first, because the number of policies is limited.
    DeletePolicy(Subject),
    /// The old policy, and the new one.
    SetPolicy(Subject, Option<Policy>, Policy),
    AddRole(String),
    Widen(Permission),
    AddUser(String),
    GrantRole(String, String),
    RevokeRole(String, String),
    DeleteUser(String),
    Cover(Permission),
    Clear(Permission),
    Narrow(Permission),
    Uncover(Permission),
    Revoke(Permission),
    DeleteRole(String),
}

/// Ranges that together have the keys of `keys`, and that a member does not take for it.
fn cover_of(keys: &Keys) -> impl Iterator<Item = Keys> {
    let next = Bytes::from([&keys.key[..], b"\0"].concat());
    let first = Keys {
        key: keys.key.clone(),
        end: next.clone(),
    };
    let rest = Keys {
        key: next,
        end: keys.end.clone(),
    };
    [first, rest]
        .into_iter()
        .filter(|it| !it.end.is_empty() && it.is_valid())
}

fn change_permissions(
    role: &str,
    stored: &[(Keys, Access)],
    wanted: &[(Keys, Access)],
    plan: &mut Vec<Change>,
) {
    let (old, new) = (merged(stored), merged(wanted));
    let step = |keys: &Keys, before, after| Permission {
        role: role.into(),
        keys: keys.clone(),
        before,
        after,
    };
    let mut covers = BTreeMap::<Keys, Access>::new();
    for (&keys, &after) in &new {
        let before = old.get(keys).copied().unwrap_or(0);
        let both = before | after;
        if both != before {
            plan.push(Change::Widen(step(keys, before, both)));
        }
        if both == after {
            continue;
        }
        plan.push(Change::Narrow(step(keys, both, after)));
        let at_key = |all: &[(Keys, Access)]| all.iter().filter(|it| it.0.key == keys.key).count();
        if at_key(stored) > 1 || at_key(wanted) > 1 {
            plan.push(Change::Clear(step(keys, both, 0)));
            // An interrupted run may have left its cover, which is then revoked last.
            for part in cover_of(keys).filter(|it| !new.contains_key(it)) {
                *covers.entry(part).or_default() |= after;
            }
        }
    }
    for (keys, access) in covers {
        match old.get(&keys) {
            Some(left) if left & access == access => {}
            Some(left) => plan.push(Change::Cover(step(&keys, *left, left | access))),
            None => plan.extend([
                Change::Cover(step(&keys, 0, access)),
                Change::Uncover(step(&keys, access, 0)),
            ]),
        }
    }
    let unwanted = old.iter().filter(|it| !new.contains_key(it.0));
    plan.extend(unwanted.map(|(keys, before)| Change::Revoke(step(keys, *before, 0))));
}

/// The keys of `all` that `named` lacks.
pub fn unnamed<'a, K: Ord + Clone, V>(
    all: &'a BTreeMap<K, V>,
    named: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = K> {
    all.keys().filter(|it| !named.contains_key(it)).cloned()
}

pub fn changes(now: &State, wanted: &State, prunes: bool) -> Vec<Change> {
    let mut plan = Vec::new();
    for (subject, new) in &wanted.policies {
        let old = now.policies.get(subject).copied();
        plan.extend((old != Some(*new)).then(|| Change::SetPolicy(subject.clone(), old, *new)));
    }
    plan.extend(unnamed(&wanted.roles, &now.roles).map(Change::AddRole));
    for (role, new) in &wanted.roles {
        change_permissions(
            role,
            now.roles.get(role).map_or(&[], Vec::as_slice),
            new,
            &mut plan,
        );
    }
    plan.extend(unnamed(&wanted.users, &now.users).map(Change::AddUser));
    for (user, new) in &wanted.users {
        let old = now.users.get(user).cloned().unwrap_or_default();
        plan.extend(
            new.difference(&old)
                .map(|it| Change::GrantRole(user.clone(), it.clone())),
        );
        plan.extend(
            old.difference(new)
                .map(|it| Change::RevokeRole(user.clone(), it.clone())),
        );
    }
    if prunes {
        plan.extend(unnamed(&now.policies, &wanted.policies).map(Change::DeletePolicy));
        plan.extend(unnamed(&now.roles, &wanted.roles).map(Change::DeleteRole));
        let users = unnamed(&now.users, &wanted.users);
        plan.extend(users.filter(|it| !now.is_root(it)).map(Change::DeleteUser));
    }
    plan.sort();
    plan
}

/// Why the file must not be applied to this cluster, in the order of the file.
pub fn obstacles(now: &State, file: &Declared, prunes: bool) -> Vec<Fault> {
    let (wanted, mut found) = (&file.state, Vec::new());
    for (user, (offset, password)) in &file.logins {
        let mut refuse =
            |text: String| found.push((*offset, format!("the user {} {text}", name(user))));
        if *password == Password::Unspecified && !now.users.contains_key(user) {
            refuse("is new: give it password-file, password-env or no-password = true".into());
        }
        if now.is_root(user) && !wanted.is_root(user) {
            let by_hand = match user == ROOT {
                true => String::new(),
                false => format!(
                    ", or run `etcdctl user revoke-role {} root`",
                    shell::word(user)
                ),
            };
            refuse(format!(
                "has the root role, which apply never revokes: add \"root\" to its roles{by_hand}"
            ));
        }
        let exists = |role: &String| {
            role == ROOT
                || wanted.roles.contains_key(role)
                || !prunes && now.roles.contains_key(role)
        };
        for role in wanted
            .users
            .get(user)
            .into_iter()
            .flatten()
            .filter(|it| !exists(it))
        {
            refuse(format!(
                "has the role {0}, which would not exist: add [roles.{0}], or correct the name",
                name(role)
            ));
        }
    }
    let kept = unnamed(&now.policies, &wanted.policies).filter(|_| !prunes);
    let (quotas, limits): (Vec<_>, Vec<_>) = kept
        .chain(wanted.policies.keys().cloned())
        .partition(Subject::is_quota);
    for (count, kind) in [(quotas.len(), "quotas"), (limits.len(), "limits")] {
        if count > COUNT_MAX {
            found.push((
                0,
                format!("the cluster would have {count} {kind}: keep at most {COUNT_MAX}"),
            ));
        }
    }
    found.sort();
    found
}
