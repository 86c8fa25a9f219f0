//! Reads flags, variables and files into one typed [`Config`].
//!
//! It uses no other crate of `server`.
//!
//! ```text
//!   argv ----> cli ---+
//!   environment ------+--> layers --> Settings --> build --> Config, or one clear error
//!   rusd.toml --------+               (name ->      (checks that concern
//!   etcd's YAML ------+                value, place) several settings)
//! ```
//!
//! [`flags`] is the table that all of this is derived from: names, kinds, defaults, help, and whether a setting works,
//! has no effect, or is not part of this build. `value` reads single values by Go's rules. `given` knows what a name in
//! any spelling stands for. `layers` merges the sources and knows who may override whom; every value keeps its place,
//! so that an error says where the bad value stands. `build` turns the flat settings into [`Config`], with real types,
//! and applies the rules that concern several of them.
//!
//! [`load`] is a function of its arguments, the environment that it is given and the file that these name. It logs
//! nothing: what is odd without being wrong comes back as [`Warning`]s, to be logged once logging is set up, since how
//! to log is itself part of the configuration.

#![forbid(unsafe_code)]

mod auth;
mod backup;
mod build;
mod changes;
mod choice;
pub(crate) mod cli;
pub mod cluster;
mod dev;
mod discovery;
pub mod duration;
mod environment;
mod error;
mod etcd_file;
pub mod flags;
pub mod gates;
mod given;
pub mod help;
mod layers;
mod literal;
mod manual;
mod membership;
mod memory;
mod model;
mod operations;
pub mod render;
mod rusd_toml;
mod settings;
mod summary;
mod syntax;
mod tls;
pub mod url;
mod usage;
pub mod value;
pub mod version;
mod yaml;

use rusd_command_line::FileKind;
use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;

use cli::{GivenFlag, Request};

pub use backup::Backup;
pub use changes::{Change, Values};
pub use cluster::{Resolve, default_route_host, same_addresses, system_resolver};
pub use duration::parse as parse_duration;
pub use error::ConfigError;
pub use layers::ReadFile;
pub use literal::{parse_int, parse_uint};
pub use membership::AutoMembership;
pub use model::*;
pub use operations::*;
pub use settings::Warning;
pub use summary::Summary;
pub use tls::{AllowedNames, KeyPair, Protocol, Security, SelfSigned, Tls, TlsVersion};
pub use url::{BindAddress, EtcdUrl, Scheme, Urls};
pub use usage::Usage;

pub use build::tls::cipher_suites;
pub use literal::parse_bool;

/// What the process is to do.
#[derive(Clone, Debug)]
pub enum Action {
    /// Serve with this configuration, after logging the warnings.
    Serve(Box<Config>, Vec<Warning>),
    /// Print this and exit with 0.
    PrintVersion(String),
    /// Print this and exit with 0.
    PrintHelp(String),
}

/// Reads the configuration. `args` are the arguments after the program's name.
pub fn load(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (String, String)>,
) -> Result<Action, ConfigError> {
    load_with(args, env, &read_file)
}

/// Reads the configuration of this process once more.
pub fn load_again() -> Result<(Config, Vec<Warning>), ConfigError> {
    // A pipe is empty the second time, which would pass for the wish to have every default.
    let read = |path: &Path| match path.metadata()?.is_file() {
        true => read_file(path),
        false => Err(io::Error::other("only a regular file can be reloaded")),
    };
    let args = rusd_command_line::original().iter().skip(1).cloned();
    match load_with(args, process_env(), &read)? {
        Action::Serve(config, warnings) => Ok((*config, warnings)),
        _ => Err(ConfigError::Rule("this process is no server".to_owned())),
    }
}

/// [`load`] with another way to read a file.
pub fn load_with(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (String, String)>,
    read: ReadFile<'_>,
) -> Result<Action, ConfigError> {
    let env: HashMap<String, String> = env.collect();
    match cli::parse(args)? {
        Request::Help => Ok(Action::PrintHelp(help::for_terminal())),
        Request::ShortHelp => Ok(Action::PrintHelp(help::SHORT.to_owned())),
        Request::Manual => Ok(Action::PrintHelp(manual::page())),
        Request::Completion(shell) => manual::completion(&shell).map(Action::PrintHelp),
        Request::Version(given) => Ok(Action::PrintVersion(version::version_text(reported(
            &given, &env,
        )?))),
        Request::Run(given) => {
            let is_dev =
                |it: &GivenFlag| it.name == flags::DEV_FLAG && parse_bool(&it.value) == Ok(true);
            let is_dev = given.iter().any(is_dev);
            let mut settings = layers::settle(given, &env, read)?;
            let config = match is_dev {
                true => dev::build(&mut settings)?,
                false => build::build(&mut settings)?,
            };
            Ok(Action::Serve(Box::new(config), settings.warnings))
        }
    }
}

/// The version to print: asked for by a flag or a variable, or the default.
fn reported(
    given: &[GivenFlag],
    env: &HashMap<String, String>,
) -> Result<version::ReportedVersion, ConfigError> {
    const NAME: &str = "report-version";
    let flag = given
        .iter()
        .find(|flag| flag.name == NAME)
        .map(|flag| flag.value.as_str());
    let variable = env
        .get("RUSD_REPORT_VERSION")
        .map(String::as_str)
        .filter(|text| !text.is_empty());
    let text = flag.or(variable).unwrap_or_default();
    ReportedVersion::of_setting(text).map_err(|reason| ConfigError::BadValue {
        place: format!("--{NAME}"),
        value: format!("{text:?}"),
        reason,
    })
}

/// The process's environment, less what is not UTF-8: none of our variables is.
pub fn process_env() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

static CONSUMED_FILE: std::sync::OnceLock<std::path::PathBuf> = std::sync::OnceLock::new();

/// The configuration file of this process, if it cannot be read a second time, as with a pipe.
pub fn consumed_file() -> Option<&'static Path> {
    CONSUMED_FILE.get().map(AsRef::as_ref)
}

/// Reads a file that is not longer than a configuration can be.
fn read_file(path: &Path) -> io::Result<String> {
    let text = FileKind::Configuration.read_text(path)?;
    if path.metadata().is_ok_and(|it| !it.is_file()) && path != Path::new("/dev/null") {
        CONSUMED_FILE.get_or_init(|| path.to_owned());
    }
    Ok(text)
}
