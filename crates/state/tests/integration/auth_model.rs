//! Random changes of users and roles, with restarts, against a model that knows no intervals: it tries key by key.

#![allow(clippy::unwrap_used)]

use crate::common;

use common::{Node, auth};
use proptest::prelude::*;
use proptest::sample::select;
use rusd_proto::etcdserverpb as pb;
use rusd_state::auth::{Access, Identity};
use std::collections::BTreeSet;

type Word = &'static str;

const USERS: &[Word] = &["ann", "bob"];
const KEYS: &[Word] = &["a", "a\0", "b", "c"];
const ENDS: &[Word] = &["", "\0", "a\0", "b", "c", "d"];
/// One key of each stretch that those bounds can tell apart.
const SAMPLES: &[Word] = &["a", "a\0", "a\0\0", "b", "b\0", "c", "c\0", "d"];

fn holds(key: Word, end: Word, sample: Word) -> bool {
    match end {
        "" => sample == key,
        _ => key <= sample && (end == "\0" || sample < end),
    }
}

#[derive(Default)]
struct Model {
    users: BTreeSet<Word>,
    roles: BTreeSet<Word>,
    /// User and role.
    held: BTreeSet<(Word, Word)>,
    /// Role, key, end and kind, oldest first.
    permitted: Vec<[Word; 4]>,
}

impl Model {
    /// Whether it counts as a change.
    fn apply(&mut self, words: &[Word]) -> bool {
        match *words {
            ["add-user", user] => self.users.insert(user),
            ["add-role", role] => self.roles.insert(role),
            ["delete-user", user] => {
                self.held.retain(|held| held.0 != user);
                self.users.remove(user)
            }
            ["delete-role", role] => {
                self.held.retain(|held| held.1 != role);
                self.permitted.retain(|old| old[0] != role);
                self.roles.remove(role)
            }
            ["grant", user, role] => {
                self.users.contains(user)
                    && self.roles.contains(role)
                    && self.held.insert((user, role))
            }
            ["revoke", user, role] => self.held.remove(&(user, role)),
            ["permit", role, key, end, kind]
                if self.roles.contains(role) && holds(key, end, key) =>
            {
                match self
                    .permitted
                    .iter_mut()
                    .find(|old| old[..2] == [role, key])
                {
                    Some(old) if old[2] == end => old[3] = kind,
                    _ => self.permitted.push([role, key, end, kind]),
                }
                true
            }
            ["forbid", role, key, end] => {
                self.permitted
                    .extract_if(.., |old| old[..3] == [role, key, end])
                    .count()
                    > 0
            }
            _ => false,
        }
    }

    fn may(&self, user: Word, access: Word, key: Word, end: Word) -> bool {
        let touched = SAMPLES.iter().filter(|sample| holds(key, end, sample));
        touched.chain([&key]).all(|sample| {
            self.permitted.iter().any(|&[role, key, end, kind]| {
                self.held.contains(&(user, role))
                    && kind.contains(access)
                    && holds(key, end, sample)
            })
        })
    }
}

fn step() -> impl Strategy<Value = Vec<Word>> {
    let (roles, kinds) = (vec!["x", "y"], vec!["READ", "WRITE", "READWRITE"]);
    let words = (
        0..24,
        select(USERS),
        select(roles),
        select(KEYS),
        select(ENDS),
        select(kinds),
    );
    words.prop_map(|(n, user, role, key, end, kind)| match n {
        0 => vec!["delete-user", user],
        1 => vec!["delete-role", role],
        2 => vec!["revoke", user, role],
        3..6 => vec!["add-user", user],
        6..9 => vec!["add-role", role],
        9..13 => vec!["grant", user, role],
        13..16 => vec!["forbid", role, key, end],
        _ => vec!["permit", role, key, end, kind],
    })
}

fn is_applied(node: &mut Node, user: &str, mut entry: pb::InternalRaftRequest) -> bool {
    entry.header = auth::header(user, node.machine.auth().revision());
    node.apply(entry).unwrap().result.is_ok()
}

/// Reads are decided by the published view, and writes at apply.
fn compare(node: &mut Node, model: &Model, user: Word, key: Word, end: Word) {
    let view = node.machine.auth_views().load_full();
    let may = view.rights(Identity {
        user,
        revision: view.revision(),
    });
    let reads = may.range(Access::Read, key.as_bytes(), end.as_bytes());
    let delete = pb::DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: false,
    };
    let entry = pb::InternalRaftRequest {
        delete_range: Some(delete),
        ..Default::default()
    };
    let expected = ["READ", "WRITE"].map(|access| model.may(user, access, key, end));
    assert_eq!(
        [reads.is_ok(), is_applied(node, user, entry)],
        expected,
        "{user} {key:?} {end:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_14_rights_are_the_union_of_what_the_roles_give(
        steps in prop::collection::vec((step(), prop::bool::weighted(0.1), select(USERS)), 20..80),
    ) {
        let (mut node, mut model) = (Node::new(), Model::default());
        for words in [&["add-user", "root"][..], &["grant", "root", "root"], &["enable"]] {
            prop_assert!(is_applied(&mut node, "", auth::entry(words)));
        }
        for (words, restarts, user) in steps {
            let revision = node.machine.auth().revision() + u64::from(model.apply(&words));
            prop_assert!(!is_applied(&mut node, user, auth::entry(&words)));
            is_applied(&mut node, "root", auth::entry(&words));
            node.flush();
            if restarts {
                let before = node.machine.auth().clone();
                node.restart();
                prop_assert_eq!(node.machine.auth(), &before);
            }
            prop_assert_eq!(node.machine.auth().revision(), revision);
            for key in KEYS {
                ENDS.iter().for_each(|end| compare(&mut node, &model, user, key, end));
            }
        }
    }
}
