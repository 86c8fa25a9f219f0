//! The command line, in Go's syntax.
//!
//! etcd's flags are Go flags: one dash or two, `--x=v` or `--x v`, a boolean is `--x` or `--x=true` and never takes the
//! next word, the first word that is no flag ends them. clap reads another dialect, so [`parse`] first writes every
//! flag as `--name=value`, which both dialects agree on, and clap then checks names and values against the table of
//! [`super::flags`] and keeps the last of etcd's repeated flags.

use std::ffi::OsString;

use clap::builder::ValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::error::ConfigError;
use super::flags::{self, Alias, CONFIG_FILE_FLAG, CONFIG_FLAG, DEV_FLAG, LEGACY, Section};
use super::literal::parse_bool;
use super::value::Kind;

/// What the command line asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// `--help`.
    Help,
    /// `-h`.
    ShortHelp,
    /// `--version`, with the flags beside it.
    Version(Vec<GivenFlag>),
    /// `man`.
    Manual,
    /// `completion`, for this shell.
    Completion(String),
    /// Run with these flags.
    Run(Vec<GivenFlag>),
}

/// A flag on the command line: each at most once, the last value given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenFlag {
    /// Its name as spelled, without dashes.
    pub name: String,
    /// Its value; a bare boolean's is `true`.
    pub value: String,
}

/// Whether a flag takes the next word when it has no `=`.
fn takes_next_word(name: &str) -> bool {
    if matches!(name, "version" | DEV_FLAG) || LEGACY.contains(&name) {
        return false;
    }
    match flags::find_alias(name) {
        Some(Alias::Gate(_)) => false,
        Some(Alias::Flag(target)) => takes_next_word(target),
        None => flags::find(name).is_none_or(|flag| flag.kind != Kind::Bool),
    }
}

/// Reads the arguments after the program's name.
pub fn parse(args: impl Iterator<Item = OsString>) -> Result<Request, ConfigError> {
    let args: Vec<OsString> = args.collect();
    let shown = rusd_command_line::without_secrets(&args, flags::is_secret);
    let words = to_text(args, &shown)?;
    if let Some(request) = subcommand(&words) {
        return Ok(request);
    }
    let mut command = server_command();
    let mut normal = vec!["rusd".to_owned()];
    let (mut stray, mut after_secret) = (None, None);
    let mut rest = words.into_iter().zip(shown);
    while let Some((word, shown)) = rest.next() {
        let Some(bare) = word
            .strip_prefix("--")
            .or_else(|| word.strip_prefix('-'))
            .filter(|bare| !bare.is_empty())
        else {
            // `--` alone ends the flags; what follows it, like any other word, is no flag.
            stray = if word == "--" {
                rest.next().map(|it| it.1)
            } else {
                Some(shown)
            };
            break;
        };
        let (name, value) = match bare.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (bare, None),
        };
        if name.is_empty() || name.starts_with('-') {
            return Err(usage(format!("bad flag syntax: {shown}")));
        }
        if matches!(name, "h" | "help") {
            check(&mut command, normal)?;
            return Ok(match name {
                "h" => Request::ShortHelp,
                _ => Request::Help,
            });
        }
        if !is_known(name) {
            let name = shown
                .trim_start_matches('-')
                .split('=')
                .next()
                .unwrap_or_default();
            return Err(usage(format!("unknown flag --{name}")));
        }
        let value = match value {
            Some(value) => value,
            None if !takes_next_word(name) => "true".to_owned(),
            None => {
                rest.next()
                    .ok_or_else(|| usage(format!("flag needs an argument: --{name}")))?
                    .0
            }
        };
        after_secret = flags::is_secret(name).then(|| name.to_owned());
        add(&mut normal, name, &value)?;
    }
    let matches = check(&mut command, normal)?;
    if let Some(word) = stray {
        return Err(stray_word(&word, after_secret));
    }
    Ok(request(given_flags(&command, &matches)))
}

fn request(mut given: Vec<GivenFlag>) -> Request {
    let version = given
        .iter()
        .position(|flag| flag.name == "version")
        .map(|position| given.remove(position));
    match version {
        Some(flag) if parse_bool(&flag.value) == Ok(true) => Request::Version(given),
        _ => Request::Run(given),
    }
}

fn to_text(args: Vec<OsString>, shown: &[String]) -> Result<Vec<String>, ConfigError> {
    let text = |(arg, shown): (OsString, &String)| {
        arg.into_string()
            .map_err(|_| ConfigError::Usage(format!("the argument {shown:?} is not UTF-8")))
    };
    args.into_iter().zip(shown).map(text).collect()
}

/// A word that follows a secret may be the rest of it.
fn stray_word(word: &str, after_secret: Option<String>) -> ConfigError {
    ConfigError::Rule(match after_secret {
        Some(name) => format!(
            "the word after the value of --{name} is not a valid flag: put a value with spaces in quotes"
        ),
        None => format!("{word:?} is not a valid flag"),
    })
}

/// What the first word asks for, if it is a sub-command. The proxies have their own parser.
fn subcommand(words: &[String]) -> Option<Request> {
    match words.first()?.as_str() {
        "man" => Some(Request::Manual),
        "completion" => Some(Request::Completion(words[1..].join(" "))),
        _ => None,
    }
}

/// Adds a flag in normal form. Feature gates and identities add up. Of etcd's other flags, the last value counts.
fn add(normal: &mut Vec<String>, name: &str, value: &str) -> Result<(), ConfigError> {
    let separator = match name {
        "feature-gates" => Some(','),
        // A path may contain a comma.
        "backup-identity" if !value.is_empty() => Some('\n'),
        _ => None,
    };
    let flag = format!("--{name}=");
    let earlier = normal.iter_mut().rfind(|it| it.starts_with(&flag));
    match (earlier, separator) {
        (Some(earlier), Some(separator)) => *earlier = format!("{earlier}{separator}{value}"),
        (earlier, _) => {
            let earlier = earlier.and_then(|it| it.strip_prefix(&flag));
            if earlier.is_some_and(|it| !it.is_empty() && it != value) {
                refuse_second_value(name)?;
            }
            normal.push(flag + value);
        }
    }
    Ok(())
}

/// Fails for rusd's own flags. The error shows neither value, because a URL may contain a secret by mistake.
fn refuse_second_value(name: &str) -> Result<(), ConfigError> {
    let remedy = match flags::find(name).filter(|it| it.is_own()) {
        Some(flag) if flag.kind == Kind::List => "give it once, with commas between the items",
        None if !matches!(name, CONFIG_FLAG | DEV_FLAG) => return Ok(()),
        _ => "it takes one, so remove the other",
    };
    Err(ConfigError::Rule(format!(
        "--{name} is given twice, with different values: {remedy}"
    )))
}

/// Whether any spelling of any flag is `name`.
fn is_known(name: &str) -> bool {
    flags::find(name).is_some()
        || flags::find_alias(name).is_some()
        || LEGACY.contains(&name)
        || matches!(name, "version" | DEV_FLAG | CONFIG_FLAG | CONFIG_FILE_FLAG)
}

/// An error that ends with how to get help.
fn usage(message: String) -> ConfigError {
    ConfigError::Usage(format!("{message}\nrusd --help shows all flags."))
}

/// The part of clap's message that says what is wrong, without its own usage text.
fn first_lines(error: &clap::Error) -> String {
    let text = error.to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    let lines = text.lines().take_while(|line| {
        !line.starts_with("Usage:") && !line.starts_with("For more information")
    });
    let lines: Vec<&str> = lines
        .map(str::trim_end)
        .filter(|line| !line.is_empty())
        .collect();
    lines.join("\n")
}

/// Lets clap check the flags in normal form.
fn check(command: &mut Command, normal: Vec<String>) -> Result<ArgMatches, ConfigError> {
    command
        .try_get_matches_from_mut(normal)
        .map_err(|error| usage(first_lines(&error)))
}

/// The flags that clap found, in the order of the table.
fn given_flags(command: &Command, matches: &ArgMatches) -> Vec<GivenFlag> {
    let mut given = Vec::new();
    for arg in command.get_arguments() {
        let id = arg.get_id().as_str();
        if let Ok(Some(value)) = matches.try_get_one::<String>(id) {
            given.push(GivenFlag {
                name: id.to_owned(),
                value: value.clone(),
            });
        }
    }
    given
}

/// One flag as clap sees it: its value is checked by the table's kind and kept as text.
fn arg(name: &'static str, kind: Kind) -> Arg {
    let check = move |text: &str| match kind.parse_setting(name, text) {
        Err(reason) if kind.is_checked_by_the_command_line() => Err(reason),
        _ => Ok(text.to_owned()),
    };
    Arg::new(name)
        .long(name)
        .action(ArgAction::Set)
        .allow_hyphen_values(true)
        .value_name(if kind.is_size(name) {
            "size"
        } else {
            kind.placeholder()
        })
        .value_parser(ValueParser::new(check))
}

/// The server's command, built from the table.
pub(super) fn documented_command() -> Command {
    let mut command = Command::new("rusd")
        .about("rusd is a drop-in replacement for the etcd v3 server.")
        .disable_help_flag(true)
        .disable_version_flag(true)
        .next_line_help(true)
        .args_override_self(true)
        .override_usage(
            "rusd [flags]\n       rusd check-config [flags]\n       rusd gateway|grpc-proxy start [flags]\n       \
             rusd completion bash|zsh|fish\n       rusd man",
        )
        .next_help_heading("General")
        .arg(arg("version", Kind::Bool).help("Print the version and exit."))
        .arg(arg(DEV_FLAG, Kind::Bool).help(
            "Run a throwaway server for tests: a free loopback port, no syncs, and a temporary directory that is \
             deleted at the exit. Prints its URL on standard output.",
        ))
        .arg(arg(CONFIG_FLAG, Kind::Text).help(
            "Path to a TOML configuration file. Environment variables and flags override it.",
        ))
        .arg(arg(CONFIG_FILE_FLAG, Kind::Text).help(
            "Path to an etcd configuration file (YAML or JSON, durations in nanoseconds). If set, etcd's other \
             flags and environment variables are ignored, and rusd's own must agree with the file.",
        ));
    for &section in Section::ALL {
        command = command.next_help_heading(section.heading());
        for flag in flags::all().filter(|flag| flag.section == section) {
            command = command.arg(arg(flag.name, flag.kind).help(help_text(flag)));
        }
    }
    command
}

/// The same with the older spellings, which are accepted and not shown.
fn server_command() -> Command {
    let mut command = documented_command();
    for (name, alias) in flags::experimental() {
        let kind = match alias {
            Alias::Gate(_) => Kind::Bool,
            Alias::Flag(target) => flags::find(target).map_or(Kind::Text, |flag| flag.kind),
        };
        command = command.arg(arg(name, kind).hide(true));
    }
    for name in LEGACY {
        command = command.arg(arg(name, Kind::Text).hide(true));
    }
    command
}

/// The help of one flag: what it is, its default, and what it does not do here.
fn help_text(flag: &flags::Flag) -> String {
    let mut text = flag.help.to_owned();
    if let Some(words) = flag.kind.words() {
        text.push_str(&format!(" One of: {}.", words.join(", ")));
    }
    if !flag.default.is_empty() {
        text.push_str(&format!(" Default: {}.", flag.default));
    }
    text + &flag.status.remark()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use super::*;
    use proptest::prelude::*;

    fn run(words: &[&str]) -> Result<Request, ConfigError> {
        parse(words.iter().map(OsString::from))
    }

    fn flags_of(words: &[&str]) -> Vec<(String, String)> {
        match run(words).unwrap() {
            Request::Run(given) => given
                .into_iter()
                .map(|flag| (flag.name, flag.value))
                .collect(),
            other => panic!("{other:?}"),
        }
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        expected
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn f01_one_dash_or_two_and_the_value_after_an_equals_sign_or_in_the_next_word() {
        for words in [
            ["--name=a"].as_slice(),
            &["-name=a"],
            &["--name", "a"],
            &["-name", "a"],
        ] {
            assert_eq!(flags_of(words), pairs(&[("name", "a")]), "{words:?}");
        }
        assert_eq!(flags_of(&["--name", "-x"]), pairs(&[("name", "-x")]));
        assert_eq!(flags_of(&["--name="]), pairs(&[("name", "")]));
        assert_eq!(
            flags_of(&["--quota-backend-bytes", "-1"]),
            pairs(&[("quota-backend-bytes", "-1")])
        );
        assert_eq!(
            flags_of(&["--initial-cluster=a=b,c=d"]),
            pairs(&[("initial-cluster", "a=b,c=d")])
        );
    }

    #[test]
    fn pr01_the_last_of_repeated_flags_wins() {
        assert_eq!(
            flags_of(&["--name=a", "-name", "b", "--name=c"]),
            pairs(&[("name", "c")])
        );
    }

    #[test]
    fn no_flag_of_rusd_takes_a_second_value() {
        let own = flags::all().filter(|it| it.is_own()).map(|it| it.name);
        for name in own.chain([CONFIG_FLAG, DEV_FLAG]) {
            let given = |first, second| {
                let mut normal = Vec::new();
                add(&mut normal, name, first).and_then(|()| add(&mut normal, name, second))
            };
            assert_eq!(given("1", "0").is_ok(), name == "backup-identity", "{name}");
            assert!(given("1", "").is_err(), "{name}");
            assert_eq!((given("1", "1"), given("", "1")), (Ok(()), Ok(())));
        }
    }

    #[test]
    fn pr01_a_bare_boolean_never_eats_the_next_word() {
        assert_eq!(
            flags_of(&["--pre-vote", "--name=a"]),
            pairs(&[("name", "a"), ("pre-vote", "true")])
        );
        assert_eq!(
            flags_of(&["--pre-vote=false"]),
            pairs(&[("pre-vote", "false")])
        );
        let error = run(&["--pre-vote", "false"]).unwrap_err();
        assert_eq!(
            error,
            ConfigError::Rule("\"false\" is not a valid flag".to_owned())
        );
    }

    #[test]
    fn f01_unknown_flags_and_bad_values_exit_with_2() {
        for words in [
            ["--nope"].as_slice(),
            &["---x"],
            &["--=x"],
            &["--name"],
            &["--pre-vote=maybe"],
            &["--heartbeat-interval=x"],
            &["--max-concurrent-streams=4294967296"],
            &["--grpc-keepalive-interval=5"],
        ] {
            let error = run(words).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{words:?}: {error}");
        }
        assert!(run(&["--nope"]).unwrap_err().to_string().contains("--nope"));
    }

    #[test]
    fn f01_a_stray_word_is_refused_by_name() {
        for words in [
            ["stray"].as_slice(),
            &["--name=a", "stray"],
            &["--", "stray"],
            &["-"],
        ] {
            let error = run(words).unwrap_err().to_string();
            assert!(error.contains("is not a valid flag"), "{words:?}: {error}");
        }
        assert_eq!(flags_of(&["--name=a", "--"]), pairs(&[("name", "a")]));
    }

    #[test]
    fn f01_help_and_version() {
        for word in ["-h", "--h"] {
            assert_eq!(run(&[word]).unwrap(), Request::ShortHelp);
        }
        for word in ["--help", "-help"] {
            assert_eq!(run(&[word]).unwrap(), Request::Help);
        }
        assert_eq!(run(&["--version"]).unwrap(), Request::Version(Vec::new()));
        assert_eq!(
            run(&["-version=true"]).unwrap(),
            Request::Version(Vec::new())
        );
        assert_eq!(run(&["--version=false"]).unwrap(), Request::Run(Vec::new()));
        assert_eq!(run(&["--nope", "--help"]).unwrap_err().exit_code(), 2);
    }

    #[test]
    fn f07_legacy_flags_take_no_word_and_any_value() {
        assert_eq!(
            flags_of(&["--snapshot", "-vv=3"]),
            pairs(&[("snapshot", "true"), ("vv", "3")])
        );
    }

    const WORD: &str = "(-|--|)(name|pre-vote|h|version|cors|v|)(=|)[ -~]{0,8}";

    proptest! {
        #[test]
        fn no_arguments_panic(words in proptest::collection::vec(WORD, 0..5)) {
            let _ = parse(words.into_iter().map(OsString::from));
        }
    }
}
