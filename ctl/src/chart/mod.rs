//! `rusdctl chart`: what the Helm chart runs in its pods. `docs/dev/chart.md` describes the design.

mod kubernetes;
mod maintenance;
mod plan;
mod rollout;
mod secrets;

use crate::cli::{Settings, duration};
use crate::usage::block_on;
use crate::{Result, enable_auth, resize};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use kubernetes::{Kubernetes, number};
use serde_json::json;
use std::time::Duration;

/// The chart's schema allows no more members.
const REPLICAS_MAX: i64 = 9;

#[rustfmt::skip]
pub fn command() -> Command {
    let name = Arg::new("NAME").required(true).help("The StatefulSet, in the namespace of this pod");
    let timeout = Arg::new("timeout").long("timeout").value_name("DURATION").default_value("4m")
        .value_parser(duration).help("How long to wait for each step");
    let file = Arg::new("FILE").required(true).help("A path in this pod");
    Command::new("chart").about("Commands for the pods of the Helm chart").subcommand_required(true).subcommands([
        Command::new("prepare").about("Creates missing Secrets, and resizes the cluster before the StatefulSet changes")
            .args([
                name.clone(), timeout.clone(),
                Arg::new("replicas").long("replicas").value_name("N").required(true)
                    .value_parser(value_parser!(u32).range(1..=REPLICAS_MAX)).help("The new number of members"),
                Arg::new("secrets").long("secrets").value_name("JSON").default_value("{}")
                    .help("The Secrets that must exist"),
            ]),
        Command::new("roll-out")
            .about("Replaces outdated pods without losing the quorum, and waits until all are ready")
            .args([
                name, timeout,
                Arg::new("enable-auth").long("enable-auth").action(ArgAction::SetTrue)
                    .help("Then do what `rusdctl enable-auth` does"),
            ]),
        Command::new("idle").about("Keeps a pod in maintenance alive and unready, or else runs its member").args([
            Arg::new("pod").long("pod").value_name("NAME").required(true).help("This pod"),
            Arg::new("pods").long("pods").value_name("NAMES").required(true).value_delimiter(',')
                .help("The pods in maintenance, separated by commas"),
            Arg::new("port").long("port").value_name("PORT").default_value("2381").value_parser(value_parser!(u16))
                .help("The port of the probes"),
            Arg::new("COMMAND").required(true).num_args(1..).last(true).help("The member's command"),
        ]),
        Command::new("read").about("Copies a file to standard output").arg(file.clone()),
        Command::new("write").about("Copies standard input to a new file").arg(file),
    ])
}

fn required<'a, T: Clone + Send + Sync + 'static>(
    args: &'a ArgMatches,
    name: &str,
) -> Result<&'a T> {
    args.get_one(name)
        .ok_or_else(|| format!("{name} is missing"))
}

/// Returns the output.
pub fn run(args: &ArgMatches) -> Result<String> {
    match args.subcommand() {
        Some(("prepare", args)) => block_on(prepare(args)),
        Some(("roll-out", args)) => block_on(roll_out(args)),
        Some(("idle", args)) => maintenance::idle(args).map(|()| String::new()),
        Some(("read", args)) => {
            maintenance::read(required::<String>(args, "FILE")?).map(|()| String::new())
        }
        Some(("write", args)) => maintenance::write(required::<String>(args, "FILE")?),
        _ => Err("a command is missing: see rusdctl chart --help".into()),
    }
}

fn pod_names(set: &str, replicas: u32) -> Vec<String> {
    (0..replicas).map(|it| format!("{set}-{it}")).collect()
}

async fn prepare(args: &ArgMatches) -> Result<String> {
    let (name, replicas): (&String, u32) = (required(args, "NAME")?, *required(args, "replicas")?);
    let timeout: Duration = *required(args, "timeout")?;
    let wanted = serde_json::from_str(required::<String>(args, "secrets")?);
    let wanted =
        wanted.map_err(|error| format!("--secrets is not what the chart renders: {error}"))?;
    let api = Kubernetes::of_this_pod()?;
    secrets::provide(&api, &wanted).await?;
    let Some(set) = api.get(&api.stateful_set(name)).await? else {
        return match api
            .get(&api.core("pods", &format!("{name}-{replicas}")))
            .await?
        {
            None => Ok("No cluster is installed yet.\n".into()),
            Some(_) => Err(format!(
                "replicas is {replicas}, but the pod {name}-{replicas} exists: install with the current number of \
                 members, and resize afterwards"
            )),
        };
    };
    let settings = Settings::of(args)?;
    // After `kubectl scale`, only the installed endpoints show the number of members.
    let installed = number(&set["spec"]["replicas"]).max(settings.endpoints.len());
    let is_up = number(&set["status"]["readyReplicas"]) > 0;
    // An upgrade may be the repair of a cluster that is down. Only a shrink has to wait for that cluster.
    let mut output = "No member has to be removed.\n".to_owned();
    if (replicas as usize) < installed || (replicas as usize > installed && is_up) {
        output = resize::until_removed(&settings, pod_names(name, replicas), timeout).await?;
    }
    // The API server has added this default, which no apply removes and which `OnDelete` forbids.
    if !set["spec"]["updateStrategy"]["rollingUpdate"].is_null() {
        let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": null}}});
        api.patch(&api.stateful_set(name), &patch).await?;
    }
    Ok(output)
}

async fn roll_out(args: &ArgMatches) -> Result<String> {
    let (name, timeout): (&String, Duration) =
        (required(args, "NAME")?, *required(args, "timeout")?);
    let (settings, api) = (Settings::of(args)?, Kubernetes::of_this_pod()?);
    let idle = rollout::run(&api, &settings, name, timeout).await?;
    if !idle.is_empty() {
        return Ok(format!(
            "In maintenance: {}. No other setting was rolled out.\n",
            idle.join(", ")
        ));
    }
    let mut output = "All pods are up to date and ready.\n".to_owned();
    if args.get_flag("enable-auth") {
        output += &enable_auth::run(&settings, args).await?;
    }
    Ok(output)
}
