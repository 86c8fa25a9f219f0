//! `rusdctl top`: the busiest prefixes, keys and clients of all members. `members` asks them, `sample` adds their
//! responses up, `tables` formats the sum, and `screen` is the interactive view.

pub mod layout;
mod members;
mod sample;
#[cfg(feature = "tui")]
mod screen;
mod tables;

pub use sample::Traffic;
pub use tables::rate;

use crate::cli::{self, Settings};
use crate::{Result, text, usage};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use members::Members;
use std::io::{IsTerminal, stdin, stdout};
use std::process::ExitCode;

const NOTES: &str = "\
If the output is not a terminal, or with -w json, top prints one sample.
It then exits with status 1 if a member gave none.";
const WITHOUT_TUI: &str =
    "this build has no interactive view: add --once, or build it with the cargo feature tui";

pub fn command() -> Command {
    let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
    Command::new("top")
        .about("Shows the busiest prefixes, keys and clients of all members")
        .after_help(NOTES)
        .args([
            usage::prefix_arg(),
            flag("interval", "Time between samples")
                .value_name("DURATION")
                .default_value("2s")
                .value_parser(cli::duration),
            flag("limit", "The most rows of each table")
                .value_name("N")
                .default_value("20")
                .value_parser(value_parser!(u16).range(1..=1000)),
            flag("connections", "List the busiest connections of each client")
                .action(ArgAction::SetTrue),
            flag("once", "Print one sample, even to a terminal").action(ArgAction::SetTrue),
        ])
}

/// A pipe gets every column and whole names.
pub fn output_width() -> usize {
    terminal_size::terminal_size_of(stdout()).map_or(usize::MAX, |(width, _)| width.0.into())
}

/// Returns the output and the exit status.
pub fn run(settings: &Settings, args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let limit: u16 = *args.get_one("limit").ok_or("--limit is missing")?;
    let has_connections = args.get_flag("connections");
    let is_live =
        stdout().is_terminal() && stdin().is_terminal() && !settings.json && !args.get_flag("once");
    if is_live && !cfg!(feature = "tui") {
        return Err(WITHOUT_TUI.into());
    }
    usage::block_on(async {
        let mut members = Members::connect(settings, limit.into()).await?;
        let prefix = match usage::prefix(args) {
            Some(prefix) => prefix,
            None if settings.json => Default::default(),
            None => members.common_prefix().await?,
        };
        let sample = members.sample(prefix).await;
        #[cfg(feature = "tui")]
        if is_live {
            let interval = *args.get_one("interval").ok_or("--interval is missing")?;
            screen::run(members, sample, interval, has_connections).await?;
            return Ok((Vec::new(), ExitCode::SUCCESS));
        }
        let output = match settings.json {
            true => text::json(&sample)?,
            false => tables::text(&sample, has_connections, output_width()),
        };
        let is_partial = sample.members.iter().any(|member| member.error.is_some());
        Ok((output.into_bytes(), u8::from(is_partial).into()))
    })
}
