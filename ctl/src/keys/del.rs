//! `rusdctl del`.

use super::printer::Printer;
use super::{from_key_arg, is_on, range, range_args, switch};
use crate::cli::Settings;
use crate::cluster::Cluster;
use crate::{Result, scan, text};
use clap::{ArgMatches, Command};
use rusd_proto::etcdserverpb::DeleteRangeRequest;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use std::time::Duration;

/// `del a b` looks like the deletion of two keys. As in etcdctl, there is this long to notice.
const RANGE_DELAY: Duration = Duration::from_secs(2);

pub fn command() -> Command {
    Command::new("del")
        .about("Deletes a key or a range of keys, and prints their number")
        .args(range_args(true))
        .args([
            from_key_arg(),
            switch("prev-kv", "Print the deleted keys and values"),
            switch(
                "range",
                "With RANGE_END, do not warn and wait for 2 seconds",
            ),
        ])
}

pub fn run(args: &ArgMatches) -> Result<()> {
    let ((key, range_end), settings) = (range(args)?, Settings::of(args)?);
    if args.contains_id("RANGE_END") && !is_on(args, "range") {
        let [from, to] = [&key, &range_end].map(|it| text::key_text(it));
        eprintln!(
            "Warning: this deletes all keys from {from} up to {to} in {RANGE_DELAY:?}. \
             Ctrl-C cancels it, and --range omits the wait."
        );
        std::thread::sleep(RANGE_DELAY);
    }
    let request = DeleteRangeRequest {
        key,
        range_end,
        prev_kv: is_on(args, "prev-kv"),
    };
    let response = Cluster::open(&settings, true)?
        .run(async |client, to| client.write(to, request, KvClient::delete_range).await)?;
    let mut printer = Printer::new(&settings, args);
    printer.begin(response.header);
    printer.line(response.deleted);
    printer.field("deleted", response.deleted);
    for record in response.prev_kvs {
        printer.listed_kv("prev_kvs", &scan::decode(record)?)?;
    }
    printer.end_list();
    printer.end()
}
