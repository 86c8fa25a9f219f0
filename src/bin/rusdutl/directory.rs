//! The commands that work on a data directory of rusd.

use crate::cli::Args;
use crate::output::{Field, print, size, with_progress};
use crate::{Result, events};
use rusd_disk::{Offline, OfflineError, Replaced};
use rusd_storage::engine::EngineKind;
use std::path::Path;
use std::time::Instant;

const ENGINE: [&str; 3] = ["engine", "engine", "Engine"];

/// An empty `--data-dir` is the working directory.
pub fn data_dir(args: Args<'_>) -> &Path {
    args.path("data-dir").unwrap_or(Path::new("."))
}

fn take(args: Args<'_>) -> Result<Offline> {
    let open = || Offline::open(data_dir(args), args.path("wal-dir"));
    Ok(args.await_lock(open, |opened| {
        opened.as_ref().is_err_and(OfflineError::is_in_use)
    })?)
}

pub fn defrag(args: Args<'_>) -> Result {
    let done = take(args).and_then(|dir| rewrite(args, dir.engine(), dir));
    let path = data_dir(args).display();
    // etcdutl's words.
    done.map_err(|error| format!("Failed to defragment etcd data[{path}] ({error})").into())
}

pub fn migrate(args: Args<'_>) -> Result {
    let dir = take(args)?;
    let found = dir.engine();
    match args.optional::<EngineKind>("storage-engine") {
        Some(&wanted) if wanted != found => rewrite(args, wanted, dir),
        _ => {
            if let Some(version) = args.optional::<String>("target-version") {
                let fields = [("storage-version", version.as_str().into())];
                events::info("storage version up-to-date", &fields);
            }
            let said = format!(
                "nothing to do: the data is in {found}, in rusd's format, which etcd does not read"
            );
            print(args, &[Field::new(ENGINE, found.name())], Some(said))
        }
    }
}

fn rewrite(args: Args<'_>, engine: EngineKind, dir: Offline) -> Result {
    let (store, started, mut used) = (dir.store().to_owned(), Instant::now(), 0);
    let begins = |bytes, used_bytes| {
        used = used_bytes;
        events::defragmenting(&store, bytes, used_bytes);
    };
    let (before, after) =
        with_progress("rewriting", None, |_| dir.rewrite_reporting(engine, begins))?;
    events::defragmented(&store, (before, after), used, started.elapsed());
    let fields = [
        Field::new(ENGINE, engine.name()),
        Field::bytes(["sizeBefore", "size before", "Size before"], before),
        Field::bytes(["size", "size", "Size"], after),
    ];
    let said = format!(
        "the data now takes {} in {engine}; it took {} before",
        size(after),
        size(before)
    );
    print(args, &fields, Some(said))
}

pub fn check(args: Args<'_>) -> Result {
    let (path, dir) = (data_dir(args), take(args)?);
    let findings = with_progress("checking", None, |_| dir.check())?;
    let is_sound = findings.iter().all(|(_, finding)| finding.is_ok());
    let (mut fields, mut lines) = (vec![Field::new(["sound"; 3], is_sound)], Vec::new());
    for (part, finding) in findings {
        let text = match finding {
            Ok(held) => format!("ok: {held}"),
            Err(wrong) => format!("damaged: {wrong}"),
        };
        lines.push(format!("{part} {text}"));
        fields.push(Field::new([part; 3], text));
    }
    print(args, &fields, Some(lines.join("\n")))?;
    match is_sound {
        true => Ok(()),
        false => Err(format!("{} is damaged", path.display()).into()),
    }
}

pub fn discard(args: Args<'_>) -> Result {
    let replaced = Replaced::of(data_dir(args), args.path("wal-dir"));
    let (freed, left) = with_progress("deleting", None, |_| replaced.discard())?;
    for dir in left {
        eprintln!(
            "{} stays, with the files that rusd has not made",
            dir.display()
        );
    }
    let said = match freed {
        0 => format!(
            "nothing to do: no data is set aside in {}",
            data_dir(args).display()
        ),
        _ => format!("deleted {} of data that was set aside", size(freed)),
    };
    print(
        args,
        &[Field::bytes(["freed", "freed", "Freed"], freed)],
        Some(said),
    )
}
