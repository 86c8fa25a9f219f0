//! `rusdutl revert`: converts the data directory of a stopped member to etcd's format.

use crate::cli::Args;
use crate::directory::data_dir;
use crate::output::{Field, print, size, with_progress};
use crate::quota::Need;
use crate::{Result, events};
use rusd_disk::{Revert, RevertError};
use rusd_proto::shell;
use std::path::PathBuf;

const REVERTED: [&str; 3] = ["reverted", "reverted", "Reverted"];
const QUOTA: [&str; 3] = ["quotaNeeded", "quota needed", "Quota needed"];

const GAPS: &str = "A recovery has skipped revisions, and etcd does not refuse a watch or a read at them. Restart any \
                    client that has not connected since that recovery.\n";

/// A finished revert.
struct Done {
    /// Which etcd to start.
    etcd: String,
    /// The patterns of rusd's files.
    kept: [PathBuf; 2],
    /// None if the run has resumed another.
    need: Option<Need>,
    /// Whether the history has revisions that a recovery has skipped.
    has_gaps: bool,
}

pub fn run(args: Args<'_>) -> Result {
    let path = data_dir(args).display();
    let done = revert(args).map_err(|error| format!("cannot revert {path}: {error}"))?;
    let Some(Done {
        etcd,
        kept,
        need,
        has_gaps,
    }) = done
    else {
        let said = format!("nothing to do: {path} is a data directory of etcd");
        return print(args, &[Field::new(REVERTED, false)], Some(said));
    };
    let kept = kept.map(|kept| shell::pattern(std::path::absolute(&kept).unwrap_or(kept)));
    let kept = kept.join(" ");
    let advice = need.as_ref().map(|need| format!("{}.\n", need.advice()));
    let advice = advice.unwrap_or_default() + if has_gaps { GAPS } else { "" };
    let said = format!(
        "{path} is now a data directory of etcd. With the member's flags, start {etcd}.\n{advice}\
         Once etcd serves, delete rusd's files: rm -r {kept}"
    );
    let mut fields = vec![
        Field::new(REVERTED, true),
        Field::new(["kept", "kept", "Kept"], kept),
    ];
    fields.extend(need.map(|need| Field::new(QUOTA, need.quota_bytes)));
    print(args, &fields, Some(said))
}

/// None if the directory is etcd's already.
fn revert(args: Args<'_>) -> Result<Option<Done>> {
    let open = || Revert::open(data_dir(args), args.path("wal-dir"));
    let opened = args.await_lock(open, |opened| {
        opened.as_ref().is_err_and(RevertError::is_in_use)
    });
    let Some(revert) = opened? else {
        return Ok(None);
    };
    let (mut etcd, mut need, mut has_gaps) = ("etcd".to_owned(), None, false);
    if revert.is_committed() {
        events::info("resuming an interrupted revert", &[]);
    } else {
        let target = args.optional::<String>("target-version");
        let target = target.and_then(|target| target.parse().ok());
        events::info("checking the data directory", &[]);
        let check = |_: rusd_etcd_files::Progress<'_>| revert.check(target);
        let checked = with_progress("checking", None, check)?;
        let ((cluster, member), bytes) = (checked.ids(), checked.backend_bytes());
        let needed = Need::of(bytes + checked.tail_bytes(), checked.rewritten_bytes());
        check_quota(args, &revert, &needed)?;
        let fields = [
            ("cluster-id", cluster.into()),
            ("local-member-id", member.into()),
            ("backend-size", size(bytes).into()),
            // A run that resumes this one cannot tell it any more.
            ("etcd-to-start", checked.releases.clone().into()),
            ("quota-needed", needed.quota_bytes.into()),
        ];
        events::info("writing etcd's files", &fields);
        has_gaps = checked.has_gaps();
        etcd = format!("etcd {}", checked.releases);
        need = Some(needed);
        with_progress("writing", Some(bytes), |progress| {
            revert.stage(checked, progress)
        })?;
    }
    let kept = revert.switch()?;
    Ok(Some(Done {
        etcd,
        kept,
        need,
        has_gaps,
    }))
}

/// Refuses a backend that exceeds the quota which is given or recorded. An unknown quota is no reason to refuse.
fn check_quota(args: Args<'_>, revert: &Revert, need: &Need) -> Result {
    let given = args.optional::<i64>("quota-backend-bytes").copied();
    let quota = given.or_else(|| revert.quota());
    match quota.and_then(|quota| need.exceeds(quota)) {
        Some(excess) => Err(format!(
            "{excess}. Add --quota-backend-bytes={} or more to etcd's flags and to this command, or start rusd and \
             compact the data. Nothing was changed",
            need.quota_bytes
        )
        .into()),
        None => Ok(()),
    }
}
