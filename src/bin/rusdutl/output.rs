//! Results, in the forms that `etcdutl` has; and progress, where a person looks.

use crate::Result;
use crate::cli::Args;
use indicatif::{ProgressBar, ProgressStyle};
use rusd_etcd_files::Progress;
use serde_json::Value;
use std::io::{Write, stdout};
use std::time::Duration;

/// One value of a result.
pub struct Field {
    /// What it is called in JSON, in a table, and among fields.
    names: [&'static str; 3],
    value: Value,
    /// For people.
    shown: String,
}

fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

impl Field {
    pub fn new(names: [&'static str; 3], value: impl Into<Value>) -> Self {
        let value = value.into();
        Self {
            names,
            shown: plain(&value),
            value,
        }
    }

    pub fn shown_as(self, shown: String) -> Self {
        Self { shown, ..self }
    }

    pub fn bytes(names: [&'static str; 3], bytes: u64) -> Self {
        Self::new(names, bytes).shown_as(size(bytes))
    }
}

/// As etcd shows sizes: `20 kB`, `1.5 MB`.
pub fn size(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1000);
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    let value = (bytes as f64 / 1000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    let decimals = usize::from(power > 0 && value < 10.0);
    format!("{value:.decimals$} {unit}")
}

/// Prints a result. Its simple form is the sentence, or else its values.
pub fn print(args: Args<'_>, fields: &[Field], sentence: Option<String>) -> Result {
    let join = |between, text: &dyn Fn(&Field) -> String| {
        fields.iter().map(text).collect::<Vec<_>>().join(between)
    };
    let width = |field: &Field| field.names[1].len().max(field.shown.chars().count());
    let text = match args.get::<String>("write-out")?.as_str() {
        "json" => format!(
            "{{{}}}",
            join(",", &|field| format!(
                "{:?}:{}",
                field.names[0], field.value
            ))
        ),
        "fields" => join("\n", &|field| {
            format!("{:?} : {}", field.names[2], plain(&field.value))
        }),
        "table" => {
            let [top, middle, bottom] =
                ["┬", "┼", "┴"].map(|joint| join(joint, &|field| "─".repeat(width(field) + 2)));
            let heads = join("│", &|field| {
                format!(" {:^1$} ", field.names[1].to_uppercase(), width(field))
            });
            let values = join("│", &|field| {
                format!(" {:>1$} ", field.shown, width(field))
            });
            format!("┌{top}┐\n│{heads}│\n├{middle}┤\n│{values}│\n└{bottom}┘")
        }
        // As in etcdutl, only the commands that print values refuse it.
        format @ ("protobuf" | "yaml") if sentence.is_none() => {
            return Err(format!("{format} not supported as output format").into());
        }
        _ => sentence.unwrap_or_else(|| join(", ", &|field| field.shown.clone())),
    };
    Ok(writeln!(stdout(), "{text}")?)
}

/// Shows how far some work is, if standard error is a terminal.
pub fn progress_bar(doing: &'static str, total_bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match total_bytes {
        Some(total) => (
            ProgressBar::new(total),
            "{msg} {wide_bar} {decimal_bytes} of {decimal_total_bytes}, {elapsed}",
        ),
        None => (ProgressBar::no_length(), "{msg} {spinner} {elapsed}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) if !bar.is_hidden() => bar.set_style(style),
        _ => return ProgressBar::hidden(),
    }
    bar.set_message(doing);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// Does some work under a [`progress_bar`].
pub fn with_progress<T>(
    doing: &'static str,
    total_bytes: Option<u64>,
    work: impl FnOnce(Progress<'_>) -> T,
) -> T {
    let bar = progress_bar(doing, total_bytes);
    work(&|bytes| bar.inc(bytes))
}
