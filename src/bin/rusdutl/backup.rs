//! `rusdutl backup`: the commands for the archive of a continuous backup. Only `remove` writes to it.

use crate::cli::{self, Args, flag, switch};
use crate::output::{size, with_progress};
use crate::snapshot::{NewCluster, SnapshotFile};
use crate::{Result, history, mark};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Arg, ArgGroup, Command, value_parser};
use rusd_backup_archive::{
    Access, Archive, Identities, Location, Point, Provenance, Removal, Restored, Store, Target,
    Window, time,
};
use rusd_console::decode::{Manifest, manifest};
use rusd_proto::mvccpb::KeyValue;
use rusd_storage::KeyRange;
use serde_json::{Value, json};
use std::env::temp_dir;
use std::ffi::OsString;
use std::io::{self, BufWriter, Write, stdout};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

fn url() -> Arg {
    let help = "The archive, as given to --backup-url";
    Arg::new("URL").help(help).required(true)
}

fn identity_flag() -> Arg {
    flag(
        "backup-identity",
        "A file with the age private key of an encrypted archive; repeat it for several",
    )
    .action(clap::ArgAction::Append)
    .value_name("FILE")
    .value_parser(value_parser!(PathBuf))
}

/// A command that replays the archive.
fn replaying(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).args([
        url(),
        identity_flag(),
        flag(
            "timeline",
            "Use only this timeline; `backup list` shows the numbers",
        )
        .value_parser(value_parser!(u32)),
    ])
}

fn with_target(command: Command) -> Command {
    let time = flag(
        "to-time",
        "The time, in RFC 3339 or relative like -10m [default: the newest state]",
    );
    let revision = flag("to-revision", "The revision").value_parser(value_parser!(i64).range(1..));
    let group = ArgGroup::new("target").args(["to-time", "to-revision"]);
    command.args([time, revision]).group(group)
}

fn with_key(command: Command) -> Command {
    let key = Arg::new("KEY").help("The key").required(true);
    command.args([
        key.value_parser(value_parser!(OsString)),
        switch("prefix", "All keys that start with KEY"),
    ])
}

pub fn command() -> Command {
    let directory_flags = cli::restore_flags();
    let output = flag(
        "output",
        "Create a snapshot file instead of a data directory",
    )
    .value_name("FILE")
    .value_parser(value_parser!(PathBuf))
    .conflicts_with_all(directory_flags.iter().map(Arg::get_id));
    let skip = switch(
        "skip-hash-check",
        "Accept a replay that differs from what the cluster recorded; checksums are still verified",
    );
    Command::new("backup")
        .about("Restores and inspects a continuous backup")
        .subcommand_required(true)
        .subcommands([
            with_target(replaying(
                "restore",
                "Creates a data directory or a snapshot with the data of a time or a revision",
            ))
            .args(directory_flags)
            .args([output, skip]),
            Command::new("list")
                .about("Prints the times that can be restored, and the gaps between them")
                .arg(url()),
            replaying(
                "verify",
                "Replays the whole archive and compares it with the hashes that the cluster recorded",
            ),
            with_key(with_target(replaying(
                "get",
                "Prints keys as they were; with -w yaml, as Kubernetes objects for `kubectl apply`",
            ))),
            with_key(replaying(
                "history",
                "Prints who changed keys and when, including compacted changes",
            ))
            .arg(
                flag(
                    "since",
                    "Omit the changes before this time, in RFC 3339 or relative like -10m",
                )
                .value_name("TIME"),
            ),
            remove_command(),
        ])
}

fn remove_command() -> Command {
    let timeline = flag("timeline", "The timeline; `backup list` shows the numbers");
    Command::new("remove")
        .about("Deletes the writes of a timeline that no later timeline has, as after a fork")
        .args([
            url(),
            identity_flag(),
            timeline.value_parser(value_parser!(u32)).required(true),
            switch(
                "yes",
                "Delete; without this flag, the command only shows what would go",
            ),
        ])
}

pub fn run(args: Args<'_>) -> Result {
    let (name, args) = args.0.subcommand().ok_or("a command is missing")?;
    let args = Args(args);
    if name == "restore" && args.path("output").is_none() {
        return mark::around(args, || restore_directory(args));
    }
    let (store, _) = open_store(args)?;
    match name {
        "restore" => restore_file(args, &store),
        "list" => list(args, &store),
        "remove" => remove(args, &store),
        "verify" => verify(args, &store),
        "get" if args.get::<String>("write-out")? == "yaml" => get_manifests(args, &store),
        "get" => get(args, &store),
        _ => history::run(args, &store),
    }
}

fn open_store(args: Args<'_>) -> Result<(Store, Location)> {
    let location: Location = args.get::<String>("URL")?.parse()?;
    let store = Store::open(&location, Access::Restore)?;
    Ok((store.with_notice(|text| eprintln!("{text}")), location))
}

pub fn open<'a>(args: Args<'_>, store: &'a Store, scratch: &'a Path) -> Result<Archive<'a>> {
    let keys = Identities::read_all(args.paths("backup-identity"))?;
    let mut archive = Archive::open_outline(store, keys, scratch)?;
    if args.is_set("skip-hash-check") {
        archive.skip_comparisons();
    }
    Ok(archive)
}

pub fn timeline(args: Args<'_>) -> Option<u32> {
    args.optional("timeline").copied()
}

fn target(args: Args<'_>) -> Result<(Target, Option<u32>)> {
    let target = match (
        args.optional::<String>("to-time"),
        args.optional("to-revision"),
    ) {
        (Some(text), _) => Target::Time(time::parse(text, time::now_ms())?),
        (None, Some(revision)) => Target::Revision(*revision),
        (None, None) => Target::Newest,
    };
    Ok((target, timeline(args)))
}

pub fn range(args: Args<'_>) -> Result<KeyRange> {
    let key = args.get::<OsString>("KEY")?.clone().into_vec();
    Ok(match args.is_set("prefix") {
        true => KeyRange::prefix(key),
        false => KeyRange::One(key.into()),
    })
}

pub fn is_json(args: Args<'_>) -> Result<bool> {
    match args.get::<String>("write-out")?.as_str() {
        "json" => Ok(true),
        "simple" | "table" => Ok(false),
        other => {
            Err(format!("this command has no output format {other}: use simple or json").into())
        }
    }
}

fn report(restored: &Restored) {
    let (point, timeline) = (restored.point, restored.claim.timeline);
    eprintln!("replayed timeline {timeline} to {point}");
}

/// Replays to the target in a temporary engine below `scratch`, and works on the state.
fn with_state<T>(
    args: Args<'_>,
    store: &Store,
    scratch: &Path,
    work: impl FnOnce(&Restored) -> Result<T>,
) -> Result<T> {
    let (mut archive, (target, timeline)) = (open(args, store, scratch)?, target(args)?);
    let bytes = archive.bytes_to(target, timeline)?;
    let replayed = with_progress("replaying", Some(bytes), |progress| {
        archive.restore_temporary((target, timeline), progress)
    })?;
    report(&replayed.restored);
    work(&replayed.restored)
}

fn restore_file(args: Args<'_>, store: &Store) -> Result {
    let file = SnapshotFile::new(args.get::<PathBuf>("output")?)?;
    with_state(args, store, file.dir(), |restored| {
        file.save(args, &restored.machine)
    })
}

fn restore_directory(args: Args<'_>) -> Result {
    let (store, location) = &open_store(args)?;
    let (cluster, (target, timeline)) = (NewCluster::of(args)?, target(args)?);
    let is_relative = args
        .optional::<String>("to-time")
        .is_some_and(|it| it.starts_with('-'));
    if is_relative && !cluster.is_single() {
        return Err("all members must start with the same data, and a relative --to-time differs for each: give an \
                    absolute time"
            .into());
    }
    cluster.restore(args, None, |dir, scratch| {
        let mut archive = open(args, store, scratch)?;
        let bytes = archive.bytes_to(target, timeline)?;
        let restored = with_progress("replaying", Some(bytes), |progress| {
            archive.restore((target, timeline), dir.engine(), progress)
        })?;
        report(&restored);
        let mut provenance = archive.provenance_of(&restored);
        provenance.note_archive(Provenance::archive_id(location));
        dir.note_origin(restored.claim.cluster)?;
        dir.note_provenance(provenance)?;
        Ok((restored.machine, cluster.bump_for(&archive)?))
    })
}

fn point_json(point: Point) -> Value {
    json!({"time": time::show(point.time_ms), "revision": point.revision, "index": point.index})
}

fn window_json(window: &Window) -> Value {
    json!({"timeline": window.timeline, "from": point_json(window.start), "to": point_json(window.end)})
}

fn window_text(window: &Window) -> String {
    format!(
        "timeline {}: {} to {}",
        window.timeline, window.start, window.end
    )
}

fn list(args: Args<'_>, store: &Store) -> Result {
    let scratch = temp_dir();
    let archive = open(args, store, &scratch)?;
    let (mut lines, mut windows, mut gaps) = (Vec::new(), Vec::new(), Vec::new());
    let mut previous: Option<Window> = None;
    for window in archive.list_all()?.windows() {
        if let Some(previous) = previous.filter(|it| it.end.time_ms <= window.start.time_ms) {
            let (from, to) = (
                time::show(previous.end.time_ms),
                time::show(window.start.time_ms),
            );
            lines.push(format!("gap: {from} to {to}"));
            gaps.push(json!({"from": from, "to": to}));
        }
        lines.push(window_text(&window));
        windows.push(window_json(&window));
        previous = Some(window);
    }
    let timelines = archive.list_all()?.timelines.values();
    let objects: usize = timelines
        .clone()
        .map(|it| it.bases.len() + it.logs.len())
        .sum();
    let bases: usize = timelines.clone().map(|it| it.bases.len()).sum();
    let bytes: u64 = timelines.map(|it| it.bytes()).sum();
    let redundant = archive.redundant();
    let (objects, bytes) = (objects as u64 + redundant.0, bytes + redundant.1);
    lines.push(format!(
        "{objects} objects, {bases} of them base snapshots, {}",
        size(bytes)
    ));
    let (open, kept) = (
        archive.lines().open(archive.list_all()?),
        archive.lines().abandoned(archive.list_all()?),
    );
    lines.extend(kept.iter().map(|it| {
        format!("timeline {it} may have writes that no later timeline has: it stays until `rusdutl backup remove`")
    }));
    let problem = archive.check_complete(None).err().map(|error| error.text);
    let text = match is_json(args)? {
        true => json!({
            "windows": windows, "gaps": gaps, "objects": objects, "bases": bases, "bytes": bytes, "problem": problem,
            "lines": open, "kept": kept,
        })
        .to_string(),
        false => lines.join("\n"),
    };
    writeln!(stdout(), "{text}")?;
    if let Some(problem) = problem {
        eprintln!("Warning: {problem}");
    }
    Ok(())
}

fn remove(args: Args<'_>, store: &Store) -> Result {
    let keys = Identities::read_all(args.paths("backup-identity"))?;
    let removal = Removal::plan(store, &keys, *args.get::<u32>("timeline")?)?;
    let (objects, bytes) = removal.total;
    let mut output = stdout();
    if is_json(args)? {
        let [goes, stays] =
            [&removal.lost, &removal.kept].map(|it| Vec::from_iter(it.iter().map(window_json)));
        let plan = json!({"objects": objects, "bytes": bytes, "goes": goes, "stays": stays, "lines": removal.open});
        writeln!(output, "{plan}")?;
    } else {
        writeln!(output, "{}", removal.description)?;
        for (word, windows) in [("goes: ", &removal.lost), ("stays:", &removal.kept)] {
            windows
                .iter()
                .try_for_each(|it| writeln!(output, "{word} {}", window_text(it)))?;
        }
        let after = match removal.open[..] {
            [] => "the archive has no backup".to_owned(),
            [only] => format!("a restore takes timeline {only}"),
            _ => "a restore needs --timeline".to_owned(),
        };
        writeln!(
            output,
            "{objects} objects go, {}. Afterwards, {after}.",
            size(bytes)
        )?;
    }
    removal.check_not_live()?;
    if !args.is_set("yes") {
        return Err(
            "nothing was deleted: if no stopped cluster needs this timeline, repeat with --yes"
                .into(),
        );
    }
    Ok(with_progress("deleting", Some(bytes), |progress| {
        removal.perform(store, progress)
    })?)
}

fn verify(args: Args<'_>, store: &Store) -> Result {
    let (scratch, is_json) = (temp_dir(), is_json(args)?);
    let mut archive = open(args, store, &scratch)?;
    let mut timelines = archive.list_all()?.timelines.clone();
    timelines.retain(|number, _| timeline(args).is_none_or(|only| only == *number));
    let bytes = timelines.values().map(|it| it.bytes()).sum();
    let verified = with_progress("verifying", Some(bytes), |progress| {
        archive.verify_each(timeline(args), progress)
    })?;
    let (mut lines, mut windows, mut faults) = (Vec::new(), Vec::new(), Vec::new());
    for (window, result) in verified {
        let (text, mut json) = (window_text(&window), window_json(&window));
        match result {
            Ok(hashes) => {
                lines.push(format!("{text}: ok, {hashes} hashes compared"));
                json["hashes"] = hashes.into();
            }
            Err(error) => {
                lines.push(format!("{text}: failed"));
                json["problem"] = error.text.clone().into();
                faults.push(error.text);
            }
        }
        windows.push(json);
    }
    faults.extend(
        archive
            .check_complete(timeline(args))
            .err()
            .map(|error| error.text),
    );
    let text = match is_json {
        true => json!({"windows": windows, "problems": faults}).to_string(),
        false => lines.join("\n"),
    };
    writeln!(stdout(), "{text}")?;
    match faults.is_empty() {
        true => Ok(()),
        false => Err(faults.join("\n").into()),
    }
}

/// As `etcdctl -w json` prints it.
pub fn kv_json(kv: &KeyValue) -> Value {
    json!({
        "key": BASE64_STANDARD.encode(&kv.key),
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "version": kv.version,
        "value": BASE64_STANDARD.encode(&kv.value),
        "lease": kv.lease,
    })
}

fn get(args: Args<'_>, store: &Store) -> Result {
    let (range, is_json) = (range(args)?, is_json(args)?);
    with_state(args, store, &temp_dir(), |restored| {
        let (mut output, mut count, mut written) = (BufWriter::new(stdout().lock()), 0_u64, Ok(()));
        if is_json {
            write!(
                output,
                r#"{{"header":{{"revision":{}}},"kvs":["#,
                restored.point.revision
            )?;
        }
        restored.read(&range, &mut |kv| {
            written = match is_json {
                true => write!(
                    output,
                    "{}{}",
                    if count > 0 { "," } else { "" },
                    kv_json(&kv)
                ),
                false => output.write_all(&[&kv.key[..], b"\n", &kv.value[..], b"\n"].concat()),
            };
            count += 1;
            written.is_ok()
        })?;
        written?;
        if is_json {
            writeln!(output, r#"],"count":{count}}}"#)?;
        }
        Ok(output.flush()?)
    })
}

fn write_manifest(key: &[u8], manifest: &Manifest) -> io::Result<()> {
    let (mut output, key) = (stdout().lock(), key.escape_ascii());
    writeln!(output, "---\n# {key}")?;
    for warning in &manifest.warnings {
        eprintln!("Warning: {key}: {warning}");
        writeln!(output, "# Warning: {warning}")?;
    }
    output.write_all(manifest.yaml.as_bytes())
}

fn get_manifests(args: Args<'_>, store: &Store) -> Result {
    let range = range(args)?;
    with_state(args, store, &temp_dir(), |restored| {
        let (mut count, mut refused, mut written) = (0_u64, 0_u64, Ok(()));
        restored.read(&range, &mut |kv| {
            count += 1;
            match manifest(&kv.value) {
                Ok(manifest) => written = write_manifest(&kv.key, &manifest),
                Err(reason) => {
                    refused += 1;
                    eprintln!("cannot print {}: {reason}", kv.key.escape_ascii());
                }
            }
            written.is_ok()
        })?;
        written?;
        match (count, refused) {
            (0, _) => Err("the key did not exist then: `rusdutl backup history` shows when it existed".into()),
            (_, 0) => Ok(()),
            _ => Err(format!(
                "{refused} of {count} keys were not printed: use -w json for their stored bytes, or `rusdctl undelete` \
                 to write them back"
            ).into()),
        }
    })
}
