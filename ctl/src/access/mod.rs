//! `rusdctl apply`, `diff` and `export --access`: users, roles, quotas and rate limits in one TOML file.
//!
//! ```text
//!   file: TOML --> State --+
//!                          +--> plan: changes --> render: lines
//!   calls: read -> State --+         |
//!                                    +--> calls: make
//! ```

mod calls;
mod file;
mod plan;
mod render;
mod source;
mod state;
#[cfg(test)]
mod tests;

use crate::cli::{Settings, is_standard_input};
use crate::cluster::Cluster;
use crate::partial_file::PartialFile;
use crate::recovery::{self, flag, switch};
use crate::{Result, text};
use calls::Calls;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use futures_util::stream::{self, StreamExt};
use plan::Change;
use render::name;
use rusd_proto::request::ROOT;
use source::Source;
use state::{State, Subject};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const UNFINISHED: &str = "Some changes may have been made: run the command again to finish";

#[rustfmt::skip]
pub fn commands() -> [Command; 2] {
    let with_file = |name| Command::new(name).args([
        Arg::new("FILE").required(true).value_parser(value_parser!(PathBuf)).value_hint(ValueHint::FilePath)
            .help("The TOML file, in the form that `export --access` prints; - is standard input"),
        switch("prune", "Include the deletion of all that the file does not name. It needs whole-cluster = true"),
    ]);
    [
        with_file("apply")
            .about("Makes the users, roles, quotas and rate limits that a file names equal to it")
            .arg(flag("set-password", "NAME", "Also set the password of this existing user; repeat it for several")
                .action(ArgAction::Append))
            .args(recovery::question_args()),
        with_file("diff").about("Prints what apply would change, and exits with 1 if that is anything"),
    ]
}

/// Adds `--access` to the command `export`.
pub fn with_access(export: Command) -> Command {
    let access = switch(
        "access",
        "Write the users, roles, quotas and rate limits instead, as TOML for apply",
    );
    export
        .override_usage("rusdctl export [OPTIONS] <PREFIX | --access>")
        .mut_arg("PREFIX", |it| {
            it.required(false).required_unless_present("access")
        })
        .arg(access.conflicts_with_all(["PREFIX", "rev", "include-leased"]))
}

/// The state, and whether the member supports quotas and limits.
fn read(cluster: &mut Cluster) -> Result<(State, bool)> {
    let state = cluster.retry(async |client, to| Calls(client, to).read().await);
    state.map_err(|error| {
        match error.contains("permission denied") || error.contains("user name is empty") {
            true => format!("{error}: give a user with the root role in --user"),
            false => error,
        }
    })
}

pub fn export(args: &ArgMatches) -> Result<Vec<u8>> {
    let (state, has_policies) = read(&mut Cluster::connect(&Settings::of(args)?)?)?;
    if !has_policies {
        eprintln!("The endpoint runs etcd, which has no quotas and limits.");
    }
    let content = render::file(&state).into_bytes();
    let Some(path) = args
        .get_one::<PathBuf>("output")
        .filter(|it| it.as_os_str() != "-")
    else {
        return Ok(content);
    };
    let mut file = PartialFile::create(path)?;
    file.write(&content)?;
    file.finish().map(|()| Vec::new())
}

fn note(text: &str) {
    eprintln!("Note: {}", text::printable(text));
}

/// Prints what the plan leaves as it is, although the reader may expect otherwise.
fn print_notes(cluster: &Cluster, now: &State, source: &Source) {
    let wanted = &source.file.state;
    let kept =
        plan::unnamed(&now.users, &wanted.users).filter(|it| source.prunes && now.is_root(it));
    for user in kept {
        note(&format!(
            "the user {} is not in the file, and stays because it has the root role.",
            name(&user)
        ));
    }
    // etcd 3.4 cannot say whether authentication is enabled.
    let is_enabled = cluster.run(async |client, to| Calls(client, to).is_auth_enabled().await);
    if is_enabled == Ok(false) && !wanted.users.is_empty() {
        note(
            "authentication is disabled, so roles restrict nobody. `rusdctl enable-auth` enables it.",
        );
    }
    for subject in wanted.policies.keys().filter(|_| is_enabled == Ok(true)) {
        let exists =
            |user: &String| wanted.users.contains_key(user) || now.users.contains_key(user);
        let cause = match subject {
            Subject::UserLimit(user) | Subject::UserAtAddressLimit(user, _) if !exists(user) => {
                "no user has that name"
            }
            Subject::AddressLimit(_) => "authentication is enabled: add the user to the limit",
            _ => continue,
        };
        note(&format!("the {subject} limits nobody, because {cause}."));
    }
}

fn lines(changes: &[Change]) -> Vec<String> {
    changes.iter().filter_map(render::line).collect()
}

fn counted(lines: &[String]) -> String {
    let plural = if lines.len() == 1 { "" } else { "s" };
    format!("{} change{plural}", lines.len())
}

fn joined(lines: &[String]) -> String {
    lines.iter().map(|it| format!("{it}\n")).collect()
}

/// The last part of the output, and the exit status. `is_equal` says whether the cluster now equals the file.
fn outcome(
    settings: &Settings,
    changes: &[String],
    is_equal: bool,
    summary: &str,
) -> Result<(Vec<u8>, ExitCode)> {
    let output = match settings.json {
        true => text::json(
            &serde_json::json!({ "changes": changes, "equal": is_equal, "summary": summary }),
        )?,
        false => format!("{summary}\n"),
    };
    Ok((output.into_bytes(), u8::from(!is_equal).into()))
}

fn file_of(args: &ArgMatches) -> Result<&PathBuf> {
    args.get_one("FILE").ok_or("FILE is missing".into())
}

pub fn diff(args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let source = Source::open(file_of(args)?, args.get_flag("prune"))?;
    let settings = &Settings::beside_input(args, is_standard_input(file_of(args)?))?;
    let cluster = &mut Cluster::connect(settings)?;
    let now = source.comparable(read(cluster)?)?;
    let mut shown = lines(&source.changes(&now));
    // `apply` keeps these users, but a check for drift must not pass beside an unknown administrator.
    let unknown = plan::unnamed(&now.users, &source.file.state.users);
    let unknown = unknown.filter(|it| args.get_flag("prune") && it != ROOT && now.is_root(it));
    shown.extend(unknown.map(|it| format!("! user {} has the root role", name(&it))));
    recovery::show_plan(settings, &joined(&shown), false)?;
    print_notes(cluster, &now, &source);
    if let Err(error) = source.check(&now) {
        note(&format!("apply would refuse the file: {error}"));
    }
    let summary = format!("Differences: {}. Passwords were not compared.", shown.len());
    outcome(settings, &shown, shown.is_empty(), &summary)
}

/// Sends each call once. After a failure only a new plan knows what is left to do.
async fn execute(
    calls: Calls<'_>,
    changes: &[Change],
    passwords: &BTreeMap<String, String>,
) -> Result<()> {
    let (mut done, mut reported) = (0, Instant::now());
    for stage in changes.chunk_by(|a, b| discriminant(a) == discriminant(b)) {
        let hashes = matches!(stage, [Change::AddUser(_), ..]) && !passwords.is_empty();
        let make = async |change: Change| {
            let what = render::line(&change).unwrap_or("a temporary permission".into());
            let made = calls.make(change, passwords).await;
            made.map_err(|error| format!("failed at `{what}`: {error}. {UNFINISHED}"))
        };
        let window = if hashes {
            calls::HASHING_WINDOW
        } else {
            calls::WINDOW
        };
        let mut results = stream::iter(stage.to_vec())
            .map(&make)
            .buffer_unordered(window);
        while results.next().await.transpose()?.is_some() {
            done += 1;
            if reported.elapsed() >= PROGRESS_INTERVAL {
                eprintln!("made {done} of {} calls", changes.len());
                reported = Instant::now();
            }
        }
    }
    Ok(())
}

pub fn apply(args: &ArgMatches) -> Result<(Vec<u8>, ExitCode)> {
    let is_dry_run = args.get_flag("dry-run");
    let (asks, is_piped) = (
        !args.get_flag("yes") && !is_dry_run,
        is_standard_input(file_of(args)?),
    );
    if asks && is_piped {
        return Err(
            "the file is standard input, so apply cannot ask: give --yes or --dry-run".into(),
        );
    }
    let source = Source::open(file_of(args)?, args.get_flag("prune"))?;
    let settings = &Settings::beside_input(args, asks || is_piped)?;
    let cluster = &mut Cluster::connect(settings)?;
    let now = source.comparable(read(cluster)?)?;
    source.check(&now)?;
    let named: BTreeSet<&String> = args
        .get_many("set-password")
        .into_iter()
        .flatten()
        .collect();
    let passwords = source.passwords(&now, &named)?;
    let mut renewed = Vec::from_iter(named.into_iter().filter(|it| now.users.contains_key(*it)));
    // A new password ends the user's token, so the caller's own comes last.
    renewed.sort_by_key(|it| settings.user.as_ref().is_some_and(|own| own.0 == **it));

    let changes = source.changes(&now);
    let mut shown = lines(&changes);
    shown.extend(
        renewed
            .iter()
            .map(|it| format!("~ user {}: password", name(it))),
    );
    recovery::show_plan(settings, &joined(&shown), asks)?;
    print_notes(cluster, &now, &source);
    if shown.is_empty() {
        return outcome(
            settings,
            &shown,
            true,
            "Nothing to change. Passwords were not compared.",
        );
    }
    if is_dry_run {
        let (output, _) = outcome(
            settings,
            &shown,
            false,
            "Nothing was changed, because of --dry-run.",
        )?;
        return Ok((output, ExitCode::SUCCESS));
    }
    if asks {
        if !recovery::is_confirmed(&format!("Make {}?", counted(&shown)))? {
            return outcome(
                settings,
                &shown,
                false,
                "Nothing was changed. To apply the plan, answer y or give --yes.",
            );
        }
        // This also renews a token that has expired during the question.
        let later = read(cluster)?.0;
        if source.changes(&later) != changes || source.check(&later).is_err() {
            return Err("the cluster changed during the question. Nothing was applied: run the command again".into());
        }
    }

    cluster.run(async |client, to| execute(Calls(client, to), &changes, &passwords).await)?;
    let after =
        read(cluster).map_err(|error| format!("cannot compare again: {error}. {UNFINISHED}"))?;
    let left = lines(&source.changes(&after.0));
    for (user, password) in renewed
        .into_iter()
        .filter_map(|it| passwords.get_key_value(it))
    {
        let set =
            cluster.run(async |client, to| Calls(client, to).set_password(user, password).await);
        if !set.map_err(|error| format!("failed at the password of {}: {error}", name(user)))? {
            note(&format!(
                "no login could test the password of {}. A user created without one ignores it.",
                name(user)
            ));
        }
    }
    let summary = match left.is_empty() {
        true => format!(
            "Made {}. The cluster matches the file. Passwords were not compared.",
            counted(&shown)
        ),
        false => format!(
            "{}The differences above remain. Another client may be changing them: run the command again.",
            joined(&left)
        ),
    };
    outcome(settings, &shown, left.is_empty(), &summary)
}
