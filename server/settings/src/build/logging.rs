//! The log: what is written, in which form, and where to.

use super::rule;
use crate::error::ConfigError;
use crate::model::{LogFormat, LogOutput, LogRotation, Logging};
use crate::settings::{Settings, Warning};
use serde::Deserialize;
use std::path::PathBuf;

pub(super) fn logging(settings: &mut Settings) -> Result<Logging, ConfigError> {
    let outputs = outputs(settings)?;
    let rotation = if settings.get("enable-log-rotation")? {
        let files = outputs
            .iter()
            .filter(|output| matches!(output, LogOutput::File(_)))
            .count();
        if files != 1 {
            return Err(rule(format!(
                "--enable-log-rotation needs exactly one file in --log-outputs; there are {files}"
            )));
        }
        Some(rotation(settings, "log-rotation-config-json")?)
    } else {
        None
    };
    Ok(Logging {
        level: settings.get("log-level")?,
        format: LogFormat::of_word(&settings.get::<String>("log-format")?)
            .unwrap_or(LogFormat::Auto),
        outputs,
        rotation,
    })
}

fn outputs(settings: &Settings) -> Result<Vec<LogOutput>, ConfigError> {
    let names: Vec<String> = settings.get("log-outputs")?;
    let mut outputs: Vec<LogOutput> = Vec::new();
    for name in &names {
        // RKE2's etcd has this prefix for an output that may drop lines. Each of rusd's outputs may.
        let output = match name.strip_prefix("nonblock:").unwrap_or(name) {
            "default" if names.len() > 1 => {
                return Err(settings.bad(
                    "log-outputs",
                    "default cannot be combined with other outputs: use stderr instead",
                ));
            }
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" => LogOutput::Journal,
            "" => return Err(settings.bad("log-outputs", "one of the outputs is empty")),
            // etcd takes a URL too.
            url if url.starts_with("file:///") => {
                LogOutput::File(url.replacen("file://", "", 1).into())
            }
            path => LogOutput::File(PathBuf::from(path)),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() {
        outputs.push(LogOutput::Stderr);
    }
    Ok(outputs)
}

/// `--log-rotation-config-json`, in the words of the log writer that etcd uses.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RotationJson {
    maxsize: u32,
    maxage: u32,
    maxbackups: u32,
    localtime: bool,
    compress: bool,
}

/// Keys are known in any case, and others are skipped: so does Go's reader of JSON.
pub(super) fn rotation(settings: &mut Settings, name: &str) -> Result<LogRotation, ConfigError> {
    let text: String = settings.get(name)?;
    let json: serde_json::Result<RotationJson> =
        serde_json::from_str(&text).and_then(|keys: serde_json::Map<String, serde_json::Value>| {
            let keys = keys.into_iter();
            let keys = keys.map(|(key, value)| (key.to_ascii_lowercase(), value));
            serde_json::from_value(keys.collect())
        });
    let json = json.map_err(|error| settings.bad(name, error.to_string()))?;
    if json.localtime {
        let place = settings.place(name);
        settings.warnings.push(Warning::new(format!(
            "{place} sets localtime, but timestamps in the names of rotated log files are always UTC"
        )));
    }
    let megabytes = if json.maxsize == 0 { 100 } else { json.maxsize };
    Ok(LogRotation {
        max_size_bytes: u64::from(megabytes) * 1024 * 1024,
        max_age_days: Some(json.maxage).filter(|&days| days > 0),
        max_backups: Some(json.maxbackups).filter(|&count| count > 0),
        compress: json.compress,
    })
}
