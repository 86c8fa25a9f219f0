//! Real shells read quoted words back.

#![allow(clippy::unwrap_used)]

use rusd_proto::shell;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

/// The arguments that `program` makes of `line`.
fn arguments(program: &str, line: &str) -> Vec<Vec<u8>> {
    let script = format!(r"printf '%s\0' {line}");
    let output = Command::new(program).args(["-c", &script]).output();
    let output = output.unwrap().stdout;
    let words = output.strip_suffix(b"\0").unwrap().split(|byte| *byte == 0);
    words.map(<[u8]>::to_vec).collect()
}

#[test]
fn a_shell_reads_back_every_byte_in_every_position() {
    let mut values = vec![Vec::new(), b"-\n%s\\n'\n\n".to_vec()];
    for byte in 1..=u8::MAX {
        values.extend([vec![byte, b'7'], vec![b'a', byte, b'7'], vec![b'a', byte]]);
    }
    let texts = ["$(echo x)", "`echo x`", "{a,b}", "~", "*", "é\u{202e}"];
    values.extend(texts.map(Vec::from));
    let line: Vec<String> = values.iter().map(shell::word).collect();
    for program in ["sh", "bash"] {
        assert_eq!(arguments(program, &line.join(" ")), values, "{program}");
    }
}

#[test]
fn paths_are_readable_and_never_options() {
    for (path, quoted) in [
        (&b"/var/lib/etcd"[..], "/var/lib/etcd"),
        (b"/var/lib/etcd copy", "'/var/lib/etcd copy'"),
        (b"it's", r"'it'\''s'"),
        (b"-rf", "./-rf"),
        (b"a\n\x1b\xff", r#""$(printf 'a\012\033\377')""#),
    ] {
        assert_eq!(shell::path(OsStr::from_bytes(path)), quoted);
    }
}

#[test]
fn only_the_last_component_of_a_pattern_has_wildcards() {
    for (pattern, quoted) in [
        ("/data/snap/*.old", "/data/snap/*.old"),
        ("/a */kept-*", "'/a */'kept-*"),
        ("/a/[b]*", "/a/'[b]'*"),
        ("*", "./*"),
        ("-a/*", "./-a/*"),
    ] {
        assert_eq!(shell::pattern(pattern), quoted);
    }
}
