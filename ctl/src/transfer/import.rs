//! `rusdctl import`: checks the whole file, compares it with the cluster, and only then writes.

use super::file::{Export, repeated_key};
use crate::cli::{self, Settings};
use crate::cluster::Cluster;
use crate::keys::bytes;
use crate::leases::ByLease;
use crate::output::Output;
use crate::recovery::{flag, kubernetes, switch};
use crate::restore::{self, Action, Restore, Step, Visitor};
use crate::{Result, text};
use bytes::Bytes;
use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::shell;
use serde::Serialize;
use std::collections::HashSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

const NOTES: &str = "\
It deletes no key. After an interruption, repeat it.
The exit status is 0 if each key has the file's value or this is a dry run, 1 if some differ, and 2 for an error.";
const HOW_TO_CONTINUE: &str = "Repeat the command to write the rest";

#[rustfmt::skip]
pub fn command() -> Command {
    Command::new("import")
        .about("Writes the keys of an export into the cluster")
        .after_help(NOTES)
        .args([
            Arg::new("FILE").required(true).value_parser(value_parser!(PathBuf)).value_hint(ValueHint::FilePath)
                .help("The export, or - for standard input"),
            flag("to-prefix", "PREFIX", "Replace the export's prefix with this").value_parser(value_parser!(OsString)),
            switch("allow-no-slash", "Accept a --to-prefix that drops or adds a trailing slash").requires("to-prefix"),
            switch("include-leased", "Also write the keys that had a lease. They get none, and never expire"),
            switch("expiring", "Also write the keys that had a lease. They get new leases, with the time that remained")
                .conflicts_with("include-leased"),
            switch("dry-run", "Print the plan and change nothing"),
        ])
        .args(restore::overwrite_args())
}

/// The keys of the file as they are to be written.
struct Source {
    export: Export,
    to_prefix: Option<Bytes>,
    includes_leased: bool,
    is_expiring: bool,
}

/// What the check of a file has found.
#[derive(Default)]
struct Survey {
    /// The keys that are skipped for their lease.
    leased: usize,
    /// The keys that are to have a lease, and the remaining seconds of those leases.
    expiring: usize,
    ttls: ByLease,
    has_kubernetes_objects: bool,
}

impl Source {
    fn open(path: &Path, args: &ArgMatches) -> Result<Self> {
        let export = Export::open(path)?;
        let (from, to_prefix) = (&export.prefix, bytes(args, "to-prefix"));
        if let Some(to) = to_prefix.as_ref().filter(|_| !from.is_empty())
            && to.ends_with(b"/") != from.ends_with(b"/")
            && !args.get_flag("allow-no-slash")
        {
            return Err(format!(
                "only one of the export's prefix {} and --to-prefix={} ends with a slash: \
                 correct the flag, or give --allow-no-slash",
                shell::word(from),
                shell::word(to)
            ));
        }
        Ok(Self {
            export,
            to_prefix,
            includes_leased: args.get_flag("include-leased"),
            is_expiring: args.get_flag("expiring"),
        })
    }

    /// None if the key is skipped.
    fn translate(&self, mut kv: KeyValue, ttl: Option<i64>) -> Result<Option<KeyValue>> {
        if let Some(to) = &self.to_prefix {
            kubernetes::check_rename(&kv.value, &self.export.prefix, to)?;
            kv.key = [to, self.export.inner_key(&kv.key)?].concat().into();
        }
        if kv.key.is_empty() {
            return Err("the key would be empty".into());
        }
        if self.is_expiring && kv.lease != 0 {
            let ttl = ttl.ok_or(
                "the key has a lease but no \"ttl\": export it again with this version of rusdctl",
            )?;
            return Ok((ttl > 0).then_some(kv));
        }
        // In another cluster, the lease's ID could be that of an unrelated lease.
        Ok((std::mem::take(&mut kv.lease) == 0 || self.includes_leased).then_some(kv))
    }

    fn read(&self, visit: Visitor) -> Result<()> {
        self.export.read(|kv, ttl| self.translate(kv, ttl), visit)
    }

    fn check(&self) -> Result<Survey> {
        let (mut survey, mut last, mut is_sorted) = (Survey::default(), Bytes::new(), true);
        let examine = |kv, ttl| {
            match self.translate(kv, ttl)? {
                Some(kv) => {
                    if let Some(ttl) = ttl.filter(|_| self.is_expiring) {
                        survey.expiring += 1;
                        if let Some(other) =
                            survey.ttls.insert(kv.lease, ttl).filter(|it| *it != ttl)
                        {
                            return Err(format!(
                                "an earlier line gives this lease the ttl {other}: make both equal"
                            ));
                        }
                    }
                    survey.has_kubernetes_objects |= kubernetes::is_object(&kv.key, &kv.value);
                    is_sorted &= last < kv.key;
                    last = kv.key;
                }
                None => survey.leased += 1,
            }
            Ok(None)
        };
        self.export.read(examine, &mut |_| Ok(()))?;
        // Only an edited file needs memory for its keys.
        if !is_sorted {
            let mut seen = HashSet::new();
            let refuse_duplicate = |kv, ttl| match self.translate(kv, ttl)? {
                Some(kv) if !seen.insert(kv.key.clone()) => Err(repeated_key(&kv.key)),
                _ => Ok(None),
            };
            self.export.read(refuse_duplicate, &mut |_| Ok(()))?;
        }
        Ok(survey)
    }
}

#[derive(Serialize)]
struct Report {
    dry_run: bool,
    created: usize,
    overwritten: usize,
    equal: usize,
    /// The keys that keep another value.
    differing: usize,
    /// The keys that are skipped for their lease. With `--expiring`, that lease has expired.
    leased: usize,
    /// With `--expiring`: the keys of the file whose lease had time left.
    #[serde(skip_serializing_if = "Option::is_none")]
    expiring: Option<usize>,
}

fn differs(step: &Step) -> bool {
    !step.writes() && !step.is_equal && step.action != Action::SkipLeaseGone
}

impl Report {
    fn summary(&self, steps: &[Step]) -> String {
        let Self {
            created,
            overwritten,
            equal,
            differing,
            leased,
            ..
        } = self;
        let mut text = match self.dry_run {
            true => format!(
                "Nothing was written. The plan: {created} to create, {overwritten} to overwrite"
            ),
            false => format!("Keys: {created} created, {overwritten} overwritten"),
        };
        text += &format!(", {equal} equal, {differing} skipped with another value.\n");
        let has = |action| steps.iter().any(|it| differs(it) && it.action == action);
        if has(Action::SkipExists) {
            text += match self.expiring {
                Some(_) => {
                    "--overwrite replaces the values that exist, and adds or removes their leases.\n"
                }
                None => "--overwrite replaces the values that exist.\n",
            };
        }
        if has(Action::SkipChanged) {
            text += "Another client has written keys meanwhile. Repeat the command to compare them again.\n";
        }
        text += &match (self.expiring, leased) {
            (None, 0) => String::new(),
            (None, _) => format!(
                "Skipped {leased} keys that had a lease. --expiring gives them new leases, and --include-leased \
                 writes them without one.\n"
            ),
            (Some(0), 0) => "No key in the file has a lease. `rusdctl export` omits such keys without --include-leased.\n".into(),
            (Some(expiring), _) => format!(
                "The file has {expiring} keys that expire. Skipped {leased} keys whose lease has expired.\n"
            ),
        };
        text + &restore::pod_advice(steps)
    }
}

fn write(cluster: &mut Cluster, restore: &Restore, steps: &mut [Step]) -> Result<()> {
    let listening = cluster
        .runtime
        .block_on(async { signal(SignalKind::interrupt()) });
    let mut interrupt = listening.map_err(|error| format!("cannot handle signals: {error}"))?;
    cluster.runtime.spawn(async move {
        interrupt.recv().await;
        eprintln!("\nInterrupted: some keys may have been written. {HOW_TO_CONTINUE}.");
        std::process::exit(130);
    });
    restore
        .write(cluster, steps)
        .map(drop)
        .map_err(|error| format!("{error}. {HOW_TO_CONTINUE}"))
}

pub fn run(args: &ArgMatches) -> Result<ExitCode> {
    let path: &PathBuf = args.get_one("FILE").ok_or("FILE is missing")?;
    let settings = Settings::beside_input(args, cli::is_standard_input(path))?;
    let dry_run = args.get_flag("dry-run");
    let unwritten = |error| format!("{error}. No key was written");
    let source = Source::open(path, args).map_err(unwritten)?;
    let survey = source.check().map_err(unwritten)?;
    let read = |visit: Visitor| source.read(visit);
    let mut restore = Restore::new(args, &read);
    restore.reads_values = true;
    restore.ttls = source.is_expiring.then_some(&survey.ttls);
    // Kubernetes resumes a watch after the last revision that it has seen, and would miss that one's other keys.
    if !survey.has_kubernetes_objects {
        restore.group_keys = restore::GROUP_KEYS_MAX;
    }
    let cluster = &mut Cluster::connect(&settings)?;
    let (mut steps, _) = restore.plan(cluster).map_err(unwritten)?;
    if !dry_run && steps.iter().any(Step::writes) {
        write(cluster, &restore, &mut steps)?;
    }
    let count = |test: fn(&Step) -> bool| steps.iter().filter(|it| test(it)).count();
    let report = Report {
        dry_run,
        created: count(|it| it.action == Action::Create),
        overwritten: count(|it| it.action == Action::Overwrite),
        equal: count(|it| it.is_equal),
        differing: count(differs),
        leased: survey.leased + count(|it| it.action == Action::SkipLeaseGone),
        expiring: source.is_expiring.then_some(survey.expiring),
    };
    let mut out = Output::new();
    if !settings.json && (dry_run || report.differing > 0) {
        let mut steps = steps.iter();
        source.read(&mut |kv| {
            if let Some(step) = steps
                .next()
                .filter(|it| differs(it) || dry_run && it.writes())
            {
                out.text(&step.line(&text::key_text(&kv.key)));
            }
            out.flush_if_full()
        })?;
    }
    out.text(&if settings.json {
        text::json(&report)?
    } else {
        report.summary(&steps)
    });
    out.flush()?;
    Ok(u8::from(report.differing > 0 && !dry_run).into())
}
