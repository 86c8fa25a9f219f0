//! The signals that ask the process to stop, and those that must not.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;
use tokio::signal::unix::{SignalKind, signal};

const STOP_SIGNALS: [libc::c_int; 2] = [libc::SIGTERM, libc::SIGINT];

/// Set by the signal handler itself, so it needs no runtime.
static WAS_ASKED_TO_STOP: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// While this is set, the signal handler exits with 0.
static IS_RESTARTING: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// Whether the process has inherited an ignored SIGHUP, as under `nohup`.
static WAS_HANGUP_IGNORED: AtomicBool = AtomicBool::new(false);
/// The thread of [`confine_stop_signals`]. A message makes it unblock them. It ends when the sender is dropped.
static RECEIVER: Mutex<Option<(mpsc::SyncSender<()>, JoinHandle<()>)>> = Mutex::new(None);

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
            mask_stop_signals(libc::SIG_UNBLOCK);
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
        let inherited = unsafe { libc::signal(number, libc::SIG_IGN) };
        if number == libc::SIGHUP {
            WAS_HANGUP_IGNORED.store(inherited == libc::SIG_IGN, Ordering::SeqCst);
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

/// Makes one thread the only receiver of SIGTERM and SIGINT. Call it once, before any other thread starts.
///
/// A restart in place ends all other threads. A signal is lost if one of them has taken it, and has not run the handler
/// yet. So a restart first waits for this thread to end.
pub fn confine_stop_signals() -> std::io::Result<()> {
    let (unblock, requests) = mpsc::sync_channel(1);
    let thread = std::thread::Builder::new()
        .name("stop-signals".to_owned())
        .spawn(move || {
            for () in requests {
                mask_stop_signals(libc::SIG_UNBLOCK);
            }
        })?;
    mask_stop_signals(libc::SIG_BLOCK);
    *RECEIVER.lock().unwrap_or_else(PoisonError::into_inner) = Some((unblock, thread));
    Ok(())
}

/// Turns SIGHUP into SIGTERM, unless it was ignored before [`ignore_stray_signals`].
pub fn stop_at_hangup() -> std::io::Result<()> {
    if WAS_HANGUP_IGNORED.load(Ordering::SeqCst) {
        return Ok(());
    }
    // SAFETY: the handler calls only `getpid` and `kill`, which are async-signal-safe and touch no memory of ours.
    let registered = unsafe {
        signal_hook::low_level::register(libc::SIGHUP, || {
            libc::kill(libc::getpid(), libc::SIGTERM);
        })
    };
    registered.map(drop)
}

/// Resolves with the signal that asks the process to stop. Must be called inside a tokio runtime; signals are
/// caught from the first poll on.
pub async fn stop_signal() -> std::io::Result<StopSignal> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    for number in STOP_SIGNALS {
        signal_hook::flag::register(number, WAS_ASKED_TO_STOP.clone())?;
        signal_hook::flag::register_conditional_shutdown(number, 0, IS_RESTARTING.clone())?;
    }
    // A signal that came during a restart in place is pending.
    match &*RECEIVER.lock().unwrap_or_else(PoisonError::into_inner) {
        Some((unblock, _)) => unblock.send(()).map_err(std::io::Error::other)?,
        None if IS_RESTARTING.load(Ordering::SeqCst) => {}
        None => mask_stop_signals(libc::SIG_UNBLOCK),
    }
    Ok(tokio::select! {
        _ = terminate.recv() => StopSignal::Terminate,
        _ = interrupt.recv() => StopSignal::Interrupt,
    })
}

/// Prepares this thread to execute a new process image. False if a stop signal has come already.
///
/// A later signal stays pending until the new image listens. Unblocked, the first process of a container would drop
/// it, because it has no handler in between. Without [`confine_stop_signals`], another thread may take it, and exits.
pub(super) fn hold_stop_signals() -> bool {
    IS_RESTARTING.store(true, Ordering::SeqCst);
    mask_stop_signals(libc::SIG_BLOCK);
    let mut receiver = RECEIVER.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((unblock, thread)) = receiver.take() {
        drop(unblock);
        let _cannot_panic = thread.join();
    }
    !WAS_ASKED_TO_STOP.load(Ordering::SeqCst)
}

/// Blocks or unblocks them for this thread.
fn mask_stop_signals(how: libc::c_int) {
    let mut set = std::mem::MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initializes the set before the other calls read it. The old mask may be null.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for number in STOP_SIGNALS {
            libc::sigaddset(set.as_mut_ptr(), number);
        }
        libc::pthread_sigmask(how, set.as_ptr(), std::ptr::null_mut());
    }
}
