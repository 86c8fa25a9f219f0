//! `watch --interactive`: each line of standard input starts a watch, or requests the progress of all.

use super::{Printer, command, follow, request};
use crate::cli::Settings;
use crate::{Result, text};
use clap::ArgMatches;
use std::io::{BufRead, Read, stdin};
use std::sync::Arc;
use tokio::sync::Notify;

/// Each has a connection and two threads.
const WATCHES_MAX: usize = 100;
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Splits at white space. A word in double quotes has JSON's escapes, and one in single quotes has none.
fn words(mut line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    loop {
        line = line.trim_start();
        let (word, rest) = match line.chars().next() {
            None => return Some(words),
            Some('"') => {
                let mut strings = serde_json::Deserializer::from_str(line).into_iter();
                (strings.next()?.ok()?, &line[strings.byte_offset()..])
            }
            Some('\'') => line[1..]
                .split_once('\'')
                .map(|(word, rest)| (word.into(), rest))?,
            _ => line
                .split_once(char::is_whitespace)
                .map_or((line.into(), ""), |(word, rest)| (word.into(), rest)),
        };
        words.push(word);
        line = rest;
    }
}

fn obey(
    line: &str,
    settings: &Arc<Settings>,
    outer: &ArgMatches,
    watches: &mut Vec<Arc<Notify>>,
) -> Result<()> {
    let words = words(line).ok_or("a quoted word is invalid")?;
    match words.first().map(String::as_str) {
        Some("progress") => watches.iter().for_each(|it| it.notify_one()),
        Some("watch") if watches.len() == WATCHES_MAX => {
            return Err(format!("{WATCHES_MAX} watches are the most"));
        }
        Some("watch") => {
            let args = command()
                .try_get_matches_from(words)
                .map_err(|error| error.kind().to_string())?;
            request(&args)?;
            let (printer, settings, progress) = (
                Printer::new(settings, outer),
                settings.clone(),
                Arc::default(),
            );
            watches.push(Arc::clone(&progress));
            let spawned = std::thread::Builder::new()
                .name("watch".into())
                .spawn(move || {
                    if let Err(error) = follow(&settings, &args, printer, &progress) {
                        std::process::exit(crate::fail(&error).into());
                    }
                });
            spawned.map_err(|error| error.to_string())?;
        }
        _ => return Err("use `watch ARGUMENTS` or `progress`".into()),
    }
    Ok(())
}

/// Ends only with an error, as in etcdctl.
pub fn run(settings: Settings, args: &ArgMatches) -> Result<()> {
    let of_a_line = [
        "KEY",
        "COMMAND",
        "prefix",
        "rev",
        "prev-kv",
        "progress-notify",
    ];
    if let Some(name) = of_a_line.iter().find(|it| args.contains_id(it)) {
        return Err(format!(
            "with --interactive, give {name} in a line of standard input"
        ));
    }
    let (settings, mut watches) = (Arc::new(settings), Vec::new());
    loop {
        let mut line = String::new();
        let read = stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line);
        read.map_err(|error| format!("cannot read standard input: {error}"))?;
        if !line.ends_with('\n') {
            return Err(format!(
                "standard input has ended, or has a line of over {LINE_BYTES_MAX} bytes"
            ));
        }
        if let Err(error) = obey(&line, &settings, args, &mut watches) {
            eprintln!("Ignored {}: {error}", text::printable(line.trim()));
        }
    }
}
