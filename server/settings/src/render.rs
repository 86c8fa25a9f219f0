//! Views of the table: the documented `rusd.toml` and the table in `docs/reference/flags.md`.
//!
//! Both files are kept in the repository and compared with these views by a test, so neither can drift from the code.

use super::flags::{self, Flag, LEGACY, Section, Status};
use super::value::Kind;

const UNITS: &str = "
## Sizes, rates and durations

`rusd`, `rusdctl` and `rusdutl` read them alike.

| Kind | Examples | Units |
|---|---|---|
| Size | `4096`, `512mb`, `2 GB`, `1.5Gi` | `kB` to `TB` are powers of 1000, and `KiB` to `TiB` of 1024. Any case. \
The `B` is optional. |
| Rate | `200`, `10MB/s` | A whole number or a size, with an optional `/s` |
| Duration | `500ms`, `1.5h`, `1h30m`, `7d` | `ns`, `us`, `ms`, `s`, `m`, `h`, `d` (24 hours) and `w` |

The sizes here are `memory-limit` and the settings that end with `-bytes`. A setting that is described as a number of
milliseconds, seconds or megabytes takes no unit. In etcd's YAML file, a duration is a number of nanoseconds.

etcd takes no unit in a size, and no days or weeks. Avoid them in a configuration that must also start etcd.
";

/// `config/rusd.toml`: every key of the table with its explanation, at its default.
pub fn toml() -> String {
    let mut text = String::from(
        "# Every rusd setting with its default value. Starting with this file is the same as starting without one.\n\
         #\n\
         # The flag --name or the environment variable RUSD_NAME overrides the key `name`.\n\
         # ETCD_NAME does too, except for the keys in the section [rusd].\n\
         # Durations are written as 300ms, 5s or 1h30m.\n",
    );
    for &section in Section::ALL {
        text.push_str(&format!(
            "\n# {}.\n[{}]\n",
            section.heading(),
            section.as_str()
        ));
        for flag in flags::all().filter(|flag| flag.section == section) {
            text.push('\n');
            for line in wrap(&help(flag), 110) {
                text.push_str(&format!("# {line}\n"));
            }
            text.push_str(&format!("{} = {}\n", flag.name, toml_default(flag)));
        }
    }
    text
}

/// The default as TOML writes it.
fn toml_default(flag: &Flag) -> String {
    let quote = |text: &str| {
        if text.contains('"') {
            format!("'{text}'")
        } else {
            format!("\"{text}\"")
        }
    };
    match flag.kind {
        Kind::Bool | Kind::Uint(_) | Kind::Int => flag.default.to_owned(),
        Kind::Duration | Kind::Text | Kind::Choice(_) | Kind::Word(_) | Kind::Gates => {
            quote(flag.default)
        }
        Kind::List | Kind::Urls | Kind::Origins if flag.default.is_empty() => "[]".to_owned(),
        Kind::List | Kind::Urls | Kind::Origins => {
            let items: Vec<String> = flag.default.split(',').map(quote).collect();
            format!("[{}]", items.join(", "))
        }
    }
}

/// What a setting is, and what it does not do here.
fn help(flag: &Flag) -> String {
    let mut text = flag.help.to_owned();
    if let Some(words) = flag.kind.words().filter(|words| words.len() > 1) {
        text.push_str(&format!(" One of: {}.", words.join(", ")));
    }
    text + &flag.status.remark()
}

/// `docs/reference/flags.md`: every setting in a table.
pub fn markdown() -> String {
    let mut text = String::from(
        "# Configuration flags\n\n\
         Each setting can be given as:\n\n\
         - the flag `--name`;\n\
         - the environment variable `RUSD_NAME`, or `ETCD_NAME` if etcd has the setting too;\n\
         - a key in `rusd.toml` (`--config`), in the section shown in each heading;\n\
         - a key in etcd's YAML file (`--config-file`).\n\n\
         As in etcd, `--config-file` replaces all other flags and environment variables. \
         Put rusd's own settings into that file too:\n\
         rusd refuses to start if a flag or variable of its own differs from the file.\n\
         [`--dev`](testing.md) is a flag only.\n\n\
         If one of etcd's flags is given twice, the last value counts. rusd refuses two different values for a flag or \
         YAML key of its own.\n\
         Those are the settings of `[rusd]` and `usage-*`. Only `--feature-gates` and `--backup-identity` add up.\n\n\
         A listener with port 0 gets a free port, which the log names. It also replaces a port 0 in \
         `advertise-client-urls`.\n\n\
         The status column means:\n\n\
         - **supported**: works as described.\n\
         - **reloadable**: also [reloaded on SIGHUP](../guides/operating.md#reloading-the-configuration).\n\
         - **no effect**: accepted with a warning, because rusd does not have the mechanism that it tunes.\n\
         - **not built**: any value other than the default is rejected.\n",
    );
    text.push_str(UNITS);
    for &section in Section::ALL {
        text.push_str(&format!(
            "\n## {} (`[{}]`)\n\n",
            section.heading(),
            section.as_str()
        ));
        text.push_str("| Name | Default | Status | Description |\n|---|---|---|---|\n");
        for flag in flags::all().filter(|flag| flag.section == section) {
            let here = match flag.status {
                Status::Works if flag.is_reloadable() => "supported, reloadable".to_owned(),
                Status::Works => "supported".to_owned(),
                Status::NoEffect(reason) => format!("no effect: {reason}"),
                Status::NotBuilt(feature) => format!("{feature} not built"),
            };
            let default = if flag.default.is_empty() {
                String::new()
            } else {
                format!("`{}`", flag.default)
            };
            text.push_str(&format!(
                "| {} | {default} | {here} | {} |\n",
                flag.name, flag.help
            ));
        }
    }
    text.push_str("\n## Deprecated flags\n\nThese older names are accepted with a warning:\n\n");
    text.push_str("| Deprecated name | Replacement |\n|---|---|\n");
    for (name, alias) in flags::experimental() {
        let target = match alias {
            flags::Alias::Flag(target) => format!("`{target}`"),
            flags::Alias::Gate(gate) => format!("feature gate `{}`", gate.as_str()),
        };
        text.push_str(&format!("| {name} | {target} |\n"));
    }
    text.push_str("\nThese flags are ignored with a warning: ");
    let legacy: Vec<String> = LEGACY.iter().map(|name| format!("`{name}`")).collect();
    text.push_str(&format!("{}.\n", legacy.join(", ")));
    text
}

/// Breaks a text at spaces into lines of at most `width` characters.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
