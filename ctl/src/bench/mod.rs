//! `rusdctl bench`: a short, bounded load on keys under a new prefix, which it removes again.

mod load;
mod options;
mod quota;
mod report;
mod session;

pub use options::command;

use crate::cli::Settings;
use crate::client::Client;
use crate::{Result, text};
use clap::ArgMatches;
use load::Load;
use options::Options;
use report::Report;
use session::Session;
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Returns the output and the exit status. An error is an invalid flag or file.
pub fn run(args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let settings = Settings::of(args)?;
    let (options, client) = (Options::new(args)?, Client::new(&settings)?);
    let runtime = tokio::runtime::Runtime::new();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let mut signals = runtime.block_on(async { Signals::new() })?;
    // The keys of a `RandomState` come from the operating system.
    let [high, low] = [0_u8, 1].map(|half| RandomState::new().hash_one(half));
    let mut report = Report {
        prefix: format!("{}{high:016x}{low:016x}/", options.parent_prefix),
        clients: options.clients,
        keys: options.keys,
        value_size: options.value_bytes,
        ..Report::default()
    };
    let outcome = runtime.block_on(bench(
        client,
        &settings,
        &options,
        &mut signals,
        &mut report,
    ));
    // A DNS lookup that has timed out may still occupy a thread.
    runtime.shutdown_background();
    report.error = outcome.err();
    for error in report.error.iter().chain(&report.cleanup_error) {
        note(&format!("Error: {error}"));
    }
    let output = match settings.json {
        true => text::json(&report)?,
        false => report.table(),
    };
    let status = signals.status.unwrap_or(u8::from(!report.is_success()));
    Ok((output.into_bytes(), status.into()))
}

async fn bench(
    client: Client,
    settings: &Settings,
    options: &Options,
    signals: &mut Signals,
    report: &mut Report,
) -> Result<()> {
    let (prefix, ttl_s) = (report.prefix.clone(), options.lease_ttl_s);
    let session = signals
        .interrupt(Session::open(client, settings, options, &prefix))
        .await?;
    // A signal waits for this request, so that the lease is known and can be revoked.
    let lease = session.grant(ttl_s).await?;
    note(&format!("Writing under {prefix} with lease {lease:x}."));
    let (client, connections) = (session.client.clone(), session.connections.clone());
    let load = Load::new(client, connections, options.clone(), prefix.clone(), lease);
    let outcome = tokio::select! {
        outcome = signals.interrupt(measure(&load, options, report)) => outcome,
        never = session.keep_alive(lease, ttl_s) => match never {},
    };
    report.bytes_written = options.bytes_of(load.puts());
    let cleaned = signals
        .finish(session::clean_up(settings, lease, &prefix))
        .await;
    report.cleanup_error = cleaned.err().map(|error| {
        format!(
            "cannot clean up {prefix}: {error}. The keys of this run expire with lease {lease:x}, after {ttl_s} s; \
             `etcdctl lease revoke {lease:x}` removes them sooner"
        )
    });
    outcome
}

async fn measure(load: &Arc<Load>, options: &Options, report: &mut Report) -> Result<()> {
    load.fill().await?;
    for workload in &options.workloads {
        report.workloads.push(load.measure(*workload).await?);
    }
    Ok(())
}

/// Writes a line to standard error. A closed terminal must not prevent the cleanup, so this never panics.
fn note(line: &str) {
    let _closed = writeln!(std::io::stderr(), "{}", text::printable(line));
}

/// The signals that end a step of the run. The first one starts the cleanup, and the second one abandons it.
struct Signals {
    /// None under `nohup`.
    hangup: Option<Signal>,
    streams: [Signal; 2],
    /// The exit status after a signal.
    status: Option<u8>,
}

impl Signals {
    fn new() -> Result<Self> {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot handle signals: {error}"));
        let hangup =
            (!rusd_command_line::is_hangup_ignored()).then(|| listen(SignalKind::hangup()));
        let streams = [
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
        ];
        Ok(Self {
            hangup: hangup.transpose()?,
            streams,
            status: None,
        })
    }

    /// Lets a step end unless this is the second signal. SIGHUP does not count: a terminal can send it twice.
    async fn finish<T>(&mut self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let mut step = std::pin::pin!(step);
        loop {
            let [interrupt, terminate] = &mut self.streams;
            let number: u8 = tokio::select! {
                outcome = &mut step => return outcome,
                _ = interrupt.recv() => 2,
                _ = terminate.recv() => 15,
            };
            if self.status.replace(128 + number).is_some() {
                return Err("interrupted".into());
            }
        }
    }

    async fn interrupt<T>(&mut self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let (hangup, [interrupt, terminate]) = (&mut self.hangup, &mut self.streams);
        let number: u8 = tokio::select! {
            outcome = step => return outcome,
            Some(()) = async { hangup.as_mut()?.recv().await } => 1,
            _ = interrupt.recv() => 2,
            _ = terminate.recv() => 15,
        };
        self.status = Some(128 + number);
        Err("interrupted".into())
    }
}
