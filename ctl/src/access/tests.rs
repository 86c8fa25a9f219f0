//! The file format and the planner, against a model of a member's roles.

#![allow(clippy::unwrap_used, clippy::panic)]

use super::file::{Declared, checked_password};
use super::plan::{Change, changes, obstacles};
use super::state::{Access, Keys, NO_END, State, Subject, merged};
use super::{lines, render};

const EXAMPLE: &str = r#"
[roles.app]
permissions = [
  { access = "read", key = "/a" },
  { access = "write", key = "/a", range-end = "/c" },
  { access = "readwrite", prefix = "/b/" },
  { access = "read", from-key = "\"\u001b\u007f\\é" },
  { access = "read", prefix = { base64 = "/wA=" } },
  { access = "write", prefix = "" },
]
[roles."no.keys"]

[users."ann@example.org"]
roles = ["app", "root"]
password-env = "ANN"

[[quotas]]
prefix = "/b/"
max-bytes = "1.5GiB"
max-keys = 1_000
max-history-bytes = 1001

[[limits]]
address = "::ffff:192.0.2.1"
bytes-per-second = "2 MB"
enforce = false

[[limits]]
user = "ann@example.org"
requests-per-second = 5

[[limits]]
user = "ann@example.org"
address = "192.0.2.1"
requests-per-second = 1
"#;

fn state(text: &str) -> State {
    Declared::parse(text).unwrap().state
}

fn line_of(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}

#[test]
fn the_plan_for_an_empty_cluster_shows_all_of_the_file() {
    let plan = changes(&State::default(), &state(EXAMPLE), false);
    assert_eq!(
        lines(&plan),
        [
            r#"+ quota of prefix "/b/": max-bytes = "1536MiB", max-keys = 1000, max-history-bytes = 1001"#,
            r#"+ limit of user "ann@example.org": requests-per-second = 5"#,
            r#"+ limit of address "192.0.2.1": bytes-per-second = "2MB", enforce = false"#,
            r#"+ limit of user "ann@example.org" at address "192.0.2.1": requests-per-second = 1"#,
            "+ role app",
            r#"+ role "no.keys""#,
            r#"+ role app: write on prefix = """#,
            r#"+ role app: read on from-key = "\"\u001b\u007f\\é""#,
            r#"+ role app: read on key = "/a""#,
            r#"+ role app: write on key = "/a", range-end = "/c""#,
            r#"+ role app: readwrite on prefix = "/b/""#,
            r#"+ role app: read on prefix = { base64 = "/wA=" }"#,
            r#"+ user "ann@example.org""#,
            r#"+ user "ann@example.org": role app"#,
            r#"+ user "ann@example.org": role root"#,
        ]
    );
}

#[test]
fn an_export_and_a_file_saved_on_windows_give_the_same_state() {
    let original = state(EXAMPLE);
    for text in [
        render::file(&original),
        format!("\u{feff}{}", EXAMPLE.replace('\n', "\r\n")),
    ] {
        assert_eq!(changes(&original, &state(&text), true), [], "{text}");
    }
    assert!(
        Declared::parse(&render::file(&State::default()))
            .unwrap()
            .is_whole_cluster
    );
}

#[test]
fn a_mistake_has_its_line_and_shows_no_secret() {
    let permission = |fields: &str| format!("[roles.a]\npermissions = [\n{{ {fields} }}]");
    let long = format!("[[quotas]]\nmax-keys = 1\nprefix = '{}'", "x".repeat(513));
    let twice = "[[limits]]\nuser = 'a'\nrequests-per-second = 1\n".repeat(2);
    #[rustfmt::skip]
    let cases = [
        ("# nothing", 1, "declares nothing"),
        ("\n[user.a]", 2, "unknown key \"user\""),
        ("[users.a]\n[users.a]", 2, "not valid TOML"),
        ("[users.a]\nroles =\u{a0}[]", 2, "U+00A0"),
        ("[users.a]\nroles = [“b”]", 2, "U+201C"),
        ("[users.a]\npassword = hunter2", 2, "not valid TOML"),
        ("[users.a]\npassword = 'hunter2'", 2, "no passwords or hashes"),
        ("[users.a]\nhashed-password = 'hunter2'", 2, "no passwords or hashes"),
        ("[users.a]\nno-password = true\npassword-env = 'A'", 3, "only one of"),
        ("[users.a]\nroles = 'b'", 2, "roles must be a list"),
        ("[users.a]\nwhole-cluster = true", 2, "unknown key"),
        ("\n[users.a.example]", 2, "in quotes"),
        ("\n[users.'']", 2, "needs a name"),
        ("\n[roles.root]", 2, "built in"),
        ("whole-cluster = 'false'", 1, "true or false"),
        (&permission("prefix = '/'"), 3, "give access"),
        (&permission("access = 'nothing', prefix = '/'"), 3, "give access"),
        (&permission("access = 'read'"), 3, "exactly one of"),
        (&permission("access = 'read', key = 'a', prefix = 'a'"), 3, "exactly one of"),
        (&permission("access = 'read', key = ''"), 3, "not be empty"),
        (&permission("access = 'read', key = 'b', range-end = 'a'"), 3, "sort before"),
        (&permission("access = 'read', prefix = 'a', range-end = 'b'"), 3, "only with key"),
        (&permission("access = 'read', key = { base64 = '!' }"), 3, "key must be text"),
        ("\n[[quotas]]\nprefix = '/'", 2, "at least one of"),
        ("[[quotas]]\nprefix = '/'\nmax-keys = 0", 3, "above 0"),
        ("[[quotas]]\nprefix = '/'\nmax-keys = -1", 3, "above 0"),
        ("[[quotas]]\nprefix = '/'\nmax-bytes = '1,5GB'", 3, "a size"),
        ("[[quotas]]\nprefix = '/'\nrequests-per-second = 1", 3, "unknown key"),
        ("[[limits]]\naddress = '192.0.2.1:1'", 2, "without a port"),
        ("\n[[limits]]\nuser = 'a'\nprefix = '/'", 2, "either prefix"),
        ("\n[[limits]]\nrequests-per-second = 1", 2, "either prefix"),
        (&format!("[[limits]]\naddress = '::1'\nuser = '{}'", "x".repeat(451)), 3, "1 to 450 bytes"),
        (&long, 3, "1 to 512 bytes"),
        (&twice, 4, "given twice"),
    ];
    for (text, line, part) in cases {
        let (offset, error) = Declared::parse(text).unwrap_err();
        assert!(
            error.contains(part) && !error.contains("hunter2"),
            "{text}: {error}"
        );
        assert_eq!(line_of(text, offset), line, "{text}: {error}");
    }
}

#[test]
fn a_password_is_one_line_and_no_hash() {
    assert_eq!(checked_password("\u{feff}a b \r\n").unwrap(), "a b ");
    let hash = format!("$2a$10${}", "x".repeat(53));
    for content in ["", " \n", "a\nb", "a\0", &"x".repeat(73), &hash] {
        assert!(checked_password(content).is_err(), "{content}");
    }
}

const CLUSTER: &str = "
roles = { old = {}, shared = {} }
users = { root.roles = ['root'], admin.roles = ['root', 'old'], gone.roles = ['old'], ann.roles = ['old'] }
quotas = [{ prefix = '/old', max-keys = 1 }, { prefix = '/a', max-keys = 1, max-bytes = 5 }]";

#[test]
fn only_pruning_deletes_and_it_spares_users_with_the_root_role() {
    let wanted = state(
        "roles.shared = {}\nusers.ann.roles = ['shared']\nquotas = [{ prefix = '/a', max-keys = 2 }]",
    );
    let plan = |prunes| lines(&changes(&state(CLUSTER), &wanted, prunes));
    let named = [
        r#"~ quota of prefix "/a": max-keys = 2 (was max-bytes = 5, max-keys = 1)"#,
        "+ user ann: role shared",
        "- user ann: role old",
    ];
    assert_eq!(plan(false), named);
    assert_eq!(
        plan(true),
        [
            &[r#"- quota of prefix "/old""#][..],
            &named,
            &["- user gone", "- role old"]
        ]
        .concat()
    );
}

#[test]
fn what_the_cluster_makes_impossible_is_refused_with_its_line() {
    let text =
        "[users.admin]\n[users.new]\nroles = ['typo']\n[users.ann]\nroles = ['shared', 'root']";
    let found = |prunes| {
        let faults = obstacles(&state(CLUSTER), &Declared::parse(text).unwrap(), prunes);
        Vec::from_iter(faults.iter().map(|it| {
            format!(
                "{} {}",
                line_of(text, it.0),
                it.1.split([':', ',']).next().unwrap()
            )
        }))
    };
    let always = [
        "1 the user admin has the root role",
        "2 the user new has the role typo",
        "2 the user new is new",
    ];
    assert_eq!(found(false), always);
    assert_eq!(
        found(true),
        [&always[..], &["4 the user ann has the role shared"]].concat()
    );

    let mut full = Declared::default();
    let policy = *state(CLUSTER).policies.values().next().unwrap();
    full.state
        .policies
        .extend((0..1_000).map(|it| (Subject::Quota(it.to_string().into()), policy)));
    assert_eq!(obstacles(&state(CLUSTER), &full, true), []);
    assert!(
        obstacles(&state(CLUSTER), &full, false)[0]
            .1
            .contains("1002 quotas")
    );
}

type Role = Vec<(Keys, Access)>;

/// As in etcd, a grant looks only at the first range with its key. The order among those is not defined.
fn make(role: &mut Role, change: &Change, inserts_first: bool) {
    match change {
        Change::Widen(it) | Change::Cover(it) | Change::Narrow(it) => {
            assert!(it.keys.is_valid() && it.after != 0);
            match role.iter_mut().find(|old| old.0.key == it.keys.key) {
                Some(old) if old.0 == it.keys => old.1 = it.after,
                _ => role.insert(
                    if inserts_first { 0 } else { role.len() },
                    (it.keys.clone(), it.after),
                ),
            }
        }
        Change::Clear(it) | Change::Uncover(it) | Change::Revoke(it) => {
            assert!(role.extract_if(.., |old| old.0 == it.keys).count() > 0);
        }
        other => panic!("{other:?}"),
    }
}

fn access_to(role: &Role, key: &[u8]) -> Access {
    let has = |it: &Keys| it.key == key || *it.key < *key && (it.end == NO_END || *key < *it.end);
    role.iter()
        .filter(|it| has(&it.0))
        .fold(0, |all, it| all | it.1)
}

fn plan_for(stored: &Role, wanted: &Role) -> Vec<Change> {
    let with = |role: &Role| State {
        roles: [("r".into(), role.clone())].into(),
        ..State::default()
    };
    changes(&with(stored), &with(wanted), false)
}

/// Covers every pair of roles with up to three ranges at one key, and an interruption after every call.
#[test]
fn ranges_at_one_key_converge_and_shared_access_is_never_interrupted() {
    let role_of = |number: u8| -> Role {
        let ranges = ["", "b", "\0"].map(|end| Keys {
            key: "a".into(),
            end: end.into(),
        });
        let accesses = [number & 3, (number >> 2) & 3, number >> 4];
        ranges
            .into_iter()
            .zip(accesses)
            .filter(|it| it.1 != 0)
            .collect()
    };
    for (old, new) in (0..64).flat_map(|old| (0..64).map(move |new| (role_of(old), role_of(new)))) {
        let run = |role: &mut Role, plan: &[Change], inserts_first| {
            for change in plan {
                make(role, change, inserts_first);
                for key in [&b"A"[..], b"a", b"a\0", b"az", b"b"] {
                    let [old, new, now] = [&old, &new, &*role].map(|it| access_to(it, key));
                    assert!(
                        old & new & !now == 0 && now & !(old | new) == 0,
                        "{change:?} in {plan:?}"
                    );
                }
            }
        };
        let plan = plan_for(&old, &new);
        for (done, inserts_first) in (0..=plan.len()).flat_map(|it| [(it, false), (it, true)]) {
            let mut role = old.clone();
            run(&mut role, &plan[..done], inserts_first);
            let rest = plan_for(&role, &new);
            assert!(
                done < plan.len() || rest.is_empty(),
                "{plan:?} leaves {rest:?}"
            );
            run(&mut role, &rest, inserts_first);
            assert_eq!(merged(&role), merged(&new), "{done} calls of {plan:?}");
        }
    }
}
