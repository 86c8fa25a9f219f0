//! `rusdutl usage`: sizes by prefix, of a snapshot or a data directory.

use crate::Result;
use crate::cli::{self, Args, flag};
use crate::source::{HashCheck, Source};
use bytes::Bytes;
use clap::{Arg, Command, value_parser};
use rusd_proto::usage::Listing;
use rusd_storage::{KeyRange, ReadView};
use std::ffi::OsString;
use std::io::{ErrorKind, Write, stdout};

pub fn command() -> Command {
    let prefix = Arg::new("PREFIX").value_parser(value_parser!(OsString));
    let limit = flag(
        "limit",
        "The most children to print; 0: all [default: 50, and all for JSON]",
    );
    Command::new("usage")
        .about("Prints the sizes of the children of a prefix, largest first")
        .args(cli::source(
            "A snapshot, or a data directory of rusd or of etcd",
        ))
        .arg(prefix.help("A child is the prefix plus everything through the next slash"))
        .arg(limit.value_name("N").value_parser(value_parser!(usize)))
}

pub fn run(args: Args<'_>) -> Result {
    let is_json = match args.get::<String>("write-out")?.as_str() {
        "json" => true,
        "simple" | "table" => false,
        other => {
            return Err(
                format!("usage cannot print --write-out {other}: use table or json").into(),
            );
        }
    };
    let mut listing = Listing::new(args.optional("limit").copied(), is_json);
    let source = Source::open(args, HashCheck::IfThere)?;
    source.with_state(&std::env::temp_dir(), |machine| {
        let view = machine.views().load();
        let prefix = match args.optional::<OsString>("PREFIX") {
            Some(prefix) => Bytes::copy_from_slice(prefix.as_encoded_bytes()),
            None if is_json => Bytes::new(),
            None => common_prefix(&view),
        };
        let total = view.size(&KeyRange::prefix(prefix.clone()));
        listing.total = total.into_message(prefix.clone(), false);
        for child in view.children(prefix, b"") {
            listing.add([child.size.into_message(child.name, child.is_key)], 1);
        }
        Ok(())
    })?;
    let text = if is_json {
        listing.json()?
    } else {
        listing.table()
    };
    match stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// The longest prefix of all keys that ends with a slash.
fn common_prefix(view: &ReadView) -> Bytes {
    let mut prefix = Bytes::new();
    loop {
        let mut children = view.children(prefix.clone(), b"");
        match (children.next(), children.rest()) {
            (Some(only), None) if !only.is_key => prefix = only.name,
            _ => return prefix,
        }
    }
}
