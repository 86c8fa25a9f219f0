//! `rusdctl doctor`. `collect` observes the cluster, and `rusd_doctor` has the rules.

pub mod collect;
mod exposure;
mod member;
mod tables;

pub use tables::tables;

use crate::Result;
use crate::cli::Settings;
use crate::client::Client;
use rusd_doctor::report::Report;

pub fn run(settings: &Settings, skip_hash: bool) -> Result<Report> {
    let client = Client::new(settings)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let (cluster, details) = runtime.block_on(collect::cluster(client, settings, skip_hash, None));
    // A DNS lookup that has timed out may still occupy a thread.
    runtime.shutdown_background();
    Ok(rusd_doctor::diagnose_with(&cluster, &details))
}
