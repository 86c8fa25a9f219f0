//! `rusdutl revert`: converts the data directory of a stopped member to etcd's format.

use crate::cli::Args;
use crate::directory::data_dir;
use crate::output::{Field, print, size, with_progress};
use crate::{Result, events};
use rusd::disk::{Revert, RevertError};
use rusd_proto::shell;
use std::path::PathBuf;

const REVERTED: [&str; 3] = ["reverted", "reverted", "Reverted"];

pub fn run(args: Args<'_>) -> Result {
    let path = data_dir(args).display();
    let done = revert(args).map_err(|error| format!("cannot revert {path}: {error}"))?;
    let Some((etcd, kept)) = done else {
        let said = format!("nothing to do: {path} is a data directory of etcd");
        return print(args, &[Field::new(REVERTED, false)], Some(said));
    };
    let kept = kept.map(|kept| shell::pattern(std::path::absolute(&kept).unwrap_or(kept)));
    let kept = kept.join(" ");
    let said = format!(
        "{path} is now a data directory of etcd. With the member's flags, start {etcd}.\n\
         Once etcd serves, delete rusd's files: rm -r {kept}"
    );
    let fields = [
        Field::new(REVERTED, true),
        Field::new(["kept", "kept", "Kept"], kept),
    ];
    print(args, &fields, Some(said))
}

/// Returns which etcd to start, and the patterns of rusd's files; None if the directory is etcd's already.
fn revert(args: Args<'_>) -> std::result::Result<Option<(String, [PathBuf; 2])>, RevertError> {
    let open = || Revert::open(data_dir(args), args.path("wal-dir"));
    let opened = args.await_lock(open, |opened| {
        opened.as_ref().is_err_and(RevertError::is_in_use)
    });
    let Some(revert) = opened? else {
        return Ok(None);
    };
    let mut etcd = "etcd".to_owned();
    if revert.is_committed() {
        events::info("resuming an interrupted revert", &[]);
    } else {
        let target = args.optional::<String>("target-version");
        let target = target.and_then(|target| target.parse().ok());
        events::info("checking the data directory", &[]);
        let check = |_: rusd_backup::Progress<'_>| revert.check(target);
        let checked = with_progress("checking", None, check)?;
        let ((cluster, member), bytes) = (checked.ids(), checked.backend_bytes());
        let fields = [
            ("cluster-id", cluster.into()),
            ("local-member-id", member.into()),
            ("backend-size", size(bytes).into()),
            // A run that resumes this one cannot tell it any more.
            ("etcd-to-start", checked.releases.clone().into()),
        ];
        events::info("writing etcd's files", &fields);
        etcd = format!("etcd {}", checked.releases);
        with_progress("writing", Some(bytes), |progress| {
            revert.stage(checked, progress)
        })?;
    }
    Ok(Some((etcd, revert.switch()?)))
}
