//! The commands and their flags.

mod login;
mod settings;

pub use login::{ask_password, is_standard_input};
pub use settings::Settings;

use crate::Result;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use std::ffi::OsString;
use std::time::Duration;

const FORMATS: [&str; 3] = ["table", "simple", "json"];
/// The commands that only etcdctl has.
const OF_ETCDCTL: &str = "alarm auth check compaction defrag diagnosis downgrade elect endpoint lease lock make-mirror \
    member move-leader role txn user";
/// The commands that rusdutl has, and rusdctl lacks: in each group, and in none.
const OF_RUSDUTL: [(&str, &str); 3] = [
    ("snapshot ", "export restore status"),
    ("backup ", "get history list remove restore verify"),
    ("", "check defrag discard hashkv migrate revert"),
];
const NOTES: &str = "\
Each connection flag and --write-out can be set by etcdctl's environment variable, such as ETCDCTL_ENDPOINTS.
A flag overrides its variable.

doctor compares the data, which makes every member read all of its keys. doctor --skip-hash omits that.
The exit status of doctor is 0 if nothing blocks, 1 if a finding blocks, and 2 for an invalid flag or file.";

fn flag(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    let arg = Arg::new(name).long(name).global(true);
    arg.value_name(value).help(help)
}

fn file(name: &'static str, help: &'static str) -> Arg {
    flag(name, "FILE", help).value_hint(ValueHint::FilePath)
}

#[rustfmt::skip]
fn global_flags() -> [Arg; 12] {
    [
        flag("endpoints", "URLS",
            "Client URLs of one or more members, separated by commas. A Unix socket is unix://PATH")
            .action(ArgAction::Append).default_value("127.0.0.1:2379"),
        file("cacert", "CA certificates that verify the members. The default is the system's"),
        file("cert", "Client certificate"),
        file("key", "Private key for --cert"),
        flag("user", "NAME[:PASSWORD]",
            "User to log in as. A missing password is asked for, or read from standard input"),
        flag("password", "PASSWORD", "Password for --user, which is then only a name").allow_hyphen_values(true),
        flag("auth-jwt-token", "TOKEN", "Token to present instead of logging in with --user"),
        flag("insecure-transport", "BOOL", "With false, use TLS for each endpoint that does not start with http://")
            .num_args(0..=1).require_equals(true).default_missing_value("true"),
        flag("insecure-skip-tls-verify", "BOOL", "Accept any server certificate")
            .num_args(0..=1).require_equals(true).default_missing_value("true"),
        flag("dial-timeout", "DURATION", "Timeout of each connection attempt").default_value("2s"),
        flag("command-timeout", "DURATION", "Timeout of each request").default_value("5s"),
        flag("write-out", "FORMAT", "Output format; simple is the same as table")
            .short('w').value_parser(FORMATS).default_value("table"),
    ]
}

/// Whether the value of the flag `name` must not be shown.
pub fn is_secret(name: &str) -> bool {
    ["user", "password", "auth-jwt-token"].contains(&name)
}

/// Names the program that has the unknown command `word`.
fn elsewhere(word: &str, line: &[String]) -> Option<String> {
    let is_in = |list: &str| list.split(' ').any(|it| it == word);
    let is_typed = |group: &str| group.is_empty() || line.iter().any(|it| it == group.trim_end());
    let offline = OF_RUSDUTL.iter().find(|it| is_typed(it.0) && is_in(it.1));
    let offline =
        offline.map(|(group, _)| format!("`rusdutl {group}{word}`, which works on files"));
    let online = is_in(OF_ETCDCTL).then(|| format!("`etcdctl {word}`, which works with rusd"));
    let others = Vec::from_iter(online.into_iter().chain(offline));
    (!others.is_empty())
        .then(|| format!("rusdctl has no such command: run {}", others.join(", or ")))
}

/// Parses a command line, which begins with the program. An error quotes no secret.
pub fn parse(words: &[OsString]) -> clap::error::Result<ArgMatches> {
    let matches = command().try_get_matches_from(words).map_err(|error| {
        let shown = rusd_command_line::without_secrets(words, is_secret);
        let error = command().try_get_matches_from(&shown).err().unwrap_or(error);
        let unknown = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
        // A word that follows a secret may be the rest of it.
        let follows_secret = |word: &String| {
            let mut pairs = shown.windows(2);
            !word.starts_with('-') && pairs.any(|pair| pair[0].ends_with("***") && pair[1] == *word)
        };
        match unknown {
            Some(ContextValue::String(word)) if follows_secret(word) => command().error(
                ErrorKind::UnknownArgument,
                "the word after --user or --password and its value is not a command: put a value with spaces in quotes",
            ),
            Some(ContextValue::String(word)) if error.kind() == ErrorKind::InvalidSubcommand => {
                elsewhere(word, &shown).map_or(error, |text| command().error(ErrorKind::InvalidSubcommand, text))
            }
            _ => error,
        }
    })?;
    match has_dropped_endpoints(words, &matches) {
        true => Err(command().error(
            ErrorKind::ArgumentConflict,
            "--endpoints stands both before and after a command's name: give all endpoints in one place",
        )),
        false => Ok(matches),
    }
}

/// clap keeps only the values of a global flag that follow the last command name. etcdctl uses all endpoints.
fn has_dropped_endpoints(words: &[OsString], matches: &ArgMatches) -> bool {
    let flags = words.iter().take_while(|it| *it != "--");
    let is_flag =
        |it: &&OsString| *it == "--endpoints" || it.as_encoded_bytes().starts_with(b"--endpoints=");
    let kept = matches.get_raw("endpoints").map_or(0, Iterator::count);
    matches.value_source("endpoints") == Some(ValueSource::CommandLine)
        && flags.filter(is_flag).count() > kept
}

/// Lets a later use of each flag replace an earlier one, if `may_repeat` holds. clap refuses any other repetition.
fn with_repeatable(command: Command, may_repeat: fn(&Arg) -> bool) -> Command {
    let allow = |arg: Arg| match may_repeat(&arg) && !matches!(arg.get_action(), ArgAction::Append)
    {
        true => {
            let id = arg.get_id().clone();
            arg.overrides_with(id)
        }
        false => arg,
    };
    command
        .mut_args(allow)
        .mut_subcommands(|it| with_repeatable(it, may_repeat))
}

pub fn command() -> Command {
    let skip_hash = Arg::new("skip-hash")
        .long("skip-hash")
        .action(ArgAction::SetTrue)
        .help("Do not compare the data. The comparison makes every member read all of its keys");
    let list_all = Arg::new("all")
        .long("all")
        .action(ArgAction::SetTrue)
        .help("On a terminal, also list the findings that are ok. A pipe, a file and JSON always get them");
    let shell = Arg::new("SHELL")
        .required(true)
        .value_parser(value_parser!(clap_complete::Shell));
    let [apply, diff] = crate::access::commands();
    let of_etcdctl = Command::new("rusdctl")
        .version(env!("CARGO_PKG_VERSION"))
        .about(env!("CARGO_PKG_DESCRIPTION"))
        .after_help(NOTES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .args(global_flags())
        .subcommands(crate::keys::commands());
    // etcdctl's flags keep its rule that the last value wins. A repeated switch drops no value.
    let all = with_repeatable(of_etcdctl, |it| !it.is_positional()).subcommands([
        crate::log::command(),
        crate::access::with_access(crate::transfer::export::command()),
        crate::transfer::import::command(),
        crate::snapshot::command(),
        Command::new("doctor")
            .about("Checks every member, and reports which can be restarted now. Changes nothing")
            .after_help(NOTES)
            .args([skip_hash, list_all]),
        crate::bench::command(),
        crate::enable_auth::command(),
        crate::console::command(),
        crate::backup::command(),
        crate::resize::command(),
        crate::undelete::command(),
        crate::rollback::command(),
        crate::usage::command(),
        crate::top::command(),
        crate::clients::command(),
        crate::policy::quota::command(),
        crate::policy::limit::command(),
        apply,
        diff,
        crate::chart::command(),
        Command::new("completion")
            .about("Prints shell completions")
            .arg(shell),
        Command::new("man").about("Prints the manual page"),
        Command::new("version").about("Prints the version"),
    ]);
    with_repeatable(all, |it| matches!(it.get_action(), ArgAction::SetTrue))
}

pub fn boolean(text: &str) -> Result<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(format!("{text:?} is not a boolean: use true or false")),
    }
}

pub fn duration(text: &str) -> Result<Duration> {
    rusd_proto::units::duration(text)
        .ok()
        .filter(|it| !it.is_zero())
        .ok_or_else(|| format!("{text:?} is not a positive duration such as 500ms or 1m30s"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> clap::error::Result<ArgMatches> {
        parse(&Vec::from_iter(
            format!("rusdctl {line}").split(' ').map(OsString::from),
        ))
    }

    #[test]
    fn only_switches_lists_and_the_flags_of_etcdctl_may_be_repeated() {
        for line in [
            "--user a get k --user b --user c --rev 1 --rev 2 --prefix --prefix=false",
            "get k --endpoints a:1 --endpoints=b:1",
            "--endpoints a:1 --endpoints=b:1 watch k -- other --endpoints=c:1",
            "undelete / --from a --to-revision 1 --yes --yes --backup-identity a --backup-identity b",
        ] {
            parsed(line).unwrap();
        }
        for (line, flag) in [
            ("rollback / --from a --from b --to-revision 1", "--from"),
            ("clients close --for-user a --for-user b", "--for-user"),
            ("limit delete --prefix /a --prefix /b", "--prefix"),
            ("resize 2 --members a --members b", "--members"),
            ("export / -o a --output b", "--output"),
            ("--endpoints a:1 del k --endpoints=b:1", "--endpoints"),
            ("quota --endpoints=a:1 list --endpoints b:1", "--endpoints"),
        ] {
            let error = parsed(line).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ArgumentConflict, "{line}");
            assert!(error.to_string().contains(flag), "{error}");
        }
    }
}
