//! The commands, their flags, and the `ETCDCTL_*` variables.

use crate::Result;
use crate::client::Url;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use std::ffi::OsString;
use std::io::{IsTerminal, stderr, stdin};
use std::time::Duration;

const FORMATS: [&str; 3] = ["table", "simple", "json"];
/// The commands that only etcdctl has.
const OF_ETCDCTL: &str = "alarm auth check compaction defrag diagnosis downgrade elect endpoint lease lock make-mirror \
    member move-leader role txn user";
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
fn global_flags() -> [Arg; 10] {
    [
        flag("endpoints", "URLS",
            "Client URLs of one or more members, separated by commas. A Unix socket is unix://PATH")
            .action(ArgAction::Append).default_value("127.0.0.1:2379"),
        file("cacert", "CA certificates that verify the members. The default is the system's"),
        file("cert", "Client certificate"),
        file("key", "Private key for --cert"),
        flag("user", "NAME[:PASSWORD]", "User to log in as. A terminal is asked for a missing password"),
        flag("password", "PASSWORD", "Password for --user, which is then only a name").allow_hyphen_values(true),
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
    ["user", "password"].contains(&name)
}

/// Names the program that has the unknown command `word`.
fn elsewhere(word: &str, line: &[String]) -> Option<String> {
    if ["restore", "status"].contains(&word) && line.iter().any(|it| it == "snapshot") {
        return Some(format!(
            "this command works on a file: run `rusdutl snapshot {word}`"
        ));
    }
    let is_known = OF_ETCDCTL.split(' ').any(|it| it == word);
    is_known.then(|| {
        format!("rusdctl has no such command: run `etcdctl {word}`, which works with rusd")
    })
}

/// Parses a command line, which begins with the program. An error quotes no secret.
pub fn parse(words: &[OsString]) -> clap::error::Result<ArgMatches> {
    command().try_get_matches_from(words).map_err(|error| {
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
    })
}

pub fn command() -> Command {
    let skip_hash = Arg::new("skip-hash")
        .long("skip-hash")
        .action(ArgAction::SetTrue)
        .help("Do not compare the data. The comparison makes every member read all of its keys");
    let all = Arg::new("all")
        .long("all")
        .action(ArgAction::SetTrue)
        .help("On a terminal, also list the findings that are ok. A pipe, a file and JSON always get them");
    let shell = Arg::new("SHELL")
        .required(true)
        .value_parser(value_parser!(clap_complete::Shell));
    Command::new("rusdctl")
        .version(env!("CARGO_PKG_VERSION"))
        .about(env!("CARGO_PKG_DESCRIPTION"))
        .after_help(NOTES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .args_override_self(true)
        .args(global_flags())
        .subcommands(crate::keys::commands())
        .subcommands([
            crate::log::command(),
            crate::transfer::export::command(),
            crate::transfer::import::command(),
            crate::snapshot::command(),
            Command::new("doctor")
                .about(
                    "Checks every member, and reports which can be restarted now. Changes nothing",
                )
                .after_help(NOTES)
                .args([skip_hash, all]),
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
            crate::chart::command(),
            Command::new("completion")
                .about("Prints shell completions")
                .arg(shell),
            Command::new("man").about("Prints the manual page"),
            Command::new("version").about("Prints the version"),
        ])
}

/// The values of the global flags.
pub struct Settings {
    pub endpoints: Vec<Url>,
    pub cacert: Option<String>,
    /// The files of the client certificate and of its key.
    pub identity: Option<(String, String)>,
    /// The name and the password.
    pub user: Option<(String, String)>,
    /// Whether the password comes from the prompt.
    pub is_password_typed: bool,
    pub skip_verify: bool,
    pub dial_timeout: Duration,
    pub command_timeout: Duration,
    pub json: bool,
}

/// Flags, then environment variables, then defaults.
struct Sources<'a, F>(&'a ArgMatches, F);

impl<F: Fn(&str) -> Option<OsString>> Sources<'_, F> {
    /// None if the value is empty. An error names the flag or variable that the value came from.
    fn parse<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T>) -> Result<Option<T>> {
        let variable = format!("ETCDCTL_{}", name.to_uppercase().replace('-', "_"));
        let is_given = self.0.value_source(name) == Some(ValueSource::CommandLine);
        let (source, value) = match (self.1)(&variable).filter(|it| !is_given && !it.is_empty()) {
            Some(value) => match value.into_string() {
                Ok(value) => (variable, value),
                Err(_) => return Err(format!("{variable} is not valid UTF-8")),
            },
            None => {
                let values = self.0.get_many::<String>(name).into_iter().flatten();
                (
                    format!("--{name}"),
                    values.cloned().collect::<Vec<_>>().join(","),
                )
            }
        };
        let parsed = (!value.is_empty()).then(|| parse(&value));
        parsed
            .transpose()
            .map_err(|error| format!("{source}: {error}"))
    }

    fn text(&self, name: &str) -> Result<Option<String>> {
        self.parse(name, |text| Ok(text.to_owned()))
    }

    fn required<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T>) -> Result<T> {
        self.parse(name, parse)?
            .ok_or_else(|| format!("--{name} is empty: give a value, or omit the flag"))
    }
}

impl Settings {
    /// With the variables of this process.
    pub fn of(args: &ArgMatches) -> Result<Self> {
        Self::new(args, |name| std::env::var_os(name))
    }

    pub fn new(args: &ArgMatches, variables: impl Fn(&str) -> Option<OsString>) -> Result<Self> {
        let sources = Sources(args, variables);
        let cacert = sources.text("cacert")?;
        let identity = match (sources.text("cert")?, sources.text("key")?) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err("--cert and --key must be given together".into()),
        };
        let skip_verify = sources.parse("insecure-skip-tls-verify", boolean)? == Some(true);
        let tls = cacert.is_some() || identity.is_some() || skip_verify;
        let urls = |list: &str| {
            list.split(',')
                .map(|url| Url::endpoint(url.trim(), tls))
                .collect()
        };
        let is_json = |format: &str| match FORMATS.contains(&format) {
            true => Ok(format == "json"),
            false => Err(format!("{format:?} is not a format: use table or json")),
        };
        let (user, password) = (sources.text("user")?, sources.text("password")?);
        let is_password_typed = password.is_none()
            && user.as_ref().is_some_and(|it| !it.contains(':'))
            && (stdin().is_terminal() || stderr().is_terminal());
        Ok(Self {
            endpoints: sources.required("endpoints", urls)?,
            cacert,
            identity,
            skip_verify,
            dial_timeout: sources.required("dial-timeout", duration)?,
            command_timeout: sources.required("command-timeout", duration)?,
            json: sources.required("write-out", is_json)?,
            is_password_typed,
            user: match is_password_typed {
                true => user.zip(Some(ask_password("Password: ")?)),
                false => credentials(user, password)?,
            },
        })
    }
}

/// Reads from the terminal itself, without an echo. Standard input stays free for data.
pub fn ask_password(prompt: &str) -> Result<String> {
    rpassword::prompt_password(prompt)
        .map_err(|error| format!("cannot ask for the password: {error}. Set ETCDCTL_PASSWORD"))
}

fn credentials(user: Option<String>, password: Option<String>) -> Result<Option<(String, String)>> {
    match (user, password) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err("a password needs a user: set --user or ETCDCTL_USER".into()),
        (Some(name), Some(password)) => Ok(Some((name, password))),
        (Some(user), None) => match user.split_once(':') {
            Some((name, password)) => Ok(Some((name.into(), password.into()))),
            None => Err(format!(
                "the user {user:?} needs a password: set ETCDCTL_PASSWORD or --password"
            )),
        },
    }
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

    fn settings(line: &str, variables: &[(&str, &str)]) -> Result<Settings> {
        let matches = command().get_matches_from(line.split(' '));
        let lookup = |name: &str| {
            variables
                .iter()
                .find(|it| it.0 == name)
                .map(|it| it.1.into())
        };
        Settings::new(matches.subcommand().unwrap().1, lookup)
    }

    #[test]
    fn flags_override_variables_and_variables_override_defaults() {
        let variables = [
            ("ETCDCTL_ENDPOINTS", "a:1"),
            ("ETCDCTL_DIAL_TIMEOUT", "1m30s"),
            ("ETCDCTL_CACERT", "ca"),
            ("ETCDCTL_USER", "root:a:b"),
        ];
        let got = settings("rusdctl --endpoints=b:2,http://[::1]:3 doctor", &variables).unwrap();
        let urls: Vec<_> = got.endpoints.iter().map(Url::to_string).collect();
        assert_eq!(urls, ["https://b:2", "http://[::1]:3"]);
        assert_eq!(got.dial_timeout, Duration::from_secs(90));
        assert_eq!(got.command_timeout, Duration::from_secs(5));
        assert_eq!(got.user, Some(("root".into(), "a:b".into())));
    }

    #[test]
    fn an_error_names_the_source_of_the_value() {
        for (name, value) in [
            ("ETCDCTL_DIAL_TIMEOUT", "5"),
            ("ETCDCTL_COMMAND_TIMEOUT", "-1s"),
            ("ETCDCTL_ENDPOINTS", "unix://"),
            ("ETCDCTL_ENDPOINTS", "a:99999"),
            ("ETCDCTL_WRITE_OUT", "fields"),
            ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "maybe"),
        ] {
            let error = settings("rusdctl doctor", &[(name, value)]).err().unwrap();
            assert!(error.starts_with(name) && error.contains(value), "{error}");
        }
    }
}
