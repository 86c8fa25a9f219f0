//! What `undelete` and `rollback` share: their flags, the replay of an archive and the question.

pub mod kubernetes;

use crate::Result;
use crate::cli::{Settings, is_standard_input};
use bytes::Bytes;
use clap::{Arg, ArgAction, ArgMatches, ValueHint, value_parser};
use rusd_backup_archive::{Access, Archive, Identities, Location, Restored, Store, Target, time};
use std::ffi::OsString;
use std::io::{BufRead, IsTerminal, Read, Write, stderr, stdin, stdout};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

pub const OTHER_CLUSTER: &str = "allow-other-cluster";

pub fn flag(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

pub fn file_flag(name: &'static str, help: &'static str) -> Arg {
    flag(name, "FILE", help)
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::FilePath)
}

pub fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}

/// The arguments that select the old keys.
#[rustfmt::skip]
pub fn source_args() -> [Arg; 7] {
    [
        Arg::new("PREFIX").value_parser(value_parser!(OsString)).help("The prefix of the keys"),
        flag("from", "URL", "The archive, as given to --backup-url"),
        flag("to-time", "TIME", "The time whose keys to restore, in RFC 3339 or relative like -10m")
            .allow_hyphen_values(true).requires("from"),
        flag("to-revision", "REVISION", "The revision whose keys to restore")
            .value_parser(value_parser!(i64).range(1..)),
        flag("timeline", "NUMBER", "Use only this timeline").value_parser(value_parser!(u32)).requires("from"),
        file_flag("backup-identity", "The age private key of an encrypted archive; repeat it for several")
            .action(ArgAction::Append).requires("from"),
        switch(OTHER_CLUSTER, "Accept an archive or a saved plan of another cluster ID"),
    ]
}

pub fn question_args() -> [Arg; 2] {
    [
        switch("dry-run", "Print the plan and change nothing"),
        switch("yes", "Do not ask"),
    ]
}

/// The settings of a command with [`question_args`]. Standard input is kept for the answer, and for a flag that
/// names it as a file.
pub fn settings(args: &ArgMatches) -> Result<Settings> {
    let asks = !args.get_flag("yes") && !args.get_flag("dry-run");
    // Only `rollback` has the last three.
    let flags = ["backup-identity", "finish", "undo", "from-export"].into_iter();
    let flags = flags.filter_map(|it| args.try_get_many::<PathBuf>(it).ok()?);
    let is_file = flags.flatten().any(|it| is_standard_input(it));
    Settings::beside_input(args, asks || is_file)
}

pub fn prefix(args: &ArgMatches) -> Result<Bytes> {
    let prefix: &OsString = args.get_one("PREFIX").ok_or("PREFIX is missing")?;
    Ok(prefix.clone().into_vec().into())
}

/// The old state from an archive.
pub struct Replayed {
    pub restored: Restored,
    /// The cluster ID of each timeline. A restore gives a cluster a new ID, and a new timeline of the same archive.
    clusters: Vec<u64>,
}

impl Replayed {
    /// Refuses an archive that the cluster has never uploaded to.
    pub fn check_cluster(&self, args: &ArgMatches, cluster_id: u64) -> Result<()> {
        let archived = self.restored.claim.cluster;
        if archived == cluster_id {
            return Ok(());
        }
        let difference =
            format!("the backup is of cluster {archived:x}, and this is cluster {cluster_id:x}");
        if !self.clusters.contains(&cluster_id) && !args.get_flag(OTHER_CLUSTER) {
            return Err(format!(
                "{difference}, which has no timeline in that archive. No key was written: check --from and \
                 --endpoints, or give --{OTHER_CLUSTER}"
            ));
        }
        eprintln!("Warning: {difference}");
        Ok(())
    }
}

pub fn replay(args: &ArgMatches) -> rusd_backup_archive::Result<Replayed> {
    let invalid =
        |text| rusd_backup_archive::ArchiveError::new(rusd_backup_archive::Kind::Settings, text);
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
    let mut archive = Archive::open_outline(&store, keys, &scratch)?;
    let timeline = args.get_one("timeline").copied();
    let (total, read) = (archive.bytes_to(target, timeline)?, AtomicU64::new(0));
    let progress = |bytes| {
        let read = read.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if stderr().is_terminal() {
            eprint!("replaying: {}%\r", read.saturating_mul(100) / total.max(1));
        }
    };
    let restored = archive
        .restore_temporary((target, timeline), &progress)?
        .restored;
    let timelines = archive.outline().timelines.keys();
    let claims = timelines.filter_map(|it| archive.lines().claim(*it));
    Ok(Replayed {
        restored,
        clusters: claims.map(|it| it.cluster).collect(),
    })
}

fn prompt(text: &str) -> Result<()> {
    let shown = stderr().write_all(text.as_bytes());
    shown.map_err(|error| format!("cannot write to standard error: {error}"))
}

/// Fails if the plan cannot be shown, so that nothing is written then.
pub fn show_plan(settings: &Settings, plan: &str, asks: bool) -> Result<()> {
    if !settings.json {
        let shown = stdout().write_all(plan.as_bytes());
        shown.map_err(|error| format!("cannot write to standard output: {error}"))?;
    } else if asks {
        prompt(plan)?;
    }
    Ok(())
}

pub fn is_confirmed(question: &str) -> Result<bool> {
    const ANSWER_BYTES_MAX: u64 = 4096;
    prompt(&format!("{question} [y/N] "))?;
    let mut answer = String::new();
    let read = stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer);
    read.map_err(|error| format!("cannot read the answer: {error}"))?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
