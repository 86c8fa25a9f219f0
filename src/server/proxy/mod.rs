//! Runs `rusd gateway` and `rusd grpc-proxy`: connects the crate `rusd-proxy` to flags, listeners and TLS.

mod addresses;
mod flags;
mod gateway;
mod grpc;
mod security;

use super::accept::DRAIN_TIMEOUT;
use super::runtimes::Runtimes;
use flags::Flags;
use rusd_process::logging;
use rusd_process::{ServiceState, StopSignal};
use rusd_settings::{LogFormat, LogLevel, LogOutput, Logging};
use std::ffi::OsString;
use std::process::ExitCode;
use tokio::sync::watch;
use tracing::{error, info, warn};

type Failure = Box<dyn std::error::Error>;

/// Runs a proxy until a signal comes. None if the arguments, which start with the program's name, ask for none.
pub fn run(args: &[OsString]) -> Option<ExitCode> {
    let command = flags::command();
    command.find_subcommand(args.get(1)?)?;
    let (name, mut matches) = command
        .get_matches_from(flags::with_start_first(args))
        .remove_subcommand()?;
    let flags = Flags(matches.remove_subcommand()?.1);
    let is_gateway = name == "gateway";
    let level = if !is_gateway && flags.is_on("debug") {
        LogLevel::Debug
    } else {
        LogLevel::Info
    };
    let log = Logging {
        level,
        format: LogFormat::Json,
        outputs: vec![LogOutput::Stderr],
        rotation: None,
    };
    let _flushed_last = match logging::init(&log) {
        Ok(guard) => guard,
        Err(error) => {
            eprintln!("cannot set up the log: {error}");
            return Some(ExitCode::FAILURE);
        }
    };
    for word in flags.list(flags::IGNORED) {
        warn!(
            word,
            "ignoring a word that belongs to no flag; a switch takes its value as in --debug=false"
        );
    }
    Some(match serve(is_gateway, &flags) {
        Ok(signal) => {
            info!(signal = signal.name(), "stopped {name}");
            logging::flush();
            signal.end_process()
        }
        Err(error) => {
            error!(fatal = true, %error, "cannot start {name}");
            ExitCode::FAILURE
        }
    })
}

fn serve(is_gateway: bool, flags: &Flags) -> Result<StopSignal, Failure> {
    rusd_process::raise_open_files_limit();
    let budget = rusd_process::limit_memory(None);
    let runtimes = Runtimes::start(budget)?;
    let (stop, stopped) = watch::channel(false);
    let ended = runtimes.shared.block_on(async {
        let mut serving = std::pin::pin!(async {
            match is_gateway {
                true => gateway::serve(flags, budget, stopped).await,
                false => grpc::serve(flags, budget, runtimes.clients(), stopped).await,
            }
        });
        let signal = tokio::select! {
            biased;
            signal = rusd_process::stop_signal() => signal?,
            served = &mut serving => return served.and(Err("the listener has closed".into())),
        };
        rusd_process::notify_service_manager(ServiceState::Stopping);
        stop.send_replace(true);
        let _streams_never_end = tokio::time::timeout(DRAIN_TIMEOUT, serving).await;
        Ok(signal)
    });
    runtimes.shut_down(DRAIN_TIMEOUT);
    ended
}
