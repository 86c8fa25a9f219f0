//! Checks that the names of the last release still exist.

use std::collections::HashMap;
use std::process::Command;

const LIST: &str = include_str!("../../compatibility/releases/interface.txt");

fn expand(pattern: &str) -> Vec<String> {
    let Some((head, rest)) = pattern.split_once('{') else {
        return vec![pattern.to_owned()];
    };
    let Some((choices, tail)) = rest.split_once('}') else {
        panic!("a brace is missing in {pattern}");
    };
    let choices = choices.split(',');
    choices
        .flat_map(|choice| expand(&format!("{head}{choice}{tail}")))
        .collect()
}

/// Asserts that every listed name of a kind exists. `absent` must not, which shows that the check can fail.
pub fn check(kind: &str, absent: &str, mut exists: impl FnMut(&str) -> bool) {
    let patterns = LIST
        .lines()
        .filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' '));
    let mut names: Vec<String> = patterns.flat_map(expand).collect();
    assert!(!names.is_empty(), "no {kind} is listed");
    assert!(!exists(absent), "the check accepts the {kind} {absent}");
    names.retain(|name| !exists(name));
    assert!(names.is_empty(), "{kind}: {names:?} no longer exist");
}

/// Asserts that the help of a program shows each listed command and flag.
pub fn check_help(kind: &str, program: &str) {
    let mut helps = HashMap::new();
    check(kind, "--no-such-flag", |name| {
        let (command, word) = name.rsplit_once(' ').unwrap_or(("", name));
        let help = helps.entry(command.to_owned()).or_insert_with(|| {
            let mut program = Command::new(program);
            let output = program.args(command.split_whitespace()).arg("--help");
            output.output().map(|it| it.stdout).unwrap_or_default()
        });
        // A line of the help starts with a command, or with the short and the long form of a flag.
        String::from_utf8_lossy(help).lines().any(|line| {
            let starts_with_flag = line.trim_start().starts_with('-');
            let words = line
                .split([' ', ',', '[', '='])
                .filter(|word| !word.is_empty());
            words
                .take(1 + usize::from(starts_with_flag))
                .any(|found| found == word)
        })
    });
}
