//! `rusdctl del`.

use super::printer::Printer;
use super::{from_key_arg, is_on, range, range_args, switch};
use crate::cli::Settings;
use crate::cluster::Cluster;
use crate::{Result, recovery, scan, text};
use bytes::Bytes;
use clap::{ArgMatches, Command};
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use std::io::{IsTerminal, stderr, stdin};
use std::process::ExitCode;
use std::time::Duration;

/// `del a b` looks like the deletion of two keys. As in etcdctl, there is this long to notice.
const RANGE_DELAY: Duration = Duration::from_secs(2);

pub fn command() -> Command {
    Command::new("del")
        .about("Deletes a key or a range of keys, and prints their number")
        .args(range_args(true))
        .args([
            from_key_arg(),
            switch("yes", "On a terminal, do not ask before deleting all keys"),
            switch("prev-kv", "Print the deleted keys and values"),
            switch(
                "range",
                "With RANGE_END, do not warn and wait for 2 seconds",
            ),
        ])
}

/// The question to ask if the range has all keys. Many clusters keep nearly all keys under `/`, so that prefix counts
/// too. Only the range decides, so that a script's behavior does not depend on the keys.
fn question(cluster: &Cluster, key: &Bytes, range_end: &Bytes) -> Option<String> {
    let has_no_end = range_end[..] == *b"\0";
    if key[..] > b"/"[..] || !has_no_end && range_end[..] < b"0"[..] {
        return None;
    }
    let request = RangeRequest {
        range_end: range_end.clone(),
        ..scan::probe(key, false)
    };
    // A user may be allowed to delete keys that it cannot count.
    let counted = cluster.run(async |client, to| client.range(to, request).await);
    let found = counted.map_or_else(|_| String::new(), |it| format!(" ({} found)", it.count));
    let scope = match key[..] == *b"\0" && has_no_end {
        true => "",
        false => " in a range that has all of /",
    };
    let url = &cluster.connection.url;
    Some(format!(
        "Delete all keys of the cluster at {url}{scope}{found}?"
    ))
}

pub fn run(args: &ArgMatches) -> Result<ExitCode> {
    let ((key, range_end), settings) = (range(args)?, Settings::of(args)?);
    if args.contains_id("RANGE_END") && !is_on(args, "range") {
        let [from, to] = [&key, &range_end].map(|it| text::key_text(it));
        eprintln!(
            "Warning: this deletes all keys from {from} up to {to} in {RANGE_DELAY:?}. \
             Ctrl-C cancels it, and --range omits the wait."
        );
        std::thread::sleep(RANGE_DELAY);
    }
    let cluster = Cluster::open(&settings, true)?;
    if !is_on(args, "yes")
        && stdin().is_terminal()
        && stderr().is_terminal()
        && let Some(question) = question(&cluster, &key, &range_end)
        && !recovery::is_confirmed(&question)?
    {
        eprintln!("Nothing was deleted.");
        return Ok(ExitCode::FAILURE);
    }
    let request = DeleteRangeRequest {
        key,
        range_end,
        prev_kv: is_on(args, "prev-kv"),
    };
    let response =
        cluster.run(async |client, to| client.write(to, request, KvClient::delete_range).await)?;
    let mut printer = Printer::new(&settings, args);
    printer.begin(response.header);
    printer.line(response.deleted);
    printer.field("deleted", response.deleted);
    for record in response.prev_kvs {
        printer.listed_kv("prev_kvs", &scan::decode(record)?)?;
    }
    printer.end_list();
    printer.end().map(|()| ExitCode::SUCCESS)
}
