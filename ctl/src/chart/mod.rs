//! `rusdctl chart`: what the Helm chart runs in its pods. `docs/dev/chart.md` describes the design.

mod as_root;
mod jobs;
mod kubernetes;
mod maintenance;
mod members;
mod pause;
mod plan;
mod prepare;
mod rollout;
mod secrets;

use crate::cli::{Settings, duration};
use crate::usage::block_on;
use crate::{Result, enable_auth};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use kubernetes::Kubernetes;
use rollout::{Outcome, Rollout};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The chart's schema allows no more members.
const REPLICAS_MAX: i64 = 9;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[rustfmt::skip]
pub fn command() -> Command {
    let name = Arg::new("NAME").required(true).help("The StatefulSet, in the namespace of this pod");
    let timeout = Arg::new("timeout").long("timeout").value_name("DURATION").default_value("4m")
        .value_parser(duration).help("How long to wait for each step");
    let template = Arg::new("template").long("template").value_name("HASH").required(true);
    let job = Arg::new("job").long("job").value_name("NAME").required(true);
    let switch = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let file = Arg::new("FILE").required(true).help("A path in this pod");
    Command::new("chart").about("Commands for the pods of the Helm chart").subcommand_required(true).subcommands([
        Command::new("prepare").about("Creates missing Secrets, and resizes the cluster before the StatefulSet changes")
            .args([
                name.clone(), timeout.clone(),
                Arg::new("replicas").long("replicas").value_name("N").required(true)
                    .value_parser(value_parser!(u32).range(1..=REPLICAS_MAX)).help("The new number of members"),
                Arg::new("secrets").long("secrets").value_name("JSON").default_value("{}")
                    .help("The Secrets that must exist"),
                Arg::new("peer").long("peer").value_name("NAME=URL").required(true)
                    .help("The first member, which must be as installed"),
                Arg::new("directory").long("directory").value_name("PATH").required(true)
                    .help("The data directory within the volume, which must be as installed"),
                switch("forced").help("A member will force a new cluster, so refuse if several are ready"),
                template.clone().help("The new pod template. Refuse if its rolling update would cost the quorum"),
                switch("guarded").help("The strategy will be OnDelete"),
                job.clone().help("The Job that will run roll-out. Delete the earlier ones"),
                switch("no-policy").help("Refuse if the release has a NetworkPolicy"),
            ]),
        Command::new("roll-out")
            .about("Replaces outdated pods that are down, or all with OnDelete, and waits until all are ready")
            .args([
                name, timeout.clone(),
                switch("enable-auth").help("Then do what `rusdctl enable-auth` does"),
                template.help("First wait until the StatefulSet has this pod template"),
                switch("evict").help("Stop running members by eviction, which respects the disruption budget"),
                job.help("Record the result in this Job"),
            ]),
        Command::new("wait").about("Waits for the Job that runs roll-out, and prints its result")
            .args([Arg::new("JOB").required(true).help("The Job, in the namespace of this pod"), timeout]),
        Command::new("idle").about("Keeps a pod in maintenance alive and unready, or else runs its member").args([
            Arg::new("pod").long("pod").value_name("NAME").required(true).help("This pod"),
            Arg::new("pods").long("pods").value_name("NAMES").required(true).value_delimiter(',')
                .help("The pods in maintenance, separated by commas"),
            Arg::new("port").long("port").value_name("PORT").default_value("2381").value_parser(value_parser!(u16))
                .help("The port of the probes"),
            Arg::new("COMMAND").required(true).num_args(1..).last(true).help("The member's command"),
        ]),
        Command::new("as-root").about("Runs etcdctl or rusdctl as the user root, if this member's pod has the password")
            .arg(Arg::new("COMMAND").required(true).num_args(1..).trailing_var_arg(true)
                .help("The program and its arguments")),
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
        Some(("prepare", args)) => block_on(prepare::run(args)),
        Some(("roll-out", args)) => block_on(roll_out(args)),
        Some(("wait", args)) => block_on(until_terminated(wait(args))),
        Some(("idle", args)) => maintenance::idle(args).map(|()| String::new()),
        Some(("as-root", args)) => as_root::run(args),
        Some(("read", args)) => {
            maintenance::read(required::<String>(args, "FILE")?).map(|()| String::new())
        }
        Some(("write", args)) => maintenance::write(required::<String>(args, "FILE")?),
        _ => Err("a command is missing: see rusdctl chart --help".into()),
    }
}

/// The first process of a container ignores SIGTERM by default. A deleted hook would then run beside its successor.
async fn until_terminated<T>(hook: impl Future<Output = Result<T>>) -> Result<T> {
    let mut terminated = signal(SignalKind::terminate())
        .map_err(|error| format!("cannot handle SIGTERM: {error}"))?;
    tokio::select! {
        _ = terminated.recv() => Err("SIGTERM has stopped the hook: upgrade or sync again to finish its work".into()),
        outcome = Box::pin(hook) => outcome,
    }
}

fn pod_names(set: &str, replicas: u32) -> Vec<String> {
    (0..replicas).map(|it| format!("{set}-{it}")).collect()
}

/// Retries for as long as the largest cluster's Job may run. Kubernetes ends a smaller one's at its own deadline.
fn api_until_deadline(timeout: Duration) -> Result<Kubernetes> {
    let steps = u32::try_from(REPLICAS_MAX + 3).unwrap_or(u32::MAX);
    Kubernetes::of_this_pod(timeout.saturating_mul(steps))
}

async fn wait(args: &ArgMatches) -> Result<String> {
    let timeout = *required(args, "timeout")?;
    let api = api_until_deadline(timeout)?;
    jobs::result(&api, required::<String>(args, "JOB")?, timeout).await
}

async fn roll_out(args: &ArgMatches) -> Result<String> {
    let api = api_until_deadline(*required(args, "timeout")?)?;
    let (name, hash): (&String, &String) = (required(args, "NAME")?, required(args, "template")?);
    let finished = until_terminated(async {
        let result = update(&api, args).await;
        if result.is_err() {
            pause::halt(&api, name, hash).await;
        }
        jobs::record(&api, required::<String>(args, "job")?, &result).await;
        Ok(result)
    })
    .await;
    if finished.is_err() {
        pause::halt(&api, name, hash).await;
    }
    finished?
}

async fn update(api: &Kubernetes, args: &ArgMatches) -> Result<String> {
    let settings = &Settings::of(args)?;
    let rollout = Rollout {
        api,
        settings,
        name: required::<String>(args, "NAME")?,
        template: required::<String>(args, "template")?,
        evicts: args.get_flag("evict"),
        timeout: *required(args, "timeout")?,
    };
    let mut output = match rollout.run().await? {
        Outcome::InMaintenance(pods) => {
            return Ok(format!(
                "In maintenance: {pods}. No other setting was rolled out.\n"
            ));
        }
        Outcome::Ready => "All members are up to date and ready.\n".to_owned(),
        Outcome::Unconfirmed(reason) => format!(
            "Kubernetes reports all members up to date and ready. This Job cannot reach them, so the member list is \
             unchecked: {reason}\n"
        ),
    };
    if args.get_flag("enable-auth") {
        output += &enable_auth::run(settings, args).await?;
    }
    Ok(output)
}
