//! The log.
//!
//! ```text
//!   tracing::info!(..) --> filter --> formatter --> bounded queue --> writer thread --> stderr, stdout, files
//!                          (level,    (json,        (never blocks:
//!                           reload)    console,      full means drop
//!                                      text)         and count)
//! ```
//!
//! A line is rendered on the thread that logs it and handed to a queue that is bounded in lines and bytes. If the
//! outputs are slower than the log, lines are dropped and counted (`rusd_log_lines_dropped_total`, and a line that says
//! how many once there is room): a slow disk or a full pipe must never hold up the server. [`flush`] waits, for a
//! bounded time, until everything queued is written; the process calls it before it ends, also when it panics.
//!
//! Three fields of an event mean something to the formatter. `fatal = true` shows an error at the level `fatal`; such
//! lines pass every `--log-level`. `fields = %object` puts the members of a JSON object in the place of the field,
//! which is how the startup line shows a whole configuration. A list logged with `?` becomes a JSON list.
//! `routine = true` marks a warning about an ordinary configuration. The short form omits such a line.
//! `routine = false` marks a line that a quiet start must show, such as that of an adoption.
//!
//! In the short form, a member's start is quiet: its `info` lines are held back, and shown only if the start is slow.

mod format;
mod journal;
mod line;
mod queue;
mod quiet;
mod rotate;
mod timestamp;

use std::io::{self, Write as _};
use std::panic::Location;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use terminal_size::terminal_size_of;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, reload};

use format::{Formatter, Threshold};
use line::Line;
use queue::Queue;
use quiet::QuietStart;
pub(crate) use rotate::RotatingFile;
use rusd_settings::{Config, LogFormat, LogLevel, LogOutput, Logging};
pub use timestamp::push_rfc3339_micros;

/// How long [`flush`] waits. Longer would turn a stuck disk into a stuck shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the log cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// One of the files of `--log-outputs` cannot be opened.
    #[error("cannot open the log file {}: {source}", path.display())]
    Open {
        /// The file, as `--log-outputs` names it.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// The writer thread cannot be started.
    #[error("cannot start the thread that writes the log: {0}")]
    Thread(io::Error),
    /// The process already has a log.
    #[error("the log is already set up")]
    AlreadySet,
}

/// What reaches the log after it is set up: the process's one log.
struct Installed {
    queue: Queue,
    filter: reload::Handle<Targets, Registry>,
    threshold: Threshold,
    format: LogFormat,
    quiet: Arc<QuietStart>,
}

static INSTALLED: OnceLock<Installed> = OnceLock::new();

/// Writes what is queued when the process's main function returns.
#[derive(Debug)]
#[must_use = "the last lines are written when the guard is dropped"]
pub struct Guard(());

impl Drop for Guard {
    fn drop(&mut self) {
        flush();
    }
}

/// Sets up the process's log.
pub fn init(config: &Logging) -> Result<Guard, LogError> {
    install(config, settled(config.format, &config.outputs), false)
}

/// As [`init`], for a process that will [show a greeting](show_greeting).
pub fn init_for_member(config: &Config) -> Result<Guard, LogError> {
    let logging = &config.logging;
    let format = match config.is_dev && logging.outputs == [LogOutput::Stderr] {
        true => logging.format,
        false => settled(logging.format, &logging.outputs),
    };
    let is_quiet = format == LogFormat::Auto && logging.level == LogLevel::Info;
    install(logging, format, is_quiet)
}

fn install(config: &Logging, format: LogFormat, is_quiet: bool) -> Result<Guard, LogError> {
    let threshold = Threshold::new(config.level);
    let formatter = Formatter::new(format, threshold.clone());
    let quiet = formatter.quiet.clone();
    if is_quiet {
        quiet.begin();
    }
    let queue = Queue::start(&config.outputs, config.rotation, format)?;
    let (filter, handle) = reload::Layer::new(targets(config.level));
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .event_format(formatter)
        .with_writer(queue.clone());
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .try_init()
        .map_err(|_| LogError::AlreadySet)?;
    let installed = Installed {
        queue,
        filter: handle,
        threshold,
        format,
        quiet,
    };
    INSTALLED.set(installed).map_err(|_| LogError::AlreadySet)?;
    Ok(Guard(()))
}

/// `auto` stays only where a person reads. Programs that run a server in a terminal give it no size, and parse JSON.
fn settled(format: LogFormat, outputs: &[LogOutput]) -> LogFormat {
    let has_window = |output: &LogOutput| match output {
        LogOutput::Stderr => terminal_size_of(io::stderr()).is_some(),
        LogOutput::Stdout => terminal_size_of(io::stdout()).is_some(),
        LogOutput::Journal | LogOutput::File(_) => false,
    };
    match format == LogFormat::Auto && !outputs.iter().all(has_window) {
        true => LogFormat::Json,
        false => format,
    }
}

/// Ends the start with a text between the lines of the log, if the log has the short form.
pub fn show_greeting(text: &str) {
    if let Some(installed) = INSTALLED.get().filter(|it| it.format == LogFormat::Auto) {
        installed.quiet.end();
        installed.queue.push(tracing::Level::INFO, text.into());
    }
}

/// Shows the lines that the start has held back, and those that follow. It does nothing after the greeting.
pub fn show_slow_start() {
    if let Some(installed) = INSTALLED.get()
        && let Some(lines) = installed.quiet.end()
    {
        let text = format!("rusd is still starting. Its log so far:\n{lines}");
        installed.queue.push(tracing::Level::INFO, text.into());
    }
}

/// Changes the level of the running log.
pub fn set_level(level: LogLevel) {
    if let Some(installed) = INSTALLED.get() {
        installed.threshold.set(level);
        // It only fails when the subscriber is gone, and this one lives as long as the process.
        let _ = installed.filter.reload(targets(level));
    }
}

/// Opens the log files again, for whoever has moved them away.
pub fn reopen() {
    if let Some(installed) = INSTALLED.get() {
        installed.queue.reopen();
    }
}

/// Waits until every line logged so far is written, or a second has passed.
pub fn flush() {
    if let Some(installed) = INSTALLED.get() {
        installed.queue.flush(FLUSH_TIMEOUT);
    }
}

/// Writes one line to standard error at once, in the default format: for what goes wrong before the log is set up.
#[track_caller]
pub fn early(level: LogLevel, message: &str, fields: &[(&str, &str)]) {
    let location = Location::caller();
    let mut line = Line::new(
        level,
        SystemTime::now(),
        line::caller("rusd", location.file(), location.line()),
    );
    line.message = message.to_owned();
    for (name, value) in fields {
        line.text_field(name, value);
    }
    let mut rendered = String::new();
    line.render(
        settled(LogFormat::Auto, &[LogOutput::Stderr]),
        &mut rendered,
    );
    // There is nowhere left to report that standard error is gone.
    let _ = io::stderr().write_all(rendered.as_bytes());
}

/// Which events pass. At `debug` the libraries underneath stay at `info`: what they say for debugging would bury what
/// the server says.
fn targets(level: LogLevel) -> Targets {
    let (own, libraries) = match level {
        LogLevel::Debug => (LevelFilter::DEBUG, LevelFilter::INFO),
        LogLevel::Info => (LevelFilter::INFO, LevelFilter::INFO),
        LogLevel::Warn => (LevelFilter::WARN, LevelFilter::WARN),
        LogLevel::Error | LogLevel::Panic | LogLevel::Fatal => {
            (LevelFilter::ERROR, LevelFilter::ERROR)
        }
    };
    // A prefix of the targets of all crates of this workspace.
    Targets::new()
        .with_default(libraries)
        .with_target("rusd", own)
}

#[cfg(test)]
mod tests;
