//! `--dev`: the settings of a throwaway server. The program creates its data directory.

use super::error::ConfigError;
use super::flags::{self, DEV_FLAG};
use super::model::{Config, InitialClusterState};
use super::settings::{Place, Settings};
use super::value::Value;
use std::path::PathBuf;

/// They name data that would outlast the server, or other members.
const REFUSED: [&str; 10] = [
    "data-dir",
    "wal-dir",
    "backup-url",
    "restore-if-empty",
    "adopt-etcd-data",
    "force-new-cluster",
    "auto-membership",
    "discovery",
    "discovery-srv",
    "discovery-endpoints",
];
const FREE_PORT: &str = "http://127.0.0.1:0";
const DEFAULTS: [(&str, &str); 6] = [
    ("name", "dev"),
    ("data-dir", "(temporary)"),
    ("unsafe-no-fsync", "true"),
    ("listen-client-urls", FREE_PORT),
    ("listen-peer-urls", FREE_PORT),
    ("initial-advertise-peer-urls", FREE_PORT),
];

fn refusal(place: &str) -> ConfigError {
    ConfigError::Rule(format!(
        "{place} cannot be combined with --dev, which runs one member and deletes its data: remove one of the two"
    ))
}

/// Refuses what a throwaway server cannot have, and fills in what is not given.
pub(super) fn build(settings: &mut Settings) -> Result<Config, ConfigError> {
    if settings.from_etcd_file {
        return Err(ConfigError::Rule(
            "--config-file overrides all other flags, and --dev has no key in it: use --config or flags with --dev"
                .to_owned(),
        ));
    }
    for flag in REFUSED.into_iter().filter_map(flags::find) {
        if (settings.value(flag.name)).is_some_and(|it| !Settings::is_default(flag, it)) {
            return Err(refusal(&settings.place(flag.name)));
        }
    }
    for (name, text) in DEFAULTS {
        let value = flags::find(name).and_then(|flag| flag.kind.parse(text).ok());
        fill(settings, name, value);
    }
    let listened = settings.value("listen-client-urls").cloned();
    fill(settings, "advertise-client-urls", listened);
    let config = super::build::build(settings)?;
    if config.cluster.initial.members().count() > 1 {
        return Err(refusal(&settings.place("initial-cluster")));
    }
    if config.cluster.initial_state == InitialClusterState::Existing {
        return Err(refusal(&settings.place("initial-cluster-state")));
    }
    Ok(Config {
        is_dev: true,
        ..config
    })
}

impl Config {
    /// Replaces the data directory, also in the paths of the certificates that the member makes there.
    pub fn move_to(&mut self, data_dir: PathBuf) {
        let sides = [&mut self.tls.client, &mut self.tls.peer].into_iter();
        for pair in sides.flat_map(|it| it.key_pair.iter_mut().chain(&mut it.client_key_pair)) {
            for file in [&mut pair.cert_file, &mut pair.key_file] {
                if let Ok(inside) = file.strip_prefix(&self.member.data_dir) {
                    *file = data_dir.join(inside);
                }
            }
        }
        self.member.data_dir = data_dir;
    }
}

fn fill(settings: &mut Settings, name: &str, value: Option<Value>) {
    if let Some((flag, value)) = flags::find(name).zip(value)
        && !settings.is_given(name)
    {
        settings.set(flag, value, Place::Flag(DEV_FLAG.to_owned()));
    }
}
