//! The signals that ask the process to stop, and those that must not.

use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// A signal that asks the process to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGTERM, which service managers send.
    Terminate,
    /// SIGINT, which Ctrl-C sends.
    Interrupt,
}

impl StopSignal {
    /// Its name, for the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Terminate => "terminated",
            Self::Interrupt => "interrupt",
        }
    }

    /// Ends the process by the signal's own default action, so that whoever started it sees which signal it
    /// was. The first process of a container has no default action: it exits with 0.
    pub fn end_process(self) -> ExitCode {
        const INIT: u32 = 1;
        // An instrumented server writes its profile only at a normal exit.
        if std::process::id() != INIT && !cfg!(pgo_training) {
            let number = match self {
                Self::Terminate => libc::SIGTERM,
                Self::Interrupt => libc::SIGINT,
            };
            // SAFETY: restoring a default action and raising a signal touch no memory of ours.
            unsafe {
                libc::signal(number, libc::SIG_DFL);
                libc::raise(number);
            }
        }
        ExitCode::SUCCESS
    }
}

/// Ignores the signals that mean nothing to this program and would end it by default: log rotation, profilers, timers
/// and limits send them, and servers in Go live through them. What tells of a bug (SIGQUIT, SIGABRT, SIGSYS, ...) still
/// ends the process, with a core where one is wanted.
pub fn ignore_stray_signals() {
    for number in stray_signals() {
        // SAFETY: ignoring a signal touches no memory of ours. A number that the system does not have is refused.
        unsafe {
            libc::signal(number, libc::SIG_IGN);
        }
    }
}

fn stray_signals() -> impl Iterator<Item = libc::c_int> {
    let everywhere = [
        // Until the server listens for it.
        libc::SIGHUP,
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGALRM,
        libc::SIGVTALRM,
        libc::SIGPROF,
        libc::SIGIO,
        libc::SIGXCPU,
        libc::SIGXFSZ,
    ];
    #[cfg(target_os = "linux")]
    let more = std::iter::once(libc::SIGPWR).chain(libc::SIGRTMIN()..=libc::SIGRTMAX());
    #[cfg(not(target_os = "linux"))]
    let more = std::iter::empty();
    everywhere.into_iter().chain(more)
}

/// Resolves with the signal that asks the process to stop. Must be called inside a tokio runtime; signals are
/// caught from the first poll on.
pub async fn stop_signal() -> std::io::Result<StopSignal> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(tokio::select! {
        _ = terminate.recv() => StopSignal::Terminate,
        _ = interrupt.recv() => StopSignal::Interrupt,
    })
}
