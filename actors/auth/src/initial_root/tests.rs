#![allow(clippy::unwrap_used, clippy::panic)]

use super::Step::*;
use super::*;

fn password(text: &str) -> RootPassword {
    RootPassword::parse(text.as_bytes()).unwrap()
}

fn initial(text: &str) -> Option<Bytes> {
    Some(password(text).hash(4, [7; 10]).unwrap().into())
}

fn by_hand(text: &str) -> Option<Bytes> {
    let hash = bcrypt::hash_with_salt(text, 4, [7; 16]).unwrap();
    Some(hash.to_string().into())
}

fn store(revision: i64, auth_revision: u64, root_hash: Option<Bytes>, has_role: bool) -> Facts {
    Facts {
        is_current: true,
        never_had_keys: revision == 1,
        auth_revision,
        root_hash,
        root_has_role: has_role,
        ..Facts::default()
    }
}

#[test]
fn a_file_is_read_as_editors_and_shells_save_it() {
    let longest = "x".repeat(72);
    for (content, meant) in [
        ("secret", "secret"),
        ("secret\n", "secret"),
        ("secret\r\n", "secret"),
        ("secret\n\n", "secret"),
        ("\u{feff}secret\r\n", "secret"),
        (" a:b \"é\" \n", " a:b \"é\" "),
        (&format!("\u{feff}{longest}\r\n"), &longest),
    ] {
        assert!(
            password(content).matches(&by_hand(meant).unwrap()),
            "{content:?}"
        );
    }
    for (content, reason) in [
        (&b""[..], "empty"),
        (b"\xef\xbb\xbf \r\n", "empty"),
        (b"root\nsecret\n", "more than one line"),
        (b"secret\t\n", "control character"),
        (b"\xff\xfes\0e\0", "UTF-16"),
        (b"s\0e\0", "UTF-16"),
        (b"s\xe9cret", "not UTF-8"),
        (&[b'x'; 73], "72 bytes"),
    ] {
        let error = RootPassword::parse(content).unwrap_err();
        assert!(error.contains(reason), "{content:?}: {error}");
    }
}

#[test]
fn only_an_initial_hash_has_the_mark() {
    let hash = initial("a").unwrap();
    assert!(hash.starts_with(b"$2a$04$rusdinit") && is_initial_hash(&hash));
    assert!(password("a").matches(&hash) && !password("b").matches(&hash));
    assert_ne!(password("a").hash(4, [8; 10]).unwrap(), hash);
    for other in [by_hand("a").unwrap(), Bytes::new()] {
        assert!(!is_initial_hash(&other));
    }
}

#[test]
#[rustfmt::skip]
fn only_a_new_store_is_changed() {
    let enabled = Facts { is_enabled: true, ..store(1, 3, initial("b"), true) };
    // The steps with the password "a", without a password, and with facts that may be outdated.
    let open = [ServeOpen; 3];
    for (case, facts, steps) in [
        ("new", store(1, 1, None, false), [AddRoot, Refuse, Read]),
        ("added", store(1, 2, initial("a"), false), [GrantRole, GrantRole, Read]),
        ("granted", store(1, 3, initial("a"), true), [Enable, Enable, Read]),
        ("another file", store(1, 2, initial("b"), false), [GrantRole, GrantRole, Read]),
        ("written meanwhile", store(2, 3, initial("a"), true), [Enable, Enable, Read]),
        ("enabled", enabled, [Serve; 3]),
        ("disabled", store(1, 4, initial("a"), true), open),
        ("written", store(2, 1, None, false), open),
        ("another user", store(1, 2, None, false), open),
        ("root and another user", store(1, 3, by_hand("a"), false), open),
        ("root by hand", store(1, 3, by_hand("a"), true), [Enable, Refuse, Read]),
        ("root by hand, and keys", store(2, 3, by_hand("a"), true), open),
        ("another password", store(1, 3, by_hand("b"), true), [ServeOpen, Refuse, Read]),
        ("no password", store(1, 2, Some(Bytes::new()), false), [ServeOpen, Refuse, Read]),
    ] {
        let (outdated, own) = (Facts { is_current: false, ..facts.clone() }, password("a"));
        let found = [(&facts, Some(&own)), (&facts, None), (&outdated, Some(&own))];
        assert_eq!(found.map(|(it, own)| next_step(it, own)), steps, "{case}");
    }
}

/// The effect of a proposal, as the state machine has it.
fn apply(facts: &mut Facts, step: Step, hash: &Option<Bytes>) {
    match step {
        _ if facts.is_enabled => {}
        AddRoot if facts.root_hash.is_none() => {
            (facts.root_hash, facts.auth_revision) = (hash.clone(), facts.auth_revision + 1);
        }
        GrantRole if facts.root_hash.is_some() && !facts.root_has_role => {
            (facts.root_has_role, facts.auth_revision) = (true, facts.auth_revision + 1);
        }
        Enable => facts.is_enabled = facts.root_has_role,
        _ => {}
    }
}

/// In each turn, one of two members decides, or its proposal is applied, or it crashes and loses that proposal.
#[test]
fn members_with_different_files_never_serve_without_a_login() {
    const TURNS: u32 = 8;
    let members = ["a", "b"].map(|it| (password(it), initial(it)));
    for schedule in 0..4u32.pow(TURNS) {
        let (mut facts, mut proposed) = (store(1, 1, None, false), [None; 2]);
        let turns = (0..TURNS).map(|turn| (schedule >> (2 * turn) & 3) as usize);
        // Then the first member is left alone.
        for turn in turns.chain([0; 8]) {
            let (member, crashes) = (turn & 1, turn > 1);
            let (password, hash) = &members[member];
            match proposed[member].take() {
                _ if crashes => {}
                Some(step) => apply(&mut facts, step, hash),
                None => proposed[member] = Some(next_step(&facts, Some(password))),
            }
            match proposed[member] {
                Some(Serve) => assert!(facts.is_enabled),
                Some(step @ (ServeOpen | Refuse)) => panic!("{step:?} in {schedule}"),
                _ => {}
            }
        }
        assert!(facts.is_enabled && facts.auth_revision == 3, "{schedule}");
    }
}
