//! `rusdctl watch`: prints each event once and in order, across lost connections, or fails.

mod hook;
mod interactive;

use super::printer::Printer;
use super::{bytes, is_on, number, number_flag, range_args, range_of, switch};
use crate::cli::Settings;
use crate::client::{Event, Watch, decode_event};
use crate::cluster::{Cluster, is_final, is_stale_token};
use crate::{Result, text};
use bytes::Bytes;
use clap::{Arg, ArgMatches, Command, value_parser};
use rusd_proto::etcdserverpb as pb;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;
use tokio::sync::Notify;

/// An idle watch asks for the revision at this interval. A compaction then seldom passes the point to resume from.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The ID in the answer to a progress request.
const ALL_WATCHES: i64 = -1;

#[rustfmt::skip]
pub fn command() -> Command {
    Command::new("watch")
        .about("Prints the changes of a key or a range of keys as they happen")
        .args(range_args(false))
        .args([
            Arg::new("COMMAND").last(true).num_args(1..).value_parser(value_parser!(OsString))
                .help("Run this for each event, with ETCD_WATCH_REVISION, _EVENT_TYPE, _KEY and _VALUE"),
            number_flag("rev", "Start at this revision"),
            switch("prev-kv", "Also print the previous key and value"),
            switch("progress-notify", "Print the member's periodic progress notifications"),
            switch("interactive", "Read the lines `watch ARGUMENTS` and `progress` from standard input").short('i'),
        ])
}

fn request(args: &ArgMatches) -> Result<pb::WatchCreateRequest> {
    let variable = |name| {
        std::env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(|it| Bytes::from(it.into_vec()))
    };
    let (key, end) = match (
        bytes(args, "KEY"),
        variable("ETCDCTL_WATCH_KEY"),
        variable("ETCDCTL_WATCH_RANGE_END"),
    ) {
        (Some(key), None, None) => (key, bytes(args, "RANGE_END")),
        (None, Some(key), end) => (key, end),
        (None, None, _) => return Err("KEY is missing: give it, or set ETCDCTL_WATCH_KEY".into()),
        _ => {
            return Err("give either KEY, or ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END".into());
        }
    };
    let (key, range_end) = range_of(args, key, end)?;
    Ok(pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: number(args, "rev"),
        prev_kv: is_on(args, "prev-kv"),
        progress_notify: is_on(args, "progress-notify"),
        ..pb::WatchCreateRequest::default()
    })
}

struct Follower<'a> {
    cluster: Cluster<'a>,
    /// Its start is the first revision that was not printed.
    request: pb::WatchCreateRequest,
    watch: Option<Watch>,
    /// The user's requests for progress, and whether one awaits its answer.
    progress: &'a Notify,
    shows_progress: bool,
}

impl Follower<'_> {
    fn receive(&mut self) -> Result<pb::WatchResponse> {
        self.cluster.run(async |client, to| {
            let watch = match &mut self.watch {
                Some(watch) => watch,
                none => none.insert(Watch::create(client, to, self.request.clone()).await?),
            };
            loop {
                tokio::select! {
                    response = watch.next(client, to, PROGRESS_INTERVAL) => return response,
                    () = self.progress.notified() => self.shows_progress = true,
                }
                watch.request_progress();
            }
        })
    }

    /// The next response, from any member of the same cluster.
    fn receive_or_resume(&mut self) -> Result<pb::WatchResponse> {
        loop {
            let error = match self.receive() {
                Ok(it) if is_stale_token(&it.cancel_reason) => it.cancel_reason,
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if is_final(self.cluster.settings, &error) || self.cluster.last_read.is_none() {
                return Err(error);
            }
            let next = self.request.start_revision;
            eprintln!(
                "Reconnecting, to resume at revision {next}: {}",
                text::printable(&error)
            );
            self.watch = None;
            let reconnected = self.cluster.reconnect(None);
            reconnected.map_err(|error| format!("cannot resume at revision {next}: {error}"))?;
        }
    }

    /// The next response that is printed.
    fn next(&mut self) -> Result<(pb::WatchResponse, Vec<Event>)> {
        loop {
            let mut response = self.receive_or_resume()?;
            if response.canceled {
                return Ok((response, Vec::new()));
            }
            let header = response.header.unwrap_or_default();
            let read = pb::RangeRequest {
                key: self.request.key.clone(),
                ..pb::RangeRequest::default()
            };
            // If etcd's proxy shares a watch, it makes up this response, with the requested revision in its header.
            let is_made_up = response.created && header.cluster_id == 0;
            let seen = if is_made_up {
                pb::ResponseHeader::default()
            } else {
                header
            };
            self.cluster.observe(&read, seen)?;
            let events: Vec<_> = response
                .events
                .drain(..)
                .map(decode_event)
                .collect::<Result<_>>()?;
            let next = &mut self.request.start_revision;
            // While a member sends history, its header is ahead of the events.
            let done = events
                .last()
                .map_or(header.revision, |it| it.kv.mod_revision);
            if !response.created || *next == 0 {
                *next = done.saturating_add(1).max(*next);
            }
            let is_answer = events.is_empty() && response.watch_id == ALL_WATCHES;
            if !response.created && (!is_answer || std::mem::take(&mut self.shows_progress)) {
                return Ok((response, events));
            }
        }
    }
}

/// Ends only with an error.
fn follow(
    settings: &Settings,
    args: &ArgMatches,
    mut printer: Printer,
    progress: &Notify,
) -> Result<()> {
    let mut follower = Follower {
        request: request(args)?,
        cluster: Cluster::open(settings, true)?,
        watch: None,
        progress,
        shows_progress: false,
    };
    let command = Vec::from_iter(args.get_many::<OsString>("COMMAND").into_iter().flatten());
    loop {
        let (response, events) = follower.next()?;
        printer.watched(&response, &events)?;
        let (next, oldest) = (follower.request.start_revision, response.compact_revision);
        if oldest > 0 {
            return Err(format!(
                "the changes from revision {next} on are incomplete, because the history before {oldest} has been \
                 compacted. Read the keys again with `rusdctl get`, and watch from its revision"
            ));
        }
        if response.canceled {
            return Err(format!(
                "the member has canceled the watch: {}",
                response.cancel_reason
            ));
        }
        let revision = response.header.unwrap_or_default().revision;
        events
            .iter()
            .try_for_each(|event| hook::run(&command, revision, event))?;
    }
}

pub fn run(args: &ArgMatches) -> Result<()> {
    let is_interactive = is_on(args, "interactive");
    let settings = Settings::beside_input(args, is_interactive)?;
    match is_interactive {
        true => interactive::run(settings, args),
        false => follow(
            &settings,
            args,
            Printer::new(&settings, args),
            &Notify::new(),
        ),
    }
}
