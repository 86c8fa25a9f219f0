//! Deletes the temporary files of a tool when a signal ends it.

use libc::{SIGHUP, SIGINT, SIGTERM};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Other threads may add files to a directory while it is being deleted.
const DELETE_ATTEMPTS: usize = 10;

/// Each temporary path, and the line to print once it is deleted. It is empty until the signals are handled.
static TEMPORARY: Mutex<Vec<(PathBuf, Option<String>)>> = Mutex::new(Vec::new());

/// Whether SIGHUP is ignored, as it is under `nohup`. Ask before a handler is installed.
pub fn is_hangup_ignored() -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: With a null new action, `sigaction` only writes the present one to `action`. That struct has only
    // integers and optional pointers, so its zeroed bytes are valid also where the call leaves them.
    unsafe {
        libc::sigaction(SIGHUP, std::ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Creates a file or directory that is deleted if SIGINT, SIGTERM or SIGHUP ends the process. `notice` is then printed.
///
/// The name must be random: the path stays listed after a rename or a deletion, so nothing else may get that name.
/// From the first call on, these signals make the process exit with 128 plus their number. An ignored SIGHUP stays
/// ignored.
pub fn delete_at_signal<T: AsRef<Path>>(
    notice: Option<String>,
    create: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    // A signal during the creation waits for this lock, and so finds the path.
    let mut paths = TEMPORARY.lock().unwrap_or_else(PoisonError::into_inner);
    if paths.is_empty() {
        handle_signals()?;
    }
    let created = create()?;
    paths.push((created.as_ref().to_owned(), notice));
    Ok(created)
}

fn handle_signals() -> io::Result<()> {
    let (mut woken, wake) = UnixStream::pair()?;
    let received = Arc::new(AtomicUsize::new(0));
    let number = received.clone();
    let thread = std::thread::Builder::new().name("signals".into());
    thread.spawn(move || {
        if woken.read_exact(&mut [0]).is_ok() {
            clean_up_and_exit(128 + number.load(Ordering::SeqCst) as i32);
        }
    })?;
    let hangup = (!is_hangup_ignored()).then_some(SIGHUP);
    for signal in [SIGINT, SIGTERM].into_iter().chain(hangup) {
        // The handlers run in this order, so the number is stored before the thread wakes.
        signal_hook::flag::register_usize(signal, received.clone(), signal as usize)?;
        signal_hook::low_level::pipe::register(signal, wake.try_clone()?)?;
    }
    Ok(())
}

fn clean_up_and_exit(status: i32) -> ! {
    // The lock is held until the exit, so that no further path is created.
    let paths = TEMPORARY.lock().unwrap_or_else(PoisonError::into_inner);
    for (path, notice) in paths.iter() {
        let delete = |_| match path.is_dir() {
            true => std::fs::remove_dir_all(path).is_ok(),
            false => std::fs::remove_file(path).is_ok(),
        };
        // A file that has got its final name is complete, and stays.
        if (0..DELETE_ATTEMPTS).any(delete)
            && let Some(notice) = notice
        {
            let _terminal_may_be_gone = writeln!(io::stderr(), "\n{notice}");
        }
    }
    std::process::exit(status)
}
