//! The binary: reads the configuration, serves until told to stop.

#![deny(unsafe_code)]

#[cfg(target_os = "linux")]
#[allow(unsafe_code)] // It defines a function of the C library.
mod sled_sync;

use rusd::server;
use rusd::server::Ended;
use rusd_disk::DataDir;
use rusd_process::logging;
use rusd_settings::{Action, Config, ConfigError, LogLevel, Warning};
use std::io::{self, Write};
use std::process::ExitCode;
use tracing::{error, info, warn};

// Without huge pages, which cost an idle member 60 MB (sled) or 25 MB (redb) of memory that it had touched a little of.
#[global_allocator]
static ALLOCATOR: rusd_process::Allocator = rusd_process::Allocator;

fn main() -> ExitCode {
    #[allow(unsafe_code)]
    // SAFETY: Nothing has run yet, so there is no other thread.
    unsafe {
        rusd_command_line::hide_secrets(rusd_settings::flags::is_secret);
    }
    rusd_process::install_panic_hook();
    rusd_process::make_files_private();
    rusd_process::ignore_stray_signals();
    let words = rusd_command_line::original();
    if let Some(code) = server::proxy::run(words) {
        return code;
    }
    let mut args = words.iter().skip(1).cloned().peekable();
    let only_checks = args.next_if(|word| word == "check-config").is_some();
    match rusd_settings::load(args, rusd_settings::process_env()) {
        Ok(Action::PrintVersion(text) | Action::PrintHelp(text)) => print(&text),
        Ok(Action::Serve(config, warnings)) if only_checks => check(&config, &warnings),
        Ok(Action::Serve(mut config, warnings)) => {
            // Listening everywhere under default names, a member is known by its address (F-10).
            if let Some(host) = rusd_settings::default_route_host() {
                config.advertise_host(host);
            }
            serve(*config, &warnings)
        }
        Err(error) => refuse(&error, only_checks),
    }
}

/// The rest of `rusd check-config`, once the settings are known to be valid.
fn check(config: &Config, warnings: &[Warning]) -> ExitCode {
    match server::check_files(config) {
        Ok(of_files) => {
            let warnings = warnings.iter().filter(|it| !it.is_routine);
            for warning in warnings.map(ToString::to_string).chain(of_files) {
                eprintln!("warning: {warning}");
            }
            print("the configuration is valid")
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// `println!` would panic on a full disk or a closed pipe.
fn print(text: &str) -> ExitCode {
    match writeln!(io::stdout(), "{}", text.trim_end()) {
        // The reader has what it wanted, as in `rusd --help | head`.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("cannot write to standard output: {error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

/// Says why the server does not start. A usage error and the result of a check are plain text. Anything else is a
/// log line.
fn refuse(error: &ConfigError, only_checks: bool) -> ExitCode {
    const USAGE: i32 = 2;
    let code = error.exit_code();
    if code == USAGE || only_checks {
        eprintln!("{error}");
    } else {
        logging::early(
            LogLevel::Fatal,
            "the configuration is not valid",
            &[("error", &error.to_string())],
        );
    }
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

fn serve(mut config: Config, warnings: &[Warning]) -> ExitCode {
    if let Err(error) = rusd_process::confine_stop_signals() {
        logging::early(
            LogLevel::Fatal,
            "cannot start a thread: raise the limit of processes",
            &[("error", &error.to_string())],
        );
        return ExitCode::FAILURE;
    }
    let _flushed_last = match logging::init_for_member(&config) {
        Ok(guard) => guard,
        Err(error) => {
            logging::early(
                LogLevel::Fatal,
                "cannot set up the log",
                &[("error", &error.to_string())],
            );
            return ExitCode::FAILURE;
        }
    };
    let throwaway = match server::Throwaway::create(&mut config) {
        Ok(throwaway) => throwaway,
        Err(error) => {
            error!(fatal = true, %error, "cannot create a temporary directory for --dev: set TMPDIR");
            return ExitCode::FAILURE;
        }
    };
    let has_data = DataDir::has_data(&config.member.data_dir);
    info!(fields = %config.summary(has_data), "starting an etcd server");
    for warning in warnings {
        warn!(routine = warning.is_routine, "{warning}");
    }
    rusd_process::raise_open_files_limit();
    // A second start would force another new cluster, or get another temporary directory.
    rusd_process::set_restartable(!config.cluster.force_new && !config.is_dev);
    let ended = server::run(config);
    drop(throwaway);
    rusd_process::audit::flush();
    match ended {
        Ok(Ended::Signal(signal)) => {
            info!(signal = signal.name(), "closed the server");
            logging::flush();
            signal.end_process()
        }
        Ok(Ended::Removed) => {
            info!("closed the server");
            rusd_process::restart_if_allowed();
            ExitCode::SUCCESS
        }
        Err(error) => {
            error!(fatal = true, %error, "the server is exiting because of an error");
            ExitCode::FAILURE
        }
    }
}
