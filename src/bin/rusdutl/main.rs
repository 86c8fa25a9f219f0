//! `rusdutl`: work on snapshots, and on the data directories of members that are stopped, with the commands and flags
//! of `etcdutl`.
//!
//! Of the library it calls `config` and `disk` alone, so nothing of the server is linked into it.

#![deny(unsafe_code)]

mod backup;
mod bump;
mod cli;
mod directory;
mod events;
mod evidence;
mod history;
mod mark;
mod output;
mod quota;
mod revert;
#[cfg(target_os = "linux")]
#[allow(unsafe_code)] // It defines a function of the C library.
#[path = "../../sled_sync.rs"]
mod sled_sync;
mod snapshot;
mod source;
mod usage;
mod words;

use cli::Args;
use rusd_messages::Fatal;
use std::io::{Write, stdout};
use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Every error is for a person to read.
type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    rusd_process::make_files_private();
    print_fatal_errors();
    let matches = cli::parse(std::env::args_os()).unwrap_or_else(|error| {
        if error.use_stderr() {
            mark::after_usage_error(std::env::args_os());
        }
        error.exit()
    });
    match panic::catch_unwind(AssertUnwindSafe(|| run(Args(&matches)))) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
        Err(payload) if payload.is::<Fatal>() => ExitCode::FAILURE,
        Err(payload) => panic::resume_unwind(payload),
    }
}

/// A failed sync of the Raft log is a panic, whose payload the default hook cannot print.
fn print_fatal_errors() {
    let default = panic::take_hook();
    panic::set_hook(Box::new(move |info| match info.payload().downcast_ref() {
        Some(Fatal { doing, error }) => eprintln!("Error: {doing}: {error}"),
        None => default(info),
    }));
}

fn run(args: Args<'_>) -> Result {
    let (name, args) = args.0.subcommand().ok_or("a command is missing")?;
    let args = Args(args);
    match name {
        "snapshot" => run(args),
        "backup" => backup::run(args),
        "status" => snapshot::status(args),
        "restore" => snapshot::restore(args),
        "export" => snapshot::export(args),
        "hashkv" => snapshot::hash_kv(args),
        "usage" => usage::run(args),
        "defrag" => directory::defrag(args),
        "migrate" => directory::migrate(args),
        "revert" => revert::run(args),
        "check" => directory::check(args),
        "discard" => directory::discard(args),
        "completion" => {
            let (shell, mut script): (&clap_complete::Shell, _) = (args.get("SHELL")?, Vec::new());
            clap_complete::generate(*shell, &mut cli::command(), "rusdutl", &mut script);
            Ok(stdout().write_all(&script)?)
        }
        "man" => Ok(clap_mangen::Man::new(cli::command()).render(&mut stdout())?),
        "version" => {
            let own = env!("CARGO_PKG_VERSION");
            Ok(writeln!(
                stdout(),
                "etcdutl version: 3.7.0\nAPI version: 3.7\nrusdutl version: {own}"
            )?)
        }
        _ => Err(format!("unknown command {name:?}").into()),
    }
}
