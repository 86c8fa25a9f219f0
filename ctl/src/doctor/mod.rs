//! `rusdctl doctor`. `collect` observes the cluster, and `rusd_doctor` has the rules.

pub mod collect;
mod exposure;
mod member;
mod tables;

pub use tables::tables;

use crate::Result;
use crate::cli::Settings;
use crate::client::Client;
use rusd_doctor::facts::DetailsById;
use rusd_doctor::observed::Cluster;
use rusd_doctor::report::Report;
use rusd_doctor::tools;
use std::path::Path;

pub fn run(settings: &Settings, skip_hash: bool) -> Result<(Report, Cluster)> {
    let client = Client::new(settings)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let (cluster, mut details) = runtime.block_on(collect::cluster(
        rusd_doctor::observed::Observer::Command,
        client,
        settings,
        skip_hash,
        None,
    ));
    // A DNS lookup that has timed out may still occupy a thread.
    runtime.shutdown_background();
    add_local_traces(&cluster, &mut details);
    Ok((rusd_doctor::diagnose(&cluster, &details), cluster))
}

/// etcd does not report on its directory. Before a migration, this command usually runs on a member's host.
fn add_local_traces(cluster: &Cluster, details: &mut DetailsById) {
    for member in &cluster.members {
        let dir = tools::data_dir(member).filter(|it| it.is_absolute() && it.is_dir());
        if let (Some(dir), Some(details)) = (dir, details.get_mut(&member.listed.id)) {
            let traces = tools::traces(&dir, Path::exists).into_iter();
            let traces = traces.map(|it| format!("{it} (seen on the host of this command)"));
            details.tool_traces.get_or_insert_with(|| traces.collect());
        }
    }
}
