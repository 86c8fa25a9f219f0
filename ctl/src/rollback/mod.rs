//! `rusdctl rollback`: makes a prefix equal to an earlier state or to an export, while the cluster serves.
//!
//! ```text
//!   archive, history or export --+
//!                                +--> plan --> guards, question --> file --> write --> compare
//!   current keys ----------------+
//! ```
//!
//! Writing and comparing read only the file. `--finish` starts from it, and `--undo` swaps its two states.

mod api_servers;
mod compare;
mod exported;
mod file;
mod plan;
mod report;
mod write;

use crate::cli::Settings;
use crate::cluster::Cluster;
use crate::recovery::{self, OTHER_CLUSTER, file_flag, flag, switch};
use crate::{Result, scan, text};
use api_servers::Guard;
use clap::parser::ValueSource;
use clap::{ArgGroup, ArgMatches, Command, value_parser};
use exported::Exported;
use file::{Draft, Header, OF_EXPORT, PlanFile};
use plan::Source;
use report::Report;
use rusd_proto::shell;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

const USAGE: &str = "\
rusdctl rollback [OPTIONS] <PREFIX> --to-revision <REVISION>
       rusdctl rollback [OPTIONS] <PREFIX> --from <URL> <--to-time <TIME>|--to-revision <REVISION>>
       rusdctl rollback [OPTIONS] <PREFIX> --from-export <FILE>
       rusdctl rollback [OPTIONS] <--finish <FILE>|--undo <FILE>>";
const NOTES: &str = "\
Without --from or --from-export, the old keys come from the cluster's own history. That also works with etcd.
A key that has a lease, or had one then, is not written and not compared. An export shows that only with --include-leased.
The exit status is 0 if the prefix is equal at the end, 1 if it differs or you decline, and 2 for a refusal or error.";

#[rustfmt::skip]
pub fn command() -> Command {
    let [prefix, source @ ..] = recovery::source_args();
    let of_new_plan = ["PREFIX", "from", "timeline", "backup-identity", "save", "allow-no-slash", "allow-empty"];
    Command::new("rollback")
        .about("Makes a prefix equal to its state at an earlier time or revision, or to an export")
        .override_usage(USAGE)
        .after_help(NOTES)
        .arg(prefix.required_unless_present_any(["finish", "undo"]))
        .args(source)
        .args([
            file_flag("from-export", "A file that `rusdctl export` has written, also at another cluster")
                .conflicts_with_all(["from", "timeline", "backup-identity"]),
            flag("from-prefix", "PREFIX", "The prefix that the keys have in the export, if it is another one")
                .value_parser(value_parser!(OsString))
                .conflicts_with_all(["to-time", "to-revision", "finish", "undo"]),
            file_flag("save", "The new file for the plan and its values. The default is rollback-TIME.plan"),
            file_flag("finish", "Complete the rollback that saved this file").conflicts_with_all(of_new_plan),
            file_flag("undo", "Undo the rollback that saved this file").conflicts_with_all(of_new_plan),
            switch("allow-no-slash", "Accept a prefix without a trailing slash"),
            switch("allow-empty", "Accept a prefix that was empty then, and delete its keys"),
            switch(api_servers::OVERRIDE, "Do not check that the tenant's Kubernetes API servers are stopped"),
        ])
        .args(recovery::question_args())
        .group(ArgGroup::new("target").args(["to-time", "to-revision", "from-export", "finish", "undo"]).required(true))
}

/// Where the entries of a plan are.
enum Entries {
    /// A dry run needs no writable directory.
    Discarded,
    Draft(Draft),
    Saved(PlanFile),
}

fn new_draft(args: &ArgMatches) -> Result<Draft> {
    let default = || {
        jiff::Timestamp::now()
            .strftime("rollback-%Y%m%dT%H%M%S%.3fZ.plan")
            .to_string()
            .into()
    };
    let path: PathBuf = args.get_one("save").cloned().unwrap_or_else(default);
    Draft::new(&std::path::absolute(path).map_err(|error| format!("--save: {error}"))?)
}

fn empty_prefix_error(header: &Header, report: &Report) -> String {
    let (prefix, revision) = (&header.prefix, header.after_revision);
    let empty = match revision {
        OF_EXPORT => format!(
            "the export has no key for the prefix {}",
            shell::word(prefix)
        ),
        _ => format!(
            "the prefix {} was empty at revision {revision}",
            shell::word(prefix)
        ),
    };
    if report.has_keys() || prefix.is_empty() || prefix.starts_with(b"/") {
        return format!(
            "{empty}. Check both, or give --allow-empty to delete its {} keys",
            report.changes()
        );
    }
    format!(
        "{empty}, and it is empty now. Kubernetes adds a leading slash to its --etcd-prefix: try {}",
        shell::word([b"/", &prefix[..]].concat())
    )
}

fn new_plan(cluster: &mut Cluster, args: &ArgMatches) -> Result<(Report, Guard, Entries)> {
    let prefix = recovery::prefix(args)?;
    let name = shell::word(&prefix);
    if !prefix.ends_with(b"/") && !args.get_flag("allow-no-slash") {
        return Err(format!(
            "the prefix {name} has no trailing slash, so it can match other tenants: add one, or give --allow-no-slash"
        ));
    }
    let mut draft = (!args.get_flag("dry-run"))
        .then(|| new_draft(args))
        .transpose()?;
    let export = args.get_one::<PathBuf>("from-export");
    let exported = export
        .map(|it| Exported::open(it, &prefix, args))
        .transpose()?;
    let replayed = args.contains_id("from").then(|| recovery::replay(args));
    let replayed = replayed.transpose().map_err(|error| error.text)?;
    let now = scan::current(cluster, &prefix)?;
    let revisions = exported.as_ref().map(|it| it.revisions(now.revision));
    let (revision, source) = match (replayed, exported) {
        (_, Some(exported)) => (OF_EXPORT, Source::Export(exported)),
        (Some(replayed), _) => {
            let restored = &replayed.restored;
            eprintln!(
                "replayed timeline {} to {}",
                restored.claim.timeline, restored.point
            );
            replayed.check_cluster(args, now.cluster_id)?;
            (
                restored.point.revision,
                Source::Archive(Box::new(replayed.restored)),
            )
        }
        (None, None) => (
            *args
                .get_one("to-revision")
                .ok_or("--to-time needs --from")?,
            Source::History,
        ),
    };
    let mut guard = Guard::new(&prefix, now.revision);
    let header = Header {
        prefix,
        cluster_id: now.cluster_id,
        before_revision: now.revision,
        after_revision: revision,
    };
    let mut report = Report::new(&header);
    report.export = revisions;
    draft.iter_mut().try_for_each(|it| it.append(&header))?;
    let old_keys = plan::make(cluster, &header, &source, |entry| {
        guard.observe(&entry);
        report.add(&entry);
        draft.iter_mut().try_for_each(|it| it.append(&entry))
    });
    let old_keys = old_keys.map_err(|error| match scan::is_compacted(&error) {
        true => format!("{error}. No key was written: repeat the command"),
        false => error,
    })?;
    if old_keys == 0 && !args.get_flag("allow-empty") {
        return Err(empty_prefix_error(&header, &report));
    }
    Ok((
        report,
        guard,
        draft.map_or(Entries::Discarded, Entries::Draft),
    ))
}

fn saved_plan(
    cluster: &mut Cluster,
    args: &ArgMatches,
    mut file: PlanFile,
) -> Result<(Report, Guard, Entries)> {
    let now = scan::current(cluster, &file.header.prefix)?;
    let (path, saved, id) = (file.path.display(), file.header.cluster_id, now.cluster_id);
    if saved != id && !args.get_flag(OTHER_CLUSTER) {
        return Err(format!(
            "{path} is for cluster {saved:x}, and this is cluster {id:x}: \
             check --endpoints, or give --allow-other-cluster"
        ));
    }
    let mut guard = Guard::new(&file.header.prefix, now.revision);
    let mut report = Report::new(&file.header);
    file.read(|entry| {
        guard.observe(&entry);
        report.add(&entry);
        Ok(())
    })?;
    Ok((report, guard, Entries::Saved(file)))
}

/// The flags that a later command on the same file needs. The password is left out.
fn repeated_flags(settings: &Settings, args: &ArgMatches) -> String {
    let is_given = |name: &str| args.value_source(name) == Some(ValueSource::CommandLine);
    let endpoints = Vec::from_iter(settings.endpoints.iter().map(ToString::to_string));
    let mut flags = format!("--endpoints={}", shell::word(endpoints.join(",")));
    let copied = [
        "cacert",
        "cert",
        "key",
        "insecure-skip-tls-verify",
        "dial-timeout",
        "command-timeout",
    ];
    let user = ("user", settings.user.as_ref().map(|(name, _)| name));
    for (name, value) in copied
        .map(|it| (it, args.get_one(it)))
        .into_iter()
        .chain([user])
    {
        if let Some(value) = value.filter(|_| is_given(name)) {
            flags += &format!(" --{name}={}", shell::word(value));
        }
    }
    for name in [api_servers::OVERRIDE, OTHER_CLUSTER] {
        // A new plan is for this cluster, whichever archive its values are from.
        if is_given(name) && !(name == OTHER_CLUSTER && args.contains_id("PREFIX")) {
            flags += &format!(" --{name}");
        }
    }
    flags
}

fn is_approved(
    cluster: &mut Cluster,
    args: &ArgMatches,
    report: &Report,
    mut guard: Option<&mut Guard>,
) -> Result<bool> {
    if let Some(guard) = &mut guard {
        guard.wait(cluster, report.has_kubernetes_objects())?;
    }
    let question = format!("Make {} changes?", report.changes());
    if !args.get_flag("yes") && !recovery::is_confirmed(&question)? {
        return Ok(false);
    }
    // An API server may have started while the question was open.
    guard.map_or(Ok(()), |it| it.check(cluster))?;
    Ok(true)
}

/// Returns whether the prefix is equal at the end.
fn apply(
    cluster: &mut Cluster,
    mut file: PlanFile,
    flags: &str,
    report: &mut Report,
    mut guard: Option<Guard>,
    is_new_plan: bool,
) -> Result<bool> {
    let (path, mode) = (
        shell::path(&file.path),
        if file.is_reversed { "undo" } else { "finish" },
    );
    eprintln!("To finish the rollback: rusdctl rollback --finish {path} {flags}");
    eprintln!("To undo the rollback:   rusdctl rollback --undo {path} {flags}");
    report.file = Some(file.path.display().to_string());
    let explain = |error: String| match api_servers::is_running(&error) {
        true => format!(
            "{error}. Keys were written: continue with the --finish or the --undo command above"
        ),
        false => format!(
            "{error}. The prefix may be partly written: continue with the --{mode} command above"
        ),
    };
    write::all(cluster, &mut file, guard.as_mut(), is_new_plan).map_err(explain)?;
    let comparison = compare::all(cluster, &mut file).map_err(explain)?;
    if let Some(guard) = &mut guard {
        guard.check(cluster).map_err(explain)?;
    }
    Ok(report.comparison.insert(comparison).differing.is_empty())
}

/// Returns the last part of the output, and the exit status.
pub fn run(args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let settings = &recovery::settings(args)?;
    let open = |name| {
        args.get_one::<PathBuf>(name)
            .map(|it| PlanFile::open(it))
            .transpose()
    };
    let file = open("finish")?.or(open("undo")?.map(PlanFile::reversed));
    let cluster = &mut Cluster::connect(settings)?;
    let (mut report, guard, entries) = match file {
        Some(file) => saved_plan(cluster, args, file)?,
        None => new_plan(cluster, args)?,
    };
    let writes = report.changes() > 0 && !args.get_flag("dry-run");
    recovery::show_plan(settings, &report.plan(), writes && !args.get_flag("yes"))?;
    let flags = repeated_flags(settings, args);
    let mut guard = (!args.get_flag(api_servers::OVERRIDE)).then_some(guard);
    let succeeded = match entries {
        Entries::Discarded => true,
        _ if !writes => true,
        _ if !is_approved(cluster, args, &report, guard.as_mut())? => false,
        Entries::Draft(draft) => apply(cluster, draft.save()?, &flags, &mut report, guard, true)?,
        Entries::Saved(file) => apply(cluster, file, &flags, &mut report, guard, false)?,
    };
    let output = match settings.json {
        true => text::json(&report)?,
        false => report.outcome(),
    };
    Ok((output.into_bytes(), u8::from(!succeeded).into()))
}
