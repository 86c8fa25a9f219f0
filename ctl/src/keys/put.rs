//! `rusdctl put`.

use super::printer::Printer;
use super::{bytes, bytes_arg, is_on, switch};
use crate::cli::Settings;
use crate::cluster::Cluster;
use crate::recovery::flag;
use crate::{Result, scan};
use bytes::Bytes;
use clap::{ArgMatches, Command};
use rusd_proto::etcdserverpb::PutRequest;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use std::io::{IsTerminal, Read, stdin};

/// Far above any sensible `--max-request-bytes`.
const VALUE_BYTES_MAX: u64 = 128 << 20;

pub fn command() -> Command {
    let lease = |text: &str| {
        i64::from_str_radix(text, 16).map_err(|_| "a lease ID is a hexadecimal number")
    };
    Command::new("put").about("Writes a key").args([
        bytes_arg("KEY", "The key").required(true),
        bytes_arg(
            "VALUE",
            "The value. The default is standard input. Put -- before one that starts with a hyphen",
        ),
        flag(
            "lease",
            "ID",
            "Attach the key to this lease, in hexadecimal",
        )
        .value_parser(lease),
        switch("prev-kv", "Print the previous key and value"),
        switch("ignore-value", "Keep the current value"),
        switch("ignore-lease", "Keep the current lease"),
    ])
}

fn read_value() -> Result<Bytes> {
    if stdin().is_terminal() {
        eprintln!("Type the value, and end it with Ctrl-D.");
    }
    let mut value = Vec::new();
    let read = stdin().take(VALUE_BYTES_MAX + 1).read_to_end(&mut value);
    match read.map_err(|error| format!("cannot read standard input: {error}"))? as u64 {
        // The command before the pipe has probably failed.
        0 => {
            Err("VALUE is missing, and standard input is empty. For an empty value, give ''".into())
        }
        1..=VALUE_BYTES_MAX => Ok(value.into()),
        _ => Err(format!(
            "standard input has over {VALUE_BYTES_MAX} bytes: store a smaller value"
        )),
    }
}

pub fn run(args: &ArgMatches) -> Result<()> {
    let ignore_value = is_on(args, "ignore-value");
    let settings = Settings::beside_input(args, !args.contains_id("VALUE") && !ignore_value)?;
    let request = PutRequest {
        key: bytes(args, "KEY").unwrap_or_default(),
        value: match (bytes(args, "VALUE"), ignore_value) {
            (Some(_), true) => return Err("give either VALUE or --ignore-value".into()),
            (None, false) => read_value()?,
            (value, _) => value.unwrap_or_default(),
        },
        lease: args.get_one("lease").copied().unwrap_or_default(),
        prev_kv: is_on(args, "prev-kv"),
        ignore_value,
        ignore_lease: is_on(args, "ignore-lease"),
    };
    let response = Cluster::open(&settings, true)?
        .run(async |client, to| client.write(to, request, KvClient::put).await)?;
    let mut printer = Printer::new(&settings, args);
    printer.begin(response.header);
    printer.line("OK");
    if !response.prev_kv.is_empty() {
        printer.named_kv("prev_kv", &scan::decode(response.prev_kv)?);
    }
    printer.end()
}
