//! `rusdctl undelete`: writes keys from a continuous backup back into a running cluster.
//!
//! It replays the archive, compares each key with the cluster, shows the plan and asks. Each write is conditional on
//! the key being as it was when the plan was made.

use crate::cli::Settings;
use crate::client::is_too_large;
use crate::cluster::Cluster;
use crate::recovery::kubernetes::{PodRisk, pod_risk};
use crate::recovery::{self, flag, switch};
use crate::{Result, text};
use clap::{ArgGroup, ArgMatches, Command};
use futures_util::future::join_all;
use prost::Message;
use rusd_backup_archive::{KeyRange, Restored};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::mvccpb::KeyValue;
use serde::Serialize;
use std::collections::BTreeMap;
use std::process::ExitCode;

/// The requests in flight.
const BATCH_KEYS: usize = 32;

#[rustfmt::skip]
pub fn command() -> Command {
    let [prefix, from, point @ ..] = recovery::source_args();
    Command::new("undelete")
        .about("Writes keys from a continuous backup back into the cluster")
        .args([prefix.required(true), from.required(true)])
        .args(point)
        .args([
            switch("overwrite", "Also write keys that exist now with another value"),
            switch("overwrite-pods", "Also overwrite a pod whose UID or node would change, or that cannot be decoded")
                .requires("overwrite"),
            flag("expired-leases", "ACTION", "Skip keys whose lease is gone, or write them without a lease")
                .value_parser(["skip", "detach"]).default_value("skip"),
        ])
        .args(recovery::question_args())
        .group(ArgGroup::new("target").args(["to-time", "to-revision"]).required(true))
}

/// What happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Create,
    Overwrite,
    SkipExists,
    SkipLeaseGone,
    SkipPodReplaced,
    SkipPodUndecodable,
    /// Another client has written the key, or its lease has expired, since the plan was made.
    SkipChanged,
}

#[derive(Serialize)]
struct Step {
    /// With the bytes outside printable ASCII escaped.
    key: String,
    action: Action,
    /// Whether the key's lease is gone.
    lease_gone: bool,
    /// The key's modification revision in the cluster; 0 if it is absent.
    #[serde(skip)]
    mod_revision: i64,
}

#[derive(Serialize)]
struct Report {
    /// The revision that the keys are taken from.
    revision: i64,
    written: usize,
    keys: Vec<Step>,
}

struct Options {
    overwrites: bool,
    overwrites_pods: bool,
    detaches: bool,
}

impl Options {
    fn action(&self, archived: &KeyValue, live: Option<&KeyValue>, lease_gone: bool) -> Action {
        match live {
            Some(live) if !self.overwrites || live.value == archived.value => Action::SkipExists,
            _ if lease_gone && !self.detaches => Action::SkipLeaseGone,
            Some(_) if self.overwrites_pods => Action::Overwrite,
            Some(live) => match pod_risk(&live.key, [&live.value, &archived.value]) {
                Some(PodRisk::Replaced) => Action::SkipPodReplaced,
                Some(PodRisk::Undecodable) => Action::SkipPodUndecodable,
                None => Action::Overwrite,
            },
            None => Action::Create,
        }
    }
}

impl Step {
    fn writes(&self) -> bool {
        matches!(self.action, Action::Create | Action::Overwrite)
    }

    fn line(&self) -> String {
        let action = match (self.action, self.lease_gone) {
            (Action::Create, false) => "create",
            (Action::Create, true) => "create without its lease",
            (Action::Overwrite, false) => "overwrite",
            (Action::Overwrite, true) => "overwrite without its lease",
            (Action::SkipExists, _) => "skip, exists",
            (Action::SkipLeaseGone, _) => "skip, its lease is gone",
            (Action::SkipPodReplaced, _) => "skip, other UID or node",
            (Action::SkipPodUndecodable, _) => "skip, cannot decode the pod",
            (Action::SkipChanged, _) => "skip, changed meanwhile",
        };
        format!("{action:<28}{}\n", self.key)
    }
}

fn plan(
    cluster: &mut Cluster,
    restored: &Restored,
    range: &KeyRange,
    options: &Options,
) -> Result<Vec<Step>> {
    cluster.log_in()?;
    let (mut steps, mut leases, mut cluster_id) = (Vec::new(), BTreeMap::from([(0, true)]), None);
    in_batches(restored, range, |batch| {
        cluster.report_progress("compared", steps.len())?;
        let read = |kv: &KeyValue| {
            let request = pb::RangeRequest {
                key: kv.key.clone(),
                keys_only: !options.overwrites,
                ..pb::RangeRequest::default()
            };
            cluster.client.range(&cluster.connection, request)
        };
        let responses = cluster.runtime.block_on(join_all(batch.iter().map(read)));
        for (kv, response) in batch.iter().zip(responses) {
            let key = kv.key.escape_ascii().to_string();
            let response = response.map_err(|error| format!("cannot read {key}: {error}"))?;
            let exists = match leases.get(&kv.lease) {
                Some(exists) => *exists,
                None => cluster
                    .runtime
                    .block_on(cluster.client.lease_exists(&cluster.connection, kv.lease))?,
            };
            leases.insert(kv.lease, exists);
            let live = response
                .kvs
                .first()
                .cloned()
                .map(KeyValue::decode)
                .transpose();
            let live = live.map_err(|error| format!("cannot read {key}: {error}"))?;
            steps.push(Step {
                key,
                action: options.action(kv, live.as_ref(), !exists),
                lease_gone: !exists,
                mod_revision: live.map_or(0, |live| live.mod_revision),
            });
            cluster_id = response.header.map(|header| header.cluster_id);
        }
        Ok(())
    })?;
    if let Some(id) = cluster_id {
        recovery::warn_if_foreign(restored, id);
    }
    Ok(steps)
}

fn write(
    cluster: &mut Cluster,
    restored: &Restored,
    range: &KeyRange,
    report: &mut Report,
) -> Result<()> {
    cluster.log_in()?;
    let (mut steps, written) = (report.keys.iter_mut(), &mut report.written);
    let mut too_large = Vec::new();
    let result = in_batches(restored, range, |batch| {
        cluster.report_progress("wrote", *written)?;
        let pairs = batch.iter().zip(steps.by_ref());
        let puts = pairs.filter(|(_, step)| step.writes()).map(|(kv, step)| {
            let put = pb::PutRequest {
                key: kv.key.clone(),
                value: kv.value.clone(),
                lease: if step.lease_gone { 0 } else { kv.lease },
                ..pb::PutRequest::default()
            };
            let put =
                cluster
                    .client
                    .put_any_if_unchanged(&cluster.connection, put, step.mod_revision);
            async move { (put.await, step) }
        });
        let mut result = Ok(());
        for (put, step) in cluster.runtime.block_on(join_all(puts)) {
            match put {
                Ok(true) => *written += 1,
                Err(error) if is_too_large(&error) => too_large.push(step.key.clone()),
                Err(error) if !error.contains("requested lease not found") => {
                    result = Err(format!("cannot write {}: {error}", step.key));
                }
                _ => step.action = Action::SkipChanged,
            }
        }
        result
    });
    let result = result.and_then(|()| match too_large.first() {
        Some(first) => Err(format!(
            "{} values are too large for this cluster, such as that of {first}: raise its --max-request-bytes",
            too_large.len()
        )),
        None => Ok(()),
    });
    let advice = how_to_repeat(restored);
    result.map_err(|error| format!("{error}. {written} keys were written. {advice}"))
}

/// A relative time means a later point in each run, which may be after the deletion.
fn how_to_repeat(restored: &Restored) -> String {
    let (revision, timeline) = (restored.point.revision, restored.claim.timeline);
    format!(
        "To repeat the command for the same point, give --to-revision {revision} --timeline {timeline} and no time"
    )
}

/// Visits the archived keys in order, a few at a time.
fn in_batches(
    restored: &Restored,
    range: &KeyRange,
    mut visit: impl FnMut(&[KeyValue]) -> Result<()>,
) -> Result<()> {
    let (mut batch, mut result) = (Vec::new(), Ok(()));
    let read = restored.read(range, &mut |kv| {
        batch.push(kv);
        if batch.len() == BATCH_KEYS {
            result = visit(&std::mem::take(&mut batch));
        }
        result.is_ok()
    });
    read.map_err(|error| error.text)?;
    result.and_then(|()| visit(&batch))
}

/// Returns the last part of the output, and the exit status.
pub fn run(settings: &Settings, args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let range = KeyRange::prefix(recovery::prefix(args)?);
    let options = Options {
        overwrites: args.get_flag("overwrite"),
        overwrites_pods: args.get_flag("overwrite-pods"),
        detaches: args
            .get_one::<String>("expired-leases")
            .is_some_and(|it| it == "detach"),
    };
    let mut cluster = Cluster::connect(settings)?;
    let replayed = recovery::replay(args).map_err(|error| error.text)?;
    let restored = &replayed.restored;
    eprintln!(
        "replayed timeline {} to {}\n{}",
        restored.claim.timeline,
        restored.point,
        how_to_repeat(restored)
    );
    let mut report = Report {
        revision: restored.point.revision,
        written: 0,
        keys: plan(&mut cluster, restored, &range, &options)?,
    };
    let count = report.keys.iter().filter(|step| step.writes()).count();
    let (writes, plan) = (
        count > 0 && !args.get_flag("dry-run"),
        report.keys.iter().map(Step::line),
    );
    let asks = writes && !args.get_flag("yes");
    recovery::show_plan(settings, &plan.collect::<String>(), asks)?;
    let is_refused = asks && !recovery::is_confirmed(&format!("Write {count} keys?"))?;
    if writes && !is_refused {
        write(&mut cluster, restored, &range, &mut report)?;
    }
    let status = if is_refused {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    };
    let output = if settings.json {
        text::json(&report)?
    } else {
        summary(&report, count, writes && !is_refused)
    };
    Ok((output.into_bytes(), status))
}

fn summary(report: &Report, planned: usize, has_written: bool) -> String {
    let with = |action| report.keys.iter().filter(move |step| step.action == action);
    let mut text: String = with(Action::SkipChanged).map(Step::line).collect();
    let total = report.keys.len();
    text += &match has_written {
        true => format!("Wrote {} of {total} keys.\n", report.written),
        false => format!("Nothing was written. The plan writes {planned} of {total} keys.\n"),
    };
    if with(Action::SkipLeaseGone).next().is_some() {
        text += "Keys whose lease is gone are skipped. --expired-leases=detach writes them without a lease.\n";
    }
    let pods = with(Action::SkipPodReplaced).count() + with(Action::SkipPodUndecodable).count();
    if pods > 0 {
        text += &format!(
            "Skipped pods: {pods}. A change of a pod's UID or node can crash kube-scheduler. \
             --overwrite-pods writes them anyway.\n"
        );
    }
    text
}
