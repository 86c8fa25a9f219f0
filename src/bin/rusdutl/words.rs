//! Rewrites a command line that `etcdutl` accepts into the form that clap parses.
//!
//! `etcdutl` takes flags before, between and after the names of commands, and any unambiguous prefix of a name. The
//! word after a flag is its value, even if it begins with a dash.

use clap::Command;
use std::ffi::OsString;

/// Commands that `etcdutl` lacks. They do not make a prefix of one of its commands ambiguous.
const OWN_COMMANDS: [&str; 4] = ["check", "discard", "export", "man"];

/// Puts the full names of the commands first, and joins each flag with its value. `words` begins with the program.
pub fn normalize(root: &Command, words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.into_iter();
    let (mut front, mut rest) = (Vec::from_iter(words.next()), Vec::new());
    let (mut command, mut has_operand) = (root, false);
    while let Some(mut word) = words.next() {
        let text = word.to_str().unwrap_or_default();
        if text == "--" {
            rest.push(word);
            rest.extend(words.by_ref());
        } else if takes_value(root, text) {
            if let Some(value) = words.next() {
                word.push("=");
                word.push(value);
            }
            rest.push(word);
        } else if let Some(next) = subcommand(command, text).filter(|_| !has_operand) {
            front.push(next.get_name().into());
            command = next;
        } else {
            has_operand |= !text.starts_with('-');
            rest.push(word);
        }
    }
    if command.has_subcommands() && rest.is_empty() {
        rest.push("--help".into());
    }
    front.extend(rest);
    front
}

/// Whether `word` is a flag of any command that takes the next word as its value.
fn takes_value(command: &Command, word: &str) -> bool {
    let mut flags = command
        .get_arguments()
        .filter(|arg| !arg.is_require_equals_set());
    flags.any(|flag| {
        flag.get_long()
            .is_some_and(|long| word.strip_prefix("--") == Some(long))
            || flag
                .get_short()
                .is_some_and(|short| word == format!("-{short}"))
    }) || command
        .get_subcommands()
        .any(|below| takes_value(below, word))
}

fn subcommand<'a>(command: &'a Command, word: &str) -> Option<&'a Command> {
    let begins = |below: &&Command| !word.is_empty() && below.get_name().starts_with(word);
    let mut found: Vec<_> = command.get_subcommands().filter(begins).collect();
    if found.len() > 1 {
        found.retain(|below| !OWN_COMMANDS.contains(&below.get_name()));
    }
    found.first().copied().filter(|_| found.len() == 1)
}
