//! The values of the global flags, and etcdctl's `ETCDCTL_*` variables.

use super::login::{is_standard_input, missing_password};
use super::{FORMATS, boolean, duration, global_flags};
use crate::client::Url;
use crate::{Result, text};
use clap::ArgMatches;
use clap::parser::ValueSource;
use std::ffi::OsString;
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;

const PREFIX: &str = "ETCDCTL_";
/// etcdctl prefers the cluster that this variable names to `--endpoints`.
const DISCOVERY: &str = "ETCDCTL_DISCOVERY_SRV";
/// The variables without a global flag that get no warning. Commands read the first three, and etcdctl 3.7 gives the
/// last three no meaning either, unless [`DISCOVERY`] is set.
const OTHER_VARIABLES: [&str; 6] = [
    "hex",
    "watch-key",
    "watch-range-end",
    "api",
    "discovery-srv-name",
    "insecure-discovery",
];

/// The values of the global flags.
#[derive(Default)]
pub struct Settings {
    pub endpoints: Vec<Url>,
    pub cacert: Option<String>,
    /// The files of the client certificate and of its key.
    pub identity: Option<(String, String)>,
    /// The name and the password.
    pub user: Option<(String, String)>,
    /// Whether the password comes from the prompt.
    pub is_password_typed: bool,
    /// A token that replaces the login. It cannot be renewed.
    pub token: Option<AsciiMetadataValue>,
    pub skip_verify: bool,
    pub dial_timeout: Duration,
    pub command_timeout: Duration,
    pub json: bool,
    /// The default of `--hex`, in the commands that have that flag.
    pub hex: bool,
}

fn variable_of(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// The `ETCDCTL_*` variables that are set, and that rusdctl does not obey.
fn unused(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<String> {
    let mut known = Vec::from(OTHER_VARIABLES.map(variable_of));
    known.extend(global_flags().map(|it| variable_of(it.get_id().as_str())));
    let set = variables.filter(|(_, value)| !value.is_empty());
    set.map(|(name, _)| name.to_string_lossy().into_owned())
        .filter(|name| name.starts_with(PREFIX) && !known.contains(name))
        .collect()
}

/// Flags, then environment variables, then defaults.
struct Sources<'a, F>(&'a ArgMatches, F);

impl<F: Fn(&str) -> Option<OsString>> Sources<'_, F> {
    /// None if the variable is unset or empty.
    fn variable(&self, name: &str) -> Result<Option<String>> {
        let value = (self.1)(name).filter(|it| !it.is_empty());
        let text = value.map(OsString::into_string).transpose();
        text.map_err(|_| format!("{name} is not valid UTF-8"))
    }

    /// None if the value is empty. An error names the flag or variable that the value came from.
    fn parse<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T>) -> Result<Option<T>> {
        let variable = variable_of(name);
        let is_given = self.0.value_source(name) == Some(ValueSource::CommandLine);
        let of_variable = (!is_given).then(|| self.variable(&variable));
        let (source, value) = match of_variable.transpose()?.flatten() {
            Some(value) => (variable, value),
            None => {
                let values = self.0.get_many::<String>(name).into_iter().flatten();
                let values = Vec::from_iter(values.cloned());
                (format!("--{name}"), values.join(","))
            }
        };
        // `--cacert="$UNSET"` must not turn TLS off. An empty login flag only hides its variable.
        if is_given && value.is_empty() && !super::is_secret(name) {
            return Err(format!("{source} is empty: give a value, or omit the flag"));
        }
        let parsed = (!value.is_empty()).then(|| parse(&value));
        parsed
            .transpose()
            .map_err(|error| format!("{source}: {error}"))
    }

    fn text(&self, name: &str) -> Result<Option<String>> {
        self.parse(name, |text| Ok(text.to_owned()))
    }

    /// For a flag with a default.
    fn required<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T>) -> Result<T> {
        self.parse(name, parse)?
            .ok_or_else(|| format!("--{name} is missing"))
    }
}

/// As in etcdctl, a list may have empty items, and `http://` always means plain text.
fn endpoints(list: &str, has_tls_flag: bool, demands_tls: bool) -> Result<Vec<Url>> {
    let items = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    let urls = items.map(|item| {
        let mut url = Url::endpoint(item, has_tls_flag || demands_tls)?;
        url.tls |= demands_tls && item.starts_with("unix:");
        Ok(url)
    });
    match urls.collect::<Result<Vec<_>>>()? {
        urls if urls.is_empty() => Err(format!("{list:?} has no endpoint: give HOST:PORT")),
        urls => Ok(urls),
    }
}

fn token(text: &str) -> Result<AsciiMetadataValue> {
    let token = text.trim().parse().ok().filter(|_| text.is_ascii());
    token.ok_or_else(|| "the token has a character that no token has: copy it again".into())
}

impl Settings {
    /// With the variables of this process. A missing password may be read from standard input.
    pub fn of(args: &ArgMatches) -> Result<Self> {
        Self::beside_input(args, false)
    }

    /// As [`of`](Self::of). If `input_is_data`, the command reads standard input itself, so no password is read there.
    pub fn beside_input(args: &ArgMatches, input_is_data: bool) -> Result<Self> {
        let ask =
            |user: &str, is_tls_file: bool| missing_password(user, input_is_data || is_tls_file);
        let settings = Self::new(args, |name| std::env::var_os(name), ask)?;
        for name in unused(std::env::vars_os()) {
            eprintln!(
                "Warning: {} has no effect in rusdctl",
                text::printable(&name)
            );
        }
        Ok(settings)
    }

    /// `ask` gets a user's name, and whether a TLS flag names standard input. It returns the password, and whether that
    /// was typed.
    fn new(
        args: &ArgMatches,
        variables: impl Fn(&str) -> Option<OsString>,
        ask: impl FnOnce(&str, bool) -> Result<(String, bool)>,
    ) -> Result<Self> {
        let sources = Sources(args, variables);
        if let Some(domain) = sources.variable(DISCOVERY)? {
            return Err(format!(
                "{DISCOVERY} chooses the cluster of {domain:?}, and rusdctl does not look up SRV records: unset that \
                 variable, and list the members in --endpoints or ETCDCTL_ENDPOINTS"
            ));
        }
        let cacert = sources.text("cacert")?;
        // A container without a shell cannot unset a variable. The CA file keeps TLS on.
        let is_empty = |name| args.get_one::<String>(name).is_some_and(String::is_empty);
        let files = match cacert.is_some() && is_empty("cert") && is_empty("key") {
            true => (None, None),
            false => (sources.text("cert")?, sources.text("key")?),
        };
        let identity = match files {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err("--cert and --key must be given together".into()),
        };
        let skip_verify = sources.parse("insecure-skip-tls-verify", boolean)? == Some(true);
        let demands_tls = sources.parse("insecure-transport", boolean)? == Some(false);
        let has_tls_flag = cacert.is_some() || identity.is_some() || skip_verify;
        let is_json = |format: &str| match FORMATS.contains(&format) {
            true => Ok(format == "json"),
            false => Err(format!("{format:?} is not a format: use table or json")),
        };
        let hex = sources.variable("ETCDCTL_HEX")?.map(|it| boolean(&it));
        let hex = hex.transpose().map_err(|it| format!("ETCDCTL_HEX: {it}"))?;
        let mut settings = Self {
            endpoints: sources
                .required("endpoints", |it| endpoints(it, has_tls_flag, demands_tls))?,
            cacert,
            identity,
            user: None,
            is_password_typed: false,
            token: sources.parse("auth-jwt-token", token)?,
            skip_verify,
            dial_timeout: sources.required("dial-timeout", duration)?,
            command_timeout: sources.required("command-timeout", duration)?,
            json: sources.required("write-out", is_json)?,
            hex: hex == Some(true),
        };
        settings.user = match (sources.text("user")?, sources.text("password")?) {
            (None, None) => None,
            (None, Some(_)) => {
                return Err("a password needs a user: set --user or ETCDCTL_USER".into());
            }
            (Some(_), _) if settings.token.is_some() => {
                return Err(
                    "both a user (--user or ETCDCTL_USER) and a token (--auth-jwt-token or \
                            ETCDCTL_AUTH_JWT_TOKEN) are set: remove one"
                        .into(),
                );
            }
            (Some(name), Some(password)) => Some((name, password)),
            (Some(user), None) => match user.split_once(':') {
                Some((name, password)) => Some((name.into(), password.into())),
                None => {
                    let pair = settings.identity.iter().flat_map(|(cert, key)| [cert, key]);
                    let mut files = settings.cacert.iter().chain(pair);
                    let is_tls_file = files.any(|it| is_standard_input(it.as_ref()));
                    let (password, is_typed) = ask(&user, is_tls_file)?;
                    settings.is_password_typed = is_typed;
                    Some((user, password))
                }
            },
        };
        Ok(settings)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn settings(line: &str, variables: &[(&str, &str)]) -> Result<Settings> {
        let matches = crate::cli::command().get_matches_from(line.split(' '));
        let lookup = |name: &str| {
            variables
                .iter()
                .find(|it| it.0 == name)
                .map(|it| it.1.into())
        };
        let ask = |_: &str, _| Ok(("asked".into(), true));
        Settings::new(matches.subcommand().unwrap().1, lookup, ask)
    }

    fn urls(settings: &Settings) -> Vec<String> {
        settings.endpoints.iter().map(Url::to_string).collect()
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
        assert_eq!(urls(&got), ["https://b:2", "http://[::1]:3"]);
        assert_eq!(got.dial_timeout, Duration::from_secs(90));
        assert_eq!(got.command_timeout, Duration::from_secs(5));
        assert_eq!(got.user, Some(("root".into(), "a:b".into())));
    }

    #[test]
    fn empty_flags_hide_a_certificate_only_if_tls_stays_on() {
        let line = "rusdctl --endpoints=a:1 --cert= --key= doctor";
        let variables = [
            ("ETCDCTL_CERT", "crt"),
            ("ETCDCTL_KEY", "key"),
            ("ETCDCTL_CACERT", "ca"),
        ];
        let got = settings(line, &variables).unwrap();
        assert_eq!(urls(&got), ["https://a:1"]);
        assert_eq!(got.identity, None);
        let refusal = settings(line, &variables[..2]).err().unwrap();
        assert!(refusal.contains("--cert is empty"), "{refusal}");
    }

    #[test]
    fn an_error_names_the_source_of_the_value() {
        for (name, value) in [
            ("ETCDCTL_DIAL_TIMEOUT", "5"),
            ("ETCDCTL_COMMAND_TIMEOUT", "-1s"),
            ("ETCDCTL_ENDPOINTS", "unix://"),
            ("ETCDCTL_ENDPOINTS", "a:99999"),
            ("ETCDCTL_ENDPOINTS", ", ,"),
            ("ETCDCTL_WRITE_OUT", "fields"),
            ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "maybe"),
            ("ETCDCTL_INSECURE_TRANSPORT", "no"),
            ("ETCDCTL_HEX", "maybe"),
            ("ETCDCTL_DISCOVERY_SRV", "example.test"),
        ] {
            let error = settings("rusdctl doctor", &[(name, value)]).err().unwrap();
            assert!(error.starts_with(name) && error.contains(value), "{error}");
        }
    }

    #[test]
    fn a_secure_transport_applies_to_each_endpoint_but_one_with_http() {
        let variables = [
            ("ETCDCTL_ENDPOINTS", "a:1, http://b:1,,unix://c,"),
            ("ETCDCTL_INSECURE_TRANSPORT", "false"),
        ];
        let got = settings("rusdctl doctor", &variables).unwrap();
        assert_eq!(urls(&got), ["https://a:1", "http://b:1", "unixs://c"]);
        let got = settings("rusdctl doctor --insecure-transport", &variables).unwrap();
        assert_eq!(urls(&got), ["http://a:1", "http://b:1", "unix://c"]);
    }

    #[test]
    fn an_empty_flag_does_not_turn_tls_off() {
        for flag in ["--cacert", "--cert", "--insecure-transport", "--endpoints"] {
            let error = settings(&format!("rusdctl doctor {flag}="), &[]).err();
            assert!(error.unwrap().starts_with(&format!("{flag} is empty")));
        }
    }

    #[test]
    fn a_token_excludes_a_user() {
        let variables = [("ETCDCTL_AUTH_JWT_TOKEN", "a.b.c\n")];
        let got = settings("rusdctl doctor", &variables).unwrap();
        assert_eq!(got.token.unwrap(), "a.b.c");
        let error = settings("rusdctl doctor --user=a:b", &variables).err();
        assert!(error.unwrap().contains("ETCDCTL_AUTH_JWT_TOKEN"));
        let got = settings("rusdctl doctor --user=a --auth-jwt-token=", &variables).unwrap();
        assert_eq!(got.user, Some(("a".into(), "asked".into())));
    }

    #[test]
    fn a_variable_without_effect_is_named() {
        let variables = [
            ("ETCDCTL_API", "3"),
            ("ETCDCTL_ENDPOINTS", "a:1"),
            ("ETCDCTL_ENDPOINT", "a:1"),
            ("ETCDCTL_DEBUG", ""),
            ("ETCDCTL_KEEPALIVE_TIME", "1s"),
            ("PATH", "/bin"),
        ];
        let variables = variables.into_iter().map(|it| (it.0.into(), it.1.into()));
        assert_eq!(
            unused(variables),
            ["ETCDCTL_ENDPOINT", "ETCDCTL_KEEPALIVE_TIME"]
        );
    }
}
