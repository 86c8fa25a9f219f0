//! `rusdctl export`.

use super::file;
use super::key_lines::KeyLines;
use crate::Result;
use crate::cli::Settings;
use crate::cluster::Cluster;
use crate::keys::{bytes_arg, number, number_flag};
use crate::output::{CLOSED, Output};
use crate::partial_file::PartialFile;
use crate::recovery::{self, file_flag, switch};
use crate::scan::{self, Listing};
use clap::{ArgMatches, Command};
use std::path::PathBuf;

const BUFFER_BYTES: usize = 256 << 10;

pub fn command() -> Command {
    Command::new("export")
        .about("Writes the keys of a prefix at one revision as JSON lines, for import")
        .args([
            bytes_arg("PREFIX", "The prefix of the keys").required(true),
            file_flag(
                "output",
                "The file, which appears only when it is complete. The default is standard output",
            )
            .short('o'),
            number_flag("rev", "Export this revision"),
            switch("include-leased", "Also export the keys that have a lease"),
        ])
}

pub fn run(args: &ArgMatches) -> Result<()> {
    let (settings, prefix) = (Settings::of(args)?, recovery::prefix(args)?);
    let includes_leased = args.get_flag("include-leased");
    let cluster = &mut Cluster::open(&settings, true)?;
    let path = args
        .get_one::<PathBuf>("output")
        .filter(|it| it.as_os_str() != "-");
    let mut target = path.map(|it| PartialFile::create(it)).transpose()?;
    let mut flush = |out: &mut Output| match &mut target {
        Some(file) => file.write(&out.buffer).map(|()| out.buffer.clear()),
        None => out.flush().map_err(|error| match error == CLOSED {
            true => format!("{error}, so the export is incomplete"),
            false => error,
        }),
    };
    let mut listing = Listing::start(cluster, scan::of_prefix(&prefix, number(args, "rev")))?;
    let (mut out, mut exported, mut leased) = (Output::new(), 0, 0);
    file::write_header(&mut out.buffer, &prefix, listing.revision);
    let mut lines = KeyLines::default();
    while let Some(kv) = listing.next(cluster)? {
        if kv.lease != 0 && !includes_leased {
            leased += 1;
            continue;
        }
        lines.add(cluster, &mut out.buffer, kv)?;
        exported += 1;
        if out.buffer.len() >= BUFFER_BYTES {
            flush(&mut out)?;
            if path.is_some() {
                cluster.show_progress("exported", exported);
            }
        }
    }
    lines.finish(cluster, &mut out.buffer)?;
    file::write_end(&mut out.buffer);
    flush(&mut out)?;
    target.map_or(Ok(()), PartialFile::finish)?;
    eprintln!("Exported {exported} keys at revision {}.", listing.revision);
    if leased > 0 {
        eprintln!("Skipped {leased} keys that have a lease. --include-leased exports them.");
    }
    Ok(())
}
