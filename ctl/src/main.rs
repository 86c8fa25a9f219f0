//! `rusdctl`: commands for running rusd, etcd and mixed clusters. It uses only their public client API,
//! and for the Helm chart that of Kubernetes.

#![deny(unsafe_code)]

/// Replaces the standard macro, which panics on a full disk or a closed pipe. A lost message must not stop a command.
macro_rules! eprint {
    ($($text:tt)*) => { drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($text)*))) };
}

macro_rules! eprintln {
    ($($text:tt)*) => { eprint!("{}\n", format_args!($($text)*)) };
}

mod access;
mod backup;
mod bench;
mod chart;
mod cli;
mod client;
mod clients;
mod cluster;
mod console;
mod doctor;
mod enable_auth;
mod hint;
mod keys;
mod leases;
mod log;
mod output;
mod partial_file;
mod policy;
mod recovery;
mod resize;
mod restore;
mod rollback;
mod scan;
mod snapshot;
mod text;
mod tls;
mod top;
mod transfer;
mod undelete;
mod usage;

use clap::ArgMatches;
use rusd_doctor::metrics;
use std::io::{ErrorKind, IsTerminal, Write, stdout};
use std::process::ExitCode;
use usage::block_on;

/// Every error is for a person to read.
type Result<T> = std::result::Result<T, String>;

/// The exit status of a command that could not run. clap uses it too.
const USAGE_ERROR: u8 = 2;
/// What a shell reports for a program that SIGPIPE has ended.
const CLOSED_PIPE: u8 = 141;

fn main() -> ExitCode {
    #[allow(unsafe_code)]
    // SAFETY: Nothing has run yet, so there is no other thread.
    unsafe {
        rusd_command_line::hide_secrets(cli::is_secret);
    }
    let matches = cli::parse(rusd_command_line::original()).unwrap_or_else(|error| error.exit());
    run(&matches).unwrap_or_else(|error| fail(&error).into())
}

/// Reports an error, and returns the exit status.
fn fail(error: &str) -> u8 {
    if error == output::CLOSED {
        return CLOSED_PIPE;
    }
    eprintln!("Error: {}", text::printable(error));
    if let Some(hint) = hint::of(error) {
        eprintln!("Hint: {hint}");
    }
    USAGE_ERROR
}

fn run(matches: &ArgMatches) -> Result<ExitCode> {
    let mut output = Vec::new();
    let mut status = ExitCode::SUCCESS;
    match matches.subcommand() {
        Some(("put", args)) => keys::put::run(args)?,
        Some(("get", args)) => keys::get::run(args)?,
        Some(("del", args)) => status = keys::del::run(args)?,
        Some(("watch", args)) => keys::watch::run(args)?,
        Some(("log", args)) => log::run(args)?,
        Some(("export", args)) if args.get_flag("access") => output = access::export(args)?,
        Some(("export", args)) => transfer::export::run(args)?,
        Some(("import", args)) => status = transfer::import::run(args)?,
        Some(("snapshot", args)) => output = snapshot::run(args)?.into(),
        Some(("doctor", args)) => {
            let settings = cli::Settings::of(args)?;
            let (report, cluster) = doctor::run(&settings, args.get_flag("skip-hash"))?;
            let lists_ok = args.get_flag("all") || !stdout().is_terminal();
            output = match settings.json {
                true => text::json(&report)?,
                false => doctor::tables(&report, &cluster, lists_ok),
            }
            .into_bytes();
            if report.blocked {
                status = ExitCode::FAILURE;
            }
        }
        Some(("backup", args)) => output = block_on(backup::run(args))?.into(),
        Some(("resize", args)) => output = block_on(resize::run(args))?.into(),
        Some(("chart", args)) => output = chart::run(args)?.into(),
        Some(("bench", args)) => (output, status) = bench::run(args)?,
        Some(("enable-auth", args)) => {
            output = block_on(enable_auth::run(&cli::Settings::of(args)?, args))?.into()
        }
        Some(("console", args)) => match console::run(cli::Settings::of(args)?, args)? {},
        Some(("undelete", args)) => (output, status) = undelete::run(args)?,
        Some(("rollback", args)) => (output, status) = rollback::run(args)?,
        Some(("usage", args)) => output = usage::run(&cli::Settings::of(args)?, args)?,
        Some(("top", args)) => (output, status) = top::run(&cli::Settings::of(args)?, args)?,
        Some(("clients", args)) => (output, status) = block_on(clients::run(args))?,
        Some(("quota", args)) => {
            output = block_on(policy::quota::run(&cli::Settings::of(args)?, args))?.into()
        }
        Some(("limit", args)) => {
            output = block_on(policy::limit::run(&cli::Settings::of(args)?, args))?.into()
        }
        Some(("apply", args)) => (output, status) = access::apply(args)?,
        Some(("diff", args)) => (output, status) = access::diff(args)?,
        Some(("completion", args)) => {
            let shell: &clap_complete::Shell = args.get_one("SHELL").ok_or("SHELL is missing")?;
            clap_complete::generate(*shell, &mut cli::command(), "rusdctl", &mut output);
        }
        Some(("man", _)) => clap_mangen::Man::new(cli::command())
            .render(&mut output)
            .map_err(|error| error.to_string())?,
        Some(("version", _)) => {
            output = format!("rusdctl version: {}\n", env!("CARGO_PKG_VERSION")).into_bytes();
        }
        _ => return Err("a command is missing: see rusdctl --help".into()),
    }
    match stdout().write_all(&output) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write to standard output: {error}"))
        }
        _ => Ok(status),
    }
}
