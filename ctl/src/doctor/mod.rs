//! `rusdctl doctor`. `collect` observes the cluster, and `checks` is a pure function from observations to a report.

mod checks;
mod collect;
mod observed;
mod report;

pub use report::tables;

use crate::Result;
use crate::cli::Settings;
use crate::client::Client;

pub fn run(settings: &Settings, skip_hash: bool) -> Result<report::Report> {
    let client = Client::new(settings)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let cluster = runtime.block_on(collect::cluster(client, settings, skip_hash));
    // A DNS lookup that has timed out may still occupy a thread.
    runtime.shutdown_background();
    Ok(checks::diagnose(&cluster))
}
