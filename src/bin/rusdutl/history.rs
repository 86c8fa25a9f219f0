//! `rusdutl backup history`: who changed keys, and when.

use crate::Result;
use crate::backup::{is_json, kv_json, open, range, timeline};
use crate::cli::Args;
use crate::output::progress_bar;
use rusd_backup_archive::{Author, ChangeTime, KeyChange, Store, time};
use rusd_proto::text::key_text;
use serde_json::json;
use std::io::{IsTerminal, Write, stdout};

const EXPIRED: &str = "expired";
const UNKNOWN: &str = "unknown";

fn kind(change: &KeyChange) -> &'static str {
    if change.is_delete { "DELETE" } else { "PUT" }
}

fn time_text(change: &KeyChange) -> String {
    match change.time {
        ChangeTime::At(time_ms) => time::show(time_ms),
        ChangeTime::Before(time_ms) => format!("before {}", time::show(time_ms)),
        ChangeTime::Unknown => UNKNOWN.into(),
    }
}

fn user_text(change: &KeyChange) -> String {
    match &change.author {
        // The quotes tell such a user from the word.
        Author::User(name) if [EXPIRED, UNKNOWN].contains(&name.as_str()) => format!("{name:?}"),
        Author::User(name) => key_text(name.as_bytes()),
        Author::Expiry => EXPIRED.into(),
        Author::Unknown => UNKNOWN.into(),
    }
}

fn json_line(change: &KeyChange) -> String {
    let mut line = json!({
        "timeline": change.timeline, "time": null, "user": null, "expired": change.author == Author::Expiry,
        "type": kind(change), "kv": kv_json(&change.kv),
    });
    match change.time {
        ChangeTime::At(time_ms) => line["time"] = time::show(time_ms).into(),
        ChangeTime::Before(time_ms) => line["before"] = time::show(time_ms).into(),
        ChangeTime::Unknown => {}
    }
    if let Author::User(name) = &change.author {
        line["user"] = name.as_str().into();
    }
    line.to_string()
}

/// The user comes last, because scripts select the other fields by their position.
fn pipe_line(change: &KeyChange) -> String {
    let (timeline, revision, kind) = (change.timeline, change.kv.mod_revision, kind(change));
    let (key, value) = (change.kv.key.escape_ascii(), change.kv.value.escape_ascii());
    let (time, user) = (time_text(change), user_text(change));
    format!("{timeline}\t{revision}\t{time}\t{kind}\t{key}\t{value}\t{user}")
}

/// The widths are fixed, because each row is printed when the replay reaches it.
fn row([timeline, revision, time, user, kind, key, value]: [&str; 7]) -> String {
    format!("{timeline:<8}  {revision:<14}  {time:<24}  {user:<10}  {kind:<6}  {key:<20}  {value}")
}

fn terminal_line(change: &KeyChange) -> String {
    row([
        &change.timeline.to_string(),
        &change.kv.mod_revision.to_string(),
        &time_text(change),
        &user_text(change),
        kind(change),
        &key_text(&change.kv.key),
        &key_text(&change.kv.value),
    ])
}

pub fn run(args: Args<'_>, store: &Store) -> Result {
    let (scratch, range, is_json) = (std::env::temp_dir(), range(args)?, is_json(args)?);
    let since = args.optional::<String>("since");
    let since_ms = since.map_or(Ok(0), |it| time::parse(it, time::now_ms()));
    let selection = (
        timeline(args),
        since_ms.map_err(|error| format!("--since: {error}"))?,
    );
    let (mut archive, is_terminal) = (open(args, store, &scratch)?, stdout().is_terminal());
    let (bar, mut written, mut is_empty) = (progress_bar("replaying", None), Ok(()), true);
    let mut print = |change: &KeyChange| {
        let is_first = std::mem::take(&mut is_empty);
        let line = match (is_json, is_terminal) {
            (true, _) => json_line(change),
            (false, false) => pipe_line(change),
            (false, true) if is_first => {
                let headings = row([
                    "TIMELINE", "REVISION", "TIME", "USER", "TYPE", "KEY", "VALUE",
                ]);
                format!("{headings}\n{}", terminal_line(change))
            }
            (false, true) => terminal_line(change),
        };
        match is_terminal {
            true => bar.suspend(|| writeln!(stdout(), "{line}")),
            false => writeln!(stdout(), "{line}"),
        }
    };
    archive.history(&range, selection, &|bytes| bar.inc(bytes), &mut |change| {
        if written.is_ok() {
            written = print(&change);
        }
    })?;
    bar.finish_and_clear();
    written?;
    archive.check_complete(timeline(args))?;
    if is_empty {
        let hint = if args.is_set("prefix") {
            ""
        } else {
            " --prefix includes the keys below this one."
        };
        eprintln!(
            "The archive has no such change. `rusdutl backup list` shows the times that it covers.{hint}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_looks_like_no_user_and_no_time() {
        let line = |time, author| {
            let change = KeyChange {
                timeline: 1,
                time,
                author,
                is_delete: true,
                kv: Default::default(),
            };
            pipe_line(&change)
        };
        let user = |name: &str| Author::User(name.into());
        assert_eq!(
            line(ChangeTime::Unknown, Author::Unknown),
            "1\t0\tunknown\tDELETE\t\t\tunknown"
        );
        assert_eq!(
            line(ChangeTime::Before(0), user("expired")),
            "1\t0\tbefore 1970-01-01T00:00:00.000Z\tDELETE\t\t\t\"expired\""
        );
        assert!(line(ChangeTime::At(0), user("a\tb\n")).ends_with("\ta\\u0009b\\u000a"));
    }
}
