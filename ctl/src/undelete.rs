//! `rusdctl undelete`: writes keys from a continuous backup back into a running cluster.
//!
//! It replays the archive, compares each key with the cluster, shows the plan and asks.

use crate::cluster::Cluster;
use crate::recovery::{self, flag};
use crate::restore::{self, Action, Restore, Step, Visitor};
use crate::{Result, text};
use clap::{ArgGroup, ArgMatches, Command};
use rusd_backup_archive::{KeyRange, Restored};
use serde::Serialize;
use std::process::ExitCode;

#[rustfmt::skip]
pub fn command() -> Command {
    let [prefix, from, point @ ..] = recovery::source_args();
    Command::new("undelete")
        .about("Writes keys from a continuous backup back into the cluster")
        .args([prefix.required(true), from.required(true)])
        .args(point)
        .args(restore::overwrite_args())
        .arg(flag("expired-leases", "ACTION", "Skip keys whose lease is gone, or write them without a lease")
            .value_parser(["skip", "detach"]).default_value("skip"))
        .args(recovery::question_args())
        .group(ArgGroup::new("target").args(["to-time", "to-revision"]).required(true))
}

#[derive(Serialize)]
struct Row {
    /// With the bytes outside printable ASCII escaped.
    key: String,
    #[serde(flatten)]
    step: Step,
}

#[derive(Serialize)]
struct Report {
    /// The revision that the keys are taken from.
    revision: i64,
    written: usize,
    keys: Vec<Row>,
}

/// A relative time means a later point in each run, which may be after the deletion.
fn how_to_repeat(restored: &Restored) -> String {
    let (revision, timeline) = (restored.point.revision, restored.claim.timeline);
    format!(
        "To repeat the command for the same state, give --to-revision {revision} --timeline {timeline} and no time"
    )
}

/// Visits the archived keys in order.
fn read(restored: &Restored, range: &KeyRange, visit: Visitor) -> Result<()> {
    let mut result = Ok(());
    let read = restored.read(range, &mut |kv| {
        result = visit(kv);
        result.is_ok()
    });
    read.map_err(|error| error.text).and(result)
}

/// Returns the last part of the output, and the exit status.
pub fn run(args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let settings = &recovery::settings(args)?;
    let range = KeyRange::prefix(recovery::prefix(args)?);
    let cluster = &mut Cluster::connect(settings)?;
    let replayed = recovery::replay(args).map_err(|error| error.text)?;
    let (restored, advice) = (&replayed.restored, how_to_repeat(&replayed.restored));
    eprintln!(
        "replayed timeline {} to {}\n{advice}",
        restored.claim.timeline, restored.point
    );
    let source = |visit: Visitor| read(restored, &range, visit);
    let mut restore = Restore::new(args, &source);
    restore.detaches = args
        .get_one::<String>("expired-leases")
        .is_some_and(|it| it == "detach");
    let (mut steps, cluster_id) = restore.plan(cluster)?;
    cluster_id.map_or(Ok(()), |id| replayed.check_cluster(args, id))?;
    let mut keys = Vec::new();
    source(&mut |kv| {
        keys.push(restore::key_name(&kv));
        Ok(())
    })?;
    let count = steps.iter().filter(|step| step.writes()).count();
    let writes = count > 0 && !args.get_flag("dry-run");
    let asks = writes && !args.get_flag("yes");
    let plan = steps.iter().zip(&keys).map(|(step, key)| step.line(key));
    recovery::show_plan(settings, &plan.collect::<String>(), asks)?;
    let is_refused = asks && !recovery::is_confirmed(&format!("Write {count} keys?"))?;
    let written = (writes && !is_refused).then(|| restore.write(cluster, &mut steps));
    let written = written
        .transpose()
        .map_err(|error| format!("{error}. {advice}"))?;
    let report = Report {
        revision: restored.point.revision,
        written: written.unwrap_or(0),
        keys: keys
            .into_iter()
            .zip(&steps)
            .map(|(key, step)| Row { key, step: *step })
            .collect(),
    };
    let output = match settings.json {
        true => text::json(&report)?,
        false => summary(&report, count, written.is_some()) + &restore::pod_advice(&steps),
    };
    Ok((output.into_bytes(), u8::from(is_refused).into()))
}

fn summary(report: &Report, planned: usize, has_written: bool) -> String {
    let with = |action| {
        report
            .keys
            .iter()
            .filter(move |it| it.step.action == action)
    };
    let mut text: String = with(Action::SkipChanged)
        .map(|it| it.step.line(&it.key))
        .collect();
    let total = report.keys.len();
    text += &match has_written {
        true => format!("Wrote {} of {total} keys.\n", report.written),
        false => format!("Nothing was written. The plan writes {planned} of {total} keys.\n"),
    };
    if with(Action::SkipLeaseGone).next().is_some() {
        text += "Keys whose lease is gone are skipped. --expired-leases=detach writes them without a lease.\n";
    }
    text
}
