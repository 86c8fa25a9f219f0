//! Signals and command lines of the processes that a test has started.

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

/// Sends a signal to a process, which must exist.
pub fn signal(pid: u32, signal: Signal) {
    let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
        panic!("{pid} is not the ID of a process");
    };
    kill_process(process, signal).unwrap_or_else(|error| panic!("{signal:?} to {pid}: {error}"));
}

/// The arguments of a process as other users see them in `ps`, separated by spaces.
pub fn command_line(pid: u32) -> std::io::Result<String> {
    let arguments = if cfg!(target_os = "linux") {
        std::fs::read(format!("/proc/{pid}/cmdline"))?
    } else {
        // macOS has no /proc, and always has ps.
        let mut ps = std::process::Command::new("ps");
        ps.args(["-ww", "-o", "args=", "-p", &pid.to_string()]);
        ps.output()?.stdout
    };
    Ok(String::from_utf8_lossy(&arguments).replace('\0', " "))
}
