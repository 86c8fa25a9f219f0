//! Records that no request creates here, but that an import or a snapshot from etcd can contain. Also the check
//! of the keys of a lease, which must hold for such records too.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::lease::Leases;
use proptest::prelude::*;
use proptest::{collection::vec, sample::select, test_runner::TestRunner};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::ids::LeaseId;
use rusd_storage::engine::WriteBatch;

fn permission(perm_type: i32, key: &'static str, range_end: &'static str) -> authpb::Permission {
    authpb::Permission {
        perm_type,
        key: key.into(),
        range_end: range_end.into(),
    }
}

fn user(roles: &[&str]) -> authpb::User {
    authpb::User {
        roles: roles.iter().map(ToString::to_string).collect(),
        ..authpb::User::default()
    }
}

/// Auth is on. There are the users `admin` and `ann`, and the role `app`.
fn imported(ann: authpb::User, key_permission: Vec<authpb::Permission>) -> Arc<Auth> {
    let mut auth = Auth {
        enabled: true,
        ..Auth::default()
    };
    let name = "app".into();
    let role = authpb::Role {
        name,
        key_permission,
    };
    auth.set_role("app", Some(role));
    for (name, record) in [("ann", ann), ("admin", user(&[ROOT]))] {
        auth.set_user(name, Some(record));
    }
    Arc::new(auth)
}

fn ann(auth: &Auth) -> Rights<'_> {
    auth.rights(Identity {
        user: "ann",
        revision: auth.revision,
    })
}

fn apply(auth: &mut Arc<Auth>, fill: impl FnOnce(&mut InternalRaftRequest)) {
    let mut request = InternalRaftRequest::default();
    request.header.get_or_insert_default().username = "admin".into();
    fill(&mut request);
    let applied = auth.apply(&request, true, &mut Unsealed::default());
    applied.unwrap().unwrap();
}

#[test]
fn a_14_an_odd_permission_grants_nothing_and_hides_no_other() {
    let both = Type::Readwrite as i32;
    for odd in [
        permission(both, "", ""),
        permission(both, "", "\0"),
        permission(both, "", "z"),
        permission(both, "c", "a"),
        permission(both, "c", "c"),
        permission(3, "a", "z"),
        permission(-1, "a", "z"),
    ] {
        let permissions = vec![odd.clone(), permission(both, "b", "d")];
        let auth = imported(user(&["app", "app", "missing"]), permissions);
        for access in [Access::Read, Access::Write] {
            let may = |key: &str, end: &str| ann(&auth).range(access, key.as_ref(), end.as_ref());
            assert_eq!(may("b", "d").and(may("c", "")), Ok(()), "{odd:?}");
            for (key, end) in [("", ""), ("\0", ""), ("a", ""), ("a", "c"), ("d", "\0")] {
                assert_eq!(may(key, end), Err(EtcdError::PermissionDenied), "{odd:?}");
            }
        }
        assert_eq!(auth.permissions_of("app").unwrap()[0], odd);
    }
}

#[test]
fn a_11_unsorted_roles_are_bisected() {
    let mut auth = imported(user(&[ROOT, "app"]), Vec::new());
    assert_eq!(ann(&auth).root(), Err(EtcdError::PermissionDenied));
    assert_eq!(ann(&auth).see_role(ROOT), Ok(()));
    let (user, role) = ("ann".into(), ROOT.into());
    let grant = pb::AuthUserGrantRoleRequest { user, role };
    apply(&mut auth, |entry| entry.auth_user_grant_role = Some(grant));
    assert_eq!(auth.roles_of("ann").unwrap(), ["app", ROOT, ROOT]);
    assert_eq!(ann(&auth).root(), Ok(()));
}

#[test]
fn a_13_unsorted_permissions_are_bisected() {
    let [a, b, again] = [(0, "a"), (0, "b"), (1, "b")].map(|(kind, key)| permission(kind, key, ""));
    let mut auth = imported(user(&[]), vec![b.clone(), a.clone()]);
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: "app".into(),
        perm: Some(again.clone()),
    };
    apply(&mut auth, |entry| {
        entry.auth_role_grant_permission = Some(grant);
    });
    assert_eq!(auth.permissions_of("app").unwrap(), [a, b, again]);
}

#[test]
fn a_08_a_hash_counts_unless_the_options_say_no_password() {
    let with = |options| authpb::User {
        password: "hash".into(),
        options,
        ..user(&[])
    };
    let auth = imported(with(None), Vec::new());
    assert_eq!(auth.password_hash("ann"), Ok(Some("hash".into())));
    let options = authpb::UserAddOptions { no_password: true };
    let mut auth = imported(with(Some(options)), Vec::new());
    assert_eq!(auth.password_hash("ann"), Err(EtcdError::NoPasswordUser));
    apply(&mut auth, |entry| {
        entry.auth_user_change_password.get_or_insert_default().name = "ann".into();
    });
    assert_eq!(auth.user("ann").unwrap().password, "");
}

#[test]
fn a_01_enabling_again_does_not_look_for_root() {
    let mut auth = imported(user(&[]), Vec::new());
    apply(&mut auth, |entry| {
        entry.auth_enable = Some(pb::AuthEnableRequest {});
    });
    assert_eq!((auth.enabled, auth.revision), (true, 1));
}

/// The leases 1 to 3, with these keys.
fn leases_with(keys: impl IntoIterator<Item = (i64, impl AsRef<[u8]>)>) -> Leases {
    let mut leases = Leases::default();
    for id in 1..=3 {
        leases
            .grant(LeaseId(id), 10, &mut WriteBatch::default())
            .unwrap();
    }
    for (id, key) in keys {
        leases.attach(key.as_ref(), LeaseId(id));
    }
    leases
}

#[test]
fn kv_p06_skipping_gives_the_verdict_of_checking_every_key() {
    const KEYS: &[&str] = &["", "\0", "a", "a\0", "a\0\0", "aa", "b", "b\0", "c", "d"];
    let granted =
        (0..3, select(KEYS), select(KEYS)).prop_map(|(kind, key, end)| permission(kind, key, end));
    let case = (
        vec(granted, 0..9),
        vec((1..=3_i64, select(&KEYS[1..])), 0..12),
    );
    let callers = [("ann", 2), ("ann", 1), ("admin", 1), ("gone", 2), ("", 0)];
    let cases = vec(case, 8);
    let outcome = TestRunner::deterministic().run(&cases, |cases| {
        for (permissions, keys) in cases {
            let (mut auth, leases) = (imported(user(&["app"]), permissions), leases_with(keys));
            Arc::make_mut(&mut auth).revision = 2;
            for (user, revision) in callers {
                let may = auth.rights(Identity { user, revision });
                let ids = (0..=4).map(LeaseId);
                for (id, access) in ids.flat_map(|id| [(id, Access::Read), (id, Access::Write)]) {
                    let expected = may.leased(access, leases.keys(id).into_iter().flatten());
                    prop_assert_eq!(may.lease_in(access, &leases, id), expected);
                }
            }
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn kv_p06_a_check_visits_as_many_keys_of_a_large_lease_as_of_a_small_one() {
    let ranges = [("a", "b"), ("c", "d"), ("e", "f")];
    let permissions = ranges.map(|(key, end)| permission(Type::Write as i32, key, end));
    let auth = imported(user(&["app"]), permissions.into());
    for (prefixes, verdict) in [
        (["a", "e"], Ok(())),
        (["a", "b"], Err(EtcdError::PermissionDenied)),
    ] {
        for count in [1, 5_000] {
            let leases =
                leases_with((0..count).flat_map(|n| prefixes.map(|it| (1, format!("{it}{n}")))));
            let visited = std::cell::Cell::new(0);
            let found = ann(&auth).leased_in_order(Access::Write, |from| {
                let key = leases.keys_from(LeaseId(1), from)?.next();
                key.inspect(|_| visited.set(visited.get() + 1))
            });
            assert_eq!((found, visited.get()), (verdict.clone(), 3));
        }
    }
}

/// Whether publishing `newer` after `older` counts as a withdrawal.
fn withdraws(older: Arc<Auth>, mut newer: Arc<Auth>) -> bool {
    let views = AuthViews::new(older.into());
    newer.succeed(&views);
    views.load().withdrawals() == 1
}

#[test]
fn w_08_a_withdrawal_is_counted_exactly_when_a_key_becomes_unreadable() {
    const BOUNDS: &[&str] = &["", "\0", "a", "a\0", "b", "c"];
    const KEYS: &[&str] = &["\0", "\0\0", "a", "a\0", "a\0\0", "b", "b\0", "c", "c\0"];
    let granted = (0..3, select(BOUNDS), select(BOUNDS));
    let permissions = vec(
        granted.prop_map(|(kind, key, end)| permission(kind, key, end)),
        0..4,
    );
    let cases = vec((permissions.clone(), permissions), 16);
    let outcome = TestRunner::deterministic().run(&cases, |cases| {
        for (before, after) in cases {
            let [older, newer] = [before, after].map(|it| imported(user(&["app"]), it));
            let reads = |auth, key: &str| ann(auth).range(Access::Read, key.as_ref(), b"").is_ok();
            let is_lost = KEYS
                .iter()
                .any(|key| reads(&older, key) && !reads(&newer, key));
            let mut changed = Auth::clone(&older);
            changed.set_role("app", newer.role("app").ok().cloned());
            prop_assert_eq!(changed.withdrawals() == 1, is_lost);
            prop_assert_eq!(withdraws(older, newer), is_lost);
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn w_08_a_password_a_user_the_root_role_and_auth_enable_are_withdrawals() {
    let with = |roles: &[&str], password: &'static str| {
        let password = password.into();
        imported(
            authpb::User {
                password,
                ..user(roles)
            },
            vec![permission(0, "a", "")],
        )
    };
    let changed = |mut auth: Arc<Auth>, change: fn(&mut Auth)| {
        change(Arc::make_mut(&mut auth));
        auth
    };
    let (reader, idle, root) = (with(&["app"], "1"), with(&[], "1"), with(&[ROOT], "1"));
    let deleted = changed(reader.clone(), |it| drop(it.set_user("ann", None)));
    let disabled = changed(idle.clone(), |it| it.enabled = false);
    for (row, (older, newer, expected)) in [
        (&reader, &with(&["app"], "2"), true),
        (&reader, &deleted, true),
        (&root, &reader, true),
        (&disabled, &reader, true),
        (&reader, &with(&["app"], "1"), false),
        (&reader, &root, false),
        (&reader, &disabled, false),
        (&idle, &deleted, false),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(
            withdraws(older.clone(), newer.clone()),
            expected,
            "row {row}"
        );
    }
}

fn role(key_permission: Vec<authpb::Permission>) -> Option<authpb::Role> {
    Some(authpb::Role {
        key_permission,
        ..authpb::Role::default()
    })
}

#[test]
fn w_08_each_change_that_takes_read_access_counts_and_no_other() {
    type Change = fn(&mut InternalRaftRequest, String, String);
    let changes: [(Change, u64); 6] = [
        (
            |it, name, _| it.auth_user_delete = Some(pb::AuthUserDeleteRequest { name }),
            1,
        ),
        (
            |it, _, role| it.auth_role_delete = Some(pb::AuthRoleDeleteRequest { role }),
            1,
        ),
        (
            |it, name, role| {
                it.auth_user_revoke_role = Some(pb::AuthUserRevokeRoleRequest { name, role })
            },
            1,
        ),
        (
            |it, name, _| {
                let change = it.auth_user_change_password.get_or_insert_default();
                (change.name, change.hashed_password) = (name, "bmV3".into());
            },
            1,
        ),
        (
            |it, user, _| {
                it.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest {
                    user,
                    role: ROOT.into(),
                })
            },
            0,
        ),
        (
            |it, _, _| it.auth_role_add.get_or_insert_default().name = "new".into(),
            0,
        ),
    ];
    for (row, (change, expected)) in changes.into_iter().enumerate() {
        for (kind, expected) in [(Type::Read, expected), (Type::Write, 0)] {
            let mut auth = imported(user(&["app"]), vec![permission(kind as i32, "a", "")]);
            apply(&mut auth, |entry| change(entry, "ann".into(), "app".into()));
            assert_eq!(auth.withdrawals(), expected, "row {row}, {kind:?}");
        }
    }
}

#[test]
fn a_14_many_roles_grant_what_one_with_all_their_permissions_does() {
    const KEYS: &[&str] = &["", "\0", "a", "a\0", "b", "c", "d", "e", "f", "g", "h"];
    let granted =
        (0..3, 0..KEYS.len() - 1, prop::bool::weighted(0.9)).prop_map(|(kind, at, is_short)| {
            permission(kind, KEYS[at], KEYS[if is_short { at + 1 } else { at % 2 }])
        });
    let roles = vec(
        prop_oneof![6 => vec(granted.clone(), 0..2), 1 => vec(granted, 5)],
        12,
    );
    let outcome = TestRunner::deterministic().run(
        &(1..=12_usize, [roles.clone(), roles]),
        |(held, revisions)| {
            let names: Vec<_> = (0..held).map(|n| format!("{n:02}")).collect();
            let mut many = imported(
                user(&Vec::from_iter(names.iter().map(|it| &**it))),
                Vec::new(),
            );
            for roles in revisions {
                let (one, many) = (
                    imported(user(&["app"]), roles[..held].concat()),
                    Arc::make_mut(&mut many),
                );
                for (name, permissions) in names.iter().zip(roles) {
                    many.set_role(name, role(permissions));
                    many.revision += 1;
                }
                for (key, end) in KEYS
                    .iter()
                    .flat_map(|key| KEYS.iter().map(move |end| (key, end)))
                {
                    for access in [Access::Read, Access::Write] {
                        let may = |auth| ann(auth).range(access, key.as_ref(), end.as_ref());
                        prop_assert_eq!(may(many), may(&one));
                    }
                }
            }
            Ok(())
        },
    );
    outcome.unwrap();
}
