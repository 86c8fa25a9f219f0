//! Rewrites a command line that `etcdutl` accepts into the form that clap parses.
//!
//! `etcdutl` takes flags before, between and after the names of commands, and any unambiguous prefix of a name. The
//! word after a flag is its value, even if it begins with a dash. A word that belongs to another tool gets that tool's name.

use clap::Command;
use clap::error::ContextKind;
use std::ffi::OsString;

/// Commands that `etcdutl` lacks. They do not make a prefix of one of its commands ambiguous.
const OWN_COMMANDS: [&str; 4] = ["check", "discard", "export", "man"];

/// The program that has each of these commands for running clusters, and their group.
const ONLINE_COMMANDS: [(&str, &str, &str); 4] = [
    ("rusdctl", "snapshot ", "save"),
    ("rusdctl", "backup ", "now"),
    (
        "rusdctl",
        "",
        "apply bench chart clients console del diff doctor enable-auth export get import limit log put quota resize \
         rollback top undelete watch",
    ),
    (
        "etcdctl",
        "",
        "alarm auth compaction downgrade elect endpoint lease lock make-mirror member move-leader role txn user",
    ),
];

/// Names the program that has the command or the flag which `error` rejects. `line` is normalized.
pub fn elsewhere(error: &clap::Error, line: &[OsString]) -> Option<String> {
    const OFFLINE: &str = "rusdutl works on files, and connects to no cluster";
    if error
        .get(ContextKind::InvalidArg)
        .is_some_and(|it| it.to_string() == "--endpoints")
    {
        return Some(format!("{OFFLINE}: omit --endpoints, or run rusdctl"));
    }
    let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let typed = line
        .get(1)
        .filter(|it| *it == "snapshot" || *it == "backup");
    let typed = typed
        .map(|it| format!("{} ", it.display()))
        .unwrap_or_default();
    let has_word = |list: &str| list.split(' ').any(|it| it == word);
    let (program, ..) = ONLINE_COMMANDS
        .iter()
        .find(|it| it.1 == typed && has_word(it.2))?;
    Some(format!("{OFFLINE}: run `{program} {typed}{word}`"))
}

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
