//! `rusdctl undelete`: writes keys from a continuous backup back into a running cluster.
//!
//! It replays the archive, compares each key with the cluster, shows the plan and asks. Each write is conditional on
//! the key being as it was when the plan was made.

use crate::cli::Settings;
use crate::client::{Client, Connection};
use crate::{Result, text};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, ValueHint, value_parser};
use futures_util::future::join_all;
use prost::Message;
use rusd_archive::{
    Access, Archive, Identities, KeyRange, Location, Restored, Store, Target, time,
};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::mvccpb::KeyValue;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, Write, stderr, stdin, stdout};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The requests in flight.
const BATCH_KEYS: usize = 32;
/// How often a long phase shows its progress, and renews its token.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// What a member and its transport say of a request over their limits.
const TOO_LARGE: [&str; 3] = [
    "request is too large",
    "larger than max",
    "message length too large",
];

#[rustfmt::skip]
pub fn command() -> Command {
    let flag = |name, value, help: &'static str| Arg::new(name).long(name).value_name(value).help(help);
    let switch = |name, help: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    Command::new("undelete")
        .about("Writes keys from a continuous backup back into the cluster")
        .args([
            Arg::new("PREFIX").required(true).value_parser(value_parser!(OsString)).help("The prefix of the keys"),
            flag("from", "URL", "The archive, as given to --backup-url").required(true),
            flag("to-time", "TIME", "The time whose keys to restore, in RFC 3339 or relative like -10m")
                .allow_hyphen_values(true),
            flag("to-revision", "REVISION", "The revision whose keys to restore")
                .value_parser(value_parser!(i64).range(1..)),
            flag("timeline", "NUMBER", "Use only this timeline").value_parser(value_parser!(u32)),
            flag("backup-identity", "FILE", "The age private key of an encrypted archive; repeat it for several")
                .action(ArgAction::Append).value_parser(value_parser!(PathBuf)).value_hint(ValueHint::FilePath),
            switch("overwrite", "Also write keys that exist now with another value"),
            flag("expired-leases", "ACTION", "Skip keys whose lease is gone, or write them without a lease")
                .value_parser(["skip", "detach"]).default_value("skip"),
            switch("dry-run", "Print the plan and change nothing"),
            switch("yes", "Do not ask"),
        ])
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
    detaches: bool,
}

impl Options {
    fn action(&self, archived: &KeyValue, live: Option<&KeyValue>, lease_gone: bool) -> Action {
        match live {
            Some(live) if !self.overwrites || live.value == archived.value => Action::SkipExists,
            _ if lease_gone && !self.detaches => Action::SkipLeaseGone,
            Some(_) => Action::Overwrite,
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
            (Action::SkipChanged, _) => "skip, changed meanwhile",
        };
        format!("{action:<28}{}\n", self.key)
    }
}

struct Cluster<'a> {
    settings: &'a Settings,
    client: Client,
    connection: Connection,
    runtime: Runtime,
    logged_in: Instant,
}

impl<'a> Cluster<'a> {
    /// Connects to the first endpoint that has a quorum.
    fn connect(settings: &'a Settings) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
        let (client, connection) = runtime.block_on(Client::open(settings, Client::has_quorum))?;
        Ok(Self {
            settings,
            client,
            connection,
            runtime,
            logged_in: Instant::now(),
        })
    }

    /// A token may expire during the replay or the question, so each phase logs in.
    fn log_in(&mut self) -> Result<()> {
        self.logged_in = Instant::now();
        let Some((name, password)) = &self.settings.user else {
            return Ok(());
        };
        self.runtime
            .block_on(self.client.log_in(&self.connection, name, password))
    }

    /// Under a rate limit, a phase can outlast a token.
    fn report_progress(&mut self, done: &str, keys: usize) -> Result<()> {
        if self.logged_in.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }
        eprintln!("{done} {keys} keys");
        self.log_in()
    }

    fn plan(
        &mut self,
        restored: &Restored,
        range: &KeyRange,
        options: &Options,
    ) -> Result<Vec<Step>> {
        self.log_in()?;
        let (mut steps, mut leases, mut cluster_id) =
            (Vec::new(), BTreeMap::from([(0, true)]), None);
        in_batches(restored, range, |batch| {
            self.report_progress("compared", steps.len())?;
            let read = |kv: &KeyValue| {
                let request = pb::RangeRequest {
                    key: kv.key.clone(),
                    keys_only: !options.overwrites,
                    ..pb::RangeRequest::default()
                };
                self.client.range(&self.connection, request)
            };
            let responses = self.runtime.block_on(join_all(batch.iter().map(read)));
            for (kv, response) in batch.iter().zip(responses) {
                let key = kv.key.escape_ascii().to_string();
                let response = response.map_err(|error| format!("cannot read {key}: {error}"))?;
                let exists = match leases.get(&kv.lease) {
                    Some(exists) => *exists,
                    None => self
                        .runtime
                        .block_on(self.client.lease_exists(&self.connection, kv.lease))?,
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
        if let Some(id) = cluster_id.filter(|id| *id != restored.claim.cluster) {
            eprintln!(
                "Warning: the backup is of cluster {:x}, and this is cluster {id:x}",
                restored.claim.cluster
            );
        }
        Ok(steps)
    }

    /// The comparison makes a transaction larger than the put that once wrote the value.
    async fn put(&self, put: pb::PutRequest, mod_revision: i64) -> Result<bool> {
        let (client, to) = (&self.client, &self.connection);
        match client.put_if_unchanged(to, put.clone(), mod_revision).await {
            Err(error) if is_too_large(&error) => {
                client.put_large_if_unchanged(to, put, mod_revision).await
            }
            written => written,
        }
    }

    fn write(&mut self, restored: &Restored, range: &KeyRange, report: &mut Report) -> Result<()> {
        self.log_in()?;
        let (mut steps, written) = (report.keys.iter_mut(), &mut report.written);
        let mut too_large = Vec::new();
        let result = in_batches(restored, range, |batch| {
            self.report_progress("wrote", *written)?;
            let pairs = batch.iter().zip(steps.by_ref());
            let puts = pairs.filter(|(_, step)| step.writes()).map(|(kv, step)| {
                let put = pb::PutRequest {
                    key: kv.key.clone(),
                    value: kv.value.clone(),
                    lease: if step.lease_gone { 0 } else { kv.lease },
                    ..pb::PutRequest::default()
                };
                let put = self.put(put, step.mod_revision);
                async move { (put.await, step) }
            });
            let mut result = Ok(());
            for (put, step) in self.runtime.block_on(join_all(puts)) {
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
}

fn is_too_large(error: &str) -> bool {
    TOO_LARGE.iter().any(|text| error.contains(text))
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

fn replay(args: &ArgMatches) -> rusd_archive::Result<rusd_archive::Temporary> {
    let invalid = |text| rusd_archive::ArchiveError::new(rusd_archive::Kind::Settings, text);
    let target = match args.get_one::<String>("to-time") {
        Some(text) => Target::Time(time::parse(text, time::now_ms()).map_err(invalid)?),
        None => Target::Revision(args.get_one("to-revision").copied().unwrap_or_default()),
    };
    let location: Location = args
        .get_one::<String>("from")
        .map_or("", String::as_str)
        .parse()?;
    let files = args.get_many::<PathBuf>("backup-identity");
    let keys = Identities::read_all(files.into_iter().flatten())?;
    let (store, scratch) = (
        Store::open(&location, Access::Restore)?.with_notice(|text| eprintln!("{text}")),
        std::env::temp_dir(),
    );
    let mut archive = Archive::open(&store, keys, &scratch)?;
    let timeline = args.get_one("timeline").copied();
    let (total, read) = (archive.bytes_to(target, timeline)?, AtomicU64::new(0));
    let progress = |bytes| {
        let read = read.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if stderr().is_terminal() {
            eprint!("replaying: {}%\r", read.saturating_mul(100) / total.max(1));
        }
    };
    archive.restore_temporary((target, timeline), &progress)
}

fn is_confirmed(count: usize) -> Result<bool> {
    eprint!("Write {count} keys? [y/N] ");
    let mut answer = String::new();
    let read = stdin().read_line(&mut answer);
    read.map_err(|error| format!("cannot read the answer: {error}"))?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Returns the last part of the output, and the exit status.
pub fn run(settings: &Settings, args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let prefix = args
        .get_one::<OsString>("PREFIX")
        .ok_or("PREFIX is missing")?;
    let range = KeyRange::prefix(prefix.clone().into_vec());
    let options = Options {
        overwrites: args.get_flag("overwrite"),
        detaches: args
            .get_one::<String>("expired-leases")
            .is_some_and(|it| it == "detach"),
    };
    let mut cluster = Cluster::connect(settings)?;
    let replayed = replay(args).map_err(|error| error.text)?;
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
        keys: cluster.plan(restored, &range, &options)?,
    };
    let count = report.keys.iter().filter(|step| step.writes()).count();
    let (writes, plan) = (
        count > 0 && !args.get_flag("dry-run"),
        report.keys.iter().map(Step::line),
    );
    let asks = writes && !args.get_flag("yes");
    if !settings.json {
        // Nothing is written if the plan cannot be shown.
        let shown = stdout().write_all(plan.collect::<String>().as_bytes());
        shown.map_err(|error| format!("cannot write to standard output: {error}"))?;
    } else if asks {
        eprint!("{}", plan.collect::<String>());
    }
    let is_refused = asks && !is_confirmed(count)?;
    if writes && !is_refused {
        cluster.write(restored, &range, &mut report)?;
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
    text
}
