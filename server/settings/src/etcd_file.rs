//! etcd's own configuration file: YAML, of which JSON is a part.
//!
//! Its keys are the flags' names, except for a few nested tables, listed in [`NESTED`]. Its types are Go's: durations
//! are **integer nanoseconds**, URL lists are one comma-separated text, and a text that reads as a number or as `yes`
//! needs quotes. A key without a value counts as absent, and keys are known in any case. One that nobody knows is
//! skipped, with a warning: a file that starts etcd starts a server here.

use std::path::Path;
use std::time::Duration;

use super::duration::MAX_NANOS;
use super::error::ConfigError;
use super::flags::{self, Flag, Status};
use super::given::Target;
use super::settings::{Place, Settings, Warning};
use super::value::{Kind, Value, has_unit};
use super::yaml::{self, Yaml};

/// A nested table: its name, behind those of the tables that it is in, and each of its keys with the flag that it is.
type Nested = (&'static str, &'static [(&'static str, &'static str)]);

const NESTED: &[Nested] = &[
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            (
                "skip-client-san-verification",
                "peer-skip-client-san-verification",
            ),
        ],
    ),
    (
        "socket-options",
        &[
            ("reuse-port", "socket-reuse-port"),
            ("reuse-address", "socket-reuse-address"),
        ],
    ),
    ("discovery-config", &[("token", "discovery-token")]),
    (
        "discovery-config.client",
        &[
            ("endpoints", "discovery-endpoints"),
            ("dial-timeout", "discovery-dial-timeout"),
            ("request-timeout", "discovery-request-timeout"),
            ("keepalive-time", "discovery-keepalive-time"),
            ("keepalive-timeout", "discovery-keepalive-timeout"),
        ],
    ),
    (
        "discovery-config.client.auth",
        &[
            ("username", "discovery-user"),
            ("password", "discovery-password"),
        ],
    ),
    (
        "discovery-config.client.secure",
        &[
            ("cert", "discovery-cert"),
            ("key", "discovery-key"),
            ("cacert", "discovery-cacert"),
            ("insecure-transport", "discovery-insecure-transport"),
            (
                "insecure-skip-tls-verify",
                "discovery-insecure-skip-tls-verify",
            ),
        ],
    ),
];

/// Keys of older releases that etcd skips today and that sample files still have.
const RETIRED: &[&str] = &[
    "debug",
    "enable-v2",
    "experimental-enable-v2v3",
    "log-output",
    "log-package-levels",
    "proxy",
    "proxy-dial-timeout",
    "proxy-failure-wait",
    "proxy-read-timeout",
    "proxy-refresh-interval",
    "proxy-write-timeout",
];

/// Puts the file over the defaults.
pub(super) fn apply(settings: &mut Settings, path: &Path, text: &str) -> Result<(), ConfigError> {
    let unreadable = |reason: String| ConfigError::File {
        path: path.to_owned(),
        reason: reason + super::syntax::FORMATS,
    };
    let document = yaml::read(text).map_err(unreadable)?;
    let is_own = |key: &&String| flags::find(key).is_some_and(Flag::is_own);
    if let Some(key) = document.conflicts.iter().find(is_own) {
        return Err(ConfigError::Rule(format!(
            "{key} is given twice in {}, with different values: remove one",
            path.display()
        )));
    }
    for oddity in document.oddities {
        warn(settings, format!("{}: {oddity}", path.display()));
    }
    let Yaml::Table(mut keys) = document.root else {
        // The file is empty.
        return Ok(());
    };
    // A key as it should be wins over the same one in capitals, wherever they stand.
    keys.sort_by_key(|(key, _)| !key.contains(char::is_uppercase));
    for (written, value) in keys {
        if value == Yaml::Null {
            continue;
        }
        let key = written.to_ascii_lowercase();
        if let Some(flags) = nested(&key) {
            apply_nested(settings, path, &key, flags, value)?;
        } else {
            set(settings, path, &written, &key, &value)?;
        }
    }
    Ok(())
}

/// The keys of a nested table, if there is one of this name.
fn nested(name: &str) -> Option<&'static [(&'static str, &'static str)]> {
    let table = NESTED.iter().find(|(table, _)| *table == name);
    table.map(|(_, flags)| *flags)
}

fn warn(settings: &mut Settings, text: String) {
    settings.warnings.push(Warning::new(text));
}

/// A key that means nothing.
fn skip(settings: &mut Settings, place: &str, key: &str) {
    let why = match RETIRED.contains(&key) {
        true => "is no longer supported and is ignored",
        false => "is not known and is ignored",
    };
    warn(settings, format!("{place} {why}"));
}

/// Sets the flag `name`, which stands in the file as `key`.
fn set(
    settings: &mut Settings,
    path: &Path,
    key: &str,
    name: &str,
    value: &Yaml,
) -> Result<(), ConfigError> {
    let place = format!("{key} in {}", path.display());
    let target = match Target::of(name) {
        Some(target @ (Target::Setting(_) | Target::Gate(_))) => target,
        Some(Target::Legacy(_)) | None => {
            skip(settings, &place, name);
            return Ok(());
        }
    };
    let place = Place::File(place);
    let kind = match target {
        // Any word does for what is not looked at.
        Target::Setting(flag)
            if matches!(
                (flag.kind, flag.status),
                (Kind::Choice(_), Status::NoEffect(_))
            ) =>
        {
            Kind::Text
        }
        target => target.kind(),
    };
    let read = match value {
        Yaml::Text(text) if kind.is_size(name) && has_unit(text) => {
            kind.parse_setting(name, text).map(Some)
        }
        _ => yaml_value(kind, value),
    };
    let value = read.map_err(|reason| target.refuse(&place, show(value), reason))?;
    if let Some(value) = value {
        target.put(settings, name, value, place);
    }
    Ok(())
}

/// Sets the flags of one nested table.
fn apply_nested(
    settings: &mut Settings,
    path: &Path,
    table: &str,
    flags: &[(&str, &str)],
    value: Yaml,
) -> Result<(), ConfigError> {
    let place = |key: &str| format!("{key} in {}", path.display());
    let Yaml::Table(keys) = value else {
        return Err(ConfigError::BadValue {
            place: place(table),
            // `password:a`, without a space, makes a text of its whole table.
            value: match table.starts_with("discovery-config") {
                true => flags::HIDDEN.to_owned(),
                false => show(&value),
            },
            reason: "it must be a table of keys".to_owned(),
        });
    };
    for (written, value) in keys {
        if value == Yaml::Null {
            continue;
        }
        let full = format!("{table}.{written}");
        let key = written.to_ascii_lowercase();
        if let Some((_, name)) = flags.iter().find(|(known, _)| *known == key) {
            set(settings, path, &full, name, &value)?;
            continue;
        }
        let inner = format!("{table}.{key}");
        if let Some(flags) = nested(&inner) {
            apply_nested(settings, path, &inner, flags, value)?;
            continue;
        }
        match inner.as_str() {
            "client-transport-security.allowed-cn" => {
                let names =
                    yaml_value(Kind::List, &value).map_err(|reason| ConfigError::BadValue {
                        place: place(&full),
                        value: show(&value),
                        reason,
                    })?;
                if let Some(Value::List(names)) = names {
                    settings.client_common_names = names;
                }
            }
            // The addresses of clients are never matched to their certificates (T-05).
            "client-transport-security.skip-client-san-verification" => {}
            _ => skip(settings, &place(&full), &key),
        }
    }
    Ok(())
}

/// A YAML value as its kind wants it; none if it counts as absent.
fn yaml_value(kind: Kind, value: &Yaml) -> Result<Option<Value>, String> {
    let text = match (kind, value) {
        (Kind::Bool, Yaml::Bool(value)) => return Ok(Some(Value::Bool(*value))),
        (Kind::Duration, Yaml::Int(_) | Yaml::Float(_)) => {
            return nanoseconds(whole(value)).map(Some);
        }
        (Kind::Uint(_) | Kind::Int, Yaml::Int(_) | Yaml::Float(_)) => {
            whole(value).map(|number| number.to_string())
        }
        (Kind::Bool | Kind::Duration | Kind::Uint(_) | Kind::Int, _) => None,
        // An empty text is the absence of a value wherever it could not be one.
        (_, Yaml::Text(text)) if text.is_empty() && !kind.is_given_by_empty() => return Ok(None),
        (_, Yaml::Text(text)) => Some(text.clone()),
        (Kind::List, Yaml::List(items)) => {
            let texts: Option<Vec<&str>> = items.iter().map(text_of).collect();
            texts.map(|texts| texts.join(","))
        }
        _ => None,
    };
    let wanted = match kind {
        Kind::Bool => "it must be true or false, without quotes",
        Kind::Duration => {
            "durations in this file are integer nanoseconds: 600000000000 for ten minutes"
        }
        Kind::Uint(_) | Kind::Int => "it must be a whole number, without quotes",
        Kind::List => "it must be a list of strings",
        Kind::Urls | Kind::Origins => "it must be one string of comma-separated URLs",
        Kind::Text | Kind::Choice(_) | Kind::Word(_) | Kind::Gates => {
            "it must be a string: put it in quotes"
        }
    };
    kind.parse(&text.ok_or(wanted)?).map(Some)
}

fn text_of(value: &Yaml) -> Option<&str> {
    match value {
        Yaml::Text(text) => Some(text),
        _ => None,
    }
}

/// A whole number, if it is written as one or comes to one.
fn whole(value: &Yaml) -> Option<i128> {
    match value {
        Yaml::Int(number) => Some(*number),
        // Every whole number below is exact.
        Yaml::Float(number) if number.fract() == 0.0 && number.abs() < 2_f64.powi(63) => {
            Some(*number as i128)
        }
        _ => None,
    }
}

fn nanoseconds(number: Option<i128>) -> Result<Value, String> {
    let nanos = number.and_then(|number| u64::try_from(number).ok());
    let nanos = nanos.filter(|&nanos| nanos <= MAX_NANOS);
    let nanos = nanos.ok_or("it must be a number of nanoseconds of at least 0")?;
    Ok(Value::Duration(Duration::from_nanos(nanos)))
}

/// A value as an error message shows it.
fn show(value: &Yaml) -> String {
    match value {
        Yaml::Text(text) => format!("{text:?}"),
        Yaml::Bool(value) => value.to_string(),
        Yaml::Int(number) => number.to_string(),
        Yaml::Float(number) => number.to_string(),
        Yaml::Null => "null".to_owned(),
        Yaml::List(_) => "a list".to_owned(),
        Yaml::Table(_) => "a table".to_owned(),
    }
}
