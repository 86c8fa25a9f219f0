//! `put`, `get`, `del` and `watch`, with the flags and the output of etcdctl's commands of these names.

pub mod del;
pub mod get;
mod printer;
pub mod put;
pub mod watch;

use crate::recovery::flag;
use crate::scan::first_key;
use crate::{Result, cli};
use bytes::Bytes;
use clap::{Arg, ArgMatches, Command, value_parser};
use rusd_backup_archive::KeyRange;
use std::ffi::OsString;

pub fn commands() -> [Command; 4] {
    let hex = switch("hex", "Print keys and values in hexadecimal");
    [
        put::command(),
        get::command(),
        del::command(),
        watch::command(),
    ]
    .map(|it| it.arg(hex.clone()))
}

/// As in etcdctl, it may have a value: `--prefix=false`.
fn switch(name: &'static str, help: &'static str) -> Arg {
    let arg = flag(name, "BOOL", help)
        .num_args(0..=1)
        .require_equals(true);
    arg.default_missing_value("true").value_parser(cli::boolean)
}

fn is_on(args: &ArgMatches, name: &str) -> bool {
    matches!(args.try_get_one(name), Ok(Some(true)))
}

pub fn number_flag(name: &'static str, help: &'static str) -> Arg {
    flag(name, "N", help).value_parser(value_parser!(i64).range(0..))
}

/// 0 if the flag is not given.
pub fn number(args: &ArgMatches, name: &str) -> i64 {
    args.get_one(name).copied().unwrap_or_default()
}

pub fn bytes_arg(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .value_parser(value_parser!(OsString))
        .help(help)
}

pub fn bytes(args: &ArgMatches, name: &str) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(
        args.get_one::<OsString>(name)?.as_encoded_bytes(),
    ))
}

fn range_args(needs_key: bool) -> [Arg; 3] {
    [
        bytes_arg("KEY", "The key, or the start of a range").required(needs_key),
        bytes_arg("RANGE_END", "The first key after the range"),
        switch("prefix", "All keys that start with KEY"),
    ]
}

fn from_key_arg() -> Arg {
    switch("from-key", "All keys from KEY on")
}

/// The `key` and `range_end` of a request.
fn range_of(args: &ArgMatches, key: Bytes, end: Option<Bytes>) -> Result<(Bytes, Bytes)> {
    match (end, is_on(args, "prefix"), is_on(args, "from-key")) {
        (end, false, false) => Ok((key, end.unwrap_or_default())),
        (None, true, false) => Ok((first_key(&key), KeyRange::prefix_end(&key).into())),
        (None, false, true) => Ok((first_key(&key), Bytes::from_static(b"\0"))),
        _ => Err("give only one of RANGE_END, --prefix and --from-key".into()),
    }
}

fn range(args: &ArgMatches) -> Result<(Bytes, Bytes)> {
    range_of(
        args,
        bytes(args, "KEY").ok_or("KEY is missing")?,
        bytes(args, "RANGE_END"),
    )
}
