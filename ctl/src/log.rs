//! `rusdctl log`: the newest changes of a prefix, from the cluster's history.
//!
//! A watch reads only forwards. So the search takes windows of revisions, each older and longer than the last, until
//! it has enough changes.

use crate::cli::Settings;
use crate::client::{Client, Connection, Event, Watch, decode_event};
use crate::cluster::Cluster;
use crate::keys::bytes_arg;
use crate::output::Output;
use crate::recovery::{self, flag, switch};
use crate::{Result, scan, text};
use bytes::Bytes;
use clap::{ArgMatches, Command, value_parser};
use rusd_proto::etcdserverpb::{self as pb, watch_create_request::FilterType};
use rusd_proto::shell;
use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

const FIRST_WINDOW_REVISIONS: i64 = 1_024;
const WINDOW_GROWTH: i64 = 4;
/// Only a progress notification proves that an idle prefix has no further change. A member drops the request for one
/// while it reads history, so the request is repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);
/// How long a live member may search without a result, unless `--command-timeout` is longer.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The memory for the changes that are kept.
const KEPT_BYTES_MAX: usize = 256 << 20;
/// After this, a difference is still correct, but may not be the shortest.
const DIFF_TIMEOUT: Duration = Duration::from_millis(500);

pub fn command() -> Command {
    Command::new("log")
        .about("Lists the changes of a prefix, newest first")
        .after_help("The cluster stores no users or times. `rusdutl backup history` reads those from a continuous backup.")
        .args([
            bytes_arg("PREFIX", "The prefix of the keys").required(true),
            flag("limit", "N", "The most changes to list")
                .value_parser(value_parser!(u32).range(1..))
                .default_value("100"),
            switch("patch", "Show the differences of text values").short('p'),
            switch("deleted", "List only deletes"),
        ])
}

/// It owns its bytes. A slice would keep a whole response in memory.
struct Change {
    revision: i64,
    operation: &'static str,
    key: Vec<u8>,
    /// Of the new value. None for a delete.
    size: Option<usize>,
    /// With `--patch`: the old value, unless it has been compacted, and the new one.
    values: Option<(Option<Vec<u8>>, Vec<u8>)>,
}

impl Change {
    fn new(event: Event, keeps_values: bool) -> Self {
        let Event {
            is_delete,
            kv,
            previous,
        } = event;
        let is_new = kv.version == 1;
        let old = || {
            previous
                .map(|it| it.value.to_vec())
                .or(is_new.then(Vec::new))
        };
        Self {
            revision: kv.mod_revision,
            operation: match (is_delete, is_new) {
                (true, _) => "delete",
                (_, true) => "create",
                _ => "update",
            },
            key: kv.key.to_vec(),
            size: (!is_delete).then_some(kv.value.len()),
            values: keeps_values.then(|| (old(), kv.value.to_vec())),
        }
    }

    fn memory(&self) -> usize {
        let values = self
            .values
            .as_ref()
            .map(|(old, new)| old.as_ref().map_or(0, Vec::len) + new.len());
        size_of::<Self>() + self.key.len() + values.unwrap_or(0)
    }

    /// Unified hunks, or a line that says why there are none.
    fn patch(&self) -> Option<String> {
        let (Some(old), new) = self.values.as_ref()? else {
            return Some("The previous value has been compacted.\n".into());
        };
        Some(match (text::as_text(old), text::as_text(new)) {
            _ if old == new => String::new(),
            (Some(old), Some(new)) => {
                let diff = similar::TextDiff::configure()
                    .timeout(DIFF_TIMEOUT)
                    .diff_lines(old, new);
                let ends_differ = !old.is_empty()
                    && !new.is_empty()
                    && old.ends_with('\n') != new.ends_with('\n');
                diff.unified_diff()
                    .missing_newline_hint(ends_differ)
                    .to_string()
            }
            _ => format!(
                "Binary values differ: {} bytes before, {} after.\n",
                old.len(),
                new.len()
            ),
        })
    }
}

struct Search {
    request: pb::WatchCreateRequest,
    limit: usize,
    timeout: Duration,
    /// Newest first.
    changes: Vec<Change>,
    /// The oldest revision that has not been compacted, as far as is known.
    oldest: i64,
}

impl Search {
    /// Adds the newest changes from `first` through `last`. If `first` has been compacted, it only updates `oldest`.
    async fn read_window(
        &mut self,
        client: &Client,
        to: &Connection,
        first: i64,
        last: i64,
    ) -> Result<()> {
        let request = pb::WatchCreateRequest {
            start_revision: first,
            ..self.request.clone()
        };
        let mut watch = Watch::create(client, to, request).await?;
        let (mut kept, mut bytes) = (
            VecDeque::new(),
            self.changes.iter().map(Change::memory).sum::<usize>(),
        );
        'window: loop {
            let response =
                tokio::time::timeout(self.timeout, watch.next(client, to, PROGRESS_INTERVAL)).await;
            let response = response.map_err(|_| {
                format!("no progress notification within {:?}: avoid proxies, or raise --command-timeout", self.timeout)
            })??;
            if response.compact_revision > first {
                self.oldest = response.compact_revision;
                return Ok(());
            } else if response.canceled {
                return Err(format!(
                    "the member has canceled the watch: {}",
                    response.cancel_reason
                ));
            } else if response.created {
                watch.request_progress();
            } else if response.events.is_empty()
                && response.header.unwrap_or_default().revision >= last
            {
                break;
            }
            for record in response.events {
                let change = Change::new(decode_event(record)?, self.request.prev_kv);
                if change.revision > last {
                    break 'window;
                }
                bytes += change.memory();
                kept.push_back(change);
                if self.changes.len() + kept.len() > self.limit {
                    bytes -= kept.pop_front().map_or(0, |it| it.memory());
                }
                if bytes > KEPT_BYTES_MAX {
                    return Err(format!(
                        "the changes take over {} MiB: lower --limit",
                        KEPT_BYTES_MAX >> 20
                    ));
                }
            }
        }
        self.changes.extend(kept.into_iter().rev());
        Ok(())
    }

    fn run(&mut self, cluster: &Cluster, mut last: i64) -> Result<()> {
        let mut length = FIRST_WINDOW_REVISIONS;
        while self.changes.len() < self.limit && last >= self.oldest {
            let first = (last - length + 1).max(self.oldest);
            cluster.run(async |client, to| self.read_window(client, to, first, last).await)?;
            if first >= self.oldest {
                (last, length) = (first - 1, length.saturating_mul(WINDOW_GROWTH));
            }
        }
        // A member reports a revision that a recovery has skipped as compacted, although it has the history before.
        if self.changes.len() < self.limit && self.oldest > 1 {
            self.oldest = 1;
            let mut first = 0;
            while first < self.oldest && self.oldest <= last {
                first = self.oldest;
                cluster.run(async |client, to| self.read_window(client, to, first, last).await)?;
            }
        }
        Ok(())
    }

    /// The revision at which compaction has ended the search.
    fn compacted_revision(&self) -> Option<i64> {
        (self.oldest > 1 && self.changes.len() < self.limit).then_some(self.oldest)
    }

    fn print_table(&self, out: &mut Output) -> Result<()> {
        let row = |revision: &str, operation: &str, size: &str, key: &str| {
            format!("{revision:<11} {operation:<11}{size:<11}{key}\n")
        };
        out.text(&row("REVISION", "OPERATION", "SIZE", "KEY"));
        for change in &self.changes {
            let size = change.size.map_or("-".into(), |it| text::bytes(it as i64));
            out.text(&row(
                &change.revision.to_string(),
                change.operation,
                &size,
                &text::key_text(&change.key),
            ));
            for line in change.patch().unwrap_or_default().split_terminator('\n') {
                out.text("    ");
                out.line(line.as_bytes());
            }
            out.flush_if_full()?;
        }
        Ok(())
    }

    fn json(&self, revision: i64) -> Result<String> {
        #[derive(Serialize)]
        struct Row {
            revision: i64,
            operation: &'static str,
            key: String,
            size: Option<usize>,
            #[serde(skip_serializing_if = "Option::is_none")]
            patch: Option<String>,
        }
        #[derive(Serialize)]
        struct Report {
            revision: i64,
            compacted_revision: Option<i64>,
            changes: Vec<Row>,
        }
        let row = |it: &Change| Row {
            revision: it.revision,
            operation: it.operation,
            key: text::key_text(&it.key),
            size: it.size,
            patch: it.patch(),
        };
        let changes = self.changes.iter().map(row).collect();
        text::json(&Report {
            revision,
            compacted_revision: self.compacted_revision(),
            changes,
        })
    }

    /// Why the list ends.
    fn note(&self, prefix: &Bytes) -> Option<String> {
        if self.changes.len() == self.limit {
            return Some(format!(
                "These are the newest {} changes. A higher --limit lists any older ones.",
                self.limit
            ));
        }
        Some(format!(
            "The history before revision {} has been compacted. A continuous backup has older changes, with users and \
             times: {}",
            self.compacted_revision()?,
            history_command(prefix)
        ))
    }
}

fn history_command(prefix: &Bytes) -> String {
    format!(
        "rusdutl backup history URL {} --prefix",
        shell::word(prefix)
    )
}

pub fn run(args: &ArgMatches) -> Result<()> {
    let (settings, prefix) = (Settings::of(args)?, recovery::prefix(args)?);
    let pb::RangeRequest { key, range_end, .. } = scan::of_prefix(&prefix, 0);
    let mut search = Search {
        request: pb::WatchCreateRequest {
            key,
            range_end,
            filters: Vec::from_iter(args.get_flag("deleted").then_some(FilterType::Noput.into())),
            prev_kv: args.get_flag("patch"),
            // One revision can delete any number of keys.
            fragment: true,
            ..pb::WatchCreateRequest::default()
        },
        limit: *args.get_one::<u32>("limit").ok_or("--limit is missing")? as usize,
        timeout: SEARCH_TIMEOUT.max(settings.command_timeout),
        changes: Vec::new(),
        oldest: 1,
    };
    let mut cluster = Cluster::open(&settings, true)?;
    let revision = scan::current(&mut cluster, &prefix)?.revision;
    search
        .run(&cluster, revision)
        .map_err(|error| format!("cannot read the history: {error}"))?;
    let mut out = Output::new();
    match settings.json {
        true => out.text(&search.json(revision)?),
        false => search.print_table(&mut out)?,
    }
    out.flush()?;
    search.note(&prefix).inspect(|note| eprintln!("{note}"));
    if !settings.json && !search.changes.is_empty() && search.compacted_revision().is_none() {
        eprintln!(
            "A continuous backup has the user and the time of each change: {}",
            history_command(&prefix)
        );
    }
    Ok(())
}
